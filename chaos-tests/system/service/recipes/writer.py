"""A client that writes one number after the other, and remembers which the service has acknowledged."""

import itertools
import threading

from rig.checks import Failed, require
from rig.wait import until

from .recipe import Recipe

PAUSE_SECONDS = 0.02
# Enough to tell a service that works from one last answer.
WRITES_MIN = 20


class Writer:
    def __init__(self, recipe: Recipe) -> None:
        self._recipe = recipe
        self.acknowledged: list[int] = []
        self._last_error = ""
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._write, daemon=True)
        self._thread.start()

    def close(self) -> None:
        self._stop.set()
        self._thread.join()

    def wait_until_served(self) -> None:
        wanted = len(self.acknowledged) + WRITES_MIN

        def is_served() -> bool:
            if len(self.acknowledged) < wanted:
                raise Failed(self._last_error)
            return True

        until("the client is served", is_served, every=0.05)

    def check_writes(self) -> None:
        lost = sorted(set(self.acknowledged) - self._recipe.stored())
        require(not lost, f"{len(lost)} acknowledged writes are lost: {lost[:20]}")

    def _write(self) -> None:
        for number in itertools.count(1):
            if self._stop.wait(PAUSE_SECONDS):
                return
            try:
                self._recipe.write(number)
                self.acknowledged.append(number)
            except OSError as error:
                self._last_error = str(error)
