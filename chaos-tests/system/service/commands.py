"""Commands and waits."""

import subprocess
import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")
# Far more than anything takes, so that a loaded host fails no test.
DEADLINE_SECONDS = 90


class Failed(Exception):
    """A command or check failed."""


def require(holds: object, otherwise: str) -> None:
    if not holds:
        raise Failed(otherwise)


def output_of(command: list[str], stdin: str = "", check: bool = True) -> str:
    """Standard output, and then standard error if the command failed."""
    environment = {"PATH": "/usr/sbin:/usr/bin", "HOME": "/root", "LANG": "C.UTF-8"}
    done = subprocess.run(
        command, input=stdin, env=environment, capture_output=True, text=True, timeout=2 * DEADLINE_SECONDS, check=False
    )
    if done.returncode == 0:
        return done.stdout
    require(not check, f"`{command[-1]}` exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout + done.stderr


def shell(script: str) -> str:
    return output_of(["bash", "-ec", script])


def until(what: str, check: Callable[[], T | None], every: float = 0.2) -> T:
    """The first true result. `Failed` counts as not yet."""
    deadline, last = time.monotonic() + DEADLINE_SECONDS, ""
    while time.monotonic() < deadline:
        try:
            if found := check():
                return found
        except Failed as error:
            last = f"; last error: {error}"
        time.sleep(every)
    raise Failed(f"not within {DEADLINE_SECONDS} s: {what}{last}")


def throughout(seconds: float, what: str, check: Callable[[], object]) -> None:
    """Requires it at every look for so long, for showing that something does not happen."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        require(check(), f"not throughout {seconds} s: {what}")
        time.sleep(0.2)
