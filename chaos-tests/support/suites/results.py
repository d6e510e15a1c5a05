"""What came of each suite, and the table that shows it."""

import textwrap
from collections import defaultdict
from dataclasses import dataclass, field
from enum import Enum

WIDTH = 120
# Of more tests with the same reason, the table gives only the number.
NAMES_MAX = 8


@dataclass(frozen=True, order=True)
class Skip:
    """A line of the file that TEST_SKIPS names: these fields, with tabs between them."""

    what: str
    why: str
    # The make target that runs it instead. Only a skip without one can fail a run.
    left_to: str = ""


def parse_skips(text: str) -> list[Skip]:
    return sorted({Skip(*line.split("\t")) for line in text.splitlines()})


class Outcome(Enum):
    PASSED = "passed"
    PASSED_EARLIER = "passed earlier"
    PARTLY_SKIPPED = "PARTLY SKIPPED"
    SKIPPED = "SKIPPED"
    FAILED = "FAILED"
    INTERRUPTED = "INTERRUPTED"
    NO_TIME = "NO TIME LEFT"
    CUT_SHORT = "cut short"
    NOT_REACHED = "not reached"


@dataclass(frozen=True)
class Result:
    name: str
    outcome: Outcome
    seconds: int | None = None
    skips: list[Skip] = field(default_factory=list)
    may_skip: bool = False


def table(results: list[Result]) -> list[str]:
    width = max(len(result.name) for result in results)
    lines = []
    for result in results:
        took = "" if result.seconds is None else f"{result.seconds:>6} s"
        lines.append(f"{result.name:<{width}}  {result.outcome.value:<14}{took}".rstrip())
        lines += notes(result.skips)
    return lines


def notes(skips: list[Skip]) -> list[str]:
    by_reason = defaultdict(list)
    for skip in skips:
        by_reason[skip.left_to, skip.why].append(skip.what)

    lines = []
    for (left_to, why), names in sorted(by_reason.items()):
        verdict = f"not run, left to `make {left_to}`" if left_to else "skipped"
        what = ", ".join(names) if len(names) <= NAMES_MAX else f"{len(names)} tests"
        lines += wrap(f"    {verdict}: {what}: {why}", indent=8)
    return lines


def wrap(text: str, indent: int) -> list[str]:
    return textwrap.wrap(text, WIDTH, subsequent_indent=" " * indent, break_on_hyphens=False, break_long_words=False)


def why_failed(results: list[Result], allows_skips: bool) -> str | None:
    """None if the run as a whole has passed."""

    def having(among: list[Result], *outcomes: Outcome) -> str:
        return ", ".join(result.name for result in among if result.outcome in outcomes)

    if failed := having(results, Outcome.FAILED, Outcome.INTERRUPTED):
        return f"{failed} did not pass"

    skipped = having([it for it in results if not it.may_skip], Outcome.SKIPPED, Outcome.PARTLY_SKIPPED)
    if skipped and not allows_skips:
        return f"tests of {skipped} were skipped; as root, only ALLOW_SKIP=1 accepts that"
    return None
