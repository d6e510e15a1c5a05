"""Three members on the host and the nodes' BMCs, set up and operated with the commands of the manual."""

import json
import re
import signal
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Generic, TypeVar

from rig.bmc import PASSWORD, USER, Bmc
from rig.checks import require
from rig.commands import output_of, shell
from rig.wait import until
from service.client import SERVICE_ADDRESS
from service.cluster import INSTANCE, INSTANT_BMC, NO_BRAKES

from .machine import LAN, MOUNT_POINT, UNIT, WORK, Machine

Node = TypeVar("Node", bound=Machine)
PROGRAMS = WORK / "staged/bin"
PROVIDER = "san"
# Emulated machines on a loaded host stall for seconds. No node may be fenced and no leader replaced for that.
RAFT = '[raft]\nheartbeat = "500ms"\nelection_min = "3s"\nelection_max = "5s"\n'
POLICY = f"{INSTANT_BMC} {NO_BRAKES} detection.suspect_after=5s detection.gray_after=3m takeover.step_deadline=1m takeover.start_deadline=5m"


class Cluster(Generic[Node]):
    def __init__(self, nodes: list[Node], logs: Path) -> None:
        self.nodes = {node.name: node for node in nodes}
        self.bmcs = {node.name: Bmc(node, f"{LAN}.{100 + node.number}") for node in nodes}
        self._members: list[subprocess.Popen[bytes]] = []
        self._start_members(logs)
        for policy in ("quick", "cautious"):
            self.hactl(f"policy set {policy} {POLICY} fencing.isolation_alone=1s --reason test")

    def hactl(self, arguments: str, stdin: str = "", check: bool = True) -> str:
        return output_of(["bash", "-c", f"{PROGRAMS}/hactl --context {WORK}/m1/hactl.toml --timeout 1m {arguments}"], stdin, check)

    def read(self, arguments: str) -> Any:
        return json.loads(self.hactl(f"{arguments} -o json"))

    def add_nodes(self, allowed: str) -> None:
        """`allowed` has the `--allow` options of `ha-agent join`."""

        def add(node: Node) -> None:
            bmc = f"--bmc {self.bmcs[node.name].address} --user {USER} --password-file -"
            [join] = re.findall("ha-agent join .*", self.hactl(f"node add {node.name} --address {node.address} {bmc}", PASSWORD))
            node.wait_for_boot()
            node.run(f"""{join} --uuid none --timeout 2m {allowed}
                sed -i '1i interval = "{1000 // node.slowdown}ms"' /etc/ha-agent/agent.toml; systemctl restart ha-agent""")

        with ThreadPoolExecutor() as pool:
            list(pool.map(add, self.nodes.values()))

    def add_instance(self, provider: str) -> None:
        self.hactl("apply -f -", f"""[[provider]]
            name = "{PROVIDER}"
            {provider}

            [[instance]]
            name = "{INSTANCE}"
            node = "n1"
            policy = "quick"
            volumes = [{{ provider = "{PROVIDER}", volume = "orders" }}]
            mounts = [{{ volume = "orders", path = "{MOUNT_POINT}" }}]
            addresses = [{{ address = "{SERVICE_ADDRESS}/24" }}]
            units = ["{UNIT}"]
            check = {{ tcp = 5432 }}\n""")

    def set_storage_address(self, node: Node, address: str) -> None:
        self.hactl(f"node set {node.name} storage_addresses={address} --force")

    def coverage(self) -> str:
        return self.hactl("coverage -o wide", check=False)

    def active_and_spare(self) -> tuple[Node, Node]:
        [instance] = self.read("instance list")
        [spare] = (node for name, node in self.nodes.items() if name != instance["node"])
        return self.nodes[instance["node"]], spare

    def wait_until_protected(self) -> None:
        """Until one node runs the instance, and the other is a warm spare that lacks nothing."""

        def is_protected() -> bool:
            nodes = sorted((it["state_name"], it["verdict"], it["power"]) for it in self.read("node list"))
            require(nodes == [("active", "healthy", "on"), ("spare", "healthy", "on")], f"nodes: {nodes}")
            coverage = self.hactl("coverage -o wide")
            require("power one on" not in coverage, coverage)
            return True

        until("the instance is protected", is_protected, every=1)

    def wait_for_failover(self, count: int) -> list[Any]:
        """The events of the last of so many failovers, once it is done."""

        def ended() -> list[Any]:
            found = sorted(self.read("failover list"), key=lambda it: it["id"])
            require(len(found) >= count and found[-1]["phase"] == "done", f"{len(found)} failovers, the last: {found[-1:]}")
            return found

        found = until(f"failover number {count} is done", ended, every=1)
        require(len(found) == count, f"{len(found) - count} failovers too many: {found[count - 1 :]}")
        return list(self.read(f"events --about failover/f{found[-1]['id']} --limit 1000")["events"])

    def proof(self, failover: int) -> Any:
        return self.read(f"failover show {failover}")["plan"]["proof"]

    def kill_bmc(self, node: Node) -> None:
        shell(f"ip address delete {self.bmcs[node.name].address}/32 dev lo")

    def revive_bmc(self, node: Node) -> None:
        shell(f"ip address add {self.bmcs[node.name].address}/32 dev lo")

    @contextmanager
    def members_stopped(self) -> Iterator[None]:
        for member in self._members:
            member.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            for member in self._members:
                member.send_signal(signal.SIGCONT)

        until("a member leads again", lambda: self.hactl("node list"))

    def _start_members(self, logs: Path) -> None:
        daemon = f"{PROGRAMS}/ha-supervisord"
        for number in (1, 2, 3):
            folder, host = WORK / f"m{number}", f"{LAN}.{250 + number}"
            shell(f"ip address add {host}/24 dev lan")
            if number == 1:
                shell(f"{daemon} init --dir {folder} --cluster test --host {host}")
            else:
                shell(f"{daemon} invite --dir {WORK}/m1 --id {number} --host {host} | {daemon} join --dir {folder}")
            with (folder / "config.toml").open("a") as config:
                config.write(f"\n{RAFT}")
            with (logs / f"m{number}.log").open("w") as log:
                command, environment = [daemon, "run", "--dir", str(folder)], {"PATH": f"{PROGRAMS}:/usr/sbin:/usr/bin"}
                self._members.append(subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log))
            if number == 1:
                until("the first member leads", lambda: self.hactl("node list"))
            else:
                self.hactl(f"member add {number} --member-addr {host}:7101 --api-addr {host}:7201 --wait=2m")
