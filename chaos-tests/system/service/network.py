"""The site's two networks. Each is a bridge in the rig's own namespace, where the client, the BMCs and the gateway are."""

from dataclasses import dataclass

from rig.commands import shell

RIG_HOST = 254


@dataclass(frozen=True)
class Network:
    bridge: str
    # The first three bytes of a /24.
    prefix: str
    # Each server's interface in it is ethN.
    number: int

    @property
    def interface(self) -> str:
        return f"eth{self.number}"

    def address(self, host: int) -> str:
        return f"{self.prefix}.{host}"

    def mac(self, host: int) -> str:
        return f"02:00:00:00:{self.number:02x}:{host:02x}"

    def create(self) -> None:
        shell(f"ip link add {self.bridge} address {self.mac(RIG_HOST)} up type bridge")
        self.add_rig_address()

    def delete(self) -> None:
        shell(f"ip link delete {self.bridge}")

    def add_rig_address(self) -> None:
        shell(f"ip address add {self.address(RIG_HOST)}/24 dev {self.bridge}")

    def delete_rig_address(self) -> None:
        shell(f"ip address delete {self.address(RIG_HOST)}/24 dev {self.bridge}")


# Members, agents and BMCs.
HEARTBEATS = Network("heartbeats", "198.51.100", 0)
CLIENTS = Network("clients", "192.0.2", 1)
# The client connects from this address, so a server that loses its gateway loses the client too.
GATEWAY = CLIENTS.address(RIG_HOST)


class Port:
    """The switch port of one server in one network."""

    def __init__(self, network: Network, server: str, host: int) -> None:
        self._network, self._server, self._host = network, server, host
        self.name = f"{server}-{network.interface}"

    def create(self) -> None:
        """The server's network namespace must exist."""
        network, interface = self._network, self._network.interface
        # With ARP, a port that is not in the bridge would itself answer for the rig's addresses.
        shell(f"""ip link add {self.name} up arp off master {network.bridge} type veth \
                peer name {interface} address {network.mac(self._host)} netns {self._server}
            ip -netns {self._server} -batch - <<< $'address add {network.address(self._host)}/24 dev {interface}\\nlink set {interface} up'""")

    def delete(self) -> None:
        shell(f"ip link delete {self.name}")

    def unplug(self) -> None:
        """The server loses the carrier."""
        shell(f"ip link set {self.name} down")

    def plug(self) -> None:
        shell(f"ip link set {self.name} up")

    def block(self) -> None:
        """The server keeps the carrier, but no frame passes, as in a wrong VLAN."""
        shell(f"ip link set {self.name} nomaster")

    def unblock(self) -> None:
        shell(f"ip link set {self.name} master {self._network.bridge}")
