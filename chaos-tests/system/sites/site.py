"""Two nodes, their NAS and their cluster, and the ways in which an instance leaves a node."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from enum import Enum
from functools import cached_property
from itertools import cycle, islice
from pathlib import Path

from proofs.cluster import Cluster
from proofs.machine import WORK, create_networks
from rig import normal_work
from rig.checks import Failed, require
from rig.commands import shell
from rig.wait import throughout, until
from service.client import Client, Commit
from service.site import stage_programs

from .nas import Nas, url
from .server import Node, Server
from .tables import Tables

PROVIDER = "nas"
# What the trials without a recipe may use on the nodes.
TRIAL_PATH, TRIAL_UNIT = "/srv/trial", "trial.service"
# Longer than a spare needs to connect a volume.
BLOCKED_SECONDS = 10


class Fault(Enum):
    MOVE = "planned move"
    HANG = "hang"
    POWER_LOSS = "power loss"
    LOST_LINK = "lost link"


def by_turns(count: int) -> Iterator[Fault]:
    return islice(cycle(Fault), count)


def longest_outage(client: Client, first: Commit, last: Commit) -> float:
    return max(client.outage_before(it) for it in client.commits[:] if first.at < it.at <= last.at)


class Site:
    """It has one instance at a time."""

    def __init__(self, programs: Path, logs: Path) -> None:
        self.logs = logs
        stage_programs(programs, WORK / "staged")
        create_networks()
        shell("ip address add 10.0.0.254/24 dev lan")

        self.nodes = [Node(f"node-{number}", number, logs) for number in (1, 2)]
        self.tables = Tables(self.nodes)
        for node in self.nodes:
            node.power_on()
        self.nas = Nas(logs)
        self.cluster = Cluster(self.nodes, logs)
        self.hactl = self.cluster.hactl

    def set_up(self) -> None:
        """What the recipes take for granted: a running cluster, with a provider."""
        self.cluster.add_nodes(f"--allow-unit {TRIAL_UNIT} --allow-path {TRIAL_PATH}")
        self.on_both("sync")
        self.hactl("apply -f -", f'[[provider]]\nname = "{PROVIDER}"\nkind = "shared"\nvolumes.first = {{ url = "{url("first", 1)}" }}\n')
        # No release that a trial blocks may end in a fence, and a node stays a spare however often it has failed.
        self.hactl("policy set cautious takeover.shutdown_deadline=10m spares.strikes_within=1m --reason test")
        self.hactl("arm --reason test")

    @cached_property
    def client_machine(self) -> Server:
        machine = Server("client", 9, self.logs)
        machine.power_on()
        return machine

    def on_both(self, script: str) -> list[str]:
        with ThreadPoolExecutor() as pool:
            return list(pool.map(lambda node: node.run(script), self.nodes))

    def instance(self) -> str:
        [instance] = self.cluster.read("instance list")
        return str(instance["name"])

    def wait_for_text(self, arguments: str, wanted: str) -> None:
        """Until that `hactl` command shows it, however it is spaced."""

        def shows_it() -> bool:
            output = self.hactl(arguments, check=False)
            require(wanted in " ".join(output.split()), output)
            return True

        until(f"`hactl {arguments}` shows `{wanted}`", shows_it, every=1)

    def add_instance(self, name: str, options: str, luns: int = 1) -> None:
        """On the first node. Its volumes are NAME1, NAME2 and so on, of the target with its name."""
        for lun in range(1, luns + 1):
            self.hactl(f"provider add-volume {PROVIDER} {name}{lun} --url {url(name, lun)}")
            options += f" --volume {PROVIDER}/{name}{lun}"
        self.hactl(f"instance add {name} --node {self.nodes[0].name} {options}")

    def wait_until_healthy(self) -> tuple[Node, Node]:
        """Until the service runs and the spare lacks nothing. Returns their nodes."""
        active, spare = self.cluster.active_and_spare()
        self.wait_for_text("status", f"{self.instance()} {active.name} healthy {spare.name}")
        self.cluster.wait_until_protected()
        return active, spare

    def expect_no_alarm(self, backed_up: str) -> None:
        active, _ = self.wait_until_healthy()
        normal_work.expect_no_alarm(lambda: self.hactl("status --check", check=False), active.run, backed_up)

    def move(self) -> Node:
        """Returns the new node. The old one must get by without a fence."""
        old, new = self.wait_until_healthy()
        commands = len(self.cluster.bmcs[old.name].commands)
        self.hactl(f"instance move {self.instance()} --to {new.name} --reason test --wait=10m")
        require(len(self.cluster.bmcs[old.name].commands) == commands, f"the move has fenced {old.name}")
        return new

    def expect_blocked_move(self, volume: str, reason: str, undo: str) -> None:
        """Something uses the volume on the instance's node. The spare must not get it before `undo` has run there."""
        old, new = self.cluster.active_and_spare()
        name, link = self.instance(), f"/run/ha/volumes/{volume}"
        commands = len(self.cluster.bmcs[old.name].commands)
        self.hactl(f"instance move {name} --to {new.name} --reason test")

        self.wait_for_text(f"instance show {name}", reason)
        throughout(BLOCKED_SECONDS, f"{new.name} lacks {link}", lambda: not new.run(f"if [ -L {link} ]; then echo linked; fi"))

        old.run(undo)
        until(f"{new.name} has {link}", lambda: new.run(f"ls -L {link}"), every=1)
        require(self.wait_until_healthy() == (new, old), f"the instance is not on {new.name}")
        require(len(self.cluster.bmcs[old.name].commands) == commands, f"the move has fenced {old.name}")

    def fail_over(self, fault: Fault, client: Client, target: str, tables: set[str]) -> float:
        """One round, which ends with the old node as the spare. Returns the seconds for which the client could not write."""
        old, new = self.wait_until_healthy()
        self.expect_only_on(old, target, tables)
        activations = len(self.tables.activations)
        began = client.next_commit()

        self.cause(fault, old)
        last = client.next_commit(time.time() + 1)

        if fault is not Fault.MOVE:
            self.release(old)
        require(self.wait_until_healthy() == (new, old), f"the instance is not on {new.name}")
        self.expect_only_on(new, target, tables)
        seen = self.tables.activations[activations:]
        require(seen == [new.name], f"only {new.name} should have activated the group, and once: {seen}")
        client.check_rows()
        return longest_outage(client, began, last)

    def cause(self, fault: Fault, active: Node) -> None:
        """Returns once the instance has moved, or the node is off."""
        if fault is Fault.MOVE:
            self.move()
        else:
            {Fault.HANG: active.hang, Fault.POWER_LOSS: active.power_off, Fault.LOST_LINK: active.cut_off}[fault]()
            until(f"{active.name} is off", lambda: not active.is_on())

    def release(self, node: Node) -> None:
        """Makes a fenced node a spare again."""
        until("the failover is done", lambda: all(it["phase"] == "done" for it in self.cluster.read("failover list")), every=1)
        self.tables.forget(node)
        node.reconnect()
        self.hactl(f"node release {node.name} --reason test --wait=2m")
        self.hactl(f"node power on {node.name} --reason test")
        node.wait_for_boot()

    def expect_only_on(self, holder: Node | None, target: str, tables: set[str]) -> None:
        """By the nodes' kernels and the NAS. A spare's trial login ends soon."""
        for node in self.nodes:
            found, expected = node.tables(), tables if node is holder else set()
            require(found == expected, f"{node.name} has the device-mapper tables {found}, and should have {expected}")
        sessions = {holder.initiator} if holder else set()
        until(f"the sessions of the target are those of {sessions}", lambda: self.nas.initiators(target) == sessions)
        self.tables.check()

    def delete_instance(self, target: str) -> None:
        name = self.instance()
        active, _ = self.cluster.active_and_spare()
        self.hactl(f"instance delete {name} --yes {name} --reason test")
        until("the nodes have logged out", lambda: not self.nas.initiators(target), every=1)
        self.expect_only_on(None, target, set())
        self.hactl(f"node uncordon {active.name} --reason test")

    def save_logs(self) -> None:
        (self.logs / "events.log").write_text(self.hactl("events --limit 10000 -o wide", check=False))
        for node in self.nodes:
            try:
                journal = node.run("journalctl --merge --output short-precise") if node.is_on() else "It is off.\n"
            except Failed as error:
                journal = f"{error}\n"
            (self.logs / f"{node.name}.log").write_text(journal)
