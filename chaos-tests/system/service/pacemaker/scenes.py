"""The scenes. Each gets a new site, on which one of the clusters runs PostgreSQL under a writing client and the watcher."""

import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

from rig.checks import Failed, require
from rig.wait import throughout, until

from ..client import Client
from ..cluster import INSTANCE, TEST, Cluster
from ..server import Server
from ..site import UNIT, Site
from ..trial import ALL_PARTS, Trial
from ..watcher import Watcher
from . import page
from .cluster import NODES, Pacemaker

# Longer than the holder's checks and Pacemaker's monitors take to find a fault.
AFTERMATH_SECONDS = 7
# The client waits this long for a loaded host, so only a server ends its connection.
ANSWER_SECONDS = 10


class ClusterWithoutAgents(Cluster):
    """Where the page begins: the members run, and the nodes are added but have not joined."""

    def __init__(self, site: Site) -> None:
        self.site, self.settings = site, TEST
        self.nodes = {name: site.servers[name] for name in NODES}
        self._start_members()
        self.hactl(f"policy set cautious {TEST.policy} --reason test")
        self.hactl("apply -f -", "".join(map(self._node_document, self.nodes.values())))


@dataclass
class Clusters:
    ours: Trial
    pacemaker: Pacemaker

    def expect_only_on(self, server: Server) -> None:
        """That server has all of the service and answers, no row is lost, and there were never two holders."""
        answering = self.ours.client.next_commit().server
        require(answering == server.name, f"{answering} answers, not {server.name}")
        self.ours.client.check_rows()

        self.ours.watcher.check()
        holders = self.ours.watcher.holders()
        require(holders == {server.name: ALL_PARTS}, f"the holders are {holders}")

    @contextmanager
    def undisturbed(self, server: Server) -> Iterator[None]:
        """Requires that the service keeps its process and the client its connection, and that no BMC gets a command."""
        client, main_pid = self.ours.client, f"systemctl show --value --property MainPID {UNIT}"
        first, pid, commands = client.next_commit(), server.run(main_pid), self.ours.power_commands()
        client.last_error = ""

        yield
        client.keep_writing(AFTERMATH_SECONDS)

        commits = [it for it in client.commits[:] if it.row >= first.row]
        require(not client.last_error, f"the client's connection broke: {client.last_error}")
        require(len(commits) == commits[-1].row - first.row + 1, "a write has failed")
        require(server.run(main_pid) == pid, f"{UNIT} was restarted")
        require(self.ours.power_commands() == commands, f"a BMC got a command: {self.ours.power_commands()}")
        self.expect_only_on(server)

        longest = max(later.at - earlier.at for earlier, later in pairwise(commits))
        print(f"{len(commits)} writes, at most {longest:.2f} s apart; ", end="")

    def reboot(self, server: Server) -> None:
        """Cuts the power of the service's server. Neither cluster may then start the service."""
        server.power_off()
        server.power_on()
        server.wait_for_boot()

        until("the members have a quorum", self.ours.cluster.status)
        throughout(AFTERMATH_SECONDS, "no server has a part of the service", lambda: not self.ours.watcher.holders())


def expect_refusal(server: Server, words: str) -> None:
    output = server.run("ha-agent forget; echo it has succeeded", check=False)
    require(words in output and "it has succeeded" not in output, f"`ha-agent forget` should refuse with `{words}`: {output}")


def take_over(clusters: Clusters) -> None:
    ours, first = clusters.ours, clusters.pacemaker.nodes[0]

    with clusters.undisturbed(first):
        page.play(ours.cluster, page.TAKE_OVER, before={})
    ours.cluster.wait_until_protected()

    ours.fail(first, Server.hang)


def way_back(clusters: Clusters) -> None:
    """The holder has made the mount and added the address, on the node that Pacemaker does not prefer."""
    ours, pacemaker = clusters.ours, clusters.pacemaker
    first, second = pacemaker.nodes

    def forget_too_early() -> None:
        expect_refusal(second, "The holder must be stopped")
        second.run("systemctl stop ha-agent-hold")
        expect_refusal(second, f"[hold] still allows {UNIT}")
        second.run("systemctl start ha-agent-hold")

    def forget_before_deleting() -> None:
        expect_refusal(second, f"could still start {INSTANCE}")

    def check_simulation() -> None:
        simulation = first.run("crm_simulate --xml-file /root/cib.xml --run")
        _, heading, summary = simulation.partition("Transition Summary")
        actions = [it for it in summary.splitlines() if it.strip().startswith("*") and "bmc-" not in it]
        require(heading and not actions, f"Pacemaker's simulation does not leave the service alone: {simulation}")

    interruptions: dict[str, Callable[[], object]] = {
        "sed": forget_too_early,
        "hactl instance delete": forget_before_deleting,
        "crm_attribute": check_simulation,
    }
    with clusters.undisturbed(second):
        page.play(ours.cluster, page.RETURN, before=interruptions)
        pacemaker.wait_until_settled(second)

    # The move shows that Pacemaker can undo what the holder has set up.
    pacemaker.move(first)
    clusters.expect_only_on(first)

    ours.client.next_commit(first.hang(), not_on=first.name)
    require(not first.is_on(), f"{second.name} answers while {first.name} is on")
    clusters.expect_only_on(second)


def wrong_node(clusters: Clusters) -> None:
    """An instance that is described on the other node waits, and can be deleted again. Then the holder must undo Pacemaker's set-up."""
    ours = clusters.ours
    first, second = clusters.pacemaker.nodes

    def describe_on_second() -> None:
        first.run(f"""sed 's/^node = .*/node = "{second.name}"/' /root/orders.toml | hactl apply -f -""")
        until("the stray is reported", lambda: UNIT in ours.cluster.hactl("status", check=False))
        ours.client.keep_writing(AFTERMATH_SECONDS)

        first.run(f"hactl instance delete {INSTANCE} --reason test --yes {INSTANCE}")
        until(f"{second.name} is a spare", lambda: ours.cluster.node(second.name)["state_name"] == "spare")
        first.run(f"hactl node uncordon {second.name} --reason test")

    with clusters.undisturbed(first):
        page.play(ours.cluster, page.TAKE_OVER, before={"hactl node maintenance on": describe_on_second})

    ours.cluster.wait_until_protected()
    ours.move(second)


def reboots(clusters: Clusters) -> None:
    """Each comes when the one cluster has let go of the service, and the other does not have it yet."""
    ours, first = clusters.ours, clusters.pacemaker.nodes[0]

    page.play(ours.cluster, page.TAKE_OVER, before={"hactl node maintenance on": lambda: clusters.reboot(first)})
    clusters.expect_only_on(first)

    page.play(ours.cluster, page.RETURN, before={"ha-agent forget": lambda: clusters.reboot(first)})
    clusters.pacemaker.wait_until_settled(first)
    clusters.expect_only_on(first)


SCENES = {it.__name__: it for it in (take_over, way_back, wrong_node, reboots)}


def play(usr: Path, work: Path, logs: Path, names: list[str]) -> None:
    require(set(names) <= set(SCENES), f"the scenes are: {' '.join(SCENES)}")

    for name in names or SCENES:
        began = time.monotonic()
        print(f"{name.replace('_', ' ')} ... ", end="")
        with Site(3, usr, work, logs / f"pacemaker-{name}") as site, new_clusters(site, begins_on_pacemaker=SCENES[name] is not way_back) as clusters:
            SCENES[name](clusters)
        print(f"ok, {time.monotonic() - began:.0f} s")


@contextmanager
def new_clusters(site: Site, begins_on_pacemaker: bool) -> Iterator[Clusters]:
    with closing(Watcher(site.servers.values())) as watcher, closing(Client(answer_seconds=ANSWER_SECONDS)) as client:
        watcher.start()
        pacemaker = Pacemaker(site, has_service=begins_on_pacemaker)
        if begins_on_pacemaker:
            cluster: Cluster = ClusterWithoutAgents(site)
            pacemaker.wait_until_settled(pacemaker.nodes[0])
        else:
            cluster = Cluster(site, NODES, TEST)
            cluster.wait_until_service_runs()

        try:
            yield Clusters(Trial(site, cluster, client, watcher), pacemaker)
        except Failed:
            print(cluster.hactl("status", check=False), cluster.hactl("events | tail -n 40", check=False), sep="\n")
            raise
