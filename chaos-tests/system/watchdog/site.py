"""The two servers and the third machine of the guides, with watchdogs, on DRBD or on a LUN."""

import os
from pathlib import Path

from drbd.pair import INSTANCE, Machine, Pair
from drbd.reader import Reader, commands_of
from drbd.trials import speed_up_resynchronization
from service.client import SERVICE_ADDRESS
from sites import nas
from sites.server import SLOWDOWN

GUIDE = "own-disks.md"


class MachineWithWatchdog(Machine):
    can_reboot = True
    slowdown = int(os.environ.get("SLOWDOWN", SLOWDOWN))

    def __init__(self, name: str, number: int, logs: Path, home: Path) -> None:
        super().__init__(name, number, logs, home)
        self.options += ["-device", "i6300esb"]
        self.write("/etc/iscsi/initiatorname.iscsi", f"InitiatorName=iqn.2026-01.example:{name}\n")


def follow_guide(pair: Pair, *sections: str) -> None:
    Reader(pair).follow([line for section in sections for line in commands_of(GUIDE, section)])


class DrbdPair(Pair):
    def __init__(self, programs: Path, logs: Path) -> None:
        super().__init__(programs, logs, MachineWithWatchdog)

    def set_up(self) -> None:
        follow_guide(self, "1. Install", "2. Set up DRBD")
        speed_up_resynchronization(self)
        follow_guide(self, "3. Start the cluster", "4. Add the service")


class LunPair(Pair):
    """The guide's site, with a LUN of tgt in the place of DRBD. The LUN has no reservation, so only the fence protects it."""

    def __init__(self, programs: Path, logs: Path) -> None:
        super().__init__(programs, logs, MachineWithWatchdog)
        self.nas = nas.Nas(logs)

    def set_up(self) -> None:
        self.nas.export(INSTANCE, luns=1, mib=256)
        follow_guide(self, "1. Install", "3. Start the cluster")

        self.on_both("systemctl enable --now iscsid")
        self.nodes[0].run(f"{nas.log_in(INSTANCE)}; mkfs.ext4 -q -d /var/lib/postgresql/15 {nas.device(INSTANCE, 1)}; {nas.log_out(INSTANCE)}")
        self.hactl(f"provider add-volume nas {INSTANCE} --url {nas.url(INSTANCE, 1)} --create")
        self.hactl(
            f"instance add {INSTANCE} --node node-1 --volume nas/{INSTANCE} --mount {INSTANCE}:/srv/orders "
            f"--address {SERVICE_ADDRESS}/24 --unit postgresql@15-main.service --check postgresql:5432"
        )
        self.hactl("arm --reason test")

    def check_storage(self, active: Machine, spare: Machine) -> None:
        active.run("mountpoint /srv/orders")
        spare.run("! mountpoint /srv/orders")
