"""The faults. Each begins and ends with both services protected. Those of one service happen while the other runs on the same node."""

from collections.abc import Callable

from drbd.pair import Machine
from rig.checks import require
from rig.wait import until
from service.disk import EXT4_GOING_FLAGS_NOLOGFLUSH, EXT4_IOC_SHUTDOWN

from .site import FILES, MOUNT_POINTS, ORDERS, Site

POSTGRESQL = "postgresql@15-main.service"


def database_moves(site: Site) -> None:
    site.move(ORDERS, site.other_than(site.gather()))


def nfs_server_moves(site: Site) -> None:
    site.move(FILES, site.other_than(site.gather()))


def wait_for_new_postmaster(site: Site, fault: Callable[[], object]) -> None:
    started = site.database.next_commit().started
    fault()
    until("PostgreSQL has started again", lambda: site.database.next_commit().started != started)


def database_crashes(site: Site) -> None:
    node = site.gather()
    with site.without_harm_to(FILES):
        wait_for_new_postmaster(site, lambda: node.run(f"systemctl kill --signal KILL {POSTGRESQL}"))


def nfs_server_stops(site: Site) -> None:
    node = site.gather()
    with site.without_harm_to(ORDERS):
        node.run("systemctl stop nfs-server")
        until("the NFS server runs again", lambda: site.node_of(FILES).run("systemctl is-active nfs-server"), every=2)


def database_cannot_start(site: Site) -> None:
    node = site.gather()
    drop_in = f"/run/systemd/system/{POSTGRESQL}.d/broken.conf"

    with site.without_harm_to(FILES):
        node.put(drop_in, "[Service]\nExecStartPre=/bin/false")
        node.run(f"systemctl daemon-reload; systemctl kill --signal KILL {POSTGRESQL}")
        site.database.next_commit(not_on=node.name)
        site.wait_for_failovers()

        node.run(f"rm {drop_in}; systemctl daemon-reload")
        site.pair.hactl(f"instance move {ORDERS} --to {node.name} --reason test --wait=10m")


def abort_file_system(node: Machine, instance: str) -> None:
    """Every access fails from now on, as after a long storage outage."""
    flags = f"struct.pack('I', {EXT4_GOING_FLAGS_NOLOGFLUSH})"
    node.run(f"""python3 -ISc "import fcntl, os, struct; fcntl.ioctl(os.open('{MOUNT_POINTS[instance]}', 0), {EXT4_IOC_SHUTDOWN}, {flags})" """)


def database_loses_its_volume(site: Site) -> None:
    node = site.gather()
    with site.without_harm_to(FILES):
        wait_for_new_postmaster(site, lambda: abort_file_system(node, ORDERS))


def nfs_server_loses_its_volume(site: Site) -> None:
    node = site.gather()
    with site.without_harm_to(ORDERS):
        abort_file_system(node, FILES)
        until("the share works again", lambda: site.node_of(FILES).run(f"touch {MOUNT_POINTS[FILES]}/probe; echo done"), every=2)
        site.wait_until_protected()
        site.replace_writer()


def fail_over(site: Site, node: Machine, fault: Callable[[], object]) -> None:
    """Both services end up on the other node, after one power-off. The NFS client only waits."""
    site.pair.make_leader(site.pair.third)
    power_offs, other = site.power_offs(node), site.other_than(node)

    fault()
    until(f"both services are on {other.name}", lambda: site.node_of(ORDERS) is site.node_of(FILES) is other, every=2)
    site.database.next_commit(not_on=node.name)
    require(not node.is_on(), f"{node.name} is still on")
    require(site.power_offs(node) == power_offs + 1, f"{node.name} got {site.power_offs(node) - power_offs} power-offs")

    site.pair.release(node)


def server_with_both_hangs(site: Site) -> None:
    node = site.gather()
    fail_over(site, node, node.hang)


def server_with_one_loses_power(site: Site) -> None:
    node = site.other_than(site.node_of(ORDERS))
    site.move(FILES, node)

    started = site.database.next_commit().started
    fail_over(site, node, node.power_off)
    require(site.database.next_commit().started == started, "PostgreSQL was restarted")


def stop_fails(site: Site) -> None:
    """R11: the NFS server leaves by a clean move, and only then is the power cut for the database."""
    node = site.gather()
    site.pair.hactl("policy set cautious takeover.shutdown_deadline=2m --reason test")

    script = f"""#!/bin/sh\ncase "$*" in *{ORDERS}*) exec sleep infinity ;; esac\nexec /root/real/umount "$@" """
    node.put("/root/umount", script)
    node.run("install -D /usr/bin/umount /root/real/umount; chmod +x /root/umount; mount --bind /root/umount /usr/bin/umount")
    fail_over(site, node, lambda: site.pair.hactl(f"instance move {ORDERS} --reason test"))

    newest = max(it["id"] for it in site.pair.read("failover list"))
    plan = site.pair.read(f"failover show {newest}")["plan"]
    require(plan["decision"]["instance"] == FILES and not plan["proof"].get("power"), f"{FILES} has not left by a clean move: {plan}")


FAULTS: dict[str, Callable[[Site], None]] = {
    "database-moves": database_moves,
    "nfs-moves": nfs_server_moves,
    "database-crashes": database_crashes,
    "nfs-stops": nfs_server_stops,
    "database-cannot-start": database_cannot_start,
    "database-volume": database_loses_its_volume,
    "nfs-volume": nfs_server_loses_its_volume,
    "hang": server_with_both_hangs,
    "power": server_with_one_loses_power,
    "stop-fails": stop_fails,
}
