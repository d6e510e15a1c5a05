"""The unit under systemd on one server, without a holder."""

from dataclasses import replace

from rig.checks import require
from rig.wait import until

from ..server import Server
from .agents import DUMMY, PGSQL, Agent
from .resource import Resource, remove_pacemaker


def prepare(server: Server) -> None:
    remove_pacemaker(server)
    # As on a real server, `su -` then moves a daemon out of the unit's control group.
    server.run("rm /etc/systemd/system/systemd-logind.service; systemctl daemon-reload; systemctl start systemd-logind")


def try_agent(server: Server, agent: Agent) -> None:
    """A start, a crash, a start after it, a stop, and the adoption of a service that something else has started."""
    resource, unit = agent.resource, agent.resource.unit
    server.run(agent.set_up)
    resource.install(server)
    checked = server.run(f"ha-agent ocf check {resource.name}")
    require("warning" not in checked, checked)

    server.run(f"systemctl start {unit}; {agent.works}")
    server.run(f"kill -KILL {' '.join(daemons(server, agent))}" if agent.daemon else agent.damage)
    wait_until_failed(server, resource)
    require(not resource.has_failed_stop(server), "the stop after the crash has failed")

    server.run(f"systemctl start {unit}; {agent.works}")
    stop_cleanly(server, agent)

    resource.call(server, "start")
    before = daemons(server, agent)[:1]
    server.run(f"systemctl start {unit}; {agent.works}")
    require(daemons(server, agent)[:1] == before, "the running service was restarted")
    stop_cleanly(server, agent)


def daemons(server: Server, agent: Agent) -> list[str]:
    """Process ids inside the server, the oldest first."""
    return server.run(f"pgrep --exact {agent.daemon}", check=False).split() if agent.daemon else []


def wait_until_failed(server: Server, resource: Resource) -> None:
    until(f"{resource.unit} fails", lambda: resource.show(server, "ActiveState") == "failed")


def stop_cleanly(server: Server, agent: Agent) -> None:
    server.run(f"systemctl stop {agent.resource.unit}")
    require(agent.resource.show(server, "ActiveState") == "inactive", "the stop has failed")
    require_gone(server, agent)


def require_gone(server: Server, agent: Agent) -> None:
    require(not daemons(server, agent), f"{agent.daemon} still runs")
    server.run(f"if {agent.works}; then false; fi")


def a_killed_unit_stops_its_service_as_it_was_started(server: Server) -> None:
    DUMMY.resource.install(server)
    server.run(f"systemctl start {DUMMY.resource.unit}; rm {DUMMY.resource.file}")
    server.run(f"kill -KILL {DUMMY.resource.show(server, 'MainPID')}")

    wait_until_failed(server, DUMMY.resource)
    require(not DUMMY.resource.has_failed_stop(server), "the stop has failed")
    require_gone(server, DUMMY)


def a_daemon_that_the_agent_has_lost_is_killed(server: Server) -> None:
    server.run(PGSQL.set_up)
    PGSQL.resource.install(server)
    server.run(f"systemctl start {PGSQL.resource.unit}; rm /srv/pgsql/postmaster.pid")

    wait_until_failed(server, PGSQL.resource)
    require_gone(server, PGSQL)


def the_limits_of_the_file_outlast_those_of_systemd(server: Server) -> None:
    slow = Resource("slow", "Delay", {"startdelay": "5", "stopdelay": "5", "mondelay": "0"})
    slow.install(server)
    defaults = "/etc/systemd/system.conf.d/short.conf"
    server.write(defaults, "[Manager]\nDefaultTimeoutStartSec=3s\nDefaultTimeoutStopSec=3s\n")
    limit = server.run("systemctl daemon-reload; systemctl show --value --property DefaultTimeoutStartUSec").strip()
    require(limit == "3s", f"systemd's own limit is {limit}")

    server.run(f"systemctl start {slow.unit}; systemctl stop {slow.unit}")
    require(slow.show(server, "ActiveState") == "inactive", "the stop has failed")

    # A stop in the middle of the start.
    server.run(f"systemctl start --no-block {slow.unit}")
    until("the agent starts", lambda: server.run("ls /run/resource-agents/Delay_slow"))
    server.run(f"systemctl stop {slow.unit}; test ! -e /run/resource-agents/Delay_slow")
    require(slow.show(server, "ActiveState") == "inactive", "the stop during the start has failed")
    server.run(f"rm {defaults}; systemctl daemon-reload")


def a_stop_that_takes_too_long_has_failed(server: Server) -> None:
    hanging = Resource("hanging", "Delay", {"startdelay": "0", "stopdelay": "600", "mondelay": "0"}, {"stop_max": "1s"})
    hanging.install(server)
    server.run(f"systemctl start {hanging.unit}; systemctl stop {hanging.unit}")
    require(hanging.has_failed_stop(server), "the stop has not failed after a stop request")

    # Its start takes too long as well.
    replace(hanging, parameters={**hanging.parameters, "startdelay": "600"}, limits={"start_max": "1s", "stop_max": "1s"}).install(server)
    server.run(f"! systemctl start {hanging.unit}")
    require(hanging.has_failed_stop(server), "the stop has not failed after a failed start")


def promotable_agents_are_refused(server: Server) -> None:
    for agent in ("Stateful", "conntrackd", "galera", "mariadb", "mpathpersist", "rabbitmq-server-ha", "sg_persist"):
        replica = Resource(agent, agent)
        replica.install(server)
        said = server.run(f"ha-agent ocf check {agent}", check=False)
        require("replicas that are promoted" in said, f"{agent}: {said}")

        server.run(f"! systemctl start {replica.unit}")
        require(not replica.has_failed_stop(server), f"the refusal of {agent} counts as a failed stop")


def a_password_is_in_no_log_and_on_no_command_line(server: Server) -> None:
    secret = Resource("secret", "Dummy", {"pasword": "s3cret"})
    secret.install(server)
    shown = server.run(f"systemctl start {secret.unit}; ps -efww; systemctl show {secret.unit}; systemctl stop {secret.unit}")

    until("the journal has the warning", lambda: "lists no parameter pasword" in server.journal())
    require("s3cret" not in shown + server.journal("--output verbose"), "the password is visible")


SCENES = [
    a_killed_unit_stops_its_service_as_it_was_started,
    a_daemon_that_the_agent_has_lost_is_killed,
    the_limits_of_the_file_outlast_those_of_systemd,
    a_stop_that_takes_too_long_has_failed,
    promotable_agents_are_refused,
    a_password_is_in_no_log_and_on_no_command_line,
]
