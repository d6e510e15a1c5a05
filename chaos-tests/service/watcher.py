"""Looks for two holders. It reads only the host's kernel, and asks neither the cluster nor the servers."""

import threading
from collections.abc import Iterable
from pathlib import Path

from .client import SERVICE_ADDRESS
from .commands import require
from .server import Server, process_name

PAUSE_SECONDS = 0.05


def held_by(server: Server) -> set[str]:
    """What it has of the service. A server that hangs still has it."""
    try:
        routes = Path(f"/proc/{server.init}/net/fib_trie").read_text()
    except OSError:
        routes = ""  # It is off.
    parts = {
        "address": f"-- {SERVICE_ADDRESS}\n" in routes,
        "mount": server.disk.is_mounted(),
        "postgres": "postgres" in map(process_name, server.processes()),
    }
    return {part for part, is_there in parts.items() if is_there}


class Watcher:
    """Any part on one server and any part on another are two holders.

    It looks periodically, and in the last moment before each power-off: a take-over that comes too early overlaps with that.
    """

    def __init__(self, servers: Iterable[Server]) -> None:
        self.servers = list(servers)
        self.looks = 0
        self.conflicts: list[dict[str, set[str]]] = []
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
        first = self.holders()
        # Servers are read one after the other, so one pass can see both ends of a correct move. Two passes cannot.
        if len(first) > 1 and len(first.keys() & self.holders().keys()) > 1:
            self.conflicts.append(first)
        self.looks += 1

    def check(self) -> None:
        self.look()
        require(not self.conflicts, f"two holders, seen {len(self.conflicts)} times; first: {self.conflicts[:1]}")

    def _watch(self) -> None:
        while not self._stop.wait(PAUSE_SECONDS):
            self.look()
