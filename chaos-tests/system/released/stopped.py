"""Shuts an instance down in a release's own way, and opens that cluster's stores with this tree's programs."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

from common import LEVEL, Release, Site, ask, level, run, until
from rolling import armed_cluster


def first(programs: Path, kind: str) -> Any:
    """web-1, or its node-1."""
    return (ask(programs, kind, "list") or [{}])[0]


def stays_stopped(site: Site, release: Release, old: Path, new: Path) -> Iterator[str]:
    armed_cluster(site, old)
    reason, has_shutdown = ("--reason", "not needed"), release.level > 1
    if has_shutdown:
        run(old / "hactl", "instance", "shutdown", "web-1", *reason, "--yes", "web-1", "--wait=50s")
    else:
        run(old / "hactl", "node", "maintenance", "on", "node-1", *reason, "--force")
        run(old / "hactl", "node", "power", "off", "node-1", *reason, "--yes", "node-1", "--wait=50s")
    until("the release judges node-1 failed", lambda: "failed" in first(old, "node").get("verdict", ""))
    for number in 1, 2, 3:
        site.stop(f"m{number}")
    for number in 1, 2, 3:
        site.member(number, new)
    until(f"the level rises to {LEVEL}", lambda: level(new) == LEVEL)
    until("node-1 is read as off", lambda: first(new, "node").get("power") == "off")
    found = first(new, "instance").get("pause"), first(new, "node")["maintenance"]
    if found != (("shut_down", False) if has_shutdown else (None, True)):
        yield f"web-1 was shut down, and its pause and maintenance are now {found}"
    if has_shutdown:
        run(new / "hactl", "instance", "start", "web-1", "--reason", "needed", "--wait=50s")
    else:
        run(new / "hactl", "node", "power", "on", "node-1", "--reason", "needed", "--wait=50s")
    until("web-1 is up", lambda: first(new, "node").get("verdict") == "healthy" and "pause" not in first(new, "instance"))
    if failovers := ask(new, "failover", "list"):
        yield f"web-1 was shut down, and has failed over: {failovers}"
