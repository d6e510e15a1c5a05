"""Faults of the volume. Every node would meet them, so no power cut helps."""

import re
import shutil
from pathlib import Path

from rig.checks import require
from rig.commands import shell

from ..cluster import INSTANCE
from ..disk import DEVICE
from ..server import Server
from ..site import MOUNT_POINT
from .judges import ALARM_SECONDS, Finding, Judge
from .play import SHORT_DEADLINE_SECONDS, WATCH_SECONDS, Play

CHECK_MARK = "run/check-has-begun"


def remove_e2fsck(play: Play, server: Server) -> Path:
    """Returns where it was. A copy, e2fsck.real, stays after the fault, for a slow check that has not ended yet."""
    program = server.root / "usr/sbin/e2fsck"
    real, restored = program.with_suffix(".real"), program.with_suffix(".new")
    shutil.copy(program, restored)
    program.replace(real)
    play.undo.callback(restored.replace, program)
    return program


def slow_down_check(play: Play, server: Server, seconds: int) -> None:
    server.run(f"rm -f /{CHECK_MARK}")
    program = remove_e2fsck(play, server)
    program.write_text(f'#!/bin/sh\ntouch /{CHECK_MARK}; sleep {seconds}; exec /usr/sbin/e2fsck.real "$@"\n')
    program.chmod(0o755)


def has_begun_check(server: Server) -> bool:
    return Path(f"/proc/{server.init}/root", CHECK_MARK).exists()


def aborts(play: Play) -> None:
    play.active.abort_file_system()
    play.until("the client notices", lambda: not play.client.is_connected, every=0.02)


def is_damaged(play: Play) -> None:
    """A file without a name, and the kernel's mark of an error: `e2fsck -p` refuses, while PostgreSQL runs well."""
    flush = f"fsfreeze --freeze {MOUNT_POINT}; fsfreeze --unfreeze {MOUNT_POINT}"
    folder = play.active.run(f"cd {MOUNT_POINT}; folder=$(mktemp -d old-XXXX); echo x > $folder/note; echo $folder; {flush}").strip()
    shell(f"debugfs -w -R 'unlink /{folder}/note' {play.site.dir}/volume")
    shell(f"echo test > /sys/fs/ext4/{play.active.disk.path.name}/trigger_fs_error")
    play.until("the error is recorded", lambda: "with errors" in play.active.run(f"{flush}; dumpe2fs -h {DEVICE}"))

    play.shorten_deadlines()
    play.begin_move()
    play.outlast_deadlines()
    require(not play.judges.serving(), "the damage has not stopped the take-over")


def check_is_slow(play: Play) -> None:
    slow_down_check(play, play.spare, SHORT_DEADLINE_SECONDS + WATCH_SECONDS)
    play.shorten_deadlines()
    play.begin_move()
    play.expect_service(not_on=play.active)


def check_is_periodic(play: Play) -> None:
    """A maximum mount count makes `e2fsck -p` read the whole file system in a take-over. That must not happen unannounced."""
    play.shut_down()
    play.active.run(f"tune2fs -c 20 -C 20 {DEVICE}")
    play.start()
    play.move()

    def is_announced() -> object:
        return re.search("tune2fs|mount count", play.cluster.ask("status -o wide").text + play.cluster.ask(f"instance show {INSTANCE}").text)

    was_checked = int(play.spare.run(f"dumpe2fs -h {DEVICE} | awk '/^Mount count/ {{ print $3 }}'")) < 20
    if was_checked and not play.within(ALARM_SECONDS, is_announced):
        raise Finding(Judge.TRUE_CLAIMS, "a take-over has checked a clean file system in full, and status does not warn of the next time")

    play.shut_down()
    play.spare.run(f"tune2fs -c 0 {DEVICE}")


def stays_busy_during_move(play: Play) -> None:
    visitor = f"systemd-run --collect --unit visitor --service-type exec sh -c 'cd {MOUNT_POINT}; exec sleep infinity'"
    play.change(play.active, visitor, "! systemctl is-active visitor || systemctl stop visitor")

    with play.undisturbed():
        play.begin_move()
        play.until("the status names the visitor", lambda: "visitor.service" in play.cluster.ask("status").text, every=0.5)

    play.order(f"instance move {INSTANCE} --to {play.spare.name} --end-users")
    play.expect_service(not_on=play.active)
