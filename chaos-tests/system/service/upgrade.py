"""The scene `upgrade`: new members with the holders of an earlier release, which are then upgraded one by one."""

import shutil
from contextlib import closing
from pathlib import Path

from rig.checks import require
from rig.wait import until

from .client import Connection
from .server import Server
from .trial import Trial

# Longer than a new holder needs to adopt what it finds, and to run its first check.
WATCH_SECONDS = 5


def play(trial: Trial, new_agent: Path) -> None:
    old_holders_fail_over_and_move(trial)

    active = trial.check()
    upgrade_under_the_service(trial, active, new_agent)

    # Between holders of two releases, in both directions.
    trial.move(trial.cluster.spares()[0])
    trial.move(active)

    for spare in trial.cluster.spares():
        install(spare, new_agent)
    trial.cluster.wait_until_protected()
    trial.fail(active, Server.power_off)


def old_holders_fail_over_and_move(trial: Trial) -> None:
    old = trial.check()
    trial.fail(old, Server.hang)
    trial.cluster.release(old)
    trial.move(old)


def upgrade_under_the_service(trial: Trial, server: Server, new_agent: Path) -> None:
    epoch, commands = trial.cluster.instance()["epoch"], trial.power_commands()

    # A session that is never reopened ends with any restart of PostgreSQL.
    with closing(Connection(10, 30)) as session:
        session.log_in()
        backend = session.query("select pg_backend_pid()")
        install(server, new_agent)
        trial.client.keep_writing(WATCH_SECONDS)
        until("the new holder reports it as running", lambda: trial.cluster.instance()["service"]["condition"] == "running")
        trial.cluster.wait_until_protected()
        require(session.query("select pg_backend_pid()") == backend, "the session has another backend")

    require(trial.check() is server and trial.cluster.instance()["epoch"] == epoch, "the instance has moved")
    require(trial.power_commands() == commands, f"a BMC got a command: {trial.power_commands()}")


def install(server: Server, agent: Path) -> None:
    """Replaces the program and restarts its units, as the package does."""
    shutil.copy(agent, server.root / "usr/bin/ha-agent.new")
    server.run("mv /usr/bin/ha-agent.new /usr/bin/ha-agent; systemctl restart ha-agent ha-agent-hold")
