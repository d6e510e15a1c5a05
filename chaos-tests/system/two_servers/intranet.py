"""The page's second service with data: nginx stores the files that a client uploads, on a volume of its own."""

import json
import threading
import time
from collections.abc import Iterable
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException

from guide.page import Line
from rig.checks import require
from rig.container import process_name
from rig.wait import until
from service.network import CLIENTS
from service.server import Server
from service.watcher import Watcher, has_address

from .machines import SECOND_DEVICE, SECOND_WWID

ADDRESS = CLIENTS.address(70)
UPLOAD_PORT = 8080
TIMEOUT_SECONDS = 2
PAUSE_SECONDS = 0.1

CONFIGURATION = f"""server {{
    listen {UPLOAD_PORT};
    root /srv/intranet;
    dav_methods PUT;
    autoindex on;
    autoindex_format json;
}}
"""
# nginx does not flush an upload before it answers, so the mount does. 33 is www-data.
ADD_VOLUME = [
    Line("node-2", f"mkfs.ext4 -q -E root_owner=33:33 {SECOND_DEVICE}"),
    Line("both", "ha-agent allow --path /srv/intranet"),
    Line("third", f"hactl provider add-volume san intranet --wwid naa.{SECOND_WWID}"),
    Line("third", "hactl instance set intranet volumes=san/intranet mounts=intranet:/srv/intranet,options=sync"),
]


class IntranetWatcher(Watcher):
    """Looks for two holders of the second service, beside the watcher of the first."""

    def __init__(self, first: Watcher) -> None:
        super().__init__(first.servers)

        def look_for_both() -> None:
            first.look()
            self.look()

        for server in self.servers:
            server.before_power_off = look_for_both

    def holders(self) -> dict[str, set[str]]:
        return {server.name: parts for server in self.servers if (parts := set(_held_by(server)))}


def _held_by(server: Server) -> Iterable[str]:
    if has_address(server, ADDRESS):
        yield "address"
    if server.more_disks[0].is_mounted():
        yield "mount"
    if "nginx" in map(process_name, server.processes()):
        yield "nginx"


class Uploader:
    """Uploads numbered files over one connection, and remembers when each was acknowledged."""

    def __init__(self) -> None:
        self.uploads: dict[str, float] = {}
        self.last_error = ""
        self._number = 0
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._write, daemon=True)
        self._thread.start()

    def close(self) -> None:
        self._stop.set()
        self._thread.join()

    def next_upload(self) -> float:
        """Waits for the first upload from now on, and returns its time."""
        since = time.time()

        def first() -> float:
            later = [at for at in list(self.uploads.values()) if at > since]
            require(later, self.last_error)
            return later[0]

        return until("the client uploads", first, every=0.1)

    def check_files(self) -> None:
        acknowledged = set(self.uploads.copy())
        with closing(HTTPConnection(ADDRESS, UPLOAD_PORT, timeout=30)) as connection:
            connection.request("GET", "/")
            stored = {it["name"] for it in json.load(connection.getresponse()) if it.get("size") == len(it["name"])}

        lost = sorted(acknowledged - stored)
        require(not lost, f"{len(lost)} acknowledged files are lost: {lost[:20]}")

    def _write(self) -> None:
        while not self._stop.wait(PAUSE_SECONDS):
            try:
                with closing(HTTPConnection(ADDRESS, UPLOAD_PORT, timeout=TIMEOUT_SECONDS)) as connection:
                    self._upload_files(connection)
            except (OSError, HTTPException) as error:
                self.last_error = repr(error)

    def _upload_files(self, connection: HTTPConnection) -> None:
        while not self._stop.wait(PAUSE_SECONDS):
            self._number += 1
            name = str(self._number)
            connection.request("PUT", f"/{name}", body=name)

            response = connection.getresponse()
            response.read()
            if response.status != HTTPStatus.CREATED:
                raise HTTPException(f"PUT /{name}: {response.status}")
            self.uploads[name] = time.time()
