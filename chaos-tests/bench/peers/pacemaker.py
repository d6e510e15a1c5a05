"""One failover of a new three-node Pacemaker cluster. Each node has its own namespaces; a bridge connects them."""

import os
import signal
import time
from datetime import datetime
from pathlib import Path
from typing import Any

from rig.checks import Failed

from common import HERE, Trial, find, run, settle, until
from ours import Rack

BRIDGE = "192.0.2.254"
NODES = {f"n{n}": f"192.0.2.{n}" for n in (1, 2, 3)}
Settings = dict[str, Any]
DEFAULT: Settings = {"totem": "", "cluster": {}, "agent": {}}
TUNED: Settings = {
    # Corosync derives the knet timers from the token. With so short a token, the derived ones make links flap.
    "totem": "token: 300\ntoken_coefficient: 0\n"
    "interface {\nlinknumber: 0\nknet_ping_interval: 200\nknet_ping_timeout: 2000\n}",
    "cluster": {"stonith-action": "off", "load-threshold": "5000%"},
    "agent": {"power_wait": 0},
}


def failover(settings: Settings) -> tuple[float, float]:
    """Seconds from a hang until the new membership, and until the service has started on another node."""
    with Trial("pacemaker") as trial:
        create_network(trial)
        rack = Rack(trial, BRIDGE)
        configure(settings, NODES)
        unshare = "unshare --mount --ipc --uts --pid --fork --kill-child --mount-proc"
        nodes = [trial.start(name, f"ip netns exec {name} {unshare}", HERE / "pacemaker-node", name) for name in NODES]
        inside = f"nsenter --target {nodes[0].pid} --mount --net --ipc --uts --pid=/proc/{nodes[0].pid}/ns/pid_for_children"
        until("Pacemaker to start", lambda: "S_PENDING" in log("n1"))
        until("three nodes online", lambda: "Online: [ n1 n2 n3 ]" in run(f"{inside} crm_mon -1"), every=0.3)
        dc = find(r"Current DC: (n\d)", run(f"{inside} crm_mon -1"))
        # Losing the DC would add an election, and our leader survives too.
        victim, spare = (name for name in NODES if name != dc)
        run(f"{inside} cibadmin --modify --allow-create --xml-text", resources(settings, rack, dc, victim, spare))
        until("the service to start", service(victim).exists)
        until("the fence device", lambda: f"Result of start operation for bmc on {dc}: ok" in log(dc))
        until("an idle cluster", lambda: "S_IDLE" in run(f"{inside} crmadmin --status {dc}"))
        settle()

        for pid in run(f"ip netns pids {victim}").split():
            os.kill(int(pid), signal.SIGSTOP)
        hung = time.time()
        until("the service to move", service(spare).exists)
        started = service(spare).stat().st_mtime
        detected = left_at(Path(f"{dc}/log/corosync.log"))
        if not hung < detected < rack.when("node-1 is off") < started:
            raise Failed("Pacemaker did not detect, fence and restart in that order; rerun with less load")
        return detected - hung, started - hung


def left_at(corosync_log: Path) -> float:
    """The Unix time of the first membership that a node has left."""
    left = find(r"^(\w+ +\d+ [\d:.]+) .*A new membership.* left:", corosync_log.read_text())
    return datetime.strptime(f"{datetime.now().year} {left}", "%Y %b %d %H:%M:%S.%f").timestamp()


def log(node: str) -> str:
    return Path(f"{node}/log/pacemaker/pacemaker.log").read_text()


def service(node: str) -> Path:
    """The file that the Dummy resource creates when it starts."""
    return Path(f"{node}/log/service")


def create_network(trial: Trial) -> None:
    run("ip link add switch up type bridge")
    trial.callback(run, "ip link delete switch")
    run(f"ip address add {BRIDGE}/24 dev switch")
    for name, address in NODES.items():
        run(f"ip netns add {name}")
        trial.callback(run, f"ip netns delete {name}")
        run(f"ip link add {name} up master switch type veth peer name eth0 netns {name}")
        trial.callback(run, f"ip link delete {name}")
        for command in (f"address add {address}/24 dev eth0", "link set eth0 up", "link set lo up"):
            run(f"ip -netns {name} {command}")


def configure(settings: Settings, addresses: dict[str, str]) -> None:
    nodes = (f"node {{\nname: {name}\nnodeid: {name[1:]}\nring0_addr: {address}\n}}" for name, address in addresses.items())
    sections = {
        "totem": f"version: 2\ncluster_name: bench\ncrypto_cipher: aes256\ncrypto_hash: sha256\n{settings['totem']}",
        "nodelist": "\n".join(nodes),
        "quorum": "provider: corosync_votequorum\nwait_for_all: 1",
        "logging": "to_syslog: no\nto_logfile: yes\nlogfile: /var/log/corosync.log\ntimestamp: hires",
        "system": "move_to_root_cgroup: no\nsched_rr: no",
    }
    Path("corosync.conf").write_text("".join(f"{name} {{\n{body}\n}}\n" for name, body in sections.items()))
    Path("authkey").write_bytes(os.urandom(256))
    # These two only shorten the start of the cluster.
    options = {"dc-deadtime": "1s", "startup-fencing": "false"} | settings["cluster"]
    Path("cib.xml").write_text(f"""<cib validate-with="pacemaker-3.0" admin_epoch="0" epoch="1" num_updates="0">
        <configuration>
          <crm_config><cluster_property_set id="cib-bootstrap-options">{pairs(options)}</cluster_property_set></crm_config>
          <nodes/><resources/><constraints/>
        </configuration><status/></cib>""")


def resources(settings: Settings, rack: Rack, dc: str, victim: str, spare: str) -> str:
    agent: dict[str, object] = dict(zip(("ip", "ipport", "username", "password"), rack.bmc("node-1"), strict=True))
    agent |= {"lanplus": 1, "cipher": 3, "pcmk_host_list": victim} | settings["agent"]
    return f"""<configuration>
        <resources>
          <primitive id="bmc" class="stonith" type="fence_ipmilan">
            <instance_attributes id="bmc-options">{pairs(agent)}</instance_attributes>
          </primitive>
          <primitive id="service" class="ocf" provider="pacemaker" type="Dummy">
            <instance_attributes id="service-options">{pairs({"state": "/var/log/service"})}</instance_attributes>
          </primitive>
        </resources>
        <constraints>
          <rsc_location id="fencer" rsc="bmc" node="{dc}" score="100"/>
          <rsc_location id="first" rsc="service" node="{victim}" score="100"/>
          <rsc_location id="second" rsc="service" node="{spare}" score="50"/>
        </constraints></configuration>"""


def pairs(options: dict[str, object]) -> str:
    return "".join(f'<nvpair id="option-{name}" name="{name}" value="{value}"/>' for name, value in options.items())
