"""Runs suites, and ends with a table of what ran, what was skipped and why. Start it in the root of the repository.

    run.py test                 those suites of table.py, until one fails
    run.py ci [SECONDS]         the same for the suites that CI adds, without those that would not end within SECONDS
    run.py all                  every suite that has not yet passed on this commit and tree (FRESH=1: every suite)
    run.py one NAME COMMAND...  the command of one suite; for make targets whose tests can skip

As root, a skip fails the run, unless ALLOW_SKIP=1. FIRST names targets that run before the others.
"""

import math
import os
import subprocess
import sys
import time
from contextlib import ExitStack, closing
from dataclasses import replace
from pathlib import Path

from background import BackgroundSuite
from memory import Memory
from results import Outcome, Result, Skip, parse_skips, table, why_failed, wrap
from table import SUITES, Selection, Suite

WORK = Path("target/suites")


def run_command(name: str, command: list[str]) -> Result:
    skips_file = (WORK / f"{name.replace(' ', '-')}.skips").resolve()
    skips_file.write_text("")

    began = time.monotonic()
    with subprocess.Popen(command, env={**os.environ, "TEST_SKIPS": str(skips_file)}) as process:
        try:
            outcome = Outcome.PASSED if process.wait() == 0 else Outcome.FAILED
        except KeyboardInterrupt:
            # The suite has got the signal too, and is removing its machines.
            process.wait()
            outcome = Outcome.INTERRUPTED

    skips = parse_skips(skips_file.read_text())
    if outcome is Outcome.PASSED and any(not skip.left_to for skip in skips):
        outcome = Outcome.PARTLY_SKIPPED
    return Result(name, outcome, round(time.monotonic() - began), skips)


def run_suite(suite: Suite, selection: Selection, is_root: bool) -> Result:
    name = f"{suite.name} {suite.in_ci}".strip() if selection is Selection.CI else suite.name
    if suite.needs_root and not is_root:
        return Result(name, Outcome.SKIPPED, skips=[Skip("the whole suite", "it needs root")])

    print(f"\n== make {name}", flush=True)
    result = run_command(name, ["make", "--no-print-directory", *name.split()])
    return replace(result, may_skip=selection is Selection.CI and suite.may_skip_in_ci)


def run_suites(suites: list[Suite], selection: Selection, is_root: bool, memory: Memory, end_by: float) -> list[Result]:
    results = dict(memory.passed) if selection is Selection.ALL else {}
    background: dict[Suite, BackgroundSuite] = {}
    has_ended = False

    with ExitStack() as stack:
        for suite in [it for it in suites if it.name not in results]:
            unfinished = [it for it, started in background.items() if started.is_running()]
            minutes_needed = sum(it.minutes_in_ci for it in [suite, *unfinished])
            if time.monotonic() + 60 * minutes_needed > end_by:
                results[suite.name] = Result(suite.name, Outcome.NO_TIME)
                continue

            if suite.in_background and selection is not Selection.ALL:
                started = BackgroundSuite(suite.name, WORK / f"{suite.target}.log")
                background[suite] = stack.enter_context(closing(started))
                continue

            result = results[suite.name] = run_suite(suite, selection, is_root)
            memory.add(result)

            has_ended = ends_run(result, suite, selection) or any(it.has_failed() for it in background.values())
            if has_ended:
                break

        for suite, started in background.items():
            is_given_up = has_ended and started.is_running()
            results[suite.name] = Result(suite.name, Outcome.CUT_SHORT) if is_given_up else started.wait()
            memory.add(results[suite.name])

    return [results.get(it.name, Result(it.name, Outcome.NOT_REACHED)) for it in suites]


def ends_run(result: Result, suite: Suite, selection: Selection) -> bool:
    """A run of hours should report every failure. The shorter ones should report the first one soon."""
    ends_on_failure = selection is not Selection.ALL or suite.is_build
    has_failed = result.outcome is Outcome.FAILED
    return result.outcome is Outcome.INTERRUPTED or (has_failed and ends_on_failure)


def report(results: list[Result], others: list[Suite], is_root: bool) -> int:
    """Prints the table, and returns the exit code."""
    print("", *table(results), sep="\n")
    if others:
        targets = ", ".join(dict.fromkeys(suite.target for suite in others))
        print("", *wrap(f"Not run, left to `make test-all`: {targets}", indent=4), sep="\n")

    allows_skips = not is_root or os.environ.get("ALLOW_SKIP") == "1"
    failure = why_failed(results, allows_skips)
    if failure:
        print("", *wrap(f"error: {failure}", indent=4), sep="\n")
    return 1 if failure else 0


def run_selection(selection: Selection, is_root: bool, end_within: float = math.inf) -> int:
    end_by = time.monotonic() + end_within
    chosen = [suite for suite in SUITES if suite.is_in(selection)]
    others = [suite for suite in SUITES if suite.selection > selection]

    first = os.environ.get("FIRST", "").split()
    if unknown := set(first) - {suite.target for suite in chosen}:
        print(f"error: FIRST: this run has no suite {min(unknown)}; see `make help`", file=sys.stderr)
        return 2
    chosen.sort(key=lambda suite: first.index(suite.target) if suite.target in first else len(first))

    if not Path(".git").exists():
        print("error: the suites ask git which files to check; run them in a clone of the repository", file=sys.stderr)
        return 2

    memory = Memory(WORK)
    starts_again = selection is Selection.ALL and os.environ.get("FRESH") == "1"
    if not starts_again:
        memory.load()

    return report(run_suites(chosen, selection, is_root, memory, end_by), others, is_root)


def main(arguments: list[str]) -> int:
    WORK.mkdir(parents=True, exist_ok=True)
    is_root = os.geteuid() == 0

    match arguments:
        case ["test" | "ci" | "all" as selection]:
            return run_selection(Selection[selection.upper()], is_root)
        case ["ci", seconds] if seconds.removeprefix("-").isdecimal():
            return run_selection(Selection.CI, is_root, int(seconds))
        case ["one", _, program, *rest] if "TEST_SKIPS" in os.environ:
            # Part of a larger run, which has the table.
            os.execvp(program, [program, *rest])
        case ["one", name, program, *rest]:
            return report([run_command(name, [program, *rest])], [], is_root)
        case _:
            print(__doc__, file=sys.stderr)
            return 2


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
