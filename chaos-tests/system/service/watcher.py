"""Looks for two holders. It reads only the host's kernel, and asks neither the cluster nor the servers."""

import threading
from collections.abc import Iterable
from pathlib import Path

from rig.checks import require
from rig.container import process_name

from .client import SERVICE_ADDRESS
from .network import CLIENTS
from .server import Server

PAUSE_SECONDS = 0.05
# Some faults give the instance further units: one runs a process of this name, and one adds this address by itself.
WORKER = "worker"
TUNNEL_ADDRESS = CLIENTS.address(51)


def held_by(server: Server) -> set[str]:
    """What it has of the service. A server that hangs still has it."""
    names = {pid: process_name(pid) for pid in server.processes()}
    checks = [pid for pid, name in names.items() if name and name.startswith("e2fsck")]
    parts = {
        "address": has_address(server, SERVICE_ADDRESS),
        "mount": server.disk.is_mounted(),
        "postgres": "postgres" in names.values(),
        "e2fsck": any(has_open(pid, server.disk.number) for pid in checks),
        "worker": WORKER in names.values(),
        "tunnel address": has_address(server, TUNNEL_ADDRESS),
    }
    return {part for part, is_there in parts.items() if is_there}


def has_address(server: Server, address: str) -> bool:
    try:
        return f"-- {address}\n" in Path(f"/proc/{server.init}/net/fib_trie").read_text()
    except OSError:
        return False  # It is off.


def has_open(pid: str, device: int) -> bool:
    """The watcher never tries an exclusive open itself: that would make a mount fail."""
    try:
        return any(it.stat().st_rdev == device for it in Path(f"/proc/{pid}/fd").iterdir())
    except (FileNotFoundError, ProcessLookupError):
        return False


class Watcher:
    """Any part on one server and any part on another are two holders.

    It looks periodically, and in the last moment before each power-off: a take-over that comes too early overlaps with that.
    """

    def __init__(self, servers: Iterable[Server]) -> None:
        self.servers = list(servers)
        self.looks = 0
        self.conflicts: list[dict[str, set[str]]] = []
        # The servers that may have parts at the same time, because a person has given one of them a part.
        self.excused: set[str] = set()
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._watch, daemon=True)
        for server in self.servers:
            server.before_power_off = self.look

    def start(self) -> None:
        self._thread.start()

    def close(self) -> None:
        self._stop.set()
        self._thread.join()

    def holders(self) -> dict[str, set[str]]:
        return {server.name: parts for server in self.servers if (parts := held_by(server))}

    def look(self) -> None:
        excused, first = self.excused, self.holders()
        is_excused = first.keys() <= excused | self.excused
        # Servers are read one after the other, so one pass can see both ends of a correct move. Two passes cannot.
        if len(first) > 1 and not is_excused and len(first.keys() & self.holders().keys()) > 1:
            self.conflicts.append(first)
        self.looks += 1

    def check(self) -> None:
        self.look()
        require(not self.conflicts, f"two holders, seen {len(self.conflicts)} times; first: {self.conflicts[:1]}")

    def _watch(self) -> None:
        while not self._stop.wait(PAUSE_SECONDS):
            self.look()
