"""The faults of the guide's site. Each hits the server that has the service."""

import signal
import subprocess
import sys
from functools import partial

from rig.checks import require
from rig.container import process_name
from rig.slow_bmc import Shutdown
from rig.wait import looks, until

from ..faults.service import kill_postgres, signal_postgres
from ..server import Server
from ..site import MOUNT_POINT
from ..storage_path import PathState
from . import jam
from .play import Fault, Part, Play

# Long enough for a shutdown and the firmware.
RETURN_SECONDS_MAX = 240
# How long a server that nobody releases gets to become the spare again. It skips its firmware.
UNATTENDED_SECONDS = 60
# A shell has been open for a while when a fault comes, so a product may know of it.
SHELL_SECONDS = 4


def hang(play: Play, server: Server) -> None:
    server.hang()


def hang_with_pings(play: Play, server: Server) -> None:
    server.freeze_processes()


def lose_mains(play: Play, server: Server) -> None:
    play.site.chassis[server.name].lose_mains()


def shut_down(shutdown: Shutdown, play: Play, server: Server) -> None:
    play.site.chassis[server.name].expect(shutdown)
    server.run(f"systemctl {shutdown.value} --no-block")


def wait_until_off(play: Play, server: Server) -> None:
    chassis = play.site.chassis[server.name]
    until(f"{server.name} is off", lambda: not chassis.is_on(), seconds=RETURN_SECONDS_MAX)


def wait_until_back(play: Play, server: Server) -> None:
    """Or until its power is cut."""
    chassis = play.site.chassis[server.name]
    until(f"{server.name} has shut down", lambda: not server.is_on(), seconds=RETURN_SECONDS_MAX)
    until(f"{server.name} has left its firmware", lambda: chassis.cuts or server.is_on(), seconds=RETURN_SECONDS_MAX)
    if not chassis.cuts:
        server.wait_for_boot()


def move(play: Play, server: Server, ends_users: bool = False) -> None:
    play.product.order_move(play.site.partner_of(server), ends_users)


def open_shell(play: Play, server: Server) -> None:
    """It stands for a shell or a backup, and ends on SIGTERM."""
    # With `--working-directory`, the unit would depend on the mount, and systemd would stop it before an unmount.
    server.run(f"systemd-run --quiet --unit admin-shell sh -c 'cd {MOUNT_POINT} && exec sleep infinity'")
    play.client.keep_writing(SHELL_SECONDS)
    server.run("systemctl is-active admin-shell")


def prevent_start(server: Server) -> None:
    """PostgreSQL cannot open its log, as with a root file system that has turned read-only."""
    server.run("mkdir -p /var/log/postgresql; mount --bind -o ro /var/log/postgresql /var/log/postgresql")


def prevent_start_on_spare(play: Play, server: Server) -> None:
    prevent_start(play.site.partner_of(server))


def kill(play: Play, server: Server) -> None:
    kill_postgres(server)


def kill_for_good(play: Play, server: Server) -> None:
    prevent_start(server)
    kill_postgres(server)


def freeze(play: Play, server: Server) -> None:
    signal_postgres(server, signal.SIGSTOP)


def deadlock(play: Play, server: Server) -> None:
    pids = [pid for pid in server.processes() if process_name(pid) == "postgres"]
    tracer = play.enter_context(subprocess.Popen([sys.executable, "-I", jam.__file__, *pids], stdout=subprocess.PIPE))
    play.callback(tracer.kill)
    require(tracer.stdout and tracer.stdout.readline(), "PostgreSQL cannot be traced")


def unplug(play: Play, server: Server) -> None:
    server.clients_port.unplug()


def mute(play: Play, server: Server) -> None:
    server.clients_port.block()


def set_storage(state: PathState, play: Play, server: Server) -> None:
    play.site.storage_paths[server.name].set(state)


def repair(play: Play, server: Server) -> None:
    """Returns as soon as the product counts on the server again."""
    if server.is_on():
        server.clients_port.plug()
    if play.site.storage_paths:
        set_storage(PathState.WORKS, play, server)

    play.site.chassis[server.name].skip_firmware()
    play.product.readmit(server)
    until(f"{server.name} is the spare again", lambda: play.product.has_spare(server), every=0.5)


def leave_unattended(play: Play, server: Server) -> None:
    play.site.chassis[server.name].skip_firmware()
    for _ in looks(UNATTENDED_SECONDS, every=1):
        if play.product.has_spare(server):
            return


reboot, power_off = partial(shut_down, Shutdown.REBOOT), partial(shut_down, Shutdown.POWER_OFF)
fail_storage, hang_storage = partial(set_storage, PathState.FAILS), partial(set_storage, PathState.HANGS)

TABLE = [
    Fault("hang", "the server hangs", Part.NODE, hang),
    Fault("hang-pings", "the server hangs, and its kernel answers pings", Part.NODE, hang_with_pings),
    Fault("power-lost", "the server loses power together with its BMC", Part.NODE, lose_mains),
    Fault("reboot", "someone types `reboot`", Part.NODE, reboot, follow=wait_until_back),
    Fault("poweroff", "someone types `poweroff`", Part.NODE, power_off, follow=wait_until_off),
    Fault("move", "a planned move", Part.NODE, move),
    Fault("move-shell", "a planned move, with a shell in the volume", Part.NODE, partial(move, ends_users=True), prepare=open_shell),
    Fault("move-fails", "a planned move to a spare on which the service cannot start", Part.NODE, move, prepare=prevent_start_on_spare),
    Fault("killed", "PostgreSQL is killed", Part.SERVICE, kill),
    Fault("cannot-start", "PostgreSQL dies, and cannot start on this server", Part.SERVICE, kill_for_good),
    Fault("frozen", "PostgreSQL freezes", Part.SERVICE, freeze),
    Fault("deadlock", "PostgreSQL deadlocks, and only SIGKILL ends it", Part.SERVICE, deadlock),
    Fault("link", "the clients' link loses its carrier", Part.LINK, unplug),
    Fault("link-mute", "the clients' link keeps its carrier and passes nothing", Part.LINK, mute),
    Fault("link-shell", "the clients' link is lost, with a shell in the volume", Part.LINK, unplug, prepare=open_shell),
    Fault("storage-errors", "the storage path returns errors", Part.SERVICE, fail_storage, needs_storage_paths=True),
    Fault("storage-hang", "the storage path hangs", Part.SERVICE, hang_storage, needs_storage_paths=True),
    Fault("second-hang", "a second hang, after the first server is back", Part.NODE, hang, between=repair),
    Fault("second-hang-unattended", "a second hang, before anybody has seen to the first", Part.NODE, hang, between=leave_unattended),
    Fault("second-link", "a second lost link, after the first is repaired", Part.LINK, unplug, between=repair),
    Fault("second-storage", "storage errors again, after the first path is repaired", Part.SERVICE, fail_storage, between=repair, needs_storage_paths=True),
]
FAULTS = {it.name: it for it in TABLE}
