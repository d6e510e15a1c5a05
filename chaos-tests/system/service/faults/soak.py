"""Plays drawn faults one after the other, and reports what the judges find."""

import os
import random
import sys
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, closing
from dataclasses import dataclass
from itertools import islice

from rig.checks import Failed

from ..trial import Trial
from .judges import Finding, Judges
from .play import OUTAGE_SECONDS, Play
from .recovery import bring_service_back, make_site_whole
from .service import install_units
from .table import TABLE, Fault, draw

# What `make test-service` plays.
SHORT_RUN = [
    # Ways to two writers.
    "mount-on-spare",
    "mount-on-stopped-node",
    "target-with-worker",
    "stop-fails-during-move",
    # Ways to a needless power cut.
    "volume-damaged",
    "holder-stopped-before-move",
    "storage-fails",
    # Ways to a node that lives and serves nobody.
    "clients-link-lost",
    "storage-path-hangs",
]
SHORT_RUN_SEED = 1


@dataclass
class Options:
    programs: str
    seed: int
    count: int
    # Empty for the whole table.
    only: list[str]
    keep_going: bool
    outage_seconds: int = OUTAGE_SECONDS

    @staticmethod
    def from_environment(programs: str, only: list[str]) -> "Options":
        names = [it.name for it in TABLE]
        if unknown := set(only) - set(names):
            sys.exit(f"no such fault: {' '.join(sorted(unknown))}; choose from: {' '.join(names)}")

        seed = number_from_environment("SEED", random.randrange(1, 1_000_000))
        count = number_from_environment("FAULTS", len(named(only)))
        outage_seconds = number_from_environment("OUTAGE_SECONDS", OUTAGE_SECONDS)
        return Options(programs, seed, count, only, os.environ.get("KEEP_GOING") == "1", outage_seconds)

    def command(self, count: int, only: list[str]) -> str:
        selection = f' ONLY="{" ".join(only)}"' if only else ""
        outage = f" OUTAGE_SECONDS={self.outage_seconds}" if self.outage_seconds != OUTAGE_SECONDS else ""
        return f"make soak-scripted PROGRAMS={self.programs} SEED={self.seed} FAULTS={count}{selection}{outage}"


def number_from_environment(name: str, default: int) -> int:
    text = os.environ.get(name) or str(default)
    if not text.isdecimal() or int(text) == 0:
        sys.exit(f"{name}={text} is not valid; give a number above 0")
    return int(text)


def named(names: list[str]) -> list[Fault]:
    return [it for it in TABLE if it.name in names or not names]


def soak_faults(options: Options, new_trial: Callable[[str], AbstractContextManager[Trial]]) -> list[str]:
    """Returns the findings. `new_trial` builds a site, whose journals it saves under the given name."""
    print(f"seed {options.seed}, {options.count} faults")
    waiting = deque(enumerate(islice(draw(options.seed, named(options.only)), options.count), 1))
    findings: list[str] = []

    while waiting and (options.keep_going or not findings):
        logs = f"faults-{options.seed}-{waiting[0][0]}"
        with new_trial(logs) as trial:
            prepare(trial)
            while waiting:
                number, (fault, choices) = waiting.popleft()
                try:
                    play_fault(trial, number, fault, choices, options.outage_seconds)
                except (Finding, Failed) as error:
                    findings.append(report(options, number, fault, error, logs))
                    print(f"\n{findings[-1]}")
                    save_cluster_view(trial)
                    break
                if fault.ends_site:
                    break

    print(f"\nseed {options.seed}: {options.count - len(waiting)} faults played, {len(findings)} findings", *findings, sep="\n")
    return findings


def short_run(trial: Trial) -> None:
    options = Options("target/debug", SHORT_RUN_SEED, len(SHORT_RUN), SHORT_RUN, keep_going=False)
    prepare(trial)
    for number, (fault, choices) in enumerate(islice(draw(options.seed, named(options.only)), options.count), 1):
        try:
            play_fault(trial, number, fault, choices, options.outage_seconds)
        except Finding as finding:
            raise Failed(report(options, number, fault, finding, trial.site.logs.name)) from finding


def prepare(trial: Trial) -> None:
    with ThreadPoolExecutor() as pool:
        list(pool.map(install_units, trial.cluster.nodes.values()))
    trial.check()
    trial.cluster.wait_until_service_runs()
    trial.cluster.wait_until_protected()


def play_fault(trial: Trial, number: int, fault: Fault, choices: random.Random, outage_seconds: int) -> None:
    began = time.monotonic()
    print(f"{number:4}  {fault.name:32}", end="")

    with closing(Judges(trial)) as judges:
        if fault.begins_with_move:
            prelude = Play(trial, judges, choices, outage_seconds)
            prelude.move()
            make_site_whole(prelude)

        play = Play(trial, judges, choices, outage_seconds)
        fault.inject(play)
        play.undo.close()

        bring_service_back(play)
        if not fault.ends_site:
            make_site_whole(play)
        judges.check_rows()
        judges.check()

    print(f"ok, {time.monotonic() - began:.0f} s")


def report(options: Options, number: int, fault: Fault, error: Finding | Failed, logs: str) -> str:
    judge = error.judge.value if isinstance(error, Finding) else "none; the fault could not be played to its end"
    return f"""FINDING: seed {options.seed}, fault {number}, {fault.name}: {error}
    judge:    {judge}
    replay:   {options.command(number, options.only)}
    alone:    {options.command(1, [fault.name])}
    journals: target/test-service/{logs}"""


def save_cluster_view(trial: Trial) -> None:
    """For the person who reads the finding. No judge reads the event log."""
    trial.site.logs.mkdir(parents=True, exist_ok=True)
    texts = [trial.cluster.ask(f"{command} -o wide --timeout 3s").text for command in ("status", "events")]
    (trial.site.logs / "cluster.log").write_text("\n\n".join(texts))
