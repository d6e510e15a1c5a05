"""The client of one service. It inserts numbered rows, notes each interruption, and looks for its rows after each start of the database."""

import socket
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import closing, suppress

from rig.checks import Failed
from rig.wait import until

from ..client import Commit, Connection
from .parts import Service

CONNECT_SECONDS = 0.3
# A row whose answer is later counts as unknown, and as an error.
ANSWER_SECONDS = 1
PAUSE_SECONDS = 0.1
AUDIT_PAUSE_SECONDS = 0.5
AUDIT_ANSWER_SECONDS = 10


class ServiceConnection(Connection):
    def __init__(self, service: Service, connect_seconds: float, answer_seconds: float) -> None:
        self.socket = socket.create_connection((service.addresses[0], service.port), connect_seconds)
        self.socket.settimeout(answer_seconds)
        self.input = self.socket.makefile("rb")


class Client:
    def __init__(self, service: Service) -> None:
        self.service = service
        self.commits: list[Commit] = []
        # For each outage that the observer has not seen yet: the server of the last commit, and the first error.
        self.interruptions: deque[tuple[str, str]] = deque()
        # The committed rows that the database has been found not to have.
        self.lost_rows = 0
        # What stopped one of its threads.
        self.error: Exception | None = None

        self._row = 0
        self._is_connected, self._last_error = False, ""
        self._audited_start = ""
        self._stop = threading.Event()
        self._writer = threading.Thread(target=self._repeat, args=[self._write, CONNECT_SECONDS], daemon=True)
        self._writer.start()
        threading.Thread(target=self._repeat, args=[self._audit, AUDIT_PAUSE_SECONDS], daemon=True).start()

    def close(self) -> None:
        self._stop.set()
        self._writer.join()

    def wait_for_commit(self) -> None:
        def has_committed() -> bool:
            if not self._is_connected:
                raise Failed(self._last_error)
            return True

        until(f"the client of {self.service.name} commits", has_committed)

    def audit_again(self) -> None:
        self._audited_start = ""

    def is_audited(self) -> bool:
        return self.commits[-1].started == self._audited_start

    def _repeat(self, step: Callable[[], None], every_seconds: float) -> None:
        try:
            while not self._stop.is_set():
                began = time.monotonic()
                step()
                self._stop.wait(began + every_seconds - time.monotonic())
        except Exception as error:
            self.error = error

    def _write(self) -> None:
        """Until its connection fails."""
        try:
            with closing(ServiceConnection(self.service, CONNECT_SECONDS, ANSWER_SECONDS)) as connection:
                connection.log_in()
                while not self._stop.is_set():
                    self._insert_row(connection)
                    self._stop.wait(PAUSE_SECONDS)
        except OSError as error:
            if self._is_connected:
                self.interruptions.append((self.commits[-1].server, str(error)))
            self._is_connected, self._last_error = False, str(error)

    def _insert_row(self, connection: Connection) -> None:
        self._row += 1
        origin = "current_setting('cluster_name') || ' ' || pg_postmaster_start_time()"
        [answer] = connection.query(f"insert into rows values ({self._row}) returning {origin}")

        server, started = answer.split(" ", 1)
        self.commits.append(Commit(self._row, server, started, time.time()))
        self._is_connected = True

    def _audit(self) -> None:
        if not self._is_connected or self.is_audited():
            return

        commits = self.commits[:]
        # If the database is down again, it is audited after its next start.
        with suppress(OSError), closing(ServiceConnection(self.service, CONNECT_SECONDS, AUDIT_ANSWER_SECONDS)) as connection:
            connection.log_in()
            stored = set(map(int, connection.query("select n from rows")))
            self.lost_rows = max(self.lost_rows, sum(it.row not in stored for it in commits))
            self._audited_start = commits[-1].started
