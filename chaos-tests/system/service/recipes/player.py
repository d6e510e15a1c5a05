"""Types a recipe's `console` blocks on two servers, then hangs the active one under a writing client, releases it, and moves the service back.

A prompt is `node-1#`, `node-2#` or `both#`. A command that ends in `# repeat until it shows: TEXT` is repeated; any other must succeed at once.
The page must add one instance with an `--address` on node-1, and end with its move to node-2.

The rig differs from the page in these ways:

* Names: node-1 and node-2 are n1 and n2. A third server runs only a member.
* Addresses: the instance's is SERVICE_ADDRESS, and the rest of 10.0.0.0/24 is the clients' network.
* Packages: see debian.py.
* The volume: any WWID is that of the rig's one volume, a loop device on each server.
* The policies have the rig's timeouts, `TEST` in cluster.py.
"""

import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

from guide.page import Line
from rig.checks import Failed, require
from rig.normal_work import expect_no_alarm
from rig.wait import until

from ..client import SERVICE_ADDRESS
from ..cluster import TEST, Cluster
from ..disk import DEVICE, WWID
from ..network import CLIENTS
from ..server import Server
from ..site import Site
from ..watcher import Watcher
from . import debian
from .recipe import Recipe
from .writer import Writer

NODES = {"node-1": "n1", "node-2": "n2"}
# The pages add their volumes to the provider of docs/several-servers.md.
PROVIDER = f"""[[provider]]
    name = "nas"
    kind = "shared"
    volumes.orders = {{ wwid = "naa.6{"0" * 31}" }}\n"""


class BlankSite(Site):
    def _prepare_service(self) -> None:
        self.servers["n1"].run(f"wipefs --all {DEVICE}")


class IdleCluster(Cluster):
    def _add_service(self) -> None:
        self.hactl("apply -f -", PROVIDER)
        until("both nodes are healthy", lambda: all(self.node(name)["verdict"] == "healthy" for name in self.nodes))


def play(recipe: Recipe, usr: Path, work: Path, logs: Path) -> str:
    """Returns a summary."""
    with BlankSite(3, usr, work, logs) as site:
        cluster = IdleCluster(site, list(NODES.values()), TEST)
        for server in cluster.nodes.values():
            debian.prepare(server, recipe)
        recipe.prepare(site)

        with closing(Writer(recipe)) as writer:
            try:
                follow_page(recipe, cluster, writer)
            except Failed:
                print(cluster.hactl("status", check=False), cluster.hactl("events | tail -n 20", check=False), sep="\n")
                raise
            return f"{len(writer.acknowledged)} writes acknowledged, none lost"


def follow_page(recipe: Recipe, cluster: Cluster, writer: Writer) -> None:
    *set_up, move = lines_for_rig(recipe)
    require(move.command.startswith("hactl instance move "), f"the page ends with `{move.command}`, not with a move")
    for line in set_up:
        type_in(cluster, line)

    # Until here, a page may use the volume by hand.
    with closing(Watcher(cluster.nodes.values())) as watcher:
        watcher.start()
        first, second = cluster.nodes.values()
        check_service(first, writer, watcher)
        expect_no_alarm(lambda: cluster.hactl("status --check", check=False), first.run, f"/etc $(findmnt -rn -o TARGET -S {DEVICE})")

        type_in(cluster, move)
        check_service(second, writer, watcher)
        require(not any(bmc.commands for bmc in cluster.site.bmcs.values()), "the move took a power command")

        cluster.wait_until_protected()
        print(f"{second.name} hangs")
        second.hang()
        check_service(first, writer, watcher)
        require(not second.is_on(), f"the client is served while {second.name} is on")

        # What the crash has left on its own disk must neither start the service nor keep it from starting.
        print(f"{second.name} is released")
        cluster.wait_for_failover(2)
        cluster.release(second)
        check_service(first, writer, watcher)
        type_in(cluster, move)
        check_service(second, writer, watcher)


def check_service(holder: Server, writer: Writer, watcher: Watcher) -> None:
    """The client is served by this server alone, and has lost nothing."""
    writer.wait_until_served()
    watcher.check()
    holders = watcher.holders()
    require(list(holders) == [holder.name], f"{holder.name} should have the service, but the holders are {holders}")
    writer.check_writes()


def lines_for_rig(recipe: Recipe) -> list[Line]:
    lines = recipe.lines()
    [address] = {found for line in lines for found in re.findall(r"--address ([\d.]+)", line.command)}
    substitutions = {
        rf"\b{re.escape(address)}\b": SERVICE_ADDRESS,
        r"\b10\.0\.0\.": f"{CLIENTS.prefix}.",
        r"(?<=naa\.)[0-9a-f]{32}|(?<=wwn-0x)[0-9a-f]{32}": WWID,
        **NODES,
    }

    def substitute(command: str) -> str:
        for pattern, replacement in substitutions.items():
            command = re.sub(pattern, replacement, command)
        return debian.substitute(command)

    return [Line(line.prompt, substitute(line.command)) for line in lines]


def type_in(cluster: Cluster, line: Line) -> None:
    names = list(cluster.nodes) if line.prompt == "both" else [NODES[line.prompt]]
    print(f"{line.prompt}# {line.command}")

    with ThreadPoolExecutor() as pool:
        for output in pool.map(lambda name: run(cluster.nodes[name], line.command), names):
            print(output, end="")


def run(server: Server, command: str) -> str:
    wanted = re.search(r"# repeat until it shows: (.*)", command)
    if not wanted:
        return server.run(f"cd; {command}")

    def output_if_shown() -> str:
        output = server.run(command)
        require(wanted[1] in " ".join(output.split()), output)
        return output

    return until(f"`{command}` on {server.name}", output_if_shown)
