"""Running a command to its end."""

import subprocess
from collections.abc import Mapping, Sequence

from . import wait
from .checks import require

Ended = subprocess.CompletedProcess[str]
# Nothing of the caller's environment may change what a test does.
PLAIN_ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin", "HOME": "/root", "LANG": "C.UTF-8"}


def attempt(
    command: Sequence[object],
    stdin: str = "",
    *,
    seconds: float | None = None,
    environment: Mapping[str, str] | None = None,
    mixes_output: bool = False,
) -> Ended:
    """Accepts any exit code. By default the command has this process's environment, and twice the usual time of a wait.

    With `mixes_output`, `stdout` has both streams in the order in which they were written.
    """
    return subprocess.run(
        [str(word) for word in command],
        input=stdin,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT if mixes_output else subprocess.PIPE,
        text=True,
        env=environment,
        timeout=2 * wait.USUAL.seconds if seconds is None else seconds,
        check=False,
    )


def checked(ended: Ended, what: str = "") -> Ended:
    """Requires the exit code 0. The error names `what`, or else the whole command."""
    what = what or " ".join(ended.args)
    require(ended.returncode == 0, f"`{what}` exited with {ended.returncode}:\n{ended.stdout}{ended.stderr or ''}")
    return ended


def output_of(command: Sequence[str], stdin: str = "", check: bool = True) -> str:
    """Standard output, and then standard error if the command failed. Its last word, usually a script, names it in an error."""
    ended = attempt(command, stdin, environment=PLAIN_ENVIRONMENT)
    if check:
        checked(ended, command[-1])

    return ended.stdout if ended.returncode == 0 else ended.stdout + ended.stderr


def shell(script: str) -> str:
    return output_of(["bash", "-ec", script])
