"""The services of a site, and the volumes and addresses that each has, or can be given."""

from dataclasses import dataclass

from ..client import SERVICE_ADDRESS
from ..cluster import INSTANCE
from ..disk import DEVICE, WWID
from ..network import CLIENTS
from ..site import MOUNT_POINT, UNIT


@dataclass(frozen=True)
class Volume:
    name: str
    wwid: str
    # Where the holder mounts it.
    path: str
    mebibytes: int

    @property
    def device(self) -> str:
        return DEVICE.replace(WWID, self.wwid)

    @property
    def operator_path(self) -> str:
        return f"/mnt/{self.name}"


@dataclass(frozen=True)
class Service:
    """A PostgreSQL server. It begins with its first volume and its first address."""

    name: str
    unit: str
    port: int
    volumes: tuple[Volume, ...]
    addresses: tuple[str, ...]

    @property
    def parts(self) -> frozenset[str]:
        return part_names(self.volumes, self.addresses)


def part_names(volumes: tuple[Volume, ...], addresses: tuple[str, ...]) -> frozenset[str]:
    return frozenset([*(it.name for it in volumes), *addresses])


def neighbour(number: int, name: str) -> Service:
    volume = Volume(name, f"{WWID[:-2]}d{number}", f"/srv/{name}", 256)
    return Service(name, f"{name}.service", 5432 + number, (volume,), (CLIENTS.address(51 + number),))


DATA = Volume("data", WWID, MOUNT_POINT, 512)
LOGS = Volume("logs", WWID[:-1] + "7", "/srv/logs", 32)
# As in the simulator, the drawn faults of a service and the orders for one are for the first.
FIRST = Service(INSTANCE, UNIT, 5432, (DATA, LOGS), (SERVICE_ADDRESS, CLIENTS.address(51)))
SERVICES = [FIRST, neighbour(1, "mail"), neighbour(2, "web"), neighbour(3, "dns")]
