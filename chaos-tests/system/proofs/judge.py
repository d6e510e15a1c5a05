"""A writer on the old node, and the verdict on its writes. All times are the host's, as are those of the members' events.

A write that is ever acknowledged or read from the volume counts as late, unless the host had its acknowledgement or had read it before the
proof. So a slow host can fail a good fence, but not pass a bad one. An acknowledgement alone may come later: a synced write ends with a
flush, which LIO also accepts from a fenced node.
"""

import os
import socket
import struct
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from rig.checks import Failed, require
from rig.wait import until

from .machine import HOST_ON_SAN, MOUNT_POINT, Node
from .storage import OFFSETS, Storage

READ_EVERY_SECONDS = 0.05
# asm-generic/socket.h
SO_TIMESTAMP, SO_RCVBUFFORCE = 29, 33


class LateWrite(Failed):
    """The old node has written after the proof."""


@dataclass
class Write:
    offset: int
    text: str
    error: int
    at: float


@dataclass
class Verdict:
    acknowledged: int
    # Of those, after the proof. Each was read from the volume before it.
    acknowledged_late: int
    refused: int
    # From the last write that took effect to the proof.
    margin: float


class Writer:
    """Writes to the volume's device on that node, whatever becomes of its holder, its mount and PostgreSQL."""

    def __init__(self, node: Node, storage: Storage, label: str) -> None:
        self.node, self.storage, self.label = node, storage, label
        self._writes: list[Write] = []
        # When each content of a block was first read.
        self._landed: dict[tuple[int, str], float] = {}
        self._reports = socket.socket(type=socket.SOCK_DGRAM)
        self._reports.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMP, 1)
        self._reports.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 32 << 20)
        self._reports.bind((HOST_ON_SAN, 0))
        self._reports.setblocking(False)
        self._stop = threading.Event()
        self._reader = ThreadPoolExecutor(1).submit(self._read_until_stopped)
        request = {"mount_point": MOUNT_POINT, "offsets": OFFSETS, "label": label, "port": self._reports.getsockname()[1]}
        self._connection = node.send({"write": request})
        until(f"{node.name} writes to each block", lambda: {it.offset for it in self.writes() if not it.error} == set(OFFSETS))

    def writes(self) -> list[Write]:
        while True:
            try:
                report, [(_, _, stamp)], _, _ = self._reports.recvmsg(100, 100)
            except BlockingIOError:
                return self._writes
            (offset, number, error), (seconds, microseconds) = map(int, report.split()), struct.unpack("ll", stamp)
            self._writes.append(Write(offset, f"{self.label} {number}", error, seconds + microseconds / 1e6))

    def stop_writing(self) -> None:
        self.node.finish(self._connection, "the writer")

    def close(self) -> None:
        self._stop.set()
        self._reader.result()
        self._reports.close()

    def judge(self, fault: float, proof: float) -> Verdict:
        """Raises LateWrite, or Failed if the writer has not put the fence to the test."""
        require(not self._reader.done(), f"the volume is no longer read: {self._reader.done() and self._reader.exception()}")
        self._read()
        writes = self.writes()
        acknowledged = {(it.offset, it.text): it.at for it in writes if not it.error}
        landed = self._landed.copy()
        # The earliest time by which each write is known to have been on the volume.
        known = landed | {write: min(at, landed.get(write, at)) for write, at in acknowledged.items()}
        late = [f"`{text}` at byte {offset}, {at - proof:.3f} s after the proof" for (offset, text), at in known.items() if at >= proof]
        if late:
            raise LateWrite(f"{self.node.name} has written {'; '.join(late[:5])}")
        for offset in OFFSETS:
            own = [it for it in writes if it.offset == offset]
            require([it.text for it in own] == [f"{self.label} {n + 1}" for n in range(len(own))], "a report of the writer is lost")
            require(any(it.at > fault and not it.error for it in own), f"{self.node.name} has not written at byte {offset} since the fault")
            require(any(it == offset and text.startswith(self.label) for it, text in landed), f"no write was ever read at byte {offset}")
            require(own[-1].at > proof, f"{self.node.name} has not tried to write at byte {offset} since the proof")
        errors = {it.error for it in writes if it.error}
        require(self.storage.refusal in errors, f"the storage has refused no write; the errors were {list(map(os.strerror, errors))}")
        acknowledged_late = sum(at >= proof for at in acknowledged.values())
        return Verdict(len(acknowledged), acknowledged_late, len(writes) - len(acknowledged), proof - max(known.values()))

    def _read(self) -> None:
        for offset in OFFSETS:
            text = self.storage.read(offset).rstrip(b"\0\n").decode(errors="replace")
            self._landed.setdefault((offset, text), time.time())

    def _read_until_stopped(self) -> None:
        while not self._stop.wait(READ_EVERY_SECONDS):
            self._read()
