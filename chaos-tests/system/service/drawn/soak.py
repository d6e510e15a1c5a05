"""Plays each draw of a file on a new site, and prints a line for each."""

import json
import shutil
import subprocess
import sys
import time
import traceback
from collections import Counter
from pathlib import Path
from typing import Any

from rig.checks import Failed

from .draw import Draw, seconds
from .play import Outcome, play

# With longer pauses than this between two observations, the host was too busy for the judge's margins.
STEP_MAX = 500


def soak_draws(file: Path, usr: Path, work: Path, logs: Path) -> bool:
    """True if all were played, and nothing was found but the known limits."""
    verdicts: Counter[str] = Counter()
    for source, draw in read_draws(file):
        print(f"seed {draw.seed}: {summary(draw)} ... ", end="")
        folder = logs / f"seed-{draw.seed}"
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        (folder / "draw.json").write_text(json.dumps(source) + "\n")

        verdicts[play_and_report(draw, usr, work, folder)] += 1

    print(", ".join(f"{count} {verdict}" for verdict, count in verdicts.items()))
    return verdicts.keys() <= {"ok", "known"}


def read_draws(file: Path) -> list[tuple[Any, Draw]]:
    """The file has one JSON object after the other."""
    draws = []
    try:
        text = file.read_text().strip()
        while text:
            source, end = json.JSONDecoder().raw_decode(text)
            draws.append((source, Draw.parse(source)))
            text = text[end:].lstrip()
    except (OSError, ValueError, KeyError, TypeError) as error:
        sys.exit(f"cannot read draw {len(draws) + 1} of {file}: {type(error).__name__}: {error}; compare it with `simulator draw 1`")

    if not draws:
        sys.exit(f"{file} has no draw; write one with `simulator draw SEED`")
    return draws


def summary(draw: Draw) -> str:
    kinds = [*(it.kind for it in draw.faults), *draw.unknown_kinds]
    services = f"{len(draw.site.services)} services, " if draw.site.has_neighbours else ""
    return f"{draw.site.nodes} nodes, {services}{', '.join(kinds) or 'no fault'}"


def play_and_report(draw: Draw, usr: Path, work: Path, folder: Path) -> str:
    """Returns the verdict."""
    outcome, began, has_error = Outcome(), time.monotonic(), False
    timeline = outcome.timeline
    for kind in draw.unknown_kinds:
        timeline.note_not_played(kind, "this rig cannot produce it; add it to `Kind` and give it an effect")

    try:
        play(draw, usr, work, folder, outcome)
    except (Failed, OSError, subprocess.TimeoutExpired):
        timeline.lines += traceback.format_exc().splitlines()
        has_error = True
    finally:
        timeline.save(folder / "timeline.txt")

    if outcome.has_failed():
        verdict = "FAILED"
    elif has_error or draw.unknown_kinds:
        verdict = "NOT PLAYED"
    else:
        verdict = "known" if outcome.findings else "ok"
    print(f"{verdict}, {time.monotonic() - began:.0f} s", *remarks(outcome), sep="; ")

    if verdict not in ("ok", "known"):
        replay = f"play it again with `make soak-faults DRAW={folder}/draw.json`; the journals are beside that file"
        for line in (*draw.site.describe(), *map(str, draw.faults), "", *timeline.lines, "", replay):
            print(f"    {line}".rstrip())
    return verdict


def remarks(outcome: Outcome) -> list[str]:
    found = list(dict.fromkeys(it.known or str(it) for it in outcome.findings))
    found += [f"NOT PLAYED: {what}" for what in outcome.timeline.not_played]
    if outcome.has_tested_protection:
        found.append("PROTECTED was tested")
    if outcome.step_max > STEP_MAX:
        found.append(f"the host was busy (no observation for {seconds(outcome.step_max)}), so times are unreliable")
    return found
