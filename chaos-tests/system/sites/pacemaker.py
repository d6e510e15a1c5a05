"""From a hang to the NFS client's next write: the recipe, and then Pacemaker on the same machines, volume and client.

Pacemaker has the resource group of Red Hat's guide, less what only NFS 3 needs. Both sides suspect a node after 5 s of the host's time, power
it off without a pause, and keep their leader. But Pacemaker's daemons and its fence agent are emulated, and our members are not.

The client's TCP doubles its pause after each attempt, so it writes well after the server is ready. Both times are shown.
"""

import socket
import time
from contextlib import closing
from dataclasses import dataclass
from statistics import median

from rig.bmc import PASSWORD, USER
from rig.wait import until

from .lvm import USE_SYSTEM_ID
from .nas import target
from .nfs import ADDRESS, SHARE, TARGET, Writer
from .server import SLOWDOWN, Node
from .site import Site

# The policy of proofs/cluster.py has the same.
SUSPECT_AFTER_MS = 5000
NFS_PORT, PROBE_SECONDS = 2049, 0.2
GROUP: dict[str, dict[str, object]] = {
    "LVM-activate": {"vgname": TARGET, "vg_access_mode": "system_id"},
    "Filesystem": {"device": f"/dev/{TARGET}/data", "directory": "/srv/nfs", "fstype": "ext4"},
    "nfsserver": {"nfs_shared_infodir": "/srv/nfs/nfsinfo", "nfs_no_notify": "true", "nfsv4_only": "true"},
    "exportfs": {"clientspec": "10.0.0.0/24", "options": "rw,sync,no_subtree_check", "directory": SHARE, "fsid": 0},
    "IPaddr2": {"ip": ADDRESS, "cidr_netmask": 24, "nic": "eth0"},
}
LOG_IN = f"iscsiadm --mode node --targetname {target(TARGET)} --login; udevadm settle"


@dataclass
class Times:
    """Seconds from the hang."""

    off: float
    serving: float
    written: float


def accepts_connection() -> bool:
    with socket.socket() as probe:
        probe.settimeout(PROBE_SECONDS)
        return probe.connect_ex((ADDRESS, NFS_PORT)) == 0


def measure_hang(site: Site, victim: Node, survivor: Node) -> Times:
    with closing(Writer(site.client_machine, lambda: survivor)) as writer:
        writer.keep_writing(3)
        victim.hang()
        hung = time.time()
        until(f"{victim.name} is off", lambda: not victim.is_on(), every=0.05)
        off = time.time()
        until("the server accepts a connection", accepts_connection, every=PROBE_SECONDS)
        serving = time.time()
        times = Times(off - hung, serving - hung, writer.next_commit(off).at - hung)
        writer.check_rows()
    site.tables.check()
    return times


def measure_ours(site: Site) -> Times:
    victim, survivor = site.wait_until_healthy()
    times = measure_hang(site, victim, survivor)
    site.release(victim)
    return times


def measure_theirs(site: Site) -> Times:
    """The group prefers the first node, and the second stays the DC."""
    victim, survivor = site.nodes
    if not victim.is_on():
        site.tables.forget(victim)
        victim.power_on()
        victim.wait_for_boot()
        victim.run(f"{LOG_IN}; systemctl start pacemaker")

    until(f"{victim.name} has the address", lambda: ADDRESS in victim.run("ip -4 -brief address"), every=3)
    until(f"{survivor.name} is the DC, and idle", lambda: "S_IDLE" in survivor.run(f"crmadmin --status {survivor.name}"), every=3)
    return measure_hang(site, victim, survivor)


def hand_over(site: Site) -> None:
    first, _ = site.nodes
    site.wait_until_healthy()
    site.delete_instance(TARGET)
    site.hactl("disarm --reason test")

    for node in site.nodes:
        node.put("/etc/corosync/corosync.conf", corosync_conf(site))
        # Debian's nfsserver agent does not stop these, and then fails to unmount what they use.
        for daemon in ("nfsdcld", "rpc-statd"):
            node.put(f"/etc/systemd/system/{daemon}.service.d/stop.conf", "[Unit]\nPartOf=nfs-server.service")
    site.on_both(f"""systemctl disable --now ha-agent ha-agent-hold
        rm -rf /run/ha /run/udev/rules.d/62-ha-agent.rules /{{etc,run}}/systemd/system/*.d/*ha-*.conf; systemctl daemon-reload
        : > /etc/exports; {USE_SYSTEM_ID}; mkdir -p /srv/nfs
        iscsiadm --mode discovery --type sendtargets --portal 10.0.1.20; {LOG_IN}; sync""")
    first.run(f"vgchange --yes --systemid {first.name} {TARGET}")


def start_pacemaker(site: Site) -> None:
    first, second = site.nodes
    second.run("systemctl start pacemaker")
    # `crmadmin --dc_lookup` never returns if it is asked before the election.
    until(f"{second.name} is the DC", lambda: f"Current DC: {second.name}" in second.run("crm_mon -1"), every=3)
    first.run("systemctl start pacemaker")
    until("both are online", lambda: f"Online: [ {first.name} {second.name} ]" in second.run("crm_mon -1"), every=3)
    second.run(f"cibadmin --modify --allow-create --xml-text '{configuration(site)}'")


def corosync_conf(site: Site) -> str:
    nodes = "".join(f"node {{\nname: {it.name}\nnodeid: {it.number}\nring0_addr: {it.address}\n}}\n" for it in site.nodes)
    sections = {
        # corosync.conf(5) allows two nodes so short a consensus.
        "totem": f"version: 2\ncluster_name: files\ntoken: {SUSPECT_AFTER_MS // SLOWDOWN}\nconsensus: 200",
        "nodelist": nodes,
        "quorum": "provider: corosync_votequorum\ntwo_node: 1",
        "logging": "to_syslog: yes",
        "system": "move_to_root_cgroup: no\nsched_rr: no",
    }
    return "".join(f"{name} {{\n{body}\n}}\n" for name, body in sections.items())


def configuration(site: Site) -> str:
    victim, survivor = site.nodes
    bmc = {"ip": site.cluster.bmcs[victim.name].address, "username": USER, "password": PASSWORD, "privlvl": "operator"}
    fence = bmc | {"lanplus": 1, "cipher": 3, "pcmk_host_list": victim.name, "power_wait": 0}
    cluster: dict[str, object] = {"stonith-action": "off", "load-threshold": "5000%"}
    group = "".join(primitive(agent, 'class="ocf" provider="heartbeat"', options) for agent, options in GROUP.items())

    return f"""<configuration>
        <crm_config><cluster_property_set id="tuning">{pairs("tuning", cluster)}</cluster_property_set></crm_config>
        <resources>{primitive("fence_ipmilan", 'class="stonith"', fence)}<group id="files">{group}</group></resources>
        <constraints>
          <rsc_location id="fencer" rsc="fence_ipmilan" node="{survivor.name}" score="100"/>
          <rsc_location id="first" rsc="files" node="{victim.name}" score="INFINITY"/>
        </constraints>
        <op_defaults><meta_attributes id="limits">{pairs("limits", {"timeout": "120s"})}</meta_attributes></op_defaults></configuration>"""


def primitive(agent: str, kind: str, options: dict[str, object]) -> str:
    attributes = f'<instance_attributes id="{agent}-parameters">{pairs(agent, options)}</instance_attributes>'
    return f'<primitive id="{agent}" {kind} type="{agent}">{attributes}</primitive>'


def pairs(owner: str, options: dict[str, object]) -> str:
    return "".join(f'<nvpair id="{owner}-{name}" name="{name}" value="{value}"/>' for name, value in options.items())


def print_row(what: str, ours: list[float], theirs: list[float]) -> None:
    cells = [f"{median(it):.1f} s ({min(it):.1f}-{max(it):.1f})" for it in (ours, theirs)]
    print(f"| {what} | {cells[0]} | {cells[1]} | {median(ours) / median(theirs):.2f} |")


def compare(site: Site, count: int) -> None:
    ours = [measure_ours(site) for _ in range(count)]
    hand_over(site)
    start_pacemaker(site)
    theirs = [measure_theirs(site) for _ in range(count)]

    print(f"\n| from the hang until; median and range of {count} | ours | Pacemaker | ratio |\n| --- | --- | --- | --- |")
    print_row("the power is off", [it.off for it in ours], [it.off for it in theirs])
    print_row("the server accepts a connection", [it.serving for it in ours], [it.serving for it in theirs])
    print_row("the client has written again", [it.written for it in ours], [it.written for it in theirs])
