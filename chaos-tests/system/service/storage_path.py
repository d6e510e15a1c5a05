"""One server's path to the storage, which can fail or hang: a FUSE file between its loop device and the volume's image.

The file is served by a process of its own, because one that ends with I/O pending on a file that it serves itself can never be killed.
It speaks the kernel's protocol (fuse(4) and linux/fuse.h), since a single file needs only a handful of requests.
"""

import errno
import os
import select
import stat
import struct
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from enum import Enum, IntEnum
from pathlib import Path

from rig.checks import require
from rig.commands import shell


class PathState(Enum):
    WORKS = "works"
    # Every request fails with EIO.
    FAILS = "fails"
    # Requests wait for the next state, as with multipath's `queue_if_no_path`.
    HANGS = "hangs"
    # Only reads are answered, as by a thin pool that is full.
    WRITES_HANG = "writes hang"


class StoragePath:
    def __init__(self, image: Path, file: Path) -> None:
        self.file = file
        self._state = PathState.WORKS
        self._lock = threading.Lock()

        file.touch()
        # In its own session, so that Ctrl-C leaves it to the rig to take the site down in order.
        command = [sys.executable, "-B", "-m", __name__, str(image), str(file)]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0, start_new_session=True)
        self._send(self._state)

    def close(self) -> None:
        self._process.kill()
        self._process.communicate()
        shell(f"umount --lazy --no-canonicalize {self.file}")

    def set(self, state: PathState) -> None:
        with self._lock:
            self._state = state
            self._send(state)

    @contextmanager
    def cut(self) -> Iterator[None]:
        """Nothing that waits now, or is sent meanwhile, ever reaches the volume."""
        with self._lock:
            self._send(PathState.FAILS)
            try:
                yield
            finally:
                self._send(self._state)

    def _send(self, state: PathState) -> None:
        """Returns once the state applies."""
        assert self._process.stdin and self._process.stdout
        self._process.stdin.write(state.value.encode())
        require(self._process.stdout.read(1), f"the process that serves {self.file} has ended; the kernel must have FUSE")


class Opcode(IntEnum):
    FORGET = 2
    GETATTR = 3
    OPEN = 14
    READ = 15
    WRITE = 16
    RELEASE = 18
    FSYNC = 20
    INIT = 26
    INTERRUPT = 36


TRANSFERS = (Opcode.READ, Opcode.WRITE, Opcode.FSYNC)
HANGING = {PathState.HANGS: TRANSFERS, PathState.WRITES_HANG: (Opcode.WRITE, Opcode.FSYNC)}
UNANSWERED = (Opcode.FORGET, Opcode.INTERRUPT)
# Length, opcode and id; the rest is the caller's identity.
IN_HEADER = struct.Struct("=IIQ24x")
# Length, negative error number and id.
OUT_HEADER = struct.Struct("=IiQ")
# Offset and size, the same in `fuse_read_in` and `fuse_write_in`.
EXTENT = struct.Struct("=8xQI20x")
PROTOCOL_VERSION = (7, 31)
WRITE_BYTES_MAX = 128 * 1024
REQUEST_BYTES_MAX = WRITE_BYTES_MAX + 4096
FUSE_BIG_WRITES = 1 << 5
# Without it, the kernel would answer reads from a page cache of this file.
FOPEN_DIRECT_IO = 1
FILE_MODE = stat.S_IFREG | 0o600


class FileServer:
    def __init__(self, image: str, file: str) -> None:
        self._image = os.open(image, os.O_RDWR)
        self._fuse = os.open("/dev/fuse", os.O_RDWR)
        self._state = PathState.WORKS
        self._waiting: list[bytes] = []

        options = f"fd={self._fuse},rootmode={FILE_MODE:o},user_id=0,group_id=0,allow_other"
        subprocess.run(["mount", "--internal-only", "-t", "fuse", "-o", options, "volume", file], pass_fds=[self._fuse], check=True)

    def run(self) -> None:
        """Reads each new state from standard input, and confirms it on standard output."""
        while True:
            ready, _, _ = select.select([sys.stdin, self._fuse], [], [])
            if sys.stdin in ready:
                self._change_to(PathState(os.read(sys.stdin.fileno(), 16).decode()))
                os.write(sys.stdout.fileno(), b"\n")
            else:
                self._handle(os.read(self._fuse, REQUEST_BYTES_MAX))

    def _change_to(self, state: PathState) -> None:
        self._state = state
        waiting, self._waiting = self._waiting, []
        for request in waiting:
            self._handle(request)

    def _handle(self, request: bytes) -> None:
        _, opcode, request_id = IN_HEADER.unpack_from(request)
        if opcode in UNANSWERED:
            return
        if opcode in HANGING.get(self._state, ()):
            self._waiting.append(request)
            return

        try:
            error_number, answer = 0, self._perform(opcode, request[IN_HEADER.size :])
        except OSError as error:
            error_number, answer = error.errno or errno.EIO, b""

        # The kernel no longer knows a request whose caller was killed.
        with suppress(FileNotFoundError):
            os.write(self._fuse, OUT_HEADER.pack(OUT_HEADER.size + len(answer), -error_number, request_id) + answer)

    def _perform(self, opcode: int, body: bytes) -> bytes:
        if opcode in TRANSFERS and self._state is PathState.FAILS:
            raise OSError(errno.EIO, "the path has failed")

        match opcode:
            case Opcode.READ:
                offset, size = EXTENT.unpack_from(body)
                return os.pread(self._image, size, offset)
            case Opcode.WRITE:
                offset, _ = EXTENT.unpack_from(body)
                return struct.pack("=I4x", os.pwrite(self._image, body[EXTENT.size :], offset))
            case Opcode.FSYNC:
                os.fdatasync(self._image)
                return b""
            case Opcode.INIT:
                return struct.pack("=II4xI4xI40x", *PROTOCOL_VERSION, FUSE_BIG_WRITES, WRITE_BYTES_MAX)
            case Opcode.GETATTR:
                inode, size, links = 1, os.fstat(self._image).st_size, 1
                return struct.pack("=16xQQ44xII20x", inode, size, FILE_MODE, links)
            case Opcode.OPEN:
                return struct.pack("=8xI4x", FOPEN_DIRECT_IO)
            case Opcode.RELEASE:
                return b""
            case _:
                raise OSError(errno.ENOSYS, "not implemented")


if __name__ == "__main__":
    FileServer(*sys.argv[1:]).run()
