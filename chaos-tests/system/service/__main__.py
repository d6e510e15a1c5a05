"""Plays the scenes, a soak or the benchmark. `run` starts this in new namespaces."""

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from rig.checks import require
from rig.start import prepare_namespaces

from . import scenes, ten_services, upgrade
from .cluster import SOAK, TEST, Cluster
from .drawn.soak import soak_draws
from .faults.soak import Options, soak_faults
from .ocf import suite as ocf_suite
from .outages.suite import play_outages
from .pacemaker import scenes as pacemaker_scenes
from .recipes.table import play_recipes
from .rest import measure_rest
from .site import REPOSITORY, Site, stage_programs
from .soak import soak
from .trial import Trial, trial

WORK = Path("/run/service")
LOGS = REPOSITORY / "target/test-service"
FOUR_NODES = ["n1", "n2", "n3", "n4"]


def test(usr: Path, names: list[str]) -> None:
    groups = [(4, FOUR_NODES, scenes.ON_FOUR_SERVERS), (3, ["n1", "n2"], scenes.ON_TWO_SERVERS)]
    known = [scene.__name__ for _, _, group in groups for scene in group] + ["upgrade"]
    require(set(names) <= set(known), f"the scenes are: {' '.join(known)}")
    for count, nodes, group in groups:
        chosen = [scene for scene in group if not names or scene.__name__ in names]
        if not chosen:
            continue
        with Site(count, usr, WORK, LOGS / f"{len(nodes)}-nodes", storage_can_fail=True) as site:
            scenes.the_watcher_sees_two_holders(site)
            with trial(site, nodes, TEST) as running:
                # Any scene can be the first, and expects a service that runs.
                running.check()
                running.cluster.wait_until_protected()
                for scene in chosen:
                    began = time.monotonic()
                    print(f"{scene.__name__.replace('_', ' ')} ... ", end="")
                    scene(running)
                    running.check()
                    running.cluster.wait_until_protected()
                    print(f"ok, {time.monotonic() - began:.0f} s")


def test_upgrade(programs: Path, is_named: bool) -> None:
    old_programs = os.environ.get("OLD_PROGRAMS")
    if not old_programs:
        require(not is_named, "the scene `upgrade` needs OLD_PROGRAMS: the directory with the programs of an earlier release")
        skip = REPOSITORY / "chaos-tests/support/suites/skip"
        subprocess.run([skip, "the upgrade of holders", "it needs the programs of an earlier release", "test-released"], check=True)
        return

    usr = stage_programs(programs, WORK / "usr-with-old-agent")
    shutil.copy(Path(old_programs, "ha-agent"), usr / "bin")
    print("upgrade ... ", end="")
    with Site(4, usr, WORK, LOGS / "upgrade") as site, trial(site, FOUR_NODES, TEST) as running:
        upgrade.play(running, programs / "ha-agent")
    print("ok")


@contextmanager
def trial_for_faults(usr: Path, name: str) -> Iterator[Trial]:
    with Site(4, usr, WORK, LOGS / name, storage_can_fail=True) as site, trial(site, FOUR_NODES, TEST) as running:
        yield running


def main(programs: str, mode: str, *more: str) -> None:
    prepare_namespaces("service", WORK)
    usr = stage_programs(Path(programs), WORK / "usr")
    if mode == "test":
        test(usr, list(more))
        if not more or "upgrade" in more:
            test_upgrade(Path(programs), is_named=bool(more))
    elif mode == "faults":
        options = Options.from_environment(programs, list(more))
        findings = soak_faults(options, partial(trial_for_faults, usr))
        sys.exit(1 if findings else 0)
    elif mode == "drawn":
        sys.exit(0 if soak_draws(Path(more[0]), usr, WORK, LOGS) else 1)
    elif mode == "ocf":
        ocf_suite.play(usr, WORK, LOGS, list(more))
    elif mode == "outages":
        play_outages(list(more), usr, WORK, LOGS)
    elif mode == "recipes":
        play_recipes(list(more), usr, WORK, LOGS)
    elif mode == "pacemaker":
        pacemaker_scenes.play(usr, WORK, LOGS, list(more))
    elif mode == "rest":
        with Site(3, usr, WORK, LOGS / "rest") as site:
            measure_rest(Cluster(site, ["n1", "n2", "n3"], TEST))
    elif mode == "services":
        with Site(ten_services.SERVERS, usr, WORK, LOGS / "services") as site:
            ten_services.measure_services(site, int(more[0]))
    else:
        with Site(4, usr, WORK, LOGS / "soak") as site, trial(site, FOUR_NODES, SOAK) as running:
            soak(running, int(more[0]))


main(*sys.argv[1:])
