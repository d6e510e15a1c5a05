"""Our cluster on a drawn site, with every setting at its default. It is set up and asked with the commands of the manual."""

import json
import os
import re
import shlex
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from rig.bmc import PASSWORD, USER
from rig.commands import PLAIN_ENVIRONMENT, Ended, attempt, checked, shell
from rig.wait import throughout, until

from ..cluster import START_MEMBER
from ..network import GATEWAY
from .draw import PRESETS, Role
from .machine import Machine
from .parts import Service, Volume
from .site import DrawnSite

# Long enough to get past two members that do not answer.
TIMEOUT = "5s"
LAST_PHASES = {"done", "replaced", "cancelled", "failed", "aborted"}


class DrawnCluster:
    def __init__(self, site: DrawnSite) -> None:
        self._site = site
        self._members = sorted((it for it in site.machines if it.plan.member), key=lambda it: it.plan.member or 0)
        # The agent's key of each cold spare.
        self._cold_keys = {it: os.urandom(32).hex() for it in site.nodes if it.plan.role is Role.COLD_SPARE}

    def set_up(self) -> None:
        """Returns once it is armed, all services run, and member 1 leads."""
        for cold_spare in self._cold_keys:
            cold_spare.server.power_off()
            cold_spare.has_power = False
        for machine in self._site.machines:
            machine.start()

        self._start_members()
        self._require("apply -f -", "".join(map(self._node_document, self._site.nodes)))
        with ThreadPoolExecutor() as pool:
            list(pool.map(self._join, [it for it in self._site.nodes if it not in self._cold_keys]))
        for cold_spare in self._cold_keys:
            self._install_agent(cold_spare)

        self._add_services()
        if self._cold_keys:
            self._drill_cold_spares()

        if not any(it["leader"] and it["id"] == 1 for it in self._read("member list")["members"]):
            self._require("member transfer 1 --wait=80s")
        self._require("arm --reason test")

    def hactl(self, arguments: str, stdin: str = "", timeout: str = TIMEOUT) -> Ended:
        """Runs on the host, as on an operator's workstation."""
        context = self._members[0].server.root / "var/lib/ha/hactl.toml"
        command = [self._site.usr / "bin/hactl", "--context", context, "--timeout", timeout, *shlex.split(arguments)]
        return attempt(command, stdin, environment=PLAIN_ENVIRONMENT)

    def node_list(self) -> list[Any] | None:
        """In the order of the site's nodes. `None` without a quorum."""
        ended = self.hactl("node list -o json")
        if ended.returncode != 0:
            return None

        by_name = {it["name"]: it for it in json.loads(ended.stdout)}
        return [by_name[it.name] for it in self._site.nodes]

    def has_running_plan(self) -> bool | None:
        """True during a move or a failover. `None` without a quorum."""
        ended = self.hactl("failover list -o json")
        if ended.returncode != 0:
            return None
        return any(it["phase"] not in LAST_PHASES for it in json.loads(ended.stdout))

    def instance_document(self, service: Service, node: str, volumes: tuple[Volume, ...], addresses: tuple[str, ...]) -> str:
        plan = self._site.plan
        gateway = f', gateway = "{GATEWAY}"' if plan.has_gateway else ""
        volume_entries = ", ".join(f'{{ provider = "san", volume = "{it.name}" }}' for it in volumes)
        mount_entries = ", ".join(f'{{ volume = "{it.name}", path = "{it.path}" }}' for it in volumes)
        address_entries = ", ".join(f'{{ address = "{it}/24"{gateway} }}' for it in addresses)

        return f"""[[instance]]
            name = "{service.name}"
            node = "{node}"
            policy = "{plan.policy.name}"
            volumes = [{volume_entries}]
            mounts = [{mount_entries}]
            addresses = [{address_entries}]
            units = ["{service.unit}"]
            check = {{ postgresql = {service.port} }}\n"""

    def _require(self, arguments: str, stdin: str = "") -> str:
        return checked(self.hactl(arguments, stdin, timeout="60s")).stdout

    def _read(self, arguments: str) -> Any:
        return json.loads(self._require(f"{arguments} -o json"))

    def _start_members(self) -> None:
        first = self._members[0].server
        first.run(f"ha-supervisord init --cluster test --host {first.address}; {START_MEMBER}")

        for machine in self._members[1:]:
            number, host = machine.plan.member, machine.server.address
            invitation = first.run(f"ha-supervisord invite --id {number} --host {host}")
            machine.server.run(f"ha-supervisord join; {START_MEMBER}", invitation)
            self._require(f"member add {number} --member-addr {host}:7101 --api-addr {host}:7201 --wait=80s")

    def _add_services(self) -> None:
        plan, nodes = self._site.plan, self._site.nodes
        if plan.has_neighbours:
            self._require(f"node share {' '.join(it.name for it in nodes)} --max {len(plan.services)}")

        wwids = ", ".join(f'{it.name} = {{ wwid = "naa.{it.wwid}" }}' for it in self._site.volumes)
        provider = f'[[provider]]\nname = "san"\nkind = "shared"\nvolumes = {{ {wwids} }}\n'
        instances = [self.instance_document(it, nodes[place].name, it.volumes[:1], it.addresses[:1]) for it, place in plan.places.items()]
        self._require("apply -f -", "".join([provider, *instances]))

        def do_all_run() -> bool:
            return all(it["service"]["condition"] == "running" for it in self._read("instance list"))

        until("all services run", do_all_run, every=1)

    def _node_document(self, machine: Machine) -> str:
        bmc = self._site.bmcs[machine.name]
        is_of_pair = self._site.plan.has_pair and machine in self._site.nodes[:2]

        return f"""[[node]]
            name = "{machine.name}"
            {f"member = {machine.plan.member}" if machine.plan.member else ""}
            {'labels = { pair = "db" }' if is_of_pair else ""}
            {f'agent_key = "{self._cold_keys[machine]}"' if machine in self._cold_keys else ""}
            identity = {{ guid = "{bmc.guid}" }}
            probe = {{ icmp = "{machine.server.address}" }}
            fencing = [{{ driver = "ipmi", address = "{bmc.address}", user = "{USER}", password = "{PASSWORD}", cipher_suite = 3 }}]\n"""

    def _join(self, machine: Machine) -> None:
        [command] = re.findall("ha-agent join .*", self._require(f"node join-code {machine.name}"))
        units = " ".join(f"--allow-unit {it.unit}" for it in self._site.plan.services)
        paths = " ".join(f"--allow-path {it.path}" for it in self._site.volumes)
        # A container has no SMBIOS UUID.
        machine.server.run(f"{command} --uuid none {units} {paths}")

    def _drill_cold_spares(self) -> None:
        """A cold spare fits only once its holder has reported. The play must not begin while a drill's command could still take effect."""
        for cold_spare in self._cold_keys:
            self._require(f"spare drill {cold_spare.name}")
            cold_spare.chassis.unseen.clear()

        def are_off() -> bool:
            return not any(it.has_power for it in self._cold_keys)

        throughout(PRESETS["cautious"].power_effect_max / 1000, "the cold spares stay off", are_off)

    def _install_agent(self, cold_spare: Machine) -> None:
        """It cannot join while it is off, so it gets the settings of the active node, with a name and a key of its own."""
        active, server = self._site.nodes[0], cold_spare.server
        shell(f"""cp -a {active.server.root}/etc/ha-agent {server.root}/etc
            sed -i 's/^node = .*/node = "{server.name}"/' {server.root}/etc/ha-agent/agent.toml
            systemctl --root {server.root} enable ha-agent ha-agent-hold""")
        server.write("/etc/ha-agent/key", self._cold_keys[cold_spare])
