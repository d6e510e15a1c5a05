"""Finds the archive with a release's programs, or builds it from the release's commit. They are too large for the repository."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from common import HERE, RELEASES, Release

REPOSITORY = HERE.parents[2]
CACHE = REPOSITORY / "target/released"
PROGRAMS = ["ha-supervisord", "hactl", "ha-agent", "rack"]


def named() -> dict[str, Path]:
    """Those of RELEASED_PROGRAMS, by commit."""
    commits = [release.commit for release in RELEASES]
    found = {}
    for word in os.environ.get("RELEASED_PROGRAMS", "").split():
        commit, _, file = word.rpartition("=")
        commit = commit or commits[0]
        if commit not in commits or not Path(file).is_file():
            sys.exit(f"RELEASED_PROGRAMS: {word} is not COMMIT=FILE; give an existing file for one of {', '.join(commits)}")
        found[commit] = Path(file).resolve()
    return found


def cached(release: Release) -> Path:
    return CACHE / release.commit / "bin.tar"


def find(release: Release) -> Path | None:
    beside_the_repository = REPOSITORY.parent / "shared/released" / release.commit / "bin.tar.xz"
    places = [named().get(release.commit), beside_the_repository, cached(release)]
    return next((place for place in places if place and place.exists()), None)


def build(release: Release) -> None:
    """Afterwards `find` has its archive. An interrupted build goes on where it was."""
    source = CACHE / release.commit / "source"
    exported = subprocess.run(["git", "-C", REPOSITORY, "archive", release.commit], stdout=subprocess.PIPE, check=False)
    if exported.returncode:
        sys.exit(f"this clone lacks the commit {release.commit}; run `git fetch --unshallow`, or set RELEASED_PROGRAMS")
    source.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "-x", "-C", source], input=exported.stdout, check=True)

    print(f"{release.commit}: building its programs in {source}; this is done once, and takes about as long as `make build`", flush=True)
    # Each release has a target directory of its own: in a shared one, cargo would take one release's crates for another's.
    cargo = [os.environ.get("CARGO", "cargo"), "build", "--release", "--locked", "--workspace", "--target-dir", "target"]
    # Cargo also reads the configuration of the repository around it, which would wrap the compiler.
    environment = {**os.environ, "RUSTC_WORKSPACE_WRAPPER": ""}
    built = subprocess.run([*cargo, *(f"--bin={name}" for name in PROGRAMS)], cwd=source, env=environment, check=False)
    if built.returncode:
        sys.exit(f"{release.commit}: its programs do not build; see above")

    unfinished = cached(release).with_suffix(".new")
    subprocess.run(["tar", "-cf", unfinished, "-C", source / "target/release", *PROGRAMS], check=True)
    unfinished.replace(cached(release))
    shutil.rmtree(source)
