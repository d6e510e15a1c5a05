"""Remembers which suites have passed on this commit and tree, so that `make test-all` can be resumed."""

import hashlib
import json
import os
import re
import subprocess
from dataclasses import astuple
from pathlib import Path

from results import Outcome, Result, Skip

# These change how a run is judged or begun, and not what a suite tests.
RUNNER_OPTIONS = {"ALLOW_SKIP", "FIRST", "FRESH"}


class Memory:
    def __init__(self, folder: Path) -> None:
        self.fingerprint = fingerprint()
        # A file for each, so that a short run with other options does not erase the passes of many hours.
        self.file = folder / f"passed-{self.fingerprint}.json"
        self.passed: dict[str, Result] = {}

    def load(self) -> None:
        if not self.file.exists():
            return

        for name, seconds, skips in json.loads(self.file.read_text()):
            self.passed[name] = Result(name, Outcome.PASSED_EARLIER, seconds, [Skip(*skip) for skip in skips])

    def add(self, result: Result) -> None:
        # If a file was edited meanwhile, nobody knows which tree the suite has tested.
        if result.outcome is Outcome.PASSED and fingerprint() == self.fingerprint:
            self.passed[result.name] = result
        elif result.outcome is Outcome.FAILED:
            self.passed.pop(result.name, None)
        self.save()

    def save(self) -> None:
        passed = [(it.name, it.seconds, [astuple(skip) for skip in it.skips]) for it in self.passed.values()]
        new = self.file.with_suffix(".new")
        new.write_text(json.dumps(passed))
        new.replace(self.file)


def fingerprint() -> str:
    """Of the commit, the uncommitted changes, and the options: a pass with ONLY=hang is no pass of the whole suite."""
    untracked = git("ls-files", "--others", "--exclude-standard", "-z").split(b"\0")[:-1]
    contents = [(path, Path(os.fsdecode(path)).read_bytes()) for path in untracked if os.path.isfile(path)]
    options = [(name, os.environ.get(name)) for name in sorted(option_names() - RUNNER_OPTIONS)]

    parts = (git("rev-parse", "HEAD"), git("diff", "--binary", "HEAD"), contents, options)
    return hashlib.sha256(repr(parts).encode()).hexdigest()


def option_names() -> set[str]:
    """Those that the Makefile gives a default, or names in its help. make passes them on in the environment."""
    makefile = Path("Makefile").read_text()
    help_texts = "\n".join(re.findall(r"## .*", makefile))
    return {*re.findall(r"^(\w+) \?=", makefile, re.MULTILINE), *re.findall(r"\b([A-Z_]+)=", help_texts)}


def git(*arguments: str) -> bytes:
    return subprocess.run(["git", *arguments], check=True, stdout=subprocess.PIPE).stdout
