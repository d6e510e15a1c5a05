"""The scenes of `make test-service`. Each begins and ends with a protected instance and three warm spares."""

import re
from collections.abc import Callable

from rig.checks import require
from rig.wait import throughout, until

from .client import SERVICE_ADDRESS, query
from .cluster import INSTANCE, MEMBERS
from .disk import DEVICE
from .faults.soak import short_run
from .hellos import a_holder_that_loses_its_polls_during_a_stop_keeps_its_power, holders_rest_and_are_woken
from .member_faults import (
    a_leader_that_only_its_own_holder_reaches_hands_over,
    a_leader_that_stops_hands_over_first,
    members_that_hear_no_node_do_not_fence_the_one_with_a_faster_policy,
)
from .server import Server
from .site import MOUNT_POINT, UNIT, Site
from .trial import Trial
from .watcher import Watcher

DATA = f"{MOUNT_POINT}/15/main"
KILL_POSTGRES = f"systemctl kill --signal KILL {UNIT}"
# How long a scene watches for what must not happen. The holder compares the node with its order every second.
WATCH_SECONDS = 3


def the_watcher_sees_two_holders(site: Site) -> None:
    """Runs before the cluster exists."""
    mount = f"mount -o ro,noload {DEVICE} {MOUNT_POINT}"
    address = f"{SERVICE_ADDRESS}/32 dev lo"
    parts = {
        "address": (f"ip address add {address}", f"ip address delete {address}"),
        "mount": (mount, f"umount {MOUNT_POINT}"),
        "postgres": ("cp /bin/sleep /run/postgres; systemd-run -u second --service-type exec /run/postgres 1h", "systemctl stop second"),
    }
    site.servers["n1"].run(mount)
    for part, (take, undo) in parts.items():
        watcher = Watcher(site.servers.values())
        watcher.check()
        site.servers["n2"].run(take)
        watcher.look()
        require(watcher.conflicts == [{"n1": {"mount"}, "n2": {part}}], f"a second {part}: {watcher.conflicts}")
        site.servers["n2"].run(undo)
    site.servers["n1"].run(f"umount {MOUNT_POINT}")


def first_start(trial: Trial) -> None:
    require(trial.check().name == "n2", "it has not started on its node")
    require(not trial.cluster.failovers() and not any(trial.power_commands().values()), "starting it took a failover")


def the_row_check_sees_a_lost_row(trial: Trial) -> None:
    row = trial.client.next_commit().row
    query(f"delete from rows where n = {row}")
    require(trial.client.lost_rows() == [row], f"row {row} is not missed")
    query(f"insert into rows values ({row})")


def hang(trial: Trial) -> None:
    """The spares have stale copies of the file system's metadata, as after a scan by udev or multipathd."""
    old = trial.place(on_leader=False)
    for spare in trial.cluster.spares():
        spare.disk.fill_cache()
    old.run(f"cd {MOUNT_POINT}; for n in $(seq 20); do echo paid > order-$n; sync order-$n; done")
    trial.fail(old, Server.hang)
    require(trial.check().run(f"cat {MOUNT_POINT}/order-*", check=False) == "paid\n" * 20, "synced files are lost")
    show = f"failover show f{trial.cluster.failovers()[-1]['id']}"
    for step in ("volumes mounted", "addresses added", "units started", "check passed"):
        until(f"`hactl {show}` has the step {step!r}", shows(trial, show, step))
    trial.cluster.release(old)


def power_loss(trial: Trial) -> None:
    old = trial.place(on_leader=False)

    def lose_power(server: Server) -> None:
        server.run(f"echo unflushed > {MOUNT_POINT}/note")
        server.power_off()

    trial.fail(old, lose_power)
    note = trial.check().run(f"cat {MOUNT_POINT}/note", check=False)
    require("unflushed" not in note, "this test's power cut does not lose what was not flushed")
    trial.cluster.release(old)


def cut_cable_and_then_the_old_node_starts_nothing(trial: Trial) -> None:
    """Not while quarantined, not once released, not after a reboot, and not by hand."""
    old = trial.place(on_leader=False)
    trial.fail(old, Server.cut_cable)
    trial.cluster.hactl(f"node maintenance on {old.name} --reason test")
    # Its BMC hangs meanwhile.
    with old.power:
        old.power_on()
        stays_empty(trial, old)
    until(f"{old.name} is powered off again, in spite of its maintenance", lambda: not old.is_on())
    trial.cluster.hactl(f"node maintenance off {old.name}")
    trial.cluster.release(old)
    stays_empty(trial, old)


def a_spare_refuses_a_start_by_hand(trial: Trial) -> None:
    for spare in trial.cluster.spares():
        spare.run(f"! systemctl start {UNIT}")
        spare.run("! systemctl start var-lib-postgresql.mount")
        spare.run(f'test -z "$(ls -A {MOUNT_POINT})"')


def the_node_of_the_leader_hangs(trial: Trial) -> None:
    old = trial.place(on_leader=True)
    trial.fail(old, Server.hang)
    trial.cluster.release(old)


def planned_move_and_back(trial: Trial) -> None:
    home = trial.check()
    trial.move(trial.cluster.spares()[-1])
    trial.move(home)


def drain(trial: Trial) -> None:
    old, commands = trial.check(), trial.power_commands()
    trial.cluster.hactl(f"node drain {old.name} --reason test --yes {old.name} --wait=80s")
    require(trial.check() is not old, "it has not moved")
    node = trial.cluster.node(old.name)
    require(node["state_name"] == "spare" and node["cordoned"], f"the drained node is not a cordoned spare: {node}")
    require(trial.power_commands() == commands, f"a BMC got a command: {trial.power_commands()}")
    trial.cluster.hactl(f"node uncordon {old.name}")


def a_cold_spare_is_powered_on(trial: Trial) -> None:
    cluster, cold = trial.cluster, trial.site.servers["n4"]
    if trial.check() is cold:
        trial.move(cluster.spares()[0])
    old, warm = trial.check(), [it for it in cluster.spares() if it is not cold]
    cluster.hactl(f"node power off {cold.name} --reason test --yes {cold.name} --wait=80s")
    require(not cold.is_on(), "the spare is still on")
    # A drill is refused until the members miss the spare's heartbeats.
    until("it passes a drill", lambda: cluster.hactl(f"spare drill {cold.name} --wait=80s") is not None, every=1)
    for spare in warm:
        cluster.hactl(f"node cordon {spare.name}")
    trial.fail(old, Server.hang)
    require(trial.check() is cold, "a cordoned spare took over")
    for spare in warm:
        cluster.hactl(f"node uncordon {spare.name}")
    cluster.release(old)


def a_killed_postgres_is_restarted_in_place(trial: Trial) -> None:
    holder, before, count = trial.check(), trial.client.next_commit(), len(trial.cluster.failovers())
    holder.run(KILL_POSTGRES)
    until("another postmaster answers", lambda: trial.client.next_commit().started != before.started)
    require(trial.check() is holder and len(trial.cluster.failovers()) == count, "it has moved")


def a_database_that_replays_its_log_is_starting(trial: Trial) -> None:
    """After a restart, and after the crash of one of its processes. With `standby.signal` the replay lasts until `pg_ctl promote`."""
    holder = trial.check()
    postmaster = f"systemctl show --value --property MainPID {UNIT}"

    def replays_after(crash: str) -> None:
        holder.run(f"install --owner postgres /dev/null {DATA}/standby.signal; {crash}")
        until("it is starting", shows(trial, f"instance show {INSTANCE}", "starting .*\n *PostgreSQL says: the database system is"))
        before = holder.run(postmaster)
        holder.run(f"runuser -u postgres -- /usr/lib/postgresql/15/bin/pg_ctl promote --pgdata {DATA}")
        until("it runs", shows(trial, "instance list", f"{holder.name} .*(healthy|running)"))
        require(trial.check() is holder and holder.run(postmaster) == before, "the replay was interrupted")

    query("alter system set hot_standby = off")
    replays_after(KILL_POSTGRES)
    pid = holder.run(postmaster)
    [checkpointer] = query("select pid from pg_stat_activity where backend_type = 'checkpointer'")
    replays_after(f"kill -KILL {checkpointer}")
    require(holder.run(postmaster) == pid, "PostgreSQL was restarted while it recovered by itself")


def a_file_system_that_has_aborted_is_checked_and_mounted_again(trial: Trial) -> None:
    """Each time costs one restart. A process that keeps the mount busy is named."""
    # A move gives it all its restarts again.
    trial.move(trial.cluster.spares()[0])
    holder, count = trial.check(), len(trial.cluster.failovers())

    def recovers_after(meanwhile: Callable[[], object]) -> None:
        before = trial.client.next_commit()
        holder.abort_file_system()
        meanwhile()
        until("another postmaster answers", lambda: trial.client.next_commit().started != before.started)
        require(trial.check() is holder and len(trial.cluster.failovers()) == count, "it has moved")

    def end_the_visitor() -> None:
        until("the busy mount is named", shows(trial, f"instance show {INSTANCE}", "cannot unmount"))
        holder.run("systemctl stop visitor")

    recovers_after(lambda: None)
    holder.run(f"systemd-run --unit visitor --service-type exec sh -c 'cd {MOUNT_POINT}; exec sleep infinity'")
    recovers_after(end_the_visitor)


def a_service_that_cannot_start_is_alerted_and_moved_once(trial: Trial) -> None:
    cluster, first, commands = trial.cluster, trial.check(), trial.power_commands()
    count = len(cluster.failovers())

    def stays_failed_on(server: Server) -> None:
        until(f"it fails on {server.name}", shows(trial, "instance list", f"{server.name} .*service-failed"))
        until("an alert", shows(trial, "status", f"SERVICE DOWN(.|\n)*instance/{INSTANCE}: "))
        throughout(WATCH_SECONDS, f"it stays on {server.name}", lambda: cluster.holder() is server)

    cluster.set_policy("services.restarts_max=1")
    # The fault is on the volume, so it follows the instance.
    first.run(f"mv {DATA}/global/pg_control {DATA}/away; {KILL_POSTGRES}")
    stays_failed_on(first)
    cluster.set_policy("services.move=true")
    until("it moves", lambda: cluster.holder() is not first)
    second = cluster.holder()
    stays_failed_on(second)
    require(len(cluster.failovers()) == count + 1, f"it has moved more than once: {cluster.failovers()[count:]}")
    require(trial.power_commands() == commands, f"a BMC got a command: {trial.power_commands()}")
    second.run(f"mv {DATA}/away {DATA}/global/pg_control; systemctl restart {UNIT}")
    cluster.set_policy("services.move=false services.restarts_max=3")


def a_restart_of_the_holder_disturbs_nothing(trial: Trial) -> None:
    holder, before, epoch = trial.check(), trial.client.next_commit(), trial.cluster.instance()["epoch"]
    for restart in ("systemctl restart ha-agent-hold", "systemctl kill --signal KILL ha-agent-hold"):
        holder.run(restart)
        trial.client.keep_writing(WATCH_SECONDS)
        until("the holder runs", lambda: holder.run("systemctl is-active ha-agent-hold"))
    require(trial.client.next_commit().started == before.started, "PostgreSQL was restarted")
    require(trial.cluster.instance()["epoch"] == epoch, "the instance has a new epoch")


def coverage_shows_what_spares_lack(trial: Trial) -> None:
    without_unit, other_user, *others = trial.cluster.spares()
    template, uid = "/usr/lib/systemd/system/postgresql@.service", int(other_user.run("id -u postgres"))
    for spare in others:
        trial.cluster.hactl(f"node cordon {spare.name}")
    without_unit.run(f"mv {template} /root; systemctl daemon-reload")
    other_user.run("usermod --uid 4242 postgres")
    for lack in (UNIT, "4242"):
        until(f"`hactl coverage` names {lack}", shows(trial, "coverage", lack))
    require(trial.cluster.hactl("coverage > /dev/null; echo $?") == "1\n", "the instance counts as covered")
    without_unit.run(f"mv /root/postgresql@.service {template}; systemctl daemon-reload")
    other_user.run(f"usermod --uid {uid} postgres")
    for spare in others:
        trial.cluster.hactl(f"node uncordon {spare.name}")


def maintenance_leaves_a_stopped_service_and_a_rebooting_node_alone(trial: Trial) -> None:
    holder, count = trial.place(on_leader=False), len(trial.cluster.failovers())
    trial.cluster.hactl(f"node maintenance on {holder.name} --reason test --force")
    # The holder must have heard of it.
    trial.client.keep_writing(WATCH_SECONDS)
    holder.run(f"systemctl stop {UNIT}")
    throughout(WATCH_SECONDS, "it stays stopped", lambda: trial.watcher.holders() == {holder.name: {"address", "mount"}})
    holder.run("systemctl poweroff --no-block", check=False)
    until("it has shut down", lambda: not holder.is_on())
    throughout(WATCH_SECONDS, "nobody takes over", lambda: not holder.is_on() and len(trial.cluster.failovers()) == count)
    holder.power_on()
    require(trial.check() is holder and len(trial.cluster.failovers()) == count, "it has moved")
    until("the node is healthy", lambda: trial.cluster.node(holder.name)["verdict"] == "healthy")
    trial.cluster.hactl(f"node maintenance off {holder.name}")


def a_stopped_service_stays_stopped_when_it_is_moved(trial: Trial) -> None:
    cluster, old, commands = trial.cluster, trial.check(), trial.power_commands()
    cluster.hactl(f"instance shutdown {INSTANCE} --reason test --yes {INSTANCE} --wait=80s")
    until("nobody holds anything", lambda: not trial.watcher.holders())
    cluster.hactl(f"instance move {INSTANCE} --reason test --yes {INSTANCE} --wait=80s")
    throughout(WATCH_SECONDS, "it stays stopped", lambda: not trial.watcher.holders())
    until("it is listed as stopped", shows(trial, "instance list", " stopped "))
    cluster.hactl(f"instance start {INSTANCE} --reason test --wait=80s")
    require(cluster.instance()["service"]["condition"] == "running", "the start has not waited for the service")
    require(trial.check() is not old, "it has not moved")
    require(trial.power_commands() == commands, f"a BMC got a command: {trial.power_commands()}")


def the_holder_of_a_renamed_node_goes_on(trial: Trial) -> None:
    cluster, holder, before = trial.cluster, trial.check(), trial.client.next_commit()
    cluster.hactl(f"node rename {holder.name} renamed")
    trial.client.keep_writing(WATCH_SECONDS)
    require(trial.client.next_commit().started == before.started, "PostgreSQL was restarted")
    # It takes orders under its old name.
    cluster.hactl(f"instance reboot {INSTANCE} --reason test --yes {INSTANCE} --wait=80s")
    require(trial.client.next_commit().started != before.started, "PostgreSQL was not restarted")
    cluster.hactl(f"node rename renamed {holder.name}")


def drawn_faults(trial: Trial) -> None:
    """The short run of `make soak-scripted`."""
    print()
    short_run(trial)


def a_join_fails_if_the_holder_cannot_report(trial: Trial) -> None:
    spare, drop_in = trial.cluster.spares()[-1], "/etc/systemd/system/ha-agent-hold.service.d/cut.conf"
    spare.write(drop_in, "[Service]\nPrivateNetwork=yes\n")
    spare.run("systemctl stop ha-agent-hold; systemctl daemon-reload")
    [command] = re.findall("ha-agent join .*", trial.cluster.hactl(f"node join-code {spare.name}"))
    said = spare.run(f"! {command} --uuid none --timeout 5s --allow-unit {UNIT} --allow-path {MOUNT_POINT} 2>&1")
    require("no member has a report from this node's holder" in said and "journalctl -u ha-agent-hold" in said, said)
    spare.run(f"rm {drop_in}; systemctl daemon-reload; systemctl restart ha-agent-hold")


def everything_returns_after_a_power_cut(trial: Trial) -> None:
    """Two members' servers come back by themselves. The cluster powers on the others, and the instance's node is one."""
    holder, servers = trial.check(), trial.site.servers.values()
    trial.cluster.set_policy("services.power_on=true")
    for server in servers:
        server.hang()
    for server in servers:
        server.power_off()
    for server in [it for it in servers if it.name in MEMBERS and it is not holder][:2]:
        server.power_on()
    require(trial.check() is holder, f"it did not return on {holder.name}")
    until("all servers are on", lambda: all(it.is_on() for it in servers))
    trial.cluster.set_policy("services.power_on=false")


def two_servers_and_a_small_third_member(trial: Trial) -> None:
    """n3 runs only a member. Each of the two servers fails once."""
    for fault in (Server.hang, Server.power_off):
        old = trial.check()
        trial.fail(old, fault)
        trial.cluster.release(old)


def shows(trial: Trial, command: str, pattern: str) -> Callable[[], bool]:
    def check() -> bool:
        output = trial.cluster.hactl(f"{command} -o wide", check=False)
        require(re.search(pattern, output), output)
        return True

    return check


def stays_empty(trial: Trial, server: Server) -> None:
    until(f"the holder of {server.name} runs", lambda: server.run("systemctl is-active ha-agent-hold"))
    trial.client.keep_writing(WATCH_SECONDS)
    server.run(f"! systemctl start {UNIT}")
    require(trial.check() is not server, f"{server.name} has the instance again")


ON_FOUR_SERVERS = [
    first_start,
    the_row_check_sees_a_lost_row,
    a_spare_refuses_a_start_by_hand,
    hang,
    power_loss,
    cut_cable_and_then_the_old_node_starts_nothing,
    the_node_of_the_leader_hangs,
    planned_move_and_back,
    drain,
    a_cold_spare_is_powered_on,
    members_that_hear_no_node_do_not_fence_the_one_with_a_faster_policy,
    holders_rest_and_are_woken,
    a_holder_that_loses_its_polls_during_a_stop_keeps_its_power,
    a_killed_postgres_is_restarted_in_place,
    a_database_that_replays_its_log_is_starting,
    a_file_system_that_has_aborted_is_checked_and_mounted_again,
    a_service_that_cannot_start_is_alerted_and_moved_once,
    a_restart_of_the_holder_disturbs_nothing,
    coverage_shows_what_spares_lack,
    maintenance_leaves_a_stopped_service_and_a_rebooting_node_alone,
    a_stopped_service_stays_stopped_when_it_is_moved,
    the_holder_of_a_renamed_node_goes_on,
    drawn_faults,
    a_join_fails_if_the_holder_cannot_report,
    everything_returns_after_a_power_cut,
]
ON_TWO_SERVERS = [
    two_servers_and_a_small_third_member,
    a_leader_that_only_its_own_holder_reaches_hands_over,
    a_leader_that_stops_hands_over_first,
]
