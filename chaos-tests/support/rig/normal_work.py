"""A site at normal work raises no alarm, also while a backup reads its volumes."""

import os
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from .checks import require
from .wait import looks, until

SECONDS = float(os.environ.get("NORMAL_WORK_SECONDS", "5"))
LOOK_EVERY = 2
BACKUP_EVERY = 20


def expect_no_alarm(status_check: Callable[[], str], run_on_active: Callable[[str], str], paths: str) -> None:
    """`status_check` returns the output of `hactl status --check`. The caller keeps a client at work."""
    # tar exits with 1 if a file changes while it is read.
    backup = f"{{ tar --create --warning=none --absolute-names {paths} || [ $? = 1 ]; }} | gzip | wc --bytes"

    def require_ok(when: str) -> bool:
        status = status_check()
        require(status.startswith("OK - PROTECTED"), f"{when}: {status}")
        return True

    until("the status is OK", lambda: require_ok("before the first backup"), every=LOOK_EVERY)
    with ThreadPoolExecutor() as pool:
        backups, began = [pool.submit(run_on_active, backup)], time.monotonic()
        for _ in looks(SECONDS, LOOK_EVERY):
            require_ok(f"after {time.monotonic() - began:.0f} s of normal work")
            if backups[-1].done() and time.monotonic() - began > BACKUP_EVERY * len(backups):
                backups.append(pool.submit(run_on_active, backup))

    sizes = [int(it.result()) for it in backups]
    print(f"ok: no alarm in {SECONDS:.0f} s of normal work; backups: {len(sizes)}, the last of {sizes[-1] >> 10} KiB")
