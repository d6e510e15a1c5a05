"""Commands, daemons, HTTP requests and waits. Command lines are split at spaces; no shell is involved."""

import contextlib
import json
import random
import re
import subprocess
import tempfile
import time
from pathlib import Path

HERE = Path(__file__).parent


class Failed(Exception):
    """A command, request or check failed."""


def run(command, *more, timeout=120):
    done = subprocess.run([*command.split(), *more], capture_output=True, text=True, timeout=timeout)
    if done.returncode:
        raise Failed(f"`{command}` exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def request(connection, method, path, body=None, accept=(200,)):
    """Keeps the connection open, unless it breaks."""
    try:
        connection.request(method, path, None if body is None else json.dumps(body).encode(), {"content-type": "application/json"})
        response = connection.getresponse()
        text = response.read()
    except OSError:
        connection.close()
        raise
    if response.status not in accept:
        raise Failed(f"{method} {path}: {response.status} {text}")
    return json.loads(text)


def find(pattern, text):
    if match := re.search(pattern, text, re.MULTILINE):
        return match[1]
    raise Failed(f"cannot find {pattern!r} in:\n{text[-3000:]}")


def until(what, check, every=0.1):
    """Polls for up to a minute, and returns the first true result."""
    deadline, last = time.monotonic() + 60, None
    while time.monotonic() < deadline:
        try:
            if last := check():
                return last
        except (Failed, OSError) as error:
            last = error
        time.sleep(every)
    raise Failed(f"timed out waiting for {what}; last result: {last}")


def connect(cluster):
    return {n: cluster.connect(n) for n in cluster.processes}


def leader(cluster, connections):
    """Waits until one of these members reports that it leads. Returns its number and its connection."""
    return until("a leader", lambda: next((m for m in connections.items() if cluster.leads(*m)), None), every=0.005)


def timed(action, *arguments):
    began = time.perf_counter()
    action(*arguments)
    return time.perf_counter() - began


def settle():
    """Lets start-up work finish, and puts the fault that follows at a random point between two heartbeats."""
    time.sleep(random.uniform(0.5, 1))


class Trial(contextlib.ExitStack):
    """A new working directory, and daemons that are killed when the `with` block ends."""

    def __init__(self, name):
        super().__init__()
        self.enter_context(contextlib.chdir(tempfile.mkdtemp(prefix=f"{name}-", dir=".")))

    def start(self, name, command, *more):
        with open(f"{name}.log", "a") as log:
            process = subprocess.Popen([*command.split(), *more], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.callback(process.wait)
        self.callback(process.kill)
        return process
