"""Commands, daemons, HTTP requests and waits. Command lines are split at spaces; no shell is involved."""

import contextlib
import json
import math
import random
import re
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, Protocol

from rig.checks import Failed
from rig.commands import attempt, checked
from rig.wait import Wait

HERE = Path(__file__).parent
Process = subprocess.Popen[bytes]
# What was measured, its unit, our samples, the peer, its samples.
Rows = Iterator[tuple[str, str, Sequence[float], str, Sequence[float]]]
until = Wait(seconds=60, every=0.1, not_yet=(Failed, OSError)).until


class Members(Protocol):
    """A cluster that elects a leader and commits: ours, or etcd."""

    pids: dict[int, int]

    def connect(self, n: int, /) -> HTTPConnection: ...
    def leads(self, n: int, connection: HTTPConnection, /) -> bool: ...
    def commit(self, connection: HTTPConnection, serial: int, /) -> None: ...


def run(command: str, *more: str | Path, timeout: float = 120) -> str:
    return checked(attempt([*command.split(), *more], seconds=timeout), command).stdout


def request(connection: HTTPConnection, method: str, path: str, body: object = None, accept: Sequence[int] = (200,)) -> Any:
    """Keeps the connection open, unless it breaks."""
    try:
        connection.request(method, path, None if body is None else json.dumps(body).encode(), {"content-type": "application/json"})
        response = connection.getresponse()
        text = response.read()
    except OSError:
        connection.close()
        raise
    if response.status not in accept:
        raise Failed(f"{method} {path}: {response.status} {text!r}")
    return json.loads(text)


def find(pattern: str, text: str) -> str:
    if match := re.search(pattern, text, re.MULTILINE):
        return match[1]
    raise Failed(f"cannot find {pattern!r} in:\n{text[-3000:]}")


def number(value: float) -> str:
    """Three significant digits, without an exponent."""
    return f"{value:.{max(0, 2 - math.floor(math.log10(value or 1)))}f}"


def connect(cluster: Members) -> dict[int, HTTPConnection]:
    return {n: cluster.connect(n) for n in cluster.pids}


def leader(cluster: Members, connections: dict[int, HTTPConnection]) -> tuple[int, HTTPConnection]:
    """Waits until one of these members reports that it leads. Returns its number and its connection."""
    return until("a leader", lambda: next((m for m in connections.items() if cluster.leads(*m)), None), every=0.005)


def timed(action: Callable[..., object], *arguments: object) -> float:
    began = time.perf_counter()
    action(*arguments)
    return time.perf_counter() - began


def settle() -> None:
    """Lets start-up work finish, and puts the fault that follows at a random point between two heartbeats."""
    time.sleep(random.uniform(0.5, 1))


class Trial(contextlib.ExitStack):
    """A new working directory, and daemons that are killed when the `with` block ends."""

    def __init__(self, name: str) -> None:
        super().__init__()
        self.enter_context(contextlib.chdir(tempfile.mkdtemp(prefix=f"{name}-", dir=".")))

    def start(self, name: str, command: str, *more: str | Path) -> Process:
        with open(f"{name}.log", "a") as log:
            process = subprocess.Popen([*command.split(), *more], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.callback(process.wait)
        self.callback(process.kill)
        return process
