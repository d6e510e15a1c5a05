"""The program of web.service, which some faults add to the instance. It runs on the servers, and answers a GET with its process id.

Files in its runtime directory change the answer, so a restart mends it.
"""

import os
import time
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer

PORT = 8080
# It answers 503 while this exists.
BROKEN = Path("/run/web/broken")
# It answers after `SLOW_SECONDS` while this exists.
SLOW = Path("/run/web/slow")
SLOW_SECONDS = 5


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if SLOW.exists():
            time.sleep(SLOW_SECONDS)

        self.send_response(HTTPStatus.SERVICE_UNAVAILABLE if BROKEN.exists() else HTTPStatus.OK)
        self.end_headers()
        self.wfile.write(str(os.getpid()).encode())


# Not `HTTPServer`, which asks a name server when it starts.
class WebServer(ThreadingTCPServer):
    allow_reuse_address = True


if __name__ == "__main__":
    WebServer(("", PORT), Handler).serve_forever()
