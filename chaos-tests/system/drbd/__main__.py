"""Plays the guide, and then the trials. `run` starts this in new namespaces, whose end also ends the machines."""

import sys
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path

from guide.page import FIRST_STEPS, commands_of
from proofs.machine import WORK
from rig import wait
from rig.checks import Failed, require
from rig.start import empty_folder, prepare_namespaces
from service.client import Client
from service.site import REPOSITORY
from sites import tools

from . import old_tools, stalls, trials
from .faults import FAULTS
from .pair import Pair
from .reader import Reader

LOGS = REPOSITORY / "target/drbd"
# These only measure, and run only when they are named.
BENCHMARKS = {"pause"}
# These come first, while the policy is still the default one.
STALLS = {
    "hang": stalls.active_disk_hangs,
    "disk": stalls.active_disk_fails,
    "spare-hang": stalls.spare_disk_hangs,
    "link": stalls.link_is_cut,
    "suspension": stalls.writes_are_suspended,
}


def follow_guide(pair: Pair) -> None:
    """own-disks.md replaces step 3 of two-servers.md."""
    commands = [
        *commands_of("two-servers.md", *FIRST_STEPS),
        *commands_of("own-disks.md"),
        *commands_of("two-servers.md", "4. Rehearse a failover"),
    ]
    if tools.ARE_OLD:
        for node in pair.nodes:
            tools.expect_old(node)
        pair.on_both(tools.FORBID_AUTOACTIVATION)
        commands = old_tools.adapt(commands)

    Reader(pair).follow(commands)
    pair.wait_for_text("status", "PROTECTED: 1 of 1")


def main(programs: str, failovers: str, *names: str) -> None:
    every_trial: dict[str, Callable[[Pair, Client], None]] = {
        "normal-work": trials.normal_work,
        "confined": trials.confined_handler,
        "lvm": trials.add_logical_volume,
        "down": trials.resource_is_down,
        "settings": trials.wrong_settings,
        "handler": trials.failing_handler,
        "file": trials.broken_file,
        "alone": trials.start_alone,
        "faults": partial(trials.fail_over, count=len(FAULTS) if failovers == "each" else int(failovers)),
        "pause": trials.compare_pauses,
        "loss": trials.accept_loss,
    }
    prepare_namespaces("drbd", WORK)
    known = [*STALLS, *every_trial]
    require(set(names) <= set(known), f"the trials are: {' '.join(known)}")
    usual = old_tools.TRIALS if tools.ARE_OLD else set(known) - BENCHMARKS
    wanted = set(names) or usual
    chosen = [trial for name, trial in every_trial.items() if name in wanted]

    wait.USUAL.seconds = 900
    empty_folder(LOGS)

    pair = Pair(Path(programs), LOGS)
    try:
        follow_guide(pair)
        print("ok: the guide works as written")

        trials.prepare(pair)
        with closing(Client(connect_seconds=1, answer_seconds=10, pause_seconds=0.2)) as client:
            for name, stall in STALLS.items():
                if name in wanted:
                    stalls.play(pair, client, stall)

            trials.change_policy(pair)
            for trial in chosen:
                trial(pair, client)
    except Failed:
        print(pair.hactl("status", check=False), pair.hactl("events --limit 30", check=False), sep="\n")
        raise
    finally:
        pair.save_logs()


main(*sys.argv[1:])
