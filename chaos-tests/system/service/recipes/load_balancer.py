"""docs/recipes/load-balancer.md. The two web servers behind it run in the rig, and share one directory."""

import threading

from rig.commands import shell

from ..network import CLIENTS
from ..site import Site
from .notes import Notes
from .web import WebRecipe

# As on the page.
WEB_SERVERS = [CLIENTS.address(61), CLIENTS.address(62)]
WEB_SERVER_PORT = 8080


class LoadBalancer(WebRecipe):
    name = "load-balancer"
    port = 80

    def prepare(self, site: Site) -> None:
        directory = site.dir / "notes"
        directory.mkdir()

        for address in WEB_SERVERS:
            shell(f"ip address add {address}/24 dev {CLIENTS.bridge}")
            server = site.enter_context(Notes(address, WEB_SERVER_PORT, directory))
            threading.Thread(target=server.serve_forever, daemon=True).start()
            site.callback(server.shutdown)
