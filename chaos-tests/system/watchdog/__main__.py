"""Sets the site up, follows the page, and plays the trials. `run` starts this in new namespaces, whose end also ends the machines."""

import signal
import sys
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from drbd.pair import Pair
from drbd.reader import Reader
from drbd.trials import let_client_in
from guide.page import commands_of
from proofs.machine import WORK
from rig import wait
from rig.checks import Failed, require
from rig.start import empty_folder, prepare_namespaces
from service.client import Client
from service.cluster import NO_BRAKES
from service.site import REPOSITORY

from . import trials
from .site import DrbdPair, LunPair

SITES: dict[str, type[LunPair | DrbdPair]] = {"lun": LunPair, "drbd": DrbdPair}
TRIALS: dict[str, Callable[[Pair, Client], None]] = {
    "restarts": trials.programs_restart,
    "power": trials.power_is_lost,
    "cut": trials.node_is_cut_off,
    "holder": trials.holder_is_stopped,
    "frozen": trials.kernel_freezes,
    "unmount": trials.unmount_hangs,
    "leader": trials.leader_loses_power,
    "switch": trials.switch_is_down,
    "patch": trials.both_are_patched,
    "nowayout": trials.watchdog_cannot_be_disarmed,
    "no-bmc": trials.without_bmcs,
}


def main(programs: str, storage: str, *names: str) -> None:
    prepare_namespaces("watchdog", WORK)
    require(set(names) <= set(TRIALS), f"the trials are: {' '.join(TRIALS)}")

    wait.USUAL.seconds = 900
    logs = empty_folder(REPOSITORY / "target/watchdog" / storage)

    pair = SITES[storage](Path(programs), logs)
    try:
        pair.set_up()
        let_client_in(pair)
        Reader(pair).follow(commands_of("devices/watchdog.md", "Set it up"))
        print("ok: the page works as written")

        # This changes no time of a failover, and only lets one follow another.
        pair.hactl(f"policy set cautious {NO_BRAKES} spares.strikes_within=1m --reason test")
        for bmc in pair.bmcs.values():
            bmc.process.send_signal(signal.SIGSTOP)

        with closing(Client(connect_seconds=1, answer_seconds=10, pause_seconds=0.2)) as client:
            for name in names or TRIALS:
                TRIALS[name](pair, client)
    except Failed:
        print(pair.hactl("status", check=False), pair.hactl("events --limit 30", check=False), sep="\n")
        raise
    finally:
        pair.save_logs()


main(*sys.argv[1:])
