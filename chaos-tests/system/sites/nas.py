"""The recipes' NAS: tgt on the host, with its volumes in memory."""

import re
import subprocess
from pathlib import Path

from proofs.machine import WORK
from rig.commands import shell
from rig.wait import until

PORTALS = ("10.0.1.20", "10.0.1.21")
# It pings each initiator, and so forgets the sessions of a machine that is off, after 20 s.
PINGS = "nop_interval=2,nop_count=10"


def target(name: str) -> str:
    return f"iqn.2026-01.example.nas:{name}"


def url(name: str, lun: int) -> str:
    return f"iscsi://{PORTALS[0]}/{target(name)}/{lun}"


def device(name: str, lun: int) -> str:
    """Its path on a node that has logged in."""
    return f"/dev/disk/by-path/ip-{PORTALS[0]}:3260-iscsi-{target(name)}-lun-{lun}"


def log_in(name: str, portal: str = PORTALS[0]) -> str:
    """The commands with which a user logs a node in."""
    record = f"iscsiadm --mode node --targetname {target(name)} --portal {portal}:3260,1"
    return f"{record} --op new; {record} --login; udevadm settle"


def log_out(name: str) -> str:
    records = f"iscsiadm --mode node --targetname {target(name)}"
    return f"udevadm settle; {records} --logout; {records} --op delete"


class Nas:
    def __init__(self, logs: Path) -> None:
        self._ids: dict[str, int] = {}
        for portal in PORTALS:
            shell(f"ip address add {portal}/24 dev san")

        with (logs / "tgtd.log").open("w") as log:
            subprocess.Popen(["/usr/sbin/tgtd", "--foreground", "--iscsi", f"portal={PORTALS[0]}:3260,{PINGS}"], stdout=log, stderr=log)
        until("tgtd answers", lambda: self._tgtadm("--op show --mode system"))

    def open_second_portal(self) -> None:
        self._tgtadm(f"--op new --mode portal --param portal={PORTALS[1]}:3260")

    def export(self, name: str, luns: int, mib: int) -> None:
        """A new target with empty volumes, which are numbered from 1."""
        self._ids[name] = len(self._ids) + 1
        self._tgtadm(f"--op new --mode target --tid {self._ids[name]} --targetname {target(name)}")
        for lun in range(1, luns + 1):
            self.add_lun(name, lun, mib)
        self._tgtadm(f"--op bind --mode target --tid {self._ids[name]} --initiator-address ALL")

    def add_lun(self, name: str, lun: int, mib: int) -> None:
        shell(f"truncate --size {mib}M {self._file(name, lun)}")
        self._tgtadm(f"--op new --mode logicalunit --tid {self._ids[name]} --lun {lun} --backing-store {self._file(name, lun)}")

    def grow(self, name: str, lun: int, mib: int) -> None:
        """tgt reads a volume's size only when it is added, so no initiator may reach it meanwhile."""
        self._tgtadm(f"--op delete --mode logicalunit --tid {self._ids[name]} --lun {lun}")
        self.add_lun(name, lun, mib)

    def wwid(self, name: str, lun: int) -> str:
        """tgt derives it from the two numbers."""
        return f"naa.60000000000000000e000000{self._ids[name]:04x}{lun:04x}"

    def initiators(self, name: str) -> set[str]:
        """Those that have a session with this target."""
        return set(re.findall(r"Initiator: (\S+)", self._tgtadm(f"--op show --mode conn --tid {self._ids[name]}")))

    def _file(self, name: str, lun: int) -> Path:
        return WORK / f"{name}-{lun}.img"

    def _tgtadm(self, arguments: str) -> str:
        return shell(f"tgtadm --lld iscsi {arguments}")
