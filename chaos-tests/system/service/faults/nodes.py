"""Faults of nodes and their links."""

from collections.abc import Callable

from ..client import SERVICE_ADDRESS
from ..server import Server
from .play import WATCH_SECONDS, Play


def active_fails(fault: Callable[[Server], object], play: Play) -> None:
    play.judges.note_silenced(play.active)
    fault(play.active)
    play.expect_service(not_on=play.active)


def active_reboots(play: Play) -> None:
    """Whether it is back before it is fenced is left to chance."""
    reboot(play, play.active)


def spare_reboots(play: Play) -> None:
    reboot(play, play.spare)


def reboot(play: Play, server: Server) -> None:
    play.judges.note_silenced(server)
    with server.power:
        server.power_off()
        server.power_on()


def spare_fails_during_move(play: Play) -> None:
    play.judges.note_silenced(play.spare)
    play.begin_move()
    play.until(f"{play.spare.name} mounts the volume", play.spare.disk.is_mounted, every=0.02)
    play.spare.hang()
    play.expect_service(not_on=play.spare)


def active_fails_during_move(play: Play) -> None:
    play.judges.note_silenced(play.active)
    play.begin_move()
    play.active.power_off()
    play.expect_service(not_on=play.active)


def cut_cable(play: Play, server: Server) -> None:
    play.judges.note_silenced(server)
    server.cut_cable()
    play.undo.callback(server.mend_cable)


def active_link_flaps(play: Play) -> None:
    """For about as long as the detection takes, so that the node may return in the middle of its failover."""
    cut_cable(play, play.active)
    play.watch(play.random.uniform(0.5, WATCH_SECONDS))


def spare_link_fails(play: Play) -> None:
    cut_cable(play, play.spare)
    play.watch()


def address_is_deleted(play: Play) -> None:
    play.active.run(f"""ip address delete $(ip -oneline address show to {SERVICE_ADDRESS} | awk '{{ print $4, "dev", $2 }}')""")
