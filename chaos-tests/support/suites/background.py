"""Runs a suite with the processor time that the others leave unused. Its output is printed when it has ended."""

import os
import signal
import subprocess
import time
from pathlib import Path

from results import Outcome, Result

# With autogroups, Linux shares the processor between sessions first, and `nice` counts only within one: see sched(7).
AT_LOWEST_PRIORITY = '[ ! -e /proc/self/autogroup ] || echo 19 > /proc/self/autogroup; exec nice -n 19 "$@"'


class BackgroundSuite:
    def __init__(self, name: str, log: Path) -> None:
        self._name = name
        self._log = log
        self._began = time.time()

        print(f"\n== make {name} runs in the background; see {log}", flush=True)
        command = ["sh", "-c", AT_LOWEST_PRIORITY, "sh", "make", "--no-print-directory", *name.split()]
        with log.open("w") as output:
            self._process = subprocess.Popen(command, stdout=output, stderr=output, start_new_session=True)

    def is_running(self) -> bool:
        return self._process.poll() is None

    def has_failed(self) -> bool:
        return self._process.poll() not in (None, 0)

    def wait(self) -> Result:
        print(f"\n== make {self._name}", flush=True)
        try:
            outcome = Outcome.PASSED if self._process.wait() == 0 else Outcome.FAILED
        except KeyboardInterrupt:
            outcome = Outcome.INTERRUPTED

        print(self._log.read_text(), end="", flush=True)
        last_output_at = self._log.stat().st_mtime
        return Result(self._name, outcome, round(last_output_at - self._began))

    def close(self) -> None:
        if self.is_running():
            os.killpg(self._process.pid, signal.SIGTERM)
            self._process.wait()
