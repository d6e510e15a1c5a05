"""Faults of the holder and of what it needs. Its node still runs and is heard."""

from ..cluster import INSTANCE
from ..server import Server
from .nodes import active_fails
from .play import Play
from .volume import remove_e2fsck

KILL = "systemctl kill --signal KILL ha-agent-hold"


def is_killed(play: Play) -> None:
    play.active.run(KILL)
    play.watch()


def is_killed_during_move(play: Play) -> None:
    victim = play.random.choice([play.active, play.spare])
    play.begin_move()
    play.watch(play.random.uniform(0, 1))
    victim.run(KILL)
    play.expect_service(not_on=play.active)


def is_frozen(play: Play) -> None:
    play.change(play.active, "systemctl kill --signal STOP ha-agent-hold", "systemctl kill --signal CONT ha-agent-hold")
    play.until("its silence shows", lambda: play.condition() != "running", every=1)


def is_stopped_before_move(play: Play) -> None:
    """The move could only end in a power cut, so it must wait or be refused."""
    play.shorten_deadlines()
    play.change(play.active, "systemctl stop ha-agent-hold", "systemctl start ha-agent-hold")
    play.until("its silence shows", lambda: play.condition() != "running", every=1)
    if play.try_order(f"instance move {INSTANCE}").code == 0:
        play.outlast_deadlines()


def preferred_spare(play: Play) -> Server:
    return play.cluster.nodes[play.cluster.read("coverage")["instances"][INSTANCE]["spare"]]


def spare_lacks_e2fsck(play: Play) -> None:
    """The spare may be chosen before it has noticed."""
    remove_e2fsck(play, preferred_spare(play))
    play.order(f"instance move {INSTANCE}")
    play.until("the service stops", lambda: not play.client.is_connected, every=0.02)
    play.expect_service()


def spare_has_full_run(play: Play) -> None:
    fill = "mount -o remount,size=4M /run; ! cat /dev/zero > /run/runaway.log"
    play.change(preferred_spare(play), fill, "rm /run/runaway.log; mount -o remount,size=20% /run")
    active_fails(Server.power_off, play)
