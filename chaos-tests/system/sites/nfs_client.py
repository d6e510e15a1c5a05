"""Runs inside the client machine, and reports a line for each event to HOST PORT. It ends when the host closes its side.

`write FILE` keeps the file open and locked, and appends numbered lines, each synced. The first error ends it.
`contend FILE` asks for that lock again and again, and ends when it gets it.
"""

import fcntl
import itertools
import os
import select
import socket
import sys
from collections.abc import Iterator

# By the machine's slow clock.
WRITE_EVERY_SECONDS, CONTEND_EVERY_SECONDS = 0.05, 0.2


def write(descriptor: int) -> Iterator[str]:
    fcntl.lockf(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    for number in itertools.count(1):
        os.write(descriptor, f"{number}\n".encode())
        os.fsync(descriptor)
        yield f"wrote {number}"


def contend(descriptor: int) -> Iterator[str]:
    while True:
        try:
            fcntl.lockf(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            yield "refused"
        else:
            # The host unmounts as soon as it has the report.
            os.close(descriptor)
            yield "locked"
            return


def main(host: str, port: str, role: str, file: str) -> None:
    play, pause = {"write": (write, WRITE_EVERY_SECONDS), "contend": (contend, CONTEND_EVERY_SECONDS)}[role]
    with socket.create_connection((host, int(port))) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        try:
            for event in play(os.open(file, os.O_WRONLY | os.O_CREAT, 0o666)):
                connection.sendall(f"{event}\n".encode())
                is_closed, _, _ = select.select([connection], [], [], pause)
                if is_closed:
                    return
        except OSError as error:
            connection.sendall(f"failed: {error}\n".encode())


if __name__ == "__main__":
    main(*sys.argv[1:])
