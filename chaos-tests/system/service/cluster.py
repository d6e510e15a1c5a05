"""Our cluster on a site, set up and operated with the commands of the manual. n1 to n3 run the members."""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

from rig.bmc import PASSWORD, USER
from rig.checks import Failed, require
from rig.commands import output_of
from rig.wait import until

from .client import SERVICE_ADDRESS
from .disk import WWID
from .network import GATEWAY
from .server import Server
from .site import MOUNT_POINT, UNIT, Site

MEMBERS = {"n1": 1, "n2": 2, "n3": 3}
INSTANCE = "orders"
ADDRESS_ENTRY = f'{{ address = "{SERVICE_ADDRESS}/24", gateway = "{GATEWAY}" }}'
CHECK_ENTRY = "check = { postgresql = 5432 }"
START_MEMBER = "systemctl enable --no-reload --now ha-supervisord"
# These BMCs act at once, so no power command can have a late effect. A release and a new leader wait that long for one.
INSTANT_BMC = "fencing.level_deadline=5s fencing.power_effect_max=5s fencing.provider_effect_max=5s"
NO_BRAKES = "brakes.fences_per_10min_max=100"


@dataclass
class Settings:
    # Changes to the policies `quick` and `cautious`, which applies to nodes without an instance.
    policy: str = ""
    # The members' section [raft].
    raft: str = ""
    # That of the other benchmarks of `quick`. Empty for the agent's default.
    heartbeat: str = "100ms"
    instance_policy: str = "quick"


BENCHMARK = Settings()
DEFAULTS = Settings(heartbeat="", instance_policy="cautious")
SOAK = Settings(f"{INSTANT_BMC} {NO_BRAKES}")
# With the usual timeouts, a loaded host would get healthy servers fenced and leaders replaced.
# A failed service stays, so that a scene can look at it. `make test-outages` has the default.
TEST = Settings(
    f"{SOAK.policy} detection.suspect_after=2s detection.gray_after=30s services.move=false",
    'heartbeat = "200ms"\nelection_min = "1s"\nelection_max = "1500ms"',
    "250ms",
)


@dataclass
class Answer:
    code: int
    # Standard output and standard error.
    text: str


class Cluster:
    def __init__(self, site: Site, nodes: list[str], settings: Settings) -> None:
        """`nodes` are the servers that can run the instance. It starts on n2."""
        self.site, self.settings = site, settings
        self.nodes = {name: site.servers[name] for name in nodes}
        self._start_members()
        if settings.policy:
            self.set_policy(settings.policy)
            self.hactl(f"policy set cautious {settings.policy} --reason test")
        self._add_nodes()
        self._add_service()
        self.hactl("arm --reason test")

    def hactl(self, arguments: str, stdin: str = "", check: bool = True) -> str:
        """Runs on the host, as on an operator's workstation."""
        context = self.site.servers["n1"].root / "var/lib/ha/hactl.toml"
        return output_of(["bash", "-c", f"{self.site.usr}/bin/hactl --context {context} {arguments}"], stdin, check)

    def ask(self, arguments: str, stdin: str = "") -> Answer:
        """As `hactl`, for a command that may be refused."""
        text, _, code = self.hactl(f"{arguments} 2>&1; printf '\\n%s' $?", stdin).rpartition("\n")
        return Answer(int(code), text.strip())

    def read(self, arguments: str) -> Any:
        """Tries again during an election."""
        return json.loads(until(f"`hactl {arguments}` answers", lambda: self.hactl(f"{arguments} -o json")))

    def status(self) -> Any:
        """None without a quorum."""
        answer = self.ask("status -o json")
        if answer.code not in (0, 1) or not answer.text.startswith("{"):
            return None
        return json.JSONDecoder().raw_decode(answer.text)[0]

    def set_policy(self, changes: str) -> None:
        self.hactl(f"policy set quick {changes} --reason test --force")

    def node(self, name: str) -> Any:
        return next(it for it in self.read("node list") if it["name"] == name)

    def instance(self) -> Any:
        [instance] = self.read("instance list")
        return instance

    def failovers(self) -> list[Any]:
        """Oldest first."""
        return sorted(self.read("failover list"), key=lambda it: it["id"])

    def holder(self) -> Server:
        return self.nodes[self.instance()["node"]]

    def spares(self) -> list[Server]:
        holder = self.holder()
        return [it for it in self.nodes.values() if it is not holder]

    def readiness(self, spare: Server) -> dict[str, list[str]]:
        """What its holder has last found lacking, for each instance that it has checked the node for."""
        prepared = self.read(f"node show {spare.name}")["record"]["holder"]["status"].get("prepared", {})
        return {instance: it.get("lacks", []) for instance, it in prepared.items()}

    def leader(self) -> Server:
        leader = until("a leader", lambda: [it["id"] for it in self.read("member list")["members"] if it["leader"]])
        return self.site.servers[f"n{leader[0]}"]

    def move(self, to: Server) -> None:
        self.hactl(f"instance move {INSTANCE} --to {to.name} --reason test --wait=80s")

    def is_protected(self) -> bool:
        """Requires that `hactl status` finds nothing wrong, and that all nodes are on and healthy."""
        status = json.loads(self.hactl("status -o json", check=False).partition("\nhactl:")[0] or "{}")
        # On a loaded host, one reading of a BMC may take a second.
        attention = [it for it in status.get("attention", ["no answer"]) if not re.search("disarmed|too slow", str(it))]
        require(not attention, f"needs attention: {attention}")
        self.hactl("coverage")
        nodes = {it["name"]: (it["state_name"], it["verdict"], it["power"]) for it in self.read("node list")}
        is_ready = all(it in (("active", "healthy", "on"), ("spare", "healthy", "on")) for it in nodes.values())
        require(is_ready, f"nodes: {nodes}")
        return True

    def wait_until_protected(self) -> None:
        until("the instance is protected", self.is_protected)

    def wait_until_service_runs(self) -> None:
        until("the service runs", lambda: self.instance()["service"]["condition"] == "running")

    def wait_for_failover(self, count: int) -> Any:
        """Until the last of so many failovers is done."""

        def last() -> Any:
            found = self.failovers()
            if len(found) < count or found[-1]["phase"] != "done":
                raise Failed(f"{len(found)} failovers, the last: {found[-1:]}")
            return found

        found = until(f"failover number {count} is done", last)
        require(len(found) == count, f"{len(found) - count} failovers too many: {found[count - 1 :]}")
        return found[-1]

    def release(self, server: Server) -> None:
        """Makes a fenced node a warm spare again."""
        self.hactl(f"node release {server.name} --reason test --wait=80s")
        if server.name not in MEMBERS:
            self.hactl(f"node power on {server.name} --reason test --wait=80s")
        until(f"{server.name} is powered on", server.is_on)
        server.wait_for_boot()
        self.wait_until_protected()

    def _start_members(self) -> None:
        first, *others = (self.site.servers[name] for name in MEMBERS)
        raft, append = f"\n[raft]\n{self.settings.raft}\n", "cat >> /var/lib/ha/config.toml"
        first.run(f"ha-supervisord init --cluster test --host {first.address}; {append}; {START_MEMBER}", raft)
        for server in others:
            number, host = MEMBERS[server.name], server.address
            server.run("ha-supervisord join", first.run(f"ha-supervisord invite --id {number} --host {host}"))
            server.run(f"{append}; {START_MEMBER}", raft)
            self.hactl(f"member add {number} --member-addr {host}:7101 --api-addr {host}:7201 --wait=80s")

    def _add_nodes(self) -> None:
        self.hactl("apply -f -", "".join(map(self._node_document, self.nodes.values())))
        with ThreadPoolExecutor() as pool:
            list(pool.map(self._join, self.nodes.values()))

    def _add_service(self) -> None:
        self.hactl("apply -f -", instance_document("n2", self.settings.instance_policy))
        self.wait_until_protected()

    def _node_document(self, server: Server) -> str:
        bmc = self.site.bmcs[server.name]
        login = f'user = "{USER}", password = "{PASSWORD}", cipher_suite = 3'
        return f"""[[node]]
            name = "{server.name}"
            {f"member = {MEMBERS[server.name]}" if server.name in MEMBERS else ""}
            identity = {{ guid = "{bmc.guid}" }}
            probe = {{ icmp = "{server.address}" }}
            fencing = [{{ driver = "ipmi", address = "{bmc.address}", {login} }}]\n"""

    def _join(self, server: Server) -> None:
        [command] = re.findall("ha-agent join .*", self.hactl(f"node join-code {server.name}"))
        # A container has no SMBIOS UUID.
        server.run(f"{command} --uuid none --allow-unit {UNIT} --allow-path {MOUNT_POINT}")
        if self.settings.heartbeat:
            server.run(f"""sed -i '1i interval = "{self.settings.heartbeat}"' /etc/ha-agent/agent.toml; systemctl restart ha-agent""")


def instance_document(node: str, policy: str = "quick") -> str:
    return f"""[[provider]]
        name = "san"
        kind = "shared"
        volumes.data = {{ wwid = "naa.{WWID}" }}

        [[instance]]
        name = "{INSTANCE}"
        node = "{node}"
        policy = "{policy}"
        volumes = [{{ provider = "san", volume = "data" }}]
        mounts = [{{ volume = "data", path = "{MOUNT_POINT}", type = "ext4" }}]
        addresses = [{ADDRESS_ENTRY}]
        units = ["{UNIT}"]
        {CHECK_ENTRY}\n"""
