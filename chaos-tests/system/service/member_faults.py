"""The scenes in which a member stops, or the members' own firewalls are at fault. No node may lose its power."""

from contextlib import ExitStack

from rig.checks import require
from rig.wait import throughout, until

from .cluster import MEMBERS
from .firewall import HOLDER_PORT, dropping
from .trial import Trial

FROM_OUTSIDE = 'iifname != "lo"'


def a_leader_that_only_its_own_holder_reaches_hands_over(trial: Trial) -> None:
    cluster, spare = trial.cluster, trial.cluster.spares()[0]
    if cluster.leader() is not spare:
        cluster.hactl(f"member transfer {MEMBERS[spare.name]} --wait=30s")
    commands = trial.power_commands()

    with dropping(spare, "polls", hook="input", match=f"{FROM_OUTSIDE} tcp dport {HOLDER_PORT}"):
        until("another member leads", lambda: cluster.leader() is not spare)
        cluster.wait_until_service_runs()
        cluster.move(spare)
        require(trial.check() is spare, "it has not moved")

    require(trial.power_commands() == commands, f"a BMC got a command: {trial.power_commands()}")


def a_leader_that_stops_hands_over_first(trial: Trial) -> None:
    cluster, leader = trial.cluster, trial.cluster.leader()

    leader.run("systemctl stop ha-supervisord")
    journal = leader.run("journalctl --no-pager --unit ha-supervisord --lines 30")
    leader.run("systemctl start ha-supervisord")

    require("handing the leadership over before stopping" in journal, journal)
    require("cannot hand the leadership over" not in journal and "before another member leads" not in journal, journal)
    require(cluster.leader() is not leader, "it leads again")


def members_that_hear_no_node_do_not_fence_the_one_with_a_faster_policy(trial: Trial) -> None:
    # It runs no member, so none hears it.
    cluster, server = trial.cluster, trial.site.servers["n4"]
    if trial.check() is not server:
        trial.move(server)
    cluster.hactl("policy set cautious detection.suspect_after=4s --reason test")
    commands = trial.power_commands()

    with ExitStack() as firewalls:
        for name in MEMBERS:
            member = trial.site.servers[name]
            firewalls.enter_context(dropping(member, "heartbeats", hook="input", match=f"{FROM_OUTSIDE} udp dport {HOLDER_PORT}"))
            firewalls.enter_context(dropping(member, "probes", hook="input", match="icmp type echo-reply"))

        throughout(7, "no BMC gets a command", lambda: trial.power_commands() == commands)
        until("the members abstain", lambda: cluster.status()["not_judging"])

    cluster.wait_until_protected()
    cluster.hactl("policy rollback cautious --reason test")
    require(trial.power_commands() == commands, f"a BMC got a command: {trial.power_commands()}")
