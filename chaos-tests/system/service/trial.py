"""A cluster under a writing client and the watcher, and the faults that the scenes and the soak share."""

import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass

from rig.checks import Failed, require

from .client import Client
from .cluster import Cluster, Settings
from .server import Server
from .site import Site
from .watcher import Watcher

ALL_PARTS = {"address", "mount", "postgres"}


@dataclass
class Trial:
    site: Site
    cluster: Cluster
    client: Client
    watcher: Watcher

    def check(self) -> Server:
        """One server has all of the service and answers, no row is lost, and there were never two holders."""
        server = self.client.next_commit().server
        self.watcher.check()
        self.client.check_rows()
        holders = self.watcher.holders()
        require(holders == {server: ALL_PARTS}, f"{server} answers, but the holders are {holders}")
        holder = self.cluster.holder()
        require(holder.name == server, f"{server} answers, but the cluster names {holder.name}")
        return holder

    def power_commands(self) -> dict[str, list[str]]:
        return {name: [it.text for it in bmc.commands] for name, bmc in self.site.bmcs.items()}

    def place(self, on_leader: bool) -> Server:
        """Moves the instance until it is on the leader's node, or on another."""
        for _ in range(5):
            holder, leader = self.cluster.holder(), self.cluster.leader()
            if (holder is leader) == on_leader:
                return holder
            self.move(leader if on_leader else self.cluster.spares()[0])
        raise Failed("the leadership changes with every move")

    def fail(self, server: Server, fault: Callable[[Server], object]) -> float:
        """Requires one failover, which leaves the server off and quarantined. Returns the client's outage."""
        count, began = len(self.cluster.failovers()), time.time()
        self.client.next_commit()
        fault(server)
        commit = self.client.next_commit(began, not_on=server.name)
        require(not server.is_on(), f"{commit.server} answers while {server.name} is on")
        self.cluster.wait_for_failover(count + 1)
        require(self.cluster.node(server.name)["state_name"] == "quarantined", f"{server.name} is not quarantined")
        self.check()
        return self.client.outage_before(commit)

    def move(self, to: Server) -> float:
        """Requires that no BMC gets a command, and that the old node is a warm spare. Returns the client's outage."""
        old, commands, began = self.check(), self.power_commands(), time.time()
        self.cluster.move(to)
        commit = self.client.next_commit(began, not_on=old.name)
        require(self.check() is to, f"it has moved to {commit.server}, not to {to.name}")
        require(self.cluster.node(old.name)["state_name"] == "spare", f"{old.name} is not a spare")
        self.cluster.wait_until_protected()
        require(self.power_commands() == commands, f"a BMC got a command: {self.power_commands()}")
        return self.client.outage_before(commit)


@contextmanager
def trial(site: Site, nodes: list[str], settings: Settings, set_up: type[Cluster] = Cluster) -> Iterator[Trial]:
    with closing(Watcher(site.servers.values())) as watcher, closing(Client()) as client:
        watcher.start()
        cluster = set_up(site, nodes, settings)
        try:
            yield Trial(site, cluster, client, watcher)
        except Failed:
            print(cluster.hactl("status", check=False), cluster.hactl("events | tail -n 40", check=False), sep="\n")
            raise
