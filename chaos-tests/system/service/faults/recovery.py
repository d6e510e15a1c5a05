"""After a fault: the service returns by itself or by the steps that `hactl status` names, and the site is made whole again."""

import re
import time
from collections.abc import Callable

from rig.checks import Failed, require

from ..cluster import INSTANCE, MEMBERS
from ..trial import ALL_PARTS
from .judges import PROTECTION_SECONDS, RETURN_SECONDS, Finding, Judge, describe
from .play import Play

# The next steps that an administrator takes if `hactl status` names them.
ORDERS = re.compile(rf"hactl (instance start {INSTANCE}|node release n\d|node power on n\d)")
RESTART = f"instance restart {INSTANCE}"
REPAIR = re.compile(r"e2fsck (?:-\w+ )*(/dev/[\w/.:-]*\w)")
ACKNOWLEDGEMENT = re.compile(r"systemctl reset-failed [\w@.-]*\w")
STEP_PAUSE_SECONDS = 0.5


def bring_service_back(play: Play) -> None:
    since = time.time()

    def is_back() -> bool:
        if play.within(STEP_PAUSE_SECONDS, lambda: play.commits_since(since)):
            return True
        take_named_steps(play)
        return False

    if not play.within(RETURN_SECONDS, is_back):
        headline = play.cluster.ask("status --check").text.partition("\n")[0]
        raise Finding(Judge.RETURN, f"no commit for {RETURN_SECONDS} s after the fault; status says: {headline}. {play.last_error}")


def take_named_steps(play: Play) -> None:
    status = play.cluster.ask("status -o wide").text
    if acknowledgement := ACKNOWLEDGEMENT.search(status):
        play.cluster.holder().run(acknowledgement[0])
    if repair := REPAIR.search(status):
        # It exits with 1 when it has repaired something.
        play.cluster.holder().run(f"e2fsck -f -y {repair[1]} || [ $? = 1 ]")
    for order in dict.fromkeys(ORDERS.findall(status)):
        play.order(order)

    # Only once: a second order would interrupt the first.
    if f"hactl {RESTART}" in status and not play.has_ordered_restart:
        play.has_ordered_restart = True
        play.order(RESTART)


def make_site_whole(play: Play) -> None:
    """Until the next fault can begin. Documents and policies are put back only while nothing is under way."""
    wait_for(play, is_settled)
    play.afterwards.close()
    wait_for(play, is_whole)


def wait_for(play: Play, state: Callable[[Play], bool]) -> None:
    if not play.within(PROTECTION_SECONDS, lambda: state(play), STEP_PAUSE_SECONDS):
        raise Finding(Judge.RETURN, f"not protected {PROTECTION_SECONDS} s after the fault: {play.last_error}")


def is_settled(play: Play) -> bool:
    """Requires that nothing is under way, and that all nodes are healthy. Brings fenced nodes back."""
    cluster = play.cluster
    require(not cluster.read("order list"), "an order still waits")
    require(not play.open_failovers(), "a failover is under way")

    nodes = cluster.read("node list")
    for node in nodes:
        name = node["name"]
        # The cluster powers a member's server on by itself.
        needs_power = name not in MEMBERS and not cluster.nodes[name].is_on()
        if node["state_name"] == "quarantined":
            play.order(f"node release {name}")
        elif node["state_name"] == "spare" and needs_power:
            play.order(f"node power on {name}")

    verdicts = {it["name"]: it["verdict"] for it in nodes}
    require(all(it == "healthy" for it in verdicts.values()), f"nodes: {verdicts}")
    return True


def is_whole(play: Play) -> bool:
    instance = play.cluster.instance()
    node, service = instance["node"], instance["service"]
    is_settled(play)
    if service["condition"] != "running":
        # An order that had waited for the end of the fault may have stopped it.
        take_named_steps(play)
        raise Failed(f"the service is {service}")

    holders = play.watcher.holders()
    require(holders == {node: ALL_PARTS}, describe(holders))
    require(play.judges.serving() == node, f"the client does not commit on {node}")

    # A spare notices a repair only in its next check, and the next fault may choose any spare.
    lacks = {it.name: play.cluster.readiness(it).get(INSTANCE) for it in play.cluster.spares()}
    require(not any(lacks.values()), f"the spares lack: {lacks}")
    return play.cluster.is_protected()
