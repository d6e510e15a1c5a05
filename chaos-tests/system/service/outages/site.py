"""The machines of docs/two-servers.md: n1 and n2 are the servers, and n3 is the third machine."""

from pathlib import Path

from rig.bmc import Bmc
from rig.commands import shell
from rig.slow_bmc import Chassis, Delays, SlowBmc

from ..client import SERVICE_ADDRESS
from ..disk import DEVICE
from ..network import CLIENTS, GATEWAY
from ..server import Server
from ..site import MOUNT_POINT, UNIT, Site

NODES = ["n1", "n2"]
REAL_DELAYS = Delays()


class GuideSite(Site):
    def __init__(self, usr: Path, work: Path, logs: Path, storage_can_fail: bool = False, delays: Delays = REAL_DELAYS) -> None:
        self.chassis: dict[str, Chassis] = {}
        self._delays = delays
        super().__init__(3, usr, work, logs, storage_can_fail)

    @property
    def nodes(self) -> list[Server]:
        return [self.servers[name] for name in NODES]

    @property
    def third(self) -> Server:
        return self.servers["n3"]

    def partner_of(self, server: Server) -> Server:
        [partner] = (it for it in self.nodes if it is not server)
        return partner

    def salvage_database(self) -> None:
        """Ends both servers and starts the database on the third machine, so that its rows can be read after any outage."""
        for name in NODES:
            self.chassis[name].lose_mains()

        # e2fsck exits with 1 when it has replayed the journal.
        self.third.run(f"""blockdev --flushbufs {DEVICE}; e2fsck -p {DEVICE} || [ $? = 1 ]; mount {DEVICE} {MOUNT_POINT}
            ip address add {SERVICE_ADDRESS}/24 dev {CLIENTS.interface}; systemctl start {UNIT}""")
        shell(f"ip neighbour flush dev {CLIENTS.bridge}")

    def _build(self, count: int, storage_can_fail: bool) -> None:
        super()._build(count, storage_can_fail)
        for server in self.nodes:
            server.has_default_router = True
            server.run(f"ip route add default via {GATEWAY}")

    def _new_bmc(self, server: Server, address: str) -> Bmc:
        bmc = SlowBmc(server, address, self._delays)
        self.chassis[server.name] = bmc.chassis
        return bmc
