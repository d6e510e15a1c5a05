"""A web application that stands for the reader's own. `PUT /NAME` creates a file durably, and `GET /` lists the files.

It imports nothing of the rig, because it also runs alone in a container: notes.py ADDRESS PORT DIRECTORY
"""

import os
import signal
import sys
from contextlib import suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer


class Notes(ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True

    def __init__(self, address: str, port: int, directory: Path) -> None:
        super().__init__((address, port), Request)
        self.directory = directory


class Request(BaseHTTPRequestHandler):
    server: Notes

    def handle(self) -> None:
        # HAProxy's checks end with a reset.
        with suppress(ConnectionError):
            super().handle()

    def do_PUT(self) -> None:
        (self.server.directory / f"{Path(self.path).name}.note").touch()

        directory = os.open(self.server.directory, os.O_RDONLY)
        os.fsync(directory)
        os.close(directory)
        self._answer("")

    def do_GET(self) -> None:
        self._answer(" ".join(file.stem for file in self.server.directory.glob("*.note")))

    def log_message(self, format: str, *args: object) -> None:
        """Logs nothing."""

    def _answer(self, text: str) -> None:
        self.send_response(HTTPStatus.OK)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())


if __name__ == "__main__":
    # A container's first process ignores a signal for which it has no handler.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    Notes(sys.argv[1], int(sys.argv[2]), Path(sys.argv[3])).serve_forever()
