"""Faults of the service's units, and of systemd."""

import os
import shlex
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from rig.container import process_name

from ..cluster import INSTANCE
from ..server import Server
from ..site import UNIT
from ..watcher import TUNNEL_ADDRESS, WORKER, held_by
from . import web
from .judges import RUNNING_SECONDS
from .play import WATCH_SECONDS, Play

TARGET, TUNNEL = "app.target", "tunnel.service"
WEB, ONE_SHOT, ONE_SHOT_CHECK = "web.service", "one-shot.service", "one-shot-check.service"
SECOND_MOUNT_POINT = "/srv/logs"
STOP_FAILS = "/run/stop-fails"
ADD_TUNNEL_ADDRESS = f"ip address replace {TUNNEL_ADDRESS}/32 dev lo"
REMOVE_TUNNEL_ADDRESS = f"ip address flush dev lo to {TUNNEL_ADDRESS}"
UNITS = {
    TARGET: f"[Unit]\nWants={WORKER}.service\n",
    f"{WORKER}.service": f"[Service]\nExecStart=/opt/{WORKER} infinity\n",
    # It stands for any unit that sets up something which only its ExecStop removes.
    TUNNEL: f"""[Service]
ExecStartPre={ADD_TUNNEL_ADDRESS}
ExecStart=sleep infinity
ExecStop=sh -c 'test ! -e {STOP_FAILS} && {REMOVE_TUNNEL_ADDRESS}'
""",
    WEB: "[Service]\nExecStart=python3 /opt/web.py\nRuntimeDirectory=web\n",
    # As wg-quick@.service: the kernel does the work.
    ONE_SHOT: f"[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart={ADD_TUNNEL_ADDRESS}\nExecStop={REMOVE_TUNNEL_ADDRESS}\n",
    ONE_SHOT_CHECK: f"[Service]\nType=oneshot\nExecStart=sh -c 'ip address show to {TUNNEL_ADDRESS} | grep -q inet'\n",
}


def install_units(server: Server) -> None:
    """Installs and allows the units that some faults add to the instance, and allows a second mount."""
    for name, text in UNITS.items():
        server.write(f"/etc/systemd/system/{name}", text)
    server.write("/opt/web.py", Path(web.__file__).read_text())

    allowed = " ".join(f"--unit {unit}" for unit in (TARGET, TUNNEL, WEB, ONE_SHOT, ONE_SHOT_CHECK))
    server.run(f"""install -D /usr/bin/sleep /opt/{WORKER}
        ha-agent allow {allowed} --path {SECOND_MOUNT_POINT}
        systemctl daemon-reload; systemctl restart ha-agent-hold""")


def add_unit(play: Play, unit: str, part: str) -> None:
    play.describe({f'"{UNIT}"': f'"{UNIT}", "{unit}"'})
    play.until(f"{unit} runs", lambda: part in held_by(play.active) and play.condition() == "running")
    play.until("the spares are ready for it", play.cluster.is_protected)


def add_drop_in(play: Play, text: str) -> None:
    """To the database's unit on the active node."""
    drop_in = f"/run/systemd/system/{UNIT}.d/fault.conf"
    add = f"printf %s {shlex.quote(text)} | install -D -m 644 /dev/stdin {drop_in}; systemctl daemon-reload"
    play.change(play.active, add, f"rm {drop_in}; systemctl daemon-reload")


def slow_down_stop(play: Play, seconds: int) -> Callable[[], bool]:
    """Returns a test of whether the stop has begun."""
    mark = "/run/stop-has-begun"
    play.active.run(f"rm -f {mark}")
    add_drop_in(play, f"[Service]\nExecStopPost=sh -c 'touch {mark}; sleep {seconds}'\n")
    return Path(f"/proc/{play.active.init}/root{mark}").exists


def kill_postgres(server: Server) -> None:
    signal_postgres(server, signal.SIGKILL)


def signal_postgres(server: Server, number: signal.Signals) -> None:
    """From outside, so that it needs no systemd."""
    for pid in server.processes():
        if process_name(pid) == "postgres":
            with suppress(ProcessLookupError):
                os.kill(int(pid), number)


def is_killed(play: Play) -> None:
    kill_postgres(play.active)


def stops_slowly_during_move(play: Play) -> None:
    slow_down_stop(play, WATCH_SECONDS)
    play.move()


def target_is_moved(play: Play) -> None:
    """Stopping a target does not stop what it wants."""
    add_unit(play, TARGET, "worker")
    play.move()


def stop_fails_during_move(play: Play) -> None:
    make_stop_fail(play)
    play.shorten_deadlines()
    play.begin_move_that_cannot_stop()
    play.expect_service(not_on=play.active)


def stop_fails_before_move(play: Play) -> None:
    """The move must wait, or be refused, until a person has cleaned up and acknowledged the failure."""
    make_stop_fail(play)
    play.try_shutdown(WATCH_SECONDS)
    play.try_order(f"instance move {INSTANCE} --yes {INSTANCE}")
    play.watch()


def make_stop_fail(play: Play) -> None:
    add_unit(play, TUNNEL, "tunnel address")
    play.change(play.active, f"touch {STOP_FAILS}", f"rm {STOP_FAILS}; {REMOVE_TUNNEL_ADDRESS}")


@contextmanager
def stalled_systemd(server: Server) -> Iterator[None]:
    systemd = server.running_init()
    os.kill(systemd, signal.SIGSTOP)
    yield
    os.kill(systemd, signal.SIGCONT)


def dies_while_systemd_stalls(play: Play) -> None:
    with stalled_systemd(play.active):
        kill_postgres(play.active)
        play.within(2 * RUNNING_SECONDS, lambda: play.condition() != "running", every=1)


def runs_on_while_systemd_stalls(play: Play) -> None:
    """The holder cannot look at the units. That is no reason to restart or move them, even where a failed service would move."""
    play.set_policy({"services.move": "true", "services.restarts_max": "1"})
    with play.undisturbed():
        with stalled_systemd(play.active):
            play.until("the holder says that it cannot look", lambda: play.condition() == "unknown", every=1)
        play.until("it looks again", lambda: play.condition() == "running", every=0.5)
