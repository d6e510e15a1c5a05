"""The volumes and addresses that the instance has, or can be given."""

from dataclasses import dataclass

from ..client import SERVICE_ADDRESS
from ..disk import DEVICE, WWID
from ..network import CLIENTS
from ..site import MOUNT_POINT


@dataclass(frozen=True)
class Volume:
    name: str
    wwid: str
    # Where the holder mounts it.
    path: str

    @property
    def device(self) -> str:
        return DEVICE.replace(WWID, self.wwid)

    @property
    def operator_path(self) -> str:
        return f"/mnt/{self.name}"


DATA = Volume("data", WWID, MOUNT_POINT)
LOGS = Volume("logs", WWID[:-1] + "7", "/srv/logs")
VOLUMES = [DATA, LOGS]
ADDRESSES = [SERVICE_ADDRESS, CLIENTS.address(51)]
