"""Plays the scenes or the soak. `run` starts this in new namespaces."""

import os
import signal
import sys
import time
from pathlib import Path

from . import scenes
from .cluster import SOAK, TEST
from .commands import require, shell
from .site import REPOSITORY, Site, stage_programs
from .soak import soak
from .trial import trial

WORK = Path("/run/service")
LOGS = REPOSITORY / "target/test-service"
FOUR_NODES = ["n1", "n2", "n3", "n4"]


def test(usr: Path, names: list[str]) -> None:
    groups = [(4, FOUR_NODES, scenes.ON_FOUR_SERVERS), (3, ["n1", "n2"], scenes.ON_TWO_SERVERS)]
    known = [scene.__name__ for _, _, group in groups for scene in group]
    require(set(names) <= set(known), f"the scenes are: {' '.join(known)}")
    for count, nodes, group in groups:
        chosen = [scene for scene in group if not names or scene.__name__ in names]
        if not chosen:
            continue
        with Site(count, usr, WORK, LOGS / f"{len(nodes)}-nodes") as site:
            scenes.the_watcher_sees_two_holders(site)
            with trial(site, nodes, TEST) as running:
                for scene in chosen:
                    began = time.monotonic()
                    print(f"{scene.__name__.replace('_', ' ')} ... ", end="")
                    scene(running)
                    running.check()
                    running.cluster.wait_until_protected()
                    print(f"ok, {time.monotonic() - began:.0f} s")


def main(programs: str, mode: str, *more: str) -> None:
    require(os.getpid() == 1, "this needs its own namespaces; start it with chaos-tests/service/run")
    # The cgroups are the host's, so they must be removed after a signal too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    shell(f"ip link set lo up; mount -t tmpfs -o mode=755 none /run; mkdir {WORK}")
    usr = stage_programs(Path(programs), WORK / "usr")
    if mode == "test":
        test(usr, list(more))
    else:
        with Site(4, usr, WORK, LOGS / "soak") as site, trial(site, FOUR_NODES, SOAK) as running:
            soak(running, int(more[0]))


main(*sys.argv[1:])
