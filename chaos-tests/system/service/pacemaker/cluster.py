"""Pacemaker on n1 and n2 as sites usually set it up: one group, a preferred node, and a fence device for each node."""

import os

from rig.bmc import PASSWORD, USER
from rig.checks import require
from rig.wait import until

from ..client import SERVICE_ADDRESS
from ..disk import DEVICE
from ..network import CLIENTS
from ..server import Server
from ..site import MOUNT_POINT, UNIT, Site

NODES = ["n1", "n2"]
GROUP = "orders"
HEARTBEAT = 'class="ocf" provider="heartbeat"'


class Pacemaker:
    def __init__(self, site: Site, has_service: bool) -> None:
        """With `has_service` it starts the service on n1. Otherwise it is as after a take-over: masked, and in maintenance mode."""
        self.site = site
        self.nodes = [site.servers[name] for name in NODES]

        key = os.urandom(256)
        for server in self.nodes:
            server.write("/etc/corosync/corosync.conf", self._corosync_conf())
            (server.root / "etc/corosync/authkey").write_bytes(key)
            server.write("/var/lib/pacemaker/cib/cib.xml", self._cib(is_in_maintenance=not has_service))
            server.run("""mkdir -p /var/lib/corosync /var/lib/pacemaker/{pengine,cores} /var/log/pacemaker
                chown -R hacluster:haclient /var/{lib,log}/pacemaker
                systemctl enable --no-reload pacemaker""")
            server.run("systemctl start --no-block pacemaker" if has_service else "systemctl mask pacemaker corosync")

    def wait_until_settled(self, active: Server) -> None:
        """Requires that both nodes are online, that the group runs on that one, and that no action has failed."""

        def has_group() -> bool:
            status = active.run("crm_mon -1")
            require("Online: [ n1 n2 ]" in status and status.count(f"Started {active.name}") >= 3, status)
            return active.run(f"systemctl is-active {UNIT}") == "active\n"

        until(f"Pacemaker runs the group on {active.name}", has_group)
        active.run("crm_resource --wait")

        status = active.run("crm_mon -1")
        require("Failed" not in status and "unmanaged" not in status, status)

    def move(self, to: Server) -> None:
        for server in self.nodes:
            replace_bound_device(server)

        to.run(f"crm_resource --resource {GROUP} --move --node {to.name}; crm_resource --wait; crm_resource --resource {GROUP} --clear")
        self.wait_until_settled(to)

    def _corosync_conf(self) -> str:
        nodes = "".join(f"node {{\nname: {it.name}\nnodeid: {number}\nring0_addr: {it.address}\n}}\n" for number, it in enumerate(self.nodes, 1))
        sections = {
            "totem": "version: 2\ncluster_name: test\ncrypto_cipher: aes256\ncrypto_hash: sha256\n",
            "nodelist": nodes,
            "quorum": "provider: corosync_votequorum\ntwo_node: 1\n",
            "logging": "to_syslog: yes\n",
            # A container may do neither.
            "system": "move_to_root_cgroup: no\nsched_rr: no\n",
        }
        return "".join(f"{name} {{\n{body}}}\n" for name, body in sections.items())

    def _cib(self, is_in_maintenance: bool) -> str:
        # The first two only save time. Pacemaker would also throttle itself on a loaded host.
        options = {"dc-deadtime": "2s", "load-threshold": "5000%", "stonith-action": "off"}
        if is_in_maintenance:
            options["maintenance-mode"] = "true"
        files = {"device": DEVICE, "directory": MOUNT_POINT, "fstype": "ext4"}
        address = {"ip": SERVICE_ADDRESS, "cidr_netmask": "24", "nic": CLIENTS.interface, "iflabel": GROUP}

        return f"""<cib validate-with="pacemaker-3.0" admin_epoch="0" epoch="1" num_updates="0"><configuration>
            <crm_config><cluster_property_set id="cib-bootstrap-options">{pairs("cluster", options)}</cluster_property_set></crm_config>
            <nodes/>
            <resources>
              {"".join(map(self._fence_device, self.nodes))}
              <group id="{GROUP}">
                {primitive("files", f'{HEARTBEAT} type="Filesystem"', files)}
                {primitive("address", f'{HEARTBEAT} type="IPaddr2"', address)}
                {primitive("database", f'class="systemd" type="{UNIT.removesuffix(".service")}"', {})}
              </group>
            </resources>
            <constraints><rsc_location id="preferred" rsc="{GROUP}" node="n1" score="50"/></constraints>
            <rsc_defaults><meta_attributes id="defaults">{pairs("default", {"resource-stickiness": "100"})}</meta_attributes></rsc_defaults>
            </configuration><status/></cib>"""

    def _fence_device(self, server: Server) -> str:
        login = {"ip": self.site.bmcs[server.name].address, "username": USER, "password": PASSWORD, "privlvl": "operator"}
        options = login | {"lanplus": "1", "cipher": "3", "power_wait": "0", "pcmk_host_list": server.name}
        return primitive(f"bmc-{server.name}", 'class="stonith" type="fence_ipmilan"', options, monitor_every="60s")


def replace_bound_device(server: Server) -> None:
    """A container has its disk as a bind mount. `Filesystem` unmounts every mount that names the device, and would remove the disk."""
    path, number = server.disk.path, server.disk.number
    server.run(f"umount {path}; rm {path}; mknod {path} b {os.major(number)} {os.minor(number)}")


def primitive(name: str, kind: str, options: dict[str, str], monitor_every: str = "3s") -> str:
    timeouts = "".join(f'<op id="{name}-{action}" name="{action}" interval="0" timeout="60s"/>' for action in ("start", "stop"))
    return f"""<primitive id="{name}" {kind}>
        <instance_attributes id="{name}-options">{pairs(name, options)}</instance_attributes>
        <operations>{timeouts}<op id="{name}-monitor" name="monitor" interval="{monitor_every}" timeout="60s"/></operations>
        </primitive>"""


def pairs(owner: str, options: dict[str, str]) -> str:
    return "".join(f'<nvpair id="{owner}-{name}" name="{name}" value="{value}"/>' for name, value in options.items())
