"""PostgreSQL's server lives, but loses the clients' link or its path to the storage: the time until a client's next commit.

Our default policy, `quick` and Pacemaker take turns, each on a new site of postgres.py.

`quick` rides out 1 s without a carrier or with I/O errors, and 5 s of silence from a volume. Pacemaker has the fastest settings that
tolerate no more than that:

* `ocf:pacemaker:ping` asks the gateway every second. fping sends five requests within 1 s, and gives up 250 ms after the last.
  `dampen` is 0. The agent's default of 5 s would be slower, and would keep a short outage of the gateway itself from stopping the service.
* `Filesystem` writes its status file every second (depth 20), with a timeout of 5 s. It tolerates no error at all.
  A failure fences the node at once, because a stop on a dead volume would only add its own timeout.
"""

import time
from collections.abc import Callable
from functools import partial

from rig.wait import until
from service.client import Client
from service.cluster import BENCHMARK, DEFAULTS, Settings
from service.network import GATEWAY
from service.server import Server
from service.site import MOUNT_POINT, Site
from service.storage_path import PathState

import postgres
from common import Rows

Fault = Callable[[Site, Server], None]
# Starts the database, and returns its server.
Product = Callable[[Site, Client], Server]

FAULTS: dict[str, Fault] = {
    "the clients' link is lost": lambda _, server: server.clients_port.unplug(),
    "the storage path fails": lambda site, server: site.storage_paths[server.name].set(PathState.FAILS),
    "the storage path hangs": lambda site, server: site.storage_paths[server.name].set(PathState.HANGS),
}

PING: dict[str, object] = {"host_list": GATEWAY, "timeout": 1, "attempts": 4, "dampen": 0}
MONITORS = f"""<configuration><resources>
    <clone id="pings">
      <primitive id="ping" class="ocf" provider="pacemaker" type="ping">
        {postgres.attributes("ping", PING)}
        <operations><op id="ping-monitor" name="monitor" interval="1s" timeout="20s"/></operations>
      </primitive>
    </clone>
    <primitive id="files"><operations>
      <op id="files-monitor" name="monitor" interval="1s" timeout="5s" on-fail="fence">
        {postgres.attributes("files-monitor", {"OCF_CHECK_LEVEL": 20})}
      </op>
    </operations></primitive>
  </resources></configuration>"""
NEEDS_GATEWAY = """<rsc_location id="connected" rsc="files">
    <rule id="unconnected" score="-INFINITY" boolean-op="or">
      <expression id="no-answer" attribute="pingd" operation="lt" value="1" type="number"/>
      <expression id="no-result" attribute="pingd" operation="not_defined"/>
    </rule>
  </rsc_location>"""


def rows(runs: int) -> Rows:
    products: list[Product] = [partial(ours, DEFAULTS), partial(ours, BENCHMARK), tuned_pacemaker]
    for what, fault in FAULTS.items():
        default, quick, theirs = zip(*[[measure(product, fault) for product in products] for _ in range(runs)], strict=True)
        yield f"{what}, to the next commit, default policy", "s", default, "Pacemaker, tuned", theirs
        yield f"{what}, to the next commit, `quick`", "s", quick, "Pacemaker, tuned", theirs


def measure(product: Product, fault: Fault) -> float:
    with postgres.new_site(storage_can_fail=True) as (site, client):
        victim = product(site, client)
        postgres.warm_up(victim, client)

        began = time.time()
        fault(site, victim)
        return client.next_commit(began, not_on=victim.name).at - began


def ours(settings: Settings, site: Site, client: Client) -> Server:
    return postgres.start_ours(site, settings).holder()


def tuned_pacemaker(site: Site, client: Client) -> Server:
    victim, dc = postgres.start_pacemaker(site, client)
    dc.run("cibadmin --modify --allow-create --xml-pipe", MONITORS)
    until("the monitor writes", lambda: victim.run(f"ls {MOUNT_POINT}/.Filesystem_status"))

    # The rule would stop the database on a node that has not pinged yet.
    until("all nodes reach the gateway", lambda: dc.run("attrd_updater --query --all --name pingd").count('value="1"') == len(site.servers))
    dc.run("cibadmin --create --scope constraints --xml-pipe", NEEDS_GATEWAY)
    postgres.wait_until_idle(dc)
    return victim
