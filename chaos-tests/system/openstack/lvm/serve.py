"""serve.py PORT: runs the commands of Cinder's LVM driver in the guest (see remote_lvm.py)."""
import contextlib
import io
import pathlib
import socketserver
import subprocess
import sys
import traceback
import xmlrpc.server
from typing import Any

import rtstool


def execute(command: Any, targets: Any) -> tuple[int, str, str]:
    """Returns exit code, output and errors. `targets` are the files that Cinder has written for tgt-admin."""
    if command[0] == 'cinder-rtstool':
        return run_rtstool(command)
    for name, text in targets.items():
        pathlib.Path('/targets', name).write_text(text)
    done = subprocess.run(command, capture_output=True, text=True)
    return done.returncode, done.stdout, done.stderr


def run_rtstool(command: list[str]) -> tuple[int, str, str]:
    """Runs it in this fork, because an emulated CPU takes seconds to start Python."""
    with contextlib.redirect_stdout(io.StringIO()) as output:
        try:
            return rtstool.main(command), output.getvalue(), ''
        except Exception:
            return 1, output.getvalue(), traceback.format_exc()


class Server(socketserver.ForkingMixIn, xmlrpc.server.SimpleXMLRPCServer):
    pass


server = Server(('', int(sys.argv[1])), logRequests=False)
server.register_function(execute)
print('storage host is ready', flush=True)
server.serve_forever()
