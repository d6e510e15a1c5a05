"""PostgreSQL by the agent `pgsql` and a link by `symlink`, as an instance of a cluster under the writing client and the watcher."""

from rig.checks import require
from rig.wait import until

from ..cluster import CHECK_ENTRY, INSTANCE, Cluster, instance_document
from ..scenes import DATA, shows
from ..server import Server
from ..site import UNIT
from ..trial import Trial
from .agents import POSTGRESQL
from .resource import Resource, remove_pacemaker

DATABASE = Resource(
    "db",
    "pgsql",
    {"pgctl": f"{POSTGRESQL}/pg_ctl", "pgdata": DATA, "config": "/etc/postgresql/15/main/postgresql.conf", "socketdir": "/run/postgresql"},
)
LINK = "/srv/current"
SYMLINK = Resource("link", "symlink", {"link": LINK, "target": DATA})


class OcfCluster(Cluster):
    def _add_service(self) -> None:
        units = f'"{DATABASE.unit}", "{SYMLINK.unit}"'
        for server in self.nodes.values():
            remove_pacemaker(server)
            DATABASE.install(server)
            SYMLINK.install(server)
            server.run(f"ha-agent allow --unit {DATABASE.unit} --unit {SYMLINK.unit}")

        # The agents' `monitor` is its only check.
        document = instance_document("n2").replace(f'"{UNIT}"', units).replace(CHECK_ENTRY, "")
        self.hactl("apply -f -", document)
        self.wait_until_protected()


def a_spare_reports_a_missing_file_or_agent(trial: Trial) -> None:
    [spare], agent = trial.cluster.spares(), "/usr/lib/ocf/resource.d/heartbeat/pgsql"
    spare.run(f"! systemctl start {DATABASE.unit}")

    spare.run(f"mv {SYMLINK.file} {agent} /root")
    for lack in ("link.toml: no such file", "pgsql is not installed"):
        until(f"`hactl coverage` says {lack!r}", shows(trial, "coverage", lack))
    spare.run(f"mv /root/link.toml {SYMLINK.file}; mv /root/pgsql {agent}")


def a_crash_is_restarted_in_place(trial: Trial) -> None:
    holder, before = trial.check(), trial.client.next_commit()
    holder.run(f"kill -KILL $(head -n 1 {DATA}/postmaster.pid)")
    until("another postmaster answers", lambda: trial.client.next_commit().started != before.started)
    require(trial.check() is holder, "it has moved")


def a_planned_move_needs_no_fence(trial: Trial) -> None:
    old = trial.check()
    trial.move(trial.cluster.spares()[0])
    old.run(f"test ! -L {LINK}")


def a_server_that_hangs_is_replaced(trial: Trial) -> None:
    old = trial.check()
    trial.fail(old, Server.hang)
    trial.cluster.release(old)


def a_failed_stop_in_a_move_ends_in_a_fence(trial: Trial) -> None:
    """The agent's `rm` does nothing on this node."""
    old, [spare] = trial.check(), trial.cluster.spares()
    old.run("ln -s /usr/bin/true /usr/local/bin/rm")
    trial.fail(old, lambda _: trial.cluster.hactl(f"instance move {INSTANCE} --to {spare.name} --reason test"))

    (old.root / "usr/local/bin/rm").unlink()
    (old.root / LINK.lstrip("/")).unlink()
    trial.cluster.release(old)


def a_failed_stop_after_a_failed_monitor_outlasts_the_restarts(trial: Trial) -> None:
    """With a file in the link's place, every action of the agent fails, the probes of later starts too."""
    holder = trial.check()
    holder.run(f"touch /srv/file; mv --no-target-directory /srv/file {LINK}")
    until("a restart is refused", lambda: holder.journal(f"--unit {SYMLINK.unit}").count("nothing was started") >= 2)

    def failed_stops() -> object:
        return trial.cluster.read(f"node show {holder.name}")["record"]["holder"]["status"]["holding"].get("failed_stops")

    until("the holder reports the failed stop", lambda: failed_stops() == [SYMLINK.unit])
    holder.run(f"rm {LINK}")
    trial.cluster.hactl(f"instance restart {INSTANCE} --reason test")
    trial.cluster.wait_until_service_runs()
    until("the failed stop is forgotten", lambda: not failed_stops())


SCENES = [
    a_spare_reports_a_missing_file_or_agent,
    a_crash_is_restarted_in_place,
    a_planned_move_needs_no_fence,
    a_server_that_hangs_is_replaced,
    a_failed_stop_in_a_move_ends_in_a_fence,
    a_failed_stop_after_a_failed_monitor_outlasts_the_restarts,
]
