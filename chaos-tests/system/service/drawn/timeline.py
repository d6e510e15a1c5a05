"""The clock of one play, and what has happened in it."""

import time
from pathlib import Path


class Timeline:
    def __init__(self) -> None:
        self._zero = time.monotonic()
        self.lines: list[str] = []
        # The faults that the rig has tried, and could not produce.
        self.not_played: list[str] = []

    def start(self) -> None:
        """The site is ready."""
        self._zero = time.monotonic()
        self.lines.append(f"0 is {time.strftime('%H:%M:%S')} in the journals")

    def now(self) -> int:
        return round((time.monotonic() - self._zero) * 1000)

    def note(self, text: str) -> None:
        self.lines.append(f"{self.now() / 1000:6.1f}  {' '.join(text.split())}")

    def note_not_played(self, what: str, why: str) -> None:
        self.not_played.append(what)
        self.note(f"NOT PLAYED: {what}: {why}")

    def save(self, file: Path) -> None:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text("".join(f"{line}\n" for line in self.lines))
