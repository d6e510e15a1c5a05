"""The two servers and the third machine of the guides, with watchdogs, on DRBD or on a LUN."""

import os
from pathlib import Path

from drbd.pair import INSTANCE, Machine, Pair
from drbd.reader import Reader
from drbd.trials import speed_up_resynchronization
from guide.page import FIRST_STEPS, commands_of
from service.client import SERVICE_ADDRESS
from sites import nas
from sites.server import SLOWDOWN


class MachineWithWatchdog(Machine):
    can_reboot = True
    slowdown = int(os.environ.get("SLOWDOWN", SLOWDOWN))

    def __init__(self, name: str, number: int, logs: Path, home: Path) -> None:
        super().__init__(name, number, logs, home)
        self.options += ["-device", "i6300esb"]
        self.write("/etc/iscsi/initiatorname.iscsi", f"InitiatorName=iqn.2026-01.example:{name}\n")


class DrbdPair(Pair):
    def __init__(self, programs: Path, logs: Path) -> None:
        super().__init__(programs, logs, MachineWithWatchdog)

    def set_up(self) -> None:
        Reader(self).follow(commands_of("two-servers.md", *FIRST_STEPS) + commands_of("own-disks.md", "Set up DRBD"))
        speed_up_resynchronization(self)
        Reader(self).follow(commands_of("own-disks.md", "Add the service"))


class LunPair(Pair):
    """The guide's site, with a LUN of tgt in the place of DRBD. The LUN has no reservation, so only the fence protects it."""

    def __init__(self, programs: Path, logs: Path) -> None:
        super().__init__(programs, logs, MachineWithWatchdog)
        self.nas = nas.Nas(logs)

    def set_up(self) -> None:
        self.nas.export(INSTANCE, luns=1, mib=256)
        Reader(self).follow(commands_of("two-servers.md", *FIRST_STEPS))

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
