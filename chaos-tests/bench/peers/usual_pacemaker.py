"""Pacemaker on the site of docs/two-servers.md, as Red Hat's guide sets it up with `pcs`.

One group has the file system, the address and Debian's unit. Each operation has the interval and the timeout that its agent
advertises, which is what `pcs` adds. `ocf:pacemaker:ping` watches the clients' link. The third machine only votes and fences.
"""

from collections.abc import Mapping

from rig.bmc import PASSWORD, USER
from rig.checks import require
from rig.wait import until
from service.client import SERVICE_ADDRESS, Client
from service.disk import DEVICE
from service.network import CLIENTS, GATEWAY
from service.outages.play import Part
from service.outages.site import GuideSite
from service.pacemaker.cluster import GROUP, HEARTBEAT, replace_bound_device
from service.server import Server
from service.site import MOUNT_POINT, UNIT

import dependencies
import pacemaker
from postgres import form_pacemaker_cluster, primitive

PING_SECONDS, UNIT_MONITOR_SECONDS = 10, 60
# The agent documents this timeout as its default. Left unset, it derives one from the operation's, and needs 24 s to give up.
PING: dict[str, object] = {"host_list": GATEWAY, "timeout": 2}
# Corosync's token goes round several times a second.
POLL_SECONDS = {Part.NODE: 1, Part.LINK: PING_SECONDS, Part.SERVICE: UNIT_MONITOR_SECONDS}
TUNED_POLL_SECONDS = dict.fromkeys(Part, 1)


class Pacemaker:
    def __init__(self, site: GuideSite, poll_seconds: Mapping[Part, float]) -> None:
        self._site, self._poll_seconds = site, poll_seconds

    def poll_seconds(self, part: Part) -> float:
        return self._poll_seconds[part]

    def order_move(self, to: Server, ends_users: bool) -> None:
        """`Filesystem` always ends the other users."""
        self._site.third.run(f"crm_resource --resource {GROUP} --move --node {to.name}")

    def readmit(self, server: Server) -> None:
        """Pacemaker has powered it on again by itself, but remembers the failures on it."""
        until(f"{server.name} is online", lambda: self.has_spare(server))
        self._site.third.run(f"crm_resource --cleanup --node {server.name}; crm_resource --wait")

    def has_spare(self, server: Server) -> bool:
        """The attribute is in the CIB only while the node is online, and only after its `dampen`."""
        attribute = f"crm_attribute --type status --node {server.name} --name pingd --query --quiet --default 0"
        return self._site.third.run(attribute).strip() == "1"

    def report(self) -> str:
        running = [it for it in self._site.servers.values() if it.is_on()]
        return running[-1].run("crm_mon --one-shot --inactive --failcounts --show-node-attributes --fence-history=2", check=False)


def with_defaults(site: GuideSite, client: Client) -> Pacemaker:
    cluster, (first, _) = Pacemaker(site, POLL_SECONDS), site.nodes
    form_pacemaker_cluster(site, pacemaker.DEFAULT)
    for server in site.nodes:
        server.run("systemctl enable --no-reload corosync pacemaker")
        replace_bound_device(server)

    configure = "cibadmin --modify --allow-create --xml-pipe"
    site.third.run(configure, fencing_and_ping(site))
    until("both servers reach the gateway", lambda: all(map(cluster.has_spare, site.nodes)))

    site.third.run(configure, group(site))
    require(client.next_commit().server == first.name, f"the database has not started on {first.name}")

    # With a preference, the service would return to a repaired server, at the cost of another outage.
    site.third.run("""crm_resource --wait; cibadmin --delete --xml-text '<rsc_location id="first"/>'""")
    return cluster


def tuned(site: GuideSite, client: Client) -> Pacemaker:
    """That of the part `dependencies`. It has no group, so it cannot be ordered to move."""
    dependencies.tuned_pacemaker(site, client)
    return Pacemaker(site, TUNED_POLL_SECONDS)


def operations(name: str, *, start: int, stop: int, monitor: int, every: int) -> str:
    """The three timeouts and the monitor's interval, in seconds."""
    return f"""<operations>
        <op id="{name}-start" name="start" interval="0" timeout="{start}s"/>
        <op id="{name}-stop" name="stop" interval="0" timeout="{stop}s"/>
        <op id="{name}-monitor" name="monitor" interval="{every}s" timeout="{monitor}s"/>
        </operations>"""


def fence_device(site: GuideSite, server: Server) -> str:
    name = f"bmc-{server.name}"
    login: dict[str, object] = {"ip": site.bmcs[server.name].address, "username": USER, "password": PASSWORD, "privlvl": "operator"}
    options = login | {"lanplus": 1, "cipher": 3, "pcmk_host_list": server.name}
    return primitive(name, 'class="stonith" type="fence_ipmilan"', options, operations(name, start=20, stop=20, monitor=20, every=60))


def fencing_and_ping(site: GuideSite) -> str:
    ping_operations = operations("ping", start=60, stop=20, monitor=60, every=PING_SECONDS)
    ping = primitive("ping", 'class="ocf" provider="pacemaker" type="ping"', PING, ping_operations)
    devices = "".join(fence_device(site, it) for it in site.nodes)
    on_third = "".join(f'<rsc_location id="fencer-{it.name}" rsc="bmc-{it.name}" node="{site.third.name}" score="100"/>' for it in site.nodes)

    return f"""<configuration>
        <resources>{devices}<clone id="pings">{ping}</clone></resources>
        <constraints>{on_third}</constraints></configuration>"""


def group(site: GuideSite) -> str:
    """Its stickiness keeps it where it is when a server returns."""
    files = primitive(
        "files",
        f'{HEARTBEAT} type="Filesystem"',
        {"device": DEVICE, "directory": MOUNT_POINT, "fstype": "ext4"},
        operations("files", start=60, stop=60, monitor=40, every=20),
    )
    address = primitive(
        "address",
        f'{HEARTBEAT} type="IPaddr2"',
        {"ip": SERVICE_ADDRESS, "cidr_netmask": 24, "nic": CLIENTS.interface},
        operations("address", start=20, stop=20, monitor=20, every=10),
    )
    database = primitive(
        "database",
        f'class="systemd" type="{UNIT.removesuffix(".service")}"',
        {},
        operations("database", start=100, stop=100, monitor=100, every=UNIT_MONITOR_SECONDS),
    )

    return f"""<configuration>
        <resources><group id="{GROUP}">
          <meta_attributes id="{GROUP}-meta">{pacemaker.pairs({"resource-stickiness": 1})}</meta_attributes>
          {files}{address}{database}
        </group></resources>
        <constraints>
          <rsc_location id="first" rsc="{GROUP}" node="{site.nodes[0].name}" score="100"/>
          <rsc_location id="never" rsc="{GROUP}" node="{site.third.name}" score="-INFINITY"/>
          {dependencies.NEEDS_GATEWAY}
        </constraints></configuration>"""
