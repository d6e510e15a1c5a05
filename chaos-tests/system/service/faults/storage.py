"""Faults of the way to the volume, on one node or on all, and of the file system on a volume that works."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from rig.commands import shell

from ..cluster import INSTANCE
from ..server import Server
from ..site import MOUNT_POINT
from ..storage_path import PathState
from .play import SHORT_DEADLINE_SECONDS, Play


def break_paths(play: Play, state: PathState, servers: Iterable[Server]) -> None:
    """Until the fault is undone. The active node cannot stop without its volume, so it may be fenced."""
    play.shorten_fault_limits()
    play.judges.note_cannot_stop(play.active)

    for server in servers:
        path = play.site.storage_paths[server.name]
        path.set(state)
        play.undo.callback(path.set, PathState.WORKS)


def path_fails(state: PathState, play: Play) -> None:
    break_paths(play, state, [play.active])
    play.expect_service(not_on=play.active)


def holder_restarts_while_path_hangs(play: Play) -> None:
    """The old holder's probes wait in the kernel, so that process cannot exit."""
    break_paths(play, PathState.HANGS, [play.active])
    play.expect_alarm()
    play.active.run("systemctl restart --no-block ha-agent-hold")
    play.expect_service(not_on=play.active)


@contextmanager
def outage(play: Play, state: PathState) -> Iterator[None]:
    """No node reaches the volume. The spares do so again some seconds before the active node."""
    paths = play.site.storage_paths
    play.shorten_fault_limits()

    with play.judges.in_place(play.active):
        for server in [*play.spares, play.active]:
            paths[server.name].set(state)
        yield

        for spare in play.spares:
            paths[spare.name].set(PathState.WORKS)
        play.watch()
    paths[play.active.name].set(PathState.WORKS)


def storage_fails(state: PathState, play: Play) -> None:
    with play.judges.in_place(play.active):
        with outage(play, state):
            play.watch(play.outage_seconds)
            play.expect_alarm()
        play.expect_service()


def writes_hang(play: Play) -> None:
    """A loop device's reads wait behind its writes, so the active node looks as if it had lost its path. No spare may be fenced after it."""
    break_paths(play, PathState.WRITES_HANG, play.site.servers.values())
    play.expect_alarm()
    play.watch(4 * SHORT_DEADLINE_SECONDS)
    play.expect_alarm()


def move_is_ordered_in_outage(play: Play) -> None:
    """The move could only end in a power cut, so it must wait or be refused."""
    play.shorten_deadlines()
    with outage(play, play.random.choice([PathState.FAILS, PathState.HANGS])):
        play.expect_alarm()
        play.try_order(f"instance move {INSTANCE} --to {play.spare.name}")
        play.outlast_deadlines()
        play.expect_alarm()
    play.expect_service()


def turns_read_only(play: Play) -> None:
    """As ext4 does after an error with `errors=remount-ro`. A remount by hand is refused while files are open for writing."""
    before = play.client.commits[-1]
    with play.judges.in_place(play.active):
        play.active.run(f"mount -o remount,errors=remount-ro {MOUNT_POINT}")
        shell(f"echo test > /sys/fs/ext4/{play.active.disk.path.name}/trigger_fs_error")
        play.expect_restart(before)


def is_frozen(play: Play) -> None:
    """As by a backup that has died between `fsfreeze --freeze` and `--unfreeze`. Reads go on working."""
    play.shorten_fault_limits()
    play.judges.note_cannot_stop(play.active)

    play.active.freeze_file_system()
    play.undo.callback(play.active.thaw_file_system)
    play.expect_service(not_on=play.active)
