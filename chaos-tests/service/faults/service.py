"""Faults of the service's units, and of systemd."""

import os
import signal
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from ..cluster import INSTANCE
from ..commands import Failed, require
from ..server import Server, process_name
from ..site import UNIT
from ..watcher import GATEWAY_ADDRESS, WORKER, held_by
from .judges import RUNNING_SECONDS
from .play import WATCH_SECONDS, Play

TARGET, GATEWAY = "app.target", "gateway.service"
STOP_FAILS = "/run/stop-fails"
REMOVE_GATEWAY_ADDRESS = f"ip address flush dev lo to {GATEWAY_ADDRESS}"
UNITS = {
    TARGET: f"[Unit]\nWants={WORKER}.service\n",
    f"{WORKER}.service": f"[Service]\nExecStart=/opt/{WORKER} infinity\n",
    # It stands for any unit that sets up something which only its ExecStop removes.
    GATEWAY: f"""[Service]
ExecStartPre=ip address replace {GATEWAY_ADDRESS}/32 dev lo
ExecStart=sleep infinity
ExecStop=sh -c 'test ! -e {STOP_FAILS} && {REMOVE_GATEWAY_ADDRESS}'
""",
}


def install_units(server: Server) -> None:
    """Installs and allows the units that some faults add to the instance."""
    for name, text in UNITS.items():
        server.write(f"/etc/systemd/system/{name}", text)
    server.run(f"""install -D /usr/bin/sleep /opt/{WORKER}
        sed -i 's/^units = \\[/&"{TARGET}", "{GATEWAY}", /' /etc/ha-agent/agent.toml
        systemctl daemon-reload; systemctl restart ha-agent-hold""")


def add_unit(play: Play, unit: str, part: str) -> None:
    answer = play.apply(f'"{UNIT}"', f'"{UNIT}", "{unit}"')
    require(answer.code == 0, f"{unit} is refused: {answer.text}")
    play.until(f"{unit} runs", lambda: part in held_by(play.active) and play.condition() == "running")
    play.until("the spares are ready for it", play.cluster.is_protected)


def slow_down_stop(play: Play, seconds: int) -> Callable[[], bool]:
    """Returns a test of whether the stop has begun."""
    drop_in, mark = f"/run/systemd/system/{UNIT}.d/slow.conf", "/run/stop-has-begun"
    text = f"[Service]\\nExecStopPost=sh -c 'touch {mark}; sleep {seconds}'\\n"
    play.change(
        play.active,
        f"""printf "{text}" | install -D -m 644 /dev/stdin {drop_in}; systemctl daemon-reload""",
        f"rm -f {drop_in} {mark}; systemctl daemon-reload",
    )
    return Path(f"/proc/{play.active.init}/root{mark}").exists


def kill_postgres(server: Server) -> None:
    """From outside, so that it needs no systemd."""
    for pid in server.processes():
        if process_name(pid) == "postgres":
            with suppress(ProcessLookupError):
                os.kill(int(pid), signal.SIGKILL)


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
    add_unit(play, GATEWAY, "gateway address")
    play.change(play.active, f"touch {STOP_FAILS}", f"rm {STOP_FAILS}; {REMOVE_GATEWAY_ADDRESS}")


def dies_while_systemd_stalls(play: Play) -> None:
    systemd = play.active.init
    if systemd is None:
        raise Failed(f"{play.active.name} is off")
    os.kill(systemd, signal.SIGSTOP)
    play.undo.callback(os.kill, systemd, signal.SIGCONT)
    kill_postgres(play.active)
    play.within(2 * RUNNING_SECONDS, lambda: play.condition() != "running", every=1)
