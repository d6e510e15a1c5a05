"""PostgreSQL's server hangs: the time until a client's next commit. We, Pacemaker and a plain script take turns.

Each run has three new servers of chaos-tests/system/service, with the same database, volume, BMCs and client.
"""

import shutil
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import astuple, dataclass
from functools import cache
from itertools import pairwise
from pathlib import Path
from statistics import median

from rig.bmc import PASSWORD, USER
from rig.checks import Failed
from rig.wait import until
from service.client import SERVICE_ADDRESS, Client, query
from service.cluster import BENCHMARK, MEMBERS, Cluster, Settings
from service.disk import DEVICE
from service.network import CLIENTS
from service.server import Server
from service.site import MOUNT_POINT, UNIT, Site, stage_programs
from service.watcher import Watcher

import pacemaker
from common import Rows, Trial, find, settle

# e2fsck exits with 1 when it has replayed the journal.
SCRIPT = f"""blockdev --flushbufs {DEVICE}; e2fsck -p {DEVICE} > /dev/null || [ $? = 1 ]; mount {DEVICE} {MOUNT_POINT}
    ip address add {SERVICE_ADDRESS}/24 dev {CLIENTS.interface}
    arping -q -U -c 1 -I {CLIENTS.interface} {SERVICE_ADDRESS} &
    systemctl start {UNIT}"""


@dataclass
class Times:
    """Unix times."""

    hung: float
    agreed: float
    power_command: float
    off: float
    unit_starts: float
    committed: float

    def total(self) -> float:
        return self.committed - self.hung

    def steps(self) -> list[float]:
        return [later - earlier for earlier, later in pairwise(astuple(self))]


STEPS = (
    "hang to failure agreed",
    "to the power-off command",
    "the BMC ends the server",
    "to the start of the unit",
    "to the first commit",
)


@cache
def staged_programs() -> Path:
    programs = Path(shutil.which("hactl") or "").parent
    return stage_programs(programs, Path("service-usr").absolute())


@contextmanager
def new_site(storage_can_fail: bool = False) -> Iterator[tuple[Site, Client]]:
    """At its end, there must be one holder and no lost row."""
    with Site(3, staged_programs(), Path.cwd(), Path("service-logs"), storage_can_fail) as site, closing(Client()) as client:
        watcher = Watcher(site.servers.values())
        yield site, client
        watcher.check()
        client.check_rows()


def rows(runs: int, notes: list[str]) -> Rows:
    def measure(failover: Callable[[Site, Client], Times]) -> Times:
        with new_site() as (site, client):
            times = failover(site, client)
        if min(times.steps()) < 0:
            raise Failed(f"the steps of `{failover.__name__}` are out of order; rerun with less load: {times}")
        return times

    our, their, plain = zip(*[(measure(ours), measure(tuned_pacemaker), measure(script)) for _ in range(runs)], strict=True)
    what, our_totals = "hang to PostgreSQL's first commit, `quick`", [it.total() for it in our]
    yield what, "s", our_totals, "Pacemaker, tuned", [it.total() for it in their]
    floor = [own.agreed - own.hung + it.committed - it.off for own, it in zip(our, plain, strict=True)]
    yield what, "s", our_totals, "our verdict plus a script", floor
    notes.append("| step of PostgreSQL's failover, median | ours | Pacemaker, tuned | script |\n| --- | --- | --- | --- |")
    for at, step in enumerate(STEPS):
        cells = [f"{median(it.steps()[at] for it in side) * 1e3:.0f} ms" for side in (our, their, plain)]
        notes.append(f"| {step} | {cells[0]} | {cells[1]} | {cells[2] if at > 2 else '-'} |")


def start_ours(site: Site, settings: Settings) -> Cluster:
    """The instance is not on the leader's node."""
    cluster = Cluster(site, list(MEMBERS), settings)
    if cluster.leader() is cluster.holder():
        cluster.move(cluster.spares()[0])
        cluster.wait_until_protected()

    # PostgreSQL answers about 2 s before its unit is active. Pacemaker's side waits for that too.
    cluster.wait_until_service_runs()
    return cluster


def ours(site: Site, client: Client) -> Times:
    cluster = start_ours(site, BENCHMARK)
    victim = cluster.holder()
    hung = hang(victim, client)
    return finish(site, client, victim, hung, lambda: float(cluster.node(victim.name)["judged"]) / 1e3)


def form_pacemaker_cluster(site: Site, settings: pacemaker.Settings) -> Server:
    """It has no resources yet. Returns the DC."""
    with Trial("pacemaker"):
        pacemaker.configure(settings, {name: it.address for name, it in site.servers.items()})
        for server in site.servers.values():
            server.write("/var/lib/pacemaker/cib/cib.xml", Path("cib.xml").read_text())
            server.write("/etc/corosync/corosync.conf", Path("corosync.conf").read_text())
            shutil.copy("authkey", server.root / "etc/corosync")
            server.run("""mkdir -p /var/lib/corosync /var/lib/pacemaker/{pengine,cores} /var/log/pacemaker
                chown -R hacluster:haclient /var/{lib,log}/pacemaker; systemctl start --no-block pacemaker""")
    first = site.servers["n1"]
    until("three nodes online", lambda: "Online: [ n1 n2 n3 ]" in first.run("crm_mon -1"))
    return site.servers[find(r"Current DC: (n\d)", first.run("crm_mon -1"))]


def start_pacemaker(site: Site, client: Client) -> tuple[Server, Server]:
    """Returns the database's server and the DC."""
    dc = form_pacemaker_cluster(site, pacemaker.TUNED)
    # Losing the DC would add an election, and our leader survives too.
    victim, spare = (it for it in site.servers.values() if it is not dc)
    dc.run("cibadmin --modify --allow-create --xml-pipe", resources(site, dc, victim, spare))
    client.next_commit()
    wait_until_idle(dc)
    return victim, dc


def wait_until_idle(dc: Server) -> None:
    until("an idle cluster", lambda: "S_IDLE" in dc.run(f"crmadmin --status {dc.name}"))


def tuned_pacemaker(site: Site, client: Client) -> Times:
    victim, dc = start_pacemaker(site, client)
    hung = hang(victim, client)
    return finish(site, client, victim, hung, lambda: pacemaker.left_at(dc.root / "var/log/corosync.log"))


def script(site: Site, client: Client) -> Times:
    """The clock starts with the script, once the server is off and the client has begun to reconnect."""
    victim, spare = site.servers["n2"], site.servers["n3"]
    victim.run(SCRIPT)
    hang(victim, client)
    victim.power_off()
    until("the client reconnects", lambda: not client.is_connected, every=0.01)
    began = float(spare.run(f"echo $EPOCHREALTIME; {SCRIPT}"))
    return Times(began, began, began, began, unit_start(spare), client.next_commit(began).at)


def hang(victim: Server, client: Client) -> float:
    warm_up(victim, client)
    return victim.hang()


def warm_up(victim: Server, client: Client) -> None:
    """Each database has about a second of log to replay."""
    if client.next_commit().server != victim.name:
        raise Failed(f"the database is not on {victim.name}")
    query("checkpoint")
    client.keep_writing(0.5)
    settle()


def finish(site: Site, client: Client, victim: Server, hung: float, agreed: Callable[[], float]) -> Times:
    commit = client.next_commit(hung, not_on=victim.name)
    command = site.bmcs[victim.name].commands[0]
    return Times(hung, agreed(), command.received, command.done, unit_start(site.servers[commit.server]), commit.at)


def unit_start(server: Server) -> float:
    lines = until("the unit's journal", lambda: server.journal(f"--output short-unix --unit {UNIT} --grep ^Starting"))
    return float(lines.splitlines()[-1].split()[0])


def attributes(owner: str, options: dict[str, object]) -> str:
    values = pacemaker.pairs(options).replace('id="option-', f'id="{owner}-')
    return f'<instance_attributes id="{owner}-options">{values}</instance_attributes>'


def primitive(name: str, kind: str, options: dict[str, object], operations: str = "") -> str:
    return f'<primitive id="{name}" {kind}>{attributes(name, options)}{operations}</primitive>'


def resources(site: Site, dc: Server, victim: Server, spare: Server) -> str:
    """The address and the file system start in parallel, which is faster than the usual group."""
    agent = {"ip": site.bmcs[victim.name].address, "username": USER, "password": PASSWORD, "privlvl": "operator"}
    fence = agent | {"lanplus": 1, "cipher": 3, "pcmk_host_list": victim.name} | pacemaker.TUNED["agent"]
    heartbeat = 'class="ocf" provider="heartbeat"'
    return f"""<configuration>
        <resources>
          {primitive("bmc", 'class="stonith" type="fence_ipmilan"', fence)}
          {primitive("files", f'{heartbeat} type="Filesystem"', {"device": DEVICE, "directory": MOUNT_POINT, "fstype": "ext4"})}
          {primitive("address", f'{heartbeat} type="IPaddr2"', {"ip": SERVICE_ADDRESS, "cidr_netmask": 24, "nic": CLIENTS.interface})}
          <primitive id="database" class="systemd" type="{UNIT.removesuffix(".service")}"/>
        </resources>
        <constraints>
          <rsc_location id="fencer" rsc="bmc" node="{dc.name}" score="100"/>
          <rsc_location id="first" rsc="files" node="{victim.name}" score="100"/>
          <rsc_location id="second" rsc="files" node="{spare.name}" score="50"/>
          <rsc_colocation id="address-with-files" rsc="address" with-rsc="files" score="INFINITY"/>
          <rsc_colocation id="database-with-files" rsc="database" with-rsc="files" score="INFINITY"/>
          <rsc_order id="files-before-database" first="files" then="database"/>
        </constraints></configuration>"""
