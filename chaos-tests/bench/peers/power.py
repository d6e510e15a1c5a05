"""A confirmed power-off, from the start of a command to its exit. All commands take turns on one ipmi_sim."""

from rig.checks import Failed

from common import Rows, Trial, run, settle, timed
from ours import HACTL, Cluster


def rows(runs: int) -> Rows:
    with Trial("power") as trial:
        rack = Cluster(trial).rack
        host, port, user, password = rack.bmc("node-2")
        agent = f"fence_ipmilan --ip {host} --ipport {port} -l {user} -p {password} --lanplus --cipher 3 --action off"
        commands = {
            "ours": f"{HACTL} node power off node-2 --reason benchmark --yes node-2 --wait=30s",
            "`fence_ipmilan`, default": agent,
            "`fence_ipmilan --power-wait 0`": f"{agent} --power-wait 0",
            # ipmi_sim reports privilege level 0 when it opens a session, hence the workaround.
            "`ipmipower --wait-until-off`": f"ipmipower -h {host}:{port} -u {user} -p {password} -D LAN_2_0 -I 3"
            " -l ADMIN -W opensesspriv --off --wait-until-off",
        }
        times: dict[str, list[float]] = {name: [] for name in commands}
        for _ in range(runs):
            for name, command in commands.items():
                rack.do("power-on node-2")
                settle()
                if rack.state("node-2") == "off":
                    raise Failed(f"node-2 is already off before `{command}`")
                times[name].append(timed(run, command))
                if rack.state("node-2") != "off":
                    raise Failed(f"node-2 is still on after `{command}`")
    ours = times.pop("ours")
    for name, theirs in times.items():
        yield "confirmed power-off", "ms", ours, name, theirs
