"""Follows the logical volumes or the mounted shares in the nodes' kernels, to find a moment at which two running nodes had some."""

import socket
import threading

from proofs.machine import HOST_ON_SAN
from rig.checks import require

from .server import TABLES_PORT, Node


class Tables:
    """The trials have one volume group or share at a time. A node that hangs keeps its volumes until it is off."""

    def __init__(self, nodes: list[Node], port: int = TABLES_PORT) -> None:
        self._nodes = {node.name: node for node in nodes}
        self._active: dict[str, list[str]] = {}
        self.overlaps: list[str] = []
        # The node of each activation, in order.
        self.activations: list[str] = []

        self._reports = socket.socket(type=socket.SOCK_DGRAM)
        self._reports.bind((HOST_ON_SAN, port))
        self._thread = threading.Thread(target=self._follow, daemon=True)
        self._thread.start()

    def check(self) -> None:
        require(self._thread.is_alive(), "the nodes' reports are no longer read")
        require(not self.overlaps, f"volumes were active on two running nodes: {self.overlaps}")

    def forget(self, node: Node) -> None:
        """Call this before a node is powered on again."""
        require(not node.is_on(), f"{node.name} is still on")
        self._active[node.name] = []

    def _follow(self) -> None:
        while True:
            name, *volumes = self._reports.recv(4096).decode().split()
            if volumes and not self._active.get(name):
                self.activations.append(name)
            self._active[name] = volumes

            running = {name: volumes for name, volumes in self._active.items() if volumes and self._nodes[name].is_on()}
            if len(running) > 1:
                self.overlaps.append(str(running))
