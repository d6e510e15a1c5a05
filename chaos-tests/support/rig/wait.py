"""Waiting for a condition, with a deadline."""

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import TypeVar

from .checks import Failed, require

T = TypeVar("T")


@dataclass
class Wait:
    """A rig's time limit for any one condition, and its pause between two looks. Both are in seconds."""

    seconds: float
    every: float
    # From a check, these errors mean that the condition does not hold yet. Any other error ends the wait.
    not_yet: tuple[type[Exception], ...] = ()

    def until(self, what: str, check: Callable[[], T | None], *, seconds: float | None = None, every: float | None = None) -> T:
        """Returns the first true result of `check`."""
        seconds = self.seconds if seconds is None else seconds
        every = self.every if every is None else every

        last_error = ""
        for _ in looks(seconds, every):
            try:
                if found := check():
                    return found
            except self.not_yet as error:
                last_error = f"; last error: {error}"

        raise Failed(f"not within {seconds} s: {what}{last_error}")


# Far more than anything takes in a container, so that a loaded host fails no test. A rig with emulated machines raises `seconds`.
USUAL = Wait(seconds=90, every=0.2, not_yet=(Failed,))
until = USUAL.until


def looks(seconds: float, every: float) -> Iterator[None]:
    """Yields once for each look at a condition. The last look begins after the deadline, so a slow look is not taken for a late result."""
    deadline = time.monotonic() + seconds
    while time.monotonic() <= deadline:
        yield
        time.sleep(every)
    yield


def throughout(seconds: float, what: str, check: Callable[[], object]) -> None:
    """Requires it at every look for so long, for showing that something does not happen."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        require(check(), f"not throughout {seconds} s: {what}")
        time.sleep(USUAL.every)
