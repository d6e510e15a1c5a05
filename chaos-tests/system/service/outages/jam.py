"""jam PID...: stops these processes as their tracer, prints a line, and ends when they are dead.

As in a deadlock, only SIGKILL ends them. After SIGSTOP they would wake at the SIGCONT that systemd sends with a stop.
"""

import ctypes
import errno
import os
import sys
from contextlib import suppress

# linux/ptrace.h and linux/wait.h
PTRACE_ATTACH = 16
WAIT_FOR_ALL = 0x40000000


def main(pids: list[int]) -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    for pid in pids:
        has_failed = libc.ptrace(PTRACE_ATTACH, pid, None, None) != 0
        number = ctypes.get_errno()
        if has_failed and number != errno.ESRCH:
            raise OSError(number, f"cannot trace process {pid}: {os.strerror(number)}")
    print("jammed", flush=True)

    # Their parent learns of their death only after their tracer has.
    with suppress(ChildProcessError):
        while True:
            os.waitpid(-1, WAIT_FOR_ALL)


if __name__ == "__main__":
    main([int(it) for it in sys.argv[1:]])
