"""The scenes of hellos. One reads a holder's packets at its switch port; `agent/protocol/src/hello.rs` has their format."""

import socket
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from enum import Enum, auto
from select import select

from rig.checks import require
from rig.wait import throughout, until

from .cluster import INSTANCE
from .firewall import HOLDER_PORT, dropping
from .server import Server
from .site import UNIT
from .trial import Trial

HELLO_HEAD, REPLY_HEAD = b"HAH\x01", b"HAU\x01"
ETH_P_ALL, ETH_P_IP = 0x0003, 0x0800
TCP_SYN, TCP_ACK = 0x02, 0x10
# Longer than the 20 s for which a leader waits for a report even without hellos.
CUT_OFF_SECONDS = 24


class Packet(Enum):
    CONNECT = auto()
    HELLO = auto()
    ACKNOWLEDGEMENT = auto()
    WAKE_UP = auto()


START_OF_REST = [Packet.CONNECT, Packet.HELLO, Packet.ACKNOWLEDGEMENT]
# In a small cluster a rest lasts 5 s, with a hello every 2 s.
WHOLE_REST = [*START_OF_REST, Packet.HELLO, Packet.HELLO]


def holders_rest_and_are_woken(trial: Trial) -> None:
    # It runs no member, so all its packets pass its port.
    server = trial.site.servers["n4"]
    if trial.check() is not server:
        trial.move(server)

    with closing(Capture(server, trial.cluster.leader())) as capture:
        until("a whole rest passes without a poll", lambda: capture.ends_with(WHOLE_REST))
        for node in trial.cluster.nodes.values():
            wait_until_unconnected(node)
        an_order_ends_the_rest(trial, capture)

    with ExitStack() as firewalls:
        spare = trial.cluster.spares()[0]
        for node in (server, spare):
            firewalls.enter_context(dropping_replies(node))
        trial.move(spare)


def wait_until_unconnected(server: Server) -> None:
    connections = f"ss --no-header --tcp --numeric state established dport = :{HOLDER_PORT}"
    until(f"the holder of {server.name} has no connection", lambda: not server.run(connections))


def an_order_ends_the_rest(trial: Trial, capture: "Capture") -> None:
    """The holder must poll after a wake-up, and before the last hello of its rest."""
    before = trial.client.next_commit()
    until("a rest begins", lambda: capture.ends_with(START_OF_REST))
    capture.clear()

    trial.cluster.hactl(f"instance restart {INSTANCE} --reason test")
    until("the holder polls", lambda: Packet.CONNECT in capture.read())
    packets = capture.read()
    rest = START_OF_REST + packets[: packets.index(Packet.CONNECT)]
    require(Packet.WAKE_UP in rest, f"the leader has sent no wake-up: {rest}")
    require(rest.count(Packet.HELLO) < WHOLE_REST.count(Packet.HELLO), f"the holder has rested to the end: {rest}")

    until("another postmaster answers", lambda: trial.client.next_commit().started != before.started)
    trial.cluster.wait_until_protected()


def a_holder_that_loses_its_polls_during_a_stop_keeps_its_power(trial: Trial) -> None:
    cluster, old = trial.cluster, trial.place(on_leader=False)
    count, commands = len(cluster.failovers()), trial.power_commands()

    with ExitStack() as firewall:
        with paused_drain(trial, old):
            firewall.enter_context(dropping_polls(old))

        throughout(CUT_OFF_SECONDS, "no BMC gets a command", lambda: trial.power_commands() == commands)
        shown = cluster.ask(f"failover show f{cluster.failovers()[-1]['id']}").text
        require("its polls do not reach the leader" in " ".join(shown.split()), f"it does not say why it waits: {shown}")
        require("failover abort" in shown and "confirm-off" not in shown, f"its next steps are wrong: {shown}")

    cluster.wait_for_failover(count + 1)
    require(trial.check() is not old, "it has not moved")
    require(trial.power_commands() == commands, f"a BMC got a command: {trial.power_commands()}")
    cluster.hactl(f"node uncordon {old.name}")


@contextmanager
def paused_drain(trial: Trial, server: Server) -> Iterator[None]:
    """Drains the server with a short deadline. The unit's stop has begun before the block, and ends after it."""
    drop_in, pipe = f"/run/systemd/system/{UNIT}.d/pause.conf", "/run/stop-is-paused"
    pause = f"[Service]\nExecStopPost=mkfifo {pipe}\nExecStopPost=cat {pipe}\n"
    server.run(f"mkdir -p $(dirname {drop_in}); cat > {drop_in}; systemctl daemon-reload", pause)

    trial.cluster.hactl(f"node drain {server.name} --shutdown 8s --reason test --yes {server.name}")
    until("the stop has begun", lambda: server.run(f"ls {pipe}"))
    yield

    server.run(f"echo > {pipe}")
    until("the server holds nothing", lambda: server.name not in trial.watcher.holders())
    server.run(f"rm {pipe} {drop_in}; systemctl daemon-reload")


def dropping_polls(server: Server) -> AbstractContextManager[None]:
    return dropping(server, "polls", hook="output", match=f"tcp dport {HOLDER_PORT}")


def dropping_replies(server: Server) -> AbstractContextManager[None]:
    """No wake-up or acknowledgement reaches its holder."""
    return dropping(server, "replies", hook="input", match=f"udp sport {HOLDER_PORT} @th,64,32 0x{REPLY_HEAD.hex()}")


class Capture:
    """The packets between a server's holder and one member, in their order."""

    def __init__(self, server: Server, member: Server) -> None:
        self._member = socket.inet_aton(member.address)
        self._packets: list[Packet] = []
        self._socket = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM)
        self._socket.bind((server.heartbeats_port.name, ETH_P_ALL))

    def read(self) -> list[Packet]:
        while select([self._socket], [], [], 0)[0]:
            ip_packet, (_, protocol, *_) = self._socket.recvfrom(128)
            source, destination = ip_packet[12:16], ip_packet[16:20]
            is_of_member = protocol == ETH_P_IP and self._member in (source, destination)
            if is_of_member and (packet := classify(ip_packet)):
                self._packets.append(packet)
        return self._packets

    def ends_with(self, packets: list[Packet]) -> bool:
        return self.read()[-len(packets) :] == packets

    def clear(self) -> None:
        self._packets = []

    def close(self) -> None:
        self._socket.close()


def classify(ip_packet: bytes) -> Packet | None:
    header_bytes, protocol = 4 * (ip_packet[0] & 0x0F), ip_packet[9]
    segment = ip_packet[header_bytes:]

    if protocol == socket.IPPROTO_TCP:
        port, flags = int.from_bytes(segment[2:4], "big"), segment[13]
        return Packet.CONNECT if port == HOLDER_PORT and flags & (TCP_SYN | TCP_ACK) == TCP_SYN else None

    payload = segment[8:] if protocol == socket.IPPROTO_UDP else b""
    if payload.startswith(REPLY_HEAD):
        return Packet.WAKE_UP if payload[len(REPLY_HEAD)] else Packet.ACKNOWLEDGEMENT
    return Packet.HELLO if payload.startswith(HELLO_HEAD) else None
