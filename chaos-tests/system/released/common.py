"""The releases, and how their programs are run, asked and waited for."""

import contextlib
import json
import os
import ssl
import subprocess
import sys
import urllib.error
import urllib.request
from dataclasses import dataclass
from pathlib import Path
from typing import Any

# `run` is this rig's entry script, so nothing has set PYTHONPATH.
sys.path.append(str(Path(__file__).resolve().parents[2] / "support"))
from rig.checks import Failed
from rig.commands import Ended, attempt, checked
from rig.wait import Wait

HERE = Path(__file__).resolve().parent
PATIENCE = 60
until = Wait(seconds=PATIENCE, every=0.1).until
# The level that a cluster of this tree's programs reaches.
LEVEL = 5
# The level that brought services and stopped instances.
SERVICES_LEVEL = 3


@dataclass(frozen=True)
class Release:
    commit: str
    level: int
    version: str
    # Its recorded data has users' credentials and a backup file.
    has_users: bool
    # The services and the stopped instance of its recorded data.
    instances: tuple[str, ...] = ()

    @property
    def has_services(self) -> bool:
        """It has a holder and knows the keys of a service, and its recorded data has a service and a stopped instance."""
        return self.level >= SERVICES_LEVEL


RELEASES = [
    Release("f055d52", 1, "0.1.0", has_users=False),
    Release("1a15dda", 2, "0.1.0", has_users=True),
    Release("234af4f", 3, "0.3.0", has_users=True, instances=("orders", "web-4")),
    Release("e2551b20", 4, "0.4.0", has_users=True, instances=("orders", "web-4", "mail")),
]


def run(*command: object, check: bool = True, stdin: str = "") -> Ended:
    ended = attempt(command, stdin, seconds=PATIENCE)
    return checked(ended) if check else ended


def ask(programs: Path, *verb: object) -> Any:
    """hactl's answer, or None while there is none."""
    done = run(programs / "hactl", "--timeout", "2s", *verb, "-o", "json", check=False)
    return json.loads(done.stdout) if done.returncode < 2 and done.stdout else None


def level(programs: Path) -> int | None:
    """None while no member answers. The first release names no level."""
    status = ask(programs, "status")
    return int(status.get("level", 1)) if status else None


def get(url: str, token: str = "") -> tuple[int, str]:
    """The status and the body, for the holder of the token or else for `admin`."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_verify_locations("m1/ca.pem")
    if not token:
        tls.load_cert_chain("m1/admin.pem", "m1/admin.key")
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls))
    request = urllib.request.Request(url, headers={"Authorization": f"Bearer {token}"} if token else {})
    try:
        with direct.open(request, timeout=PATIENCE) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as refusal:
        return refusal.code, refusal.read().decode()


class Site(contextlib.AbstractContextManager["Site"]):
    """A folder to work in, and the processes started there."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir()
        os.chdir(folder)
        os.environ["HACTL_CONFIG"] = str(folder / "m1/hactl.toml")
        self.running: dict[str, subprocess.Popen[bytes]] = {}

    def start(self, name: str, program: Path) -> subprocess.Popen[bytes]:
        self.stop(name)
        with open(f"{name}.log", "w") as log:
            self.running[name] = subprocess.Popen([program, "run", "--dir", name], stdout=log, stderr=log)
        return self.running[name]

    def stop(self, name: str) -> None:
        if process := self.running.get(name):
            process.terminate()
            process.wait(PATIENCE)

    def member(self, number: int, programs: Path) -> subprocess.Popen[bytes]:
        return self.start(f"m{number}", programs / "ha-supervisord")

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        for process in self.running.values():
            process.kill()
            process.wait()

        if isinstance(error, Failed):
            logs = "".join(f"\n{log}:\n{log.read_text()[-1500:]}" for log in sorted(Path().glob("*.log")))
            sys.exit(f"{error}{logs}")
