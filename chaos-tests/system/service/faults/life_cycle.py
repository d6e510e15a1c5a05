"""A database that hangs, stays broken or crashes again and again, and people and packages that stop it."""

import signal

from ..cluster import CHECK_ENTRY
from ..site import UNIT
from ..watcher import held_by
from .judges import RETURN_SECONDS, RUNNING_SECONDS, Finding, Judge
from .play import WATCH_SECONDS, Play
from .recovery import RESTART
from .service import add_drop_in, kill_postgres, signal_postgres

QUICK_CHECK_ENTRY = 'check = { postgresql = 5432, interval = "500ms", timeout = "2s", grace = "3s" }'
# Twice the restarts that the policy allows.
CRASHES_MAX = 6
CAUSE = "/run/cause"
# dpkg and apt take these locks with fcntl(2), and so does `lockf`.
LOCK_DPKG = """import fcntl, signal, subprocess
locks = [open(f"/var/lib/dpkg/{name}", "w") for name in ("lock-frontend", "lock")]
for lock in locks:
    fcntl.lockf(lock, fcntl.LOCK_EX)
subprocess.run(["systemd-notify", "--ready"])
signal.pause()
"""


def restart(play: Play) -> None:
    before = play.client.commits[-1]
    play.order(f"{RESTART} --wait={RETURN_SECONDS}s")
    play.expect_restart(before)


def expect_failed(play: Play) -> None:
    """The restarts have not helped. The next step must be the harmless one."""
    if not play.within(RUNNING_SECONDS, lambda: play.condition() == "failed", every=0.5):
        raise Finding(Judge.TRUE_CLAIMS, f"the service cannot work, and after {RUNNING_SECONDS} s it is `{play.condition()}`")
    play.expect_alarm()

    if RESTART not in play.cluster.ask("status -o wide").text:
        raise Finding(Judge.RETURN, f"the service has failed, and status does not name `hactl {RESTART}`")


def database_is_frozen(play: Play) -> None:
    """The kernel still accepts its connections. Debian's unit would wait a minute for it to stop."""
    play.describe({CHECK_ENTRY: QUICK_CHECK_ENTRY})

    before = play.client.commits[-1]
    with play.judges.in_place(play.active):
        signal_postgres(play.active, signal.SIGSTOP)
        play.expect_restart(before)


def stays_broken(play: Play) -> None:
    """Its unit is active, but it does not listen on the instance's address."""
    listen = "pg_conftool 15 main set listen_addresses"
    play.describe({CHECK_ENTRY: QUICK_CHECK_ENTRY})
    play.set_policy({"services.restarts_max": "2"})

    with play.judges.in_place(play.active):
        play.active.run(f"{listen} localhost")
        kill_postgres(play.active)
        expect_failed(play)

        play.active.run(f"{listen} '*'")
        restart(play)


def crashes_under_restart_always(play: Play) -> None:
    """systemd starts it again at once, so the holder need never see it down."""
    add_drop_in(play, "[Unit]\nStartLimitIntervalSec=0\n[Service]\nRestart=always\nRestartSec=0\n")

    for _ in range(CRASHES_MAX):
        before = play.client.commits[-1]
        kill_postgres(play.active)
        play.expect_restart(before)
        if play.within(1, lambda: play.condition() == "failed", every=0.5):
            return
    raise Finding(Judge.TRUE_CLAIMS, f"the service has crashed {CRASHES_MAX} times, and is `{play.condition()}`")


def cause_of_failure_goes_away(play: Play) -> None:
    play.set_policy({"services.restarts_max": "1"})
    add_drop_in(play, f"[Service]\nExecStartPre=test ! -e {CAUSE}\n")

    with play.judges.in_place(play.active):
        play.active.run(f"touch {CAUSE}")
        kill_postgres(play.active)
        expect_failed(play)

        play.active.run(f"rm {CAUSE}")
        play.expect_service()


def restart_is_ordered(play: Play) -> None:
    """It happens in place, and once."""
    with play.judges.in_place(play.active):
        restart(play)
    with play.undisturbed():
        play.watch()


def run_unopposed(play: Play, command: str) -> None:
    """`systemctl` fails if another job cancels its own."""
    said = play.active.run(f"systemctl {command} {UNIT} 2>&1 || echo it has failed", check=False)
    if said.endswith("it has failed\n"):
        raise Finding(Judge.NO_NEEDLESS_STEP, f"`systemctl {command}` has met another job: {said.strip()}")


def stop_by_hand(play: Play) -> None:
    run_unopposed(play, "stop")
    if play.within(WATCH_SECONDS, lambda: "postgres" in held_by(play.active)):
        raise Finding(Judge.NO_NEEDLESS_STEP, f"the service was started within {WATCH_SECONDS} s of `systemctl stop`")


def unit_is_stopped(play: Play) -> None:
    """The holder would start it only after a minute."""
    stop_by_hand(play)
    restart(play)


def package_is_upgraded(play: Play) -> None:
    """A package's scripts stop and start the unit, and needrestart restarts it. None of that may count against the one restart."""
    play.set_policy({"services.restarts_max": "1"})
    play.active.write("/opt/lock-dpkg.py", LOCK_DPKG)
    lock = "mkdir -p /var/lib/dpkg; systemd-run --collect --unit dpkg --service-type notify -p NotifyAccess=all python3 /opt/lock-dpkg.py"
    play.change(play.active, lock, "systemctl stop dpkg")

    stop_by_hand(play)
    for command in ("start", "restart", "restart"):
        before = play.client.commits[-1]
        run_unopposed(play, command)
        play.expect_restart(before)

    with play.undisturbed():
        if not play.within(RUNNING_SECONDS, lambda: play.condition() == "running", every=0.5):
            raise Finding(Judge.TRUE_CLAIMS, f"the upgraded service works, but is `{play.condition()}`")
