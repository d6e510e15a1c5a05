"""`make bench-holder`: the processor time that a holder takes while nothing happens, with what it causes in systemd and D-Bus."""

import os
import time
from statistics import median

from rig.wait import until

from .cluster import Cluster
from .network import CLIENTS
from .server import DBUS_CGROUP, Server

CGROUPS = ("system.slice/ha-agent-hold.service", "init.scope", DBUS_CGROUP)
SERVICES = 100
# Long enough for several of a spare's checks of what it lacks.
PERIOD_SECONDS = 30
PERIODS = 3


def measure_rest(cluster: Cluster) -> None:
    active, spare = cluster.holder(), cluster.spares()[-1]
    report("1 service", {"active node": active, "spare": spare})

    add_services(cluster, spare)
    until(f"{spare.name} has checked itself for all services", lambda: len(cluster.readiness(spare)) == SERVICES)
    report(f"{SERVICES} services", {"active node": active, "spare": spare})


def report(site: str, servers: dict[str, Server]) -> None:
    shares: dict[str, list[float]] = {role: [] for role in servers}
    for _ in range(PERIODS):
        began, before = time.monotonic(), {role: cpu_seconds(it) for role, it in servers.items()}
        time.sleep(PERIOD_SECONDS)
        for role, server in servers.items():
            shares[role].append(100 * (cpu_seconds(server) - before[role]) / (time.monotonic() - began))

    for role, found in shares.items():
        print(f"{site}, {role}: {median(found):.2f} % of a core ({min(found):.2f}-{max(found):.2f}, n={PERIODS})")


def cpu_seconds(server: Server) -> float:
    return sum(server.cpu_seconds(cgroup) for cgroup in CGROUPS)


def add_services(cluster: Cluster, spare: Server) -> None:
    """Each has a unit, a volume and an address. Their nodes have no address of any kind, so no packet is sent for them."""
    numbers = range(1, SERVICES)
    for number in numbers:
        spare.write(f"/etc/systemd/system/app{number}.service", "[Service]\nExecStart=/bin/sleep infinity\n")
    allowed = " ".join(f"--unit app{number}.service --path /srv/app{number}" for number in numbers)
    spare.run(f"systemctl daemon-reload; ha-agent allow {allowed}")

    volumes = "".join(f'volumes.app{number} = {{ wwid = "naa.6001405{number:025x}" }}\n' for number in numbers)
    provider = f'[[provider]]\nname = "apps"\nkind = "shared"\n{volumes}'
    cluster.hactl("apply --force -f -", provider + "".join(map(service_document, numbers)))


def service_document(number: int) -> str:
    return f"""[[node]]
        name = "app{number}"
        agent_key = "{os.urandom(32).hex()}"

        [[instance]]
        name = "app{number}"
        node = "app{number}"
        volumes = [{{ provider = "apps", volume = "app{number}" }}]
        mounts = [{{ volume = "app{number}", path = "/srv/app{number}" }}]
        addresses = [{{ address = "{CLIENTS.address(130 + number)}/24" }}]
        units = ["app{number}.service"]\n"""
