"""A client that inserts numbered rows through the service address, and remembers which were committed.

It speaks PostgreSQL's protocol itself (manual, "Frontend/Backend Protocol"): libpq's shortest timeout is 2 s.
"""

import socket
import struct
import threading
import time
from contextlib import closing
from dataclasses import dataclass

from rig.checks import Failed, require
from rig.wait import until

from .network import CLIENTS

SERVICE_ADDRESS = CLIENTS.address(50)
PROTOCOL_3 = 196608
# The resolution of a measured outage. Only the server's kernel has to answer within it.
CONNECT_SECONDS = 0.02
# Shorter than any outage. A row whose answer is late counts as unknown.
ANSWER_SECONDS = 0.5
PAUSE_SECONDS = 0.01


class Connection:
    def __init__(self, connect_seconds: float, answer_seconds: float) -> None:
        self.socket = socket.create_connection((SERVICE_ADDRESS, 5432), connect_seconds)
        self.socket.settimeout(answer_seconds)
        self.input = self.socket.makefile("rb")

    def close(self) -> None:
        self.input.close()
        self.socket.close()

    def log_in(self) -> None:
        self._exchange(b"", struct.pack("!I", PROTOCOL_3) + b"user\0postgres\0\0")

    def query(self, sql: str) -> list[str]:
        """The values of a result with one column."""
        return self._exchange(b"Q", sql.encode() + b"\0")

    def _exchange(self, kind: bytes, body: bytes) -> list[str]:
        self.socket.sendall(kind + struct.pack("!I", len(body) + 4) + body)
        values = []
        while kind != b"Z":
            kind, length = struct.unpack("!cI", self._read(5))
            body = self._read(length - 4)
            if kind == b"E":
                raise ConnectionError(body.replace(b"\0", b" ").decode())
            if kind == b"D":
                values.append(body[6:].decode())
        return values

    def _read(self, length: int) -> bytes:
        data = self.input.read(length)
        if len(data) < length:
            raise ConnectionError("the server closed the connection")
        return data


def query(sql: str) -> list[str]:
    try:
        with closing(Connection(10, 30)) as connection:
            connection.log_in()
            return connection.query(sql)
    except OSError as error:
        raise Failed(f"`{sql}` at {SERVICE_ADDRESS}: {error}") from error


@dataclass
class Commit:
    row: int
    server: str
    # When that server's postmaster started.
    started: str
    at: float


class Client:
    def __init__(self, connect_seconds: float = CONNECT_SECONDS, answer_seconds: float = ANSWER_SECONDS, pause_seconds: float = PAUSE_SECONDS) -> None:
        self._connect_seconds, self._answer_seconds, self._pause_seconds = connect_seconds, answer_seconds, pause_seconds
        self.commits: list[Commit] = []
        self.is_connected, self.last_error = False, ""
        self._row = 0
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._write, daemon=True)
        self._thread.start()

    def close(self) -> None:
        self._stop.set()
        self._thread.join()

    def next_commit(self, after: float | None = None, not_on: str = "") -> Commit:
        """Waits for the first commit after that time (default: now) on any server but that one."""
        since = after or time.time()

        def first() -> Commit:
            found = next((it for it in self.commits if it.at > since and it.server != not_on), None)
            if found is None:
                raise Failed(self.last_error or f"still on {not_on}")
            return found

        return until("the client commits", first, every=0.1)

    def outage_before(self, commit: Commit) -> float:
        return commit.at - self.commits[self.commits.index(commit) - 1].at

    def keep_writing(self, seconds: float) -> list[Commit]:
        """The commits of so long a time, for showing that something does not happen."""
        count, first = len(self.commits), self.next_commit()
        self.next_commit(first.at + seconds)
        return self.commits[count:]

    def lost_rows(self) -> list[int]:
        committed = {it.row for it in self.commits[:]}
        stored = until("the rows are read", lambda: query("select n from rows union all select 0"))
        return sorted(committed - set(map(int, stored)))

    def check_rows(self) -> None:
        lost = self.lost_rows()
        require(not lost, f"{len(lost)} committed rows are lost: {lost[:20]}")

    def _write(self) -> None:
        while not self._stop.is_set():
            began = time.monotonic()
            try:
                with closing(Connection(self._connect_seconds, self._answer_seconds)) as connection:
                    connection.log_in()
                    self._insert_rows(connection)
            except OSError as error:
                self.is_connected, self.last_error = False, str(error)
            self._stop.wait(began + self._connect_seconds - time.monotonic())

    def _insert_rows(self, connection: Connection) -> None:
        origin = "current_setting('cluster_name') || ' ' || pg_postmaster_start_time()"
        while not self._stop.is_set():
            self._row += 1
            [answer] = connection.query(f"insert into rows values ({self._row}) returning {origin}")
            server, started = answer.split(" ", 1)
            self.commits.append(Commit(self._row, server, started, time.time()))
            self.is_connected = True
            self._stop.wait(self._pause_seconds)
