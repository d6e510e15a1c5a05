"""`make bench-services`: how long after a server hangs its last service is back, with one service and with ten.

Each service has a volume, an address and a unit, which answers a connection with a file from its volume and the server's name.
"""

import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass
from statistics import median

from rig.checks import require
from rig.commands import shell
from rig.wait import until

from .cluster import SOAK, Cluster, Settings
from .disk import Disk
from .network import CLIENTS
from .server import Server
from .site import Site

# They run no member, so no election adds to the times.
NODES = ["n4", "n5"]
SERVERS = 5
PORT = 7000
ASK_EVERY_SECONDS = 0.02
SETTINGS = Settings(f"{SOAK.policy} spares.strikes_within=1s")


@dataclass(frozen=True)
class Service:
    number: int

    @property
    def name(self) -> str:
        return f"app{self.number}"

    @property
    def address(self) -> str:
        return CLIENTS.address(130 + self.number)

    @property
    def wwid(self) -> str:
        return f"6001405{self.number:025x}"

    def unit(self) -> str:
        listen = f"/usr/bin/systemd-socket-activate --listen {self.address}:{PORT} --accept --inetd"
        return f"[Service]\nExecStart={listen} cat /srv/{self.name}/name /proc/sys/kernel/hostname\n"

    def document(self, node: str) -> str:
        return f"""[[instance]]
            name = "{self.name}"
            node = "{node}"
            policy = "quick"
            volumes = [{{ provider = "apps", volume = "{self.name}" }}]
            mounts = [{{ volume = "{self.name}", path = "/srv/{self.name}", type = "ext4" }}]
            addresses = [{{ address = "{self.address}/24" }}]
            units = ["{self.name}.service"]\n"""

    def wait_for_answer(self, server: Server) -> float:
        """Returns the time at which that server first answers from the service's volume."""

        def is_served() -> bool:
            with suppress(OSError), socket.create_connection((self.address, PORT), ASK_EVERY_SECONDS) as connection:
                connection.settimeout(1)
                return connection.makefile().read().split() == [self.name, server.name]
            return False

        until(f"{server.name} serves {self.name}", is_served, every=ASK_EVERY_SECONDS)
        return time.time()


SERVICES = [Service(number) for number in range(1, 11)]


class SharedPair(Cluster):
    """It begins with the first service."""

    def _add_service(self) -> None:
        allowed = " ".join(f"--unit {it.name}.service --path /srv/{it.name}" for it in SERVICES)
        for server in self.nodes.values():
            server.run(f"ha-agent allow {allowed}")

        volumes = "".join(f'volumes.{it.name} = {{ wwid = "naa.{it.wwid}" }}\n' for it in SERVICES)
        self.hactl("apply -f -", f'[[provider]]\nname = "apps"\nkind = "shared"\n{volumes}')
        self.hactl(f"node share {' '.join(NODES)}")
        self.add(SERVICES[:1], self.nodes[NODES[0]])

    def add(self, services: list[Service], server: Server) -> None:
        self.hactl("apply --force -f -", "".join(it.document(server.name) for it in services))
        for service in services:
            service.wait_for_answer(server)
        self.wait_until_protected()


def measure_services(site: Site, runs: int) -> None:
    install(site)
    cluster = SharedPair(site, NODES, SETTINGS)
    active, spare = cluster.nodes.values()

    medians = []
    for services in (SERVICES[:1], SERVICES):
        if len(services) > 1:
            cluster.add(services[1:], active)

        outages = []
        for _ in range(runs):
            outages.append(fail_over(cluster, services, active, spare))
            active, spare = spare, active

        medians.append(median(outages))
        print(f"{len(services):2} on the server: the last is back after {medians[-1]:.2f} s ({min(outages):.2f}-{max(outages):.2f}, n={runs})")
    print(f"{len(SERVICES)} services take {medians[1] / medians[0]:.2f} times as long as one")


def install(site: Site) -> None:
    """Gives both nodes the units and the volumes. They see new disks only after a boot."""
    for service in SERVICES:
        files = site.dir / service.name
        shell(f"mkdir {files}; echo {service.name} > {files}/name; mkfs.ext4 -q -d {files} {files}.img 16M")

    for server in map(site.servers.__getitem__, NODES):
        server.power_off()
        for service in SERVICES:
            disk = site.enter_context(closing(Disk(site.dir / f"{service.name}.img")))
            server.more_disks.append(disk)
            server.write(f"/etc/tmpfiles.d/{service.name}.conf", f"L /dev/disk/by-id/wwn-0x{service.wwid} - - - - {disk.path}\n")
            server.write(f"/etc/systemd/system/{service.name}.service", service.unit())

        # The server must be off before its disks are closed.
        site.callback(server.power_off)
        server.power_on()
        server.wait_for_boot()


def fail_over(cluster: Cluster, services: list[Service], old: Server, new: Server) -> float:
    """Returns the seconds until the last service answers again. Afterwards the old server is the spare."""
    commands = cluster.site.bmcs[old.name].commands
    commands_before, failovers_before = len(commands), len(cluster.failovers())

    with ThreadPoolExecutor(len(services)) as pool:
        began = old.hang()
        last: float = max(pool.map(lambda it: it.wait_for_answer(new), services))

    power_offs = sum(it.text == "set power 0" for it in commands[commands_before:])
    require(not old.is_on() and power_offs == 1, f"{old.name} should be off after one power-off, and got {power_offs}")
    cluster.wait_for_failover(failovers_before + len(services))
    cluster.release(old)
    return last - began
