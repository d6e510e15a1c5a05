"""Other machines in the clients' network that answer for the service's address."""

import socket
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress

from rig.commands import shell

from ..client import SERVICE_ADDRESS
from ..network import CLIENTS, RIG_HOST, Port

FOREIGN_NAME, FOREIGN_HOST = "foreign", 200
ETHER_TYPE_ARP = 0x0806
# The fields of an ARP frame for IPv4 over Ethernet (RFC 826).
OPERATION, SENDER_MAC, SENDER_IP, TARGET_IP = slice(20, 22), slice(22, 28), slice(28, 32), slice(38, 42)
REQUEST, REPLY = b"\0\1", b"\0\2"
LOOK_SECONDS = 0.2


@contextmanager
def foreign_machine() -> Iterator[None]:
    """It has the service's address, announces that once, and refuses every connection."""
    port = Port(CLIENTS, FOREIGN_NAME, FOREIGN_HOST)
    shell(f"ip netns add {FOREIGN_NAME}")
    try:
        port.create()
        # With `arp_notify`, Linux announces the addresses of an interface that comes up.
        shell(f"""ip netns exec {FOREIGN_NAME} sh -ec 'echo 1 > /proc/sys/net/ipv4/conf/all/arp_notify
            ip link set {CLIENTS.interface} down
            ip address add {SERVICE_ADDRESS}/24 dev {CLIENTS.interface}
            ip link set {CLIENTS.interface} up'""")
        yield
        port.delete()
    finally:
        shell(f"ip netns delete {FOREIGN_NAME}")


@contextmanager
def switch_cache(first_mac: str) -> Iterator[None]:
    """The switch answers for the service's address, with the MAC address that has last had it."""
    stop = threading.Event()
    with closing(socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETHER_TYPE_ARP))) as frames:
        frames.bind((CLIENTS.bridge, ETHER_TYPE_ARP))
        frames.settimeout(LOOK_SECONDS)

        thread = threading.Thread(target=answer_from_cache, args=[frames, mac_bytes(first_mac), stop], daemon=True)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()


def answer_from_cache(frames: socket.socket, cached_mac: bytes, stop: threading.Event) -> None:
    address, own_mac = socket.inet_aton(SERVICE_ADDRESS), mac_bytes(CLIENTS.mac(RIG_HOST))
    while not stop.is_set():
        with suppress(TimeoutError):
            frame = frames.recv(1500)
            asker = frame[SENDER_MAC]

            if frame[SENDER_IP] == address:
                cached_mac = asker
            elif frame[OPERATION] == REQUEST and frame[TARGET_IP] == address and asker != cached_mac:
                types_and_lengths = frame[12 : OPERATION.start]
                frames.send(asker + own_mac + types_and_lengths + REPLY + cached_mac + address + asker + frame[SENDER_IP])


def mac_bytes(mac: str) -> bytes:
    return bytes.fromhex(mac.replace(":", ""))
