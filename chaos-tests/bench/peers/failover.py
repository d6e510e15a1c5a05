"""A hung node: detection and failover, beside Pacemaker. Default is compared with default, and tuned with tuned."""

from rig.checks import Failed

import pacemaker
from common import Rows, Trial, find, run, settle, until
from ours import HACTL, Cluster


def rows(runs: int) -> Rows:
    yield from compare("cautious", [cautious() for _ in range(runs)], "default", pacemaker.DEFAULT)
    yield from compare("quick", quick(runs), "tuned", pacemaker.TUNED)


def compare(policy: str, ours: list[tuple[float, float]], name: str, settings: pacemaker.Settings) -> Rows:
    theirs = [pacemaker.failover(settings) for _ in ours]
    for column, end in enumerate(("failure agreed", "service restarted")):
        our_times, their_times = ([times[column] for times in side] for side in (ours, theirs))
        yield f"hang to {end}, `{policy}`", "s", our_times, f"Pacemaker, {name}", their_times


def quick(runs: int) -> list[tuple[float, float]]:
    output = run(f"demo --dir failover --bmc ipmi_sim --bench {runs}", timeout=120 * runs)
    table = find(r"RUN +SUSPECTED +VERDICT +PROVEN +BACK.*\n((?:.+\n)+)", output)
    return [(float(cells[2]), float(cells[4])) for cells in map(str.split, table.splitlines())]


def cautious() -> tuple[float, float]:
    """`demo --bench` has no choice of policy, so this reads the same two timestamps for the default one."""
    with Trial("cautious") as trial:
        cluster = Cluster(trial)
        rack = cluster.rack
        run(f"{HACTL} arm --reason benchmark")
        settle()
        rack.do("hang node-1")
        judged = until("the verdict", lambda: "failed" in (node := cluster.node("node-1"))["verdict"] and node["judged"]) / 1e3
        handover = until("the spare to write", lambda: rack.do("report")["volumes"][0]["handovers"], every=0.5)[0]
        hung, back = rack.when("node-1 hangs"), rack.do("report")["started"] / 1e3 + handover["first_at"] / 1e9
        if not hung < judged < back or not hung < rack.when("node-1 is off") < back:
            raise Failed("the node was not judged and fenced between its hang and the restart; rerun with less load")
        return judged - hung, back - hung
