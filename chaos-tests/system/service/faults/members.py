"""Faults of the members. None of them is a reason to power a server off."""

from ..cluster import MEMBERS
from ..server import Server
from .play import Play
from .service import slow_down_stop
from .volume import has_begun_check, slow_down_check

# Enough to stall the members within a step, and well within the shortened deadlines.
STEP_SECONDS = 2
KILL = "systemctl kill --signal KILL ha-supervisord"


def followers(play: Play) -> list[Server]:
    leader = play.cluster.leader()
    return [play.site.servers[name] for name in MEMBERS if name != leader.name]


def kill(server: Server) -> None:
    server.run(KILL)


def stall(play: Play, servers: list[Server]) -> None:
    for server in servers:
        play.change(server, "systemctl kill --signal STOP ha-supervisord", "systemctl kill --signal CONT ha-supervisord")


def stall_and_keep_leader(play: Play, servers: list[Server]) -> None:
    """Ends with a restart. A follower that only wakes up calls an election at once, and a new leader begins all deadlines anew."""
    for server in servers:
        play.change(server, "systemctl kill --signal STOP ha-supervisord", KILL)


def transfer(play: Play) -> None:
    successor = play.random.choice(followers(play))
    play.cluster.hactl(f"member transfer {MEMBERS[successor.name]} --wait=30s")


def follower_is_killed(play: Play) -> None:
    kill(play.random.choice(followers(play)))
    play.watch()


def leader_is_killed(play: Play) -> None:
    kill(play.cluster.leader())
    play.watch()


def leader_stalls(play: Play) -> None:
    stall(play, [play.cluster.leader()])
    play.watch()


def followers_stall(play: Play) -> None:
    play.shorten_deadlines()
    stall(play, followers(play))
    play.outlast_deadlines()


def followers_stall_during_start(play: Play) -> None:
    """The spare starts the service in time, but the leader cannot record that."""
    stalled = followers(play)
    slow_down_check(play, play.spare, STEP_SECONDS)
    play.shorten_deadlines()
    play.begin_move()
    play.until("the spare checks the volume", lambda: has_begun_check(play.spare), every=0.02)
    stall_and_keep_leader(play, stalled)
    play.outlast_deadlines()


def followers_stall_during_stop(play: Play) -> None:
    """The old node frees everything in time, but the leader cannot record that."""
    stalled = followers(play)
    has_begun_stop = slow_down_stop(play, STEP_SECONDS)
    play.shorten_deadlines()
    play.begin_move()
    play.until("the service stops", has_begun_stop, every=0.02)
    stall_and_keep_leader(play, stalled)
    play.outlast_deadlines()


def leader_is_killed_during_move(play: Play) -> None:
    leader = play.cluster.leader()
    play.begin_move()
    play.watch(play.random.uniform(0, 1))
    kill(leader)
    play.expect_service(not_on=play.active)


def transfer_during_move(play: Play) -> None:
    play.begin_move()
    transfer(play)
    play.expect_service(not_on=play.active)
