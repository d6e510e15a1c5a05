"""Our cluster as docs/two-servers.md sets it up, with its commands. n1 has the service and the leader."""

import re
from typing import Self

from rig.bmc import PASSWORD, USER
from rig.checks import require
from rig.wait import until

from ..client import SERVICE_ADDRESS, Client
from ..cluster import INSTANCE, MEMBERS, Cluster, Settings
from ..disk import WWID
from ..server import Server
from ..site import MOUNT_POINT, UNIT
from .play import Part
from .site import NODES, GuideSite

# The leader learns the sensors of the BMCs, and the holder its router.
LEARNING_SECONDS = 10
# Those of the heartbeats, of the probes of a gateway, and of the service's check, rounded up.
POLL_SECONDS = {Part.NODE: 1, Part.LINK: 2, Part.SERVICE: 3}
END_USERS = "--end-users"


class GuideCluster(Cluster):
    site: GuideSite

    @classmethod
    def start(cls, site: GuideSite, client: Client, policy: str = "") -> Self:
        """Without `policy`, the instance has the one that the guide leaves."""
        cluster = cls(site, NODES, Settings(heartbeat="", instance_policy=policy))
        cluster.wait_for_status("Nothing needs attention")
        cluster.wait_until_service_runs()

        first = site.nodes[0]
        if cluster.leader() is not first:
            cluster.hactl(f"member transfer {MEMBERS[first.name]} --wait=30s")

        client.keep_writing(LEARNING_SECONDS)
        require(cluster.leader() is first, f"{first.name} has lost the leadership before any fault; rerun with less load")
        return cluster

    def hactl(self, arguments: str, stdin: str = "", check: bool = True) -> str:
        """Runs on the third machine."""
        return self.site.third.run(f"set +e; hactl {arguments}", stdin, check)

    def status_text(self) -> str:
        """With single spaces between its words."""
        return " ".join(self.hactl("status", check=False).split())

    def wait_for_status(self, words: str) -> None:
        def shows_them() -> bool:
            text = self.status_text()
            require(words in text, text)
            return True

        until(f"`hactl status` shows `{words}`", shows_them, every=0.5)

    def poll_seconds(self, part: Part) -> float:
        return POLL_SECONDS[part]

    def order_move(self, to: Server, ends_users: bool) -> None:
        # The benchmark also measures builds that lack the option.
        has_option = ends_users and END_USERS in self.hactl("instance move --help")
        self.hactl(f"instance move {INSTANCE} --to {to.name} --reason maintenance {END_USERS if has_option else ''}")

    def readmit(self, server: Server) -> None:
        if self.node(server.name)["state_name"] == "quarantined":
            self.hactl(f"node release {server.name} --reason repaired --wait=150s")

    def has_spare(self, server: Server) -> bool:
        return f"{INSTANCE} {self.site.partner_of(server).name} healthy {server.name}" in self.status_text()

    def report(self) -> str:
        """Without a quorum, it has the errors of the commands."""
        commands = ["status", f"instance show {INSTANCE}", "failover list", "events"]
        return "\n".join(f"$ hactl {it}\n{self.hactl(f'--timeout 3s {it}', check=False)}" for it in commands)

    def _start_members(self) -> None:
        first, *others = self.site.servers.values()
        first.run(f"ha-supervisord init --cluster prod --host {first.address} --start")
        for server in others:
            invitation = first.run(f"ha-supervisord invite --id {MEMBERS[server.name]} --host {server.address}")
            server.run("ha-supervisord join --start", invitation)

    def _add_nodes(self) -> None:
        for name, server in self.nodes.items():
            bmc = f"--bmc {self.site.bmcs[name].address} --user {USER}"
            add = f"hactl node add {name} --address {server.address} {bmc} --member {MEMBERS[name]} --label pair={INSTANCE}"
            answer = server.run(f"{add} 2>&1", f"{PASSWORD}\n")

            # A container has no SMBIOS UUID.
            join = re.findall(r"^\s*(ha-agent join .*)", answer, re.MULTILINE)[-1]
            server.run(f"{join} --uuid none --allow-unit {UNIT} --allow-path {MOUNT_POINT}")

    def _add_service(self) -> None:
        first, spare = NODES
        self.hactl(f"provider add-volume san {INSTANCE} --wwid naa.{WWID} --create")
        self.hactl(f"""instance add {INSTANCE} --node {first} --volume san/{INSTANCE} --mount {INSTANCE}:{MOUNT_POINT} \
            --address {SERVICE_ADDRESS}/24 --unit {UNIT} --check postgresql:5432""")
        if self.settings.instance_policy:
            self.hactl(f"instance set {INSTANCE} policy={self.settings.instance_policy}")

        self.wait_for_status(f"{INSTANCE} {first} healthy {spare}")
