"""What a rig does first, in the namespaces that its script `run` has made."""

import os
import shutil
import signal
from pathlib import Path

from .checks import require
from .commands import shell


def prepare_namespaces(rig: str, work: Path) -> None:
    """Gives them a loopback interface, and an empty /run with the folder `work`. `rig` is the name of the rig's folder."""
    require(os.getpid() == 1, f"this needs its own namespaces; start it with chaos-tests/system/{rig}/run")

    # The cgroups are the host's, so the rig must clean up after a signal too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    shell(f"ip link set lo up; mount -t tmpfs -o mode=755 none /run; mkdir {work}")


def empty_folder(path: Path) -> Path:
    if path.exists():
        shutil.rmtree(path)
    path.mkdir(parents=True)
    return path
