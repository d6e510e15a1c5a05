"""MariaDB on a share of Linux's NFS server, and failovers under a client that inserts rows.

The commands are those of docs/storage.md and of the variant for NFS in docs/two-servers.md. MariaDB takes the place of PostgreSQL, because
it locks its files. The NAS has the short lease of docs/storage.md, or with LONG_LEASE=1 Linux's default. Its clock is as slow as the nodes'.
"""

import os
import re
import time
from contextlib import closing

from guide import page
from proofs.machine import HOST_ON_SAN
from rig import wait
from rig.checks import require
from rig.wait import until
from service.site import REPOSITORY

from . import mariadb
from .server import HERE, SLOWDOWN, Node, Server
from .site import Fault, Site, by_turns, longest_outage
from .tables import Tables

HAS_LONG_LEASE = os.environ.get("LONG_LEASE") == "1"
LEASE_SECONDS = 90 if HAS_LONG_LEASE else 15
NAME, NAS_ADDRESS, EXPORT = "orders", "10.0.0.20", "/tank/orders"
MOUNTS_PORT = 7002
FOR_MARIADB = {
    "/var/lib/postgresql/15": "/var/lib/mysql",
    "/srv/orders": "/var/lib/mysql",
    "10.0.0.50": mariadb.ADDRESS,
    "postgresql@15-main.service": "mariadb.service",
    "postgresql:5432": "mariadb:3306",
}


def read_page(file: str) -> str:
    """Without the indentation of its lists, which would hide their commands."""
    return re.sub(r"^ {2,3}", "", (REPOSITORY / "docs" / file).read_text(), flags=re.MULTILINE)


def storage_commands(prompt: str) -> list[str]:
    _, section = read_page("storage.md").split("\n## An NFS share\n")
    return [line.command for line in page.lines(section) if line.prompt == prompt]


def guide_commands() -> list[str]:
    """The guide's commands without a prompt are those for NFS."""
    text = read_page("two-servers.md")
    for theirs, ours in FOR_MARIADB.items():
        text = text.replace(theirs, ours)
    return "".join(page.blocks(text, "sh")).replace("\\\n", "").splitlines()


def start_nas(site: Site) -> Server:
    # As number 20, it would also get the address of tgt.
    nas = Server("nfs-nas", 8, site.logs)
    nas.power_on()
    nas.wait_for_boot()
    nas.run(f"""ip address add {NAS_ADDRESS}/24 dev eth0; mkdir -p {EXPORT}
        echo '{EXPORT} 10.0.0.0/24(rw,no_root_squash,sync)' >> /etc/exports; systemctl start nfs-server""")

    if not HAS_LONG_LEASE:
        for command in storage_commands("nas"):
            nas.run(command)
    lease = int(nas.run("cat /proc/fs/nfsd/nfsv4leasetime"))
    require(lease == LEASE_SECONDS, f"the lease takes {lease} s, and should take {LEASE_SECONDS} s")
    return nas


def add_service(site: Site) -> None:
    first = site.nodes[0]
    recipe = page.lines(read_page("recipes/mariadb-on-lvm.md"))
    [create_database] = (line.command for line in recipe if line.command.startswith("mariadb "))

    # One node after the other: both write the same file to try the share.
    for node in site.nodes:
        node.run("\n".join(storage_commands("both")))
    site.on_both("\n".join(line.command for line in recipe if line.prompt == "both"))

    for command in guide_commands():
        print(f"{first.name}# {command}")
        if command.startswith("hactl "):
            site.hactl(command.removeprefix("hactl "))
        else:
            first.run(command)

    site.wait_until_healthy()
    first.run(create_database)
    mariadb.query("CREATE TABLE numbers (n INT PRIMARY KEY)")


def follow_mounts(site: Site) -> Tables:
    mounts = Tables(site.nodes, MOUNTS_PORT)
    for node in site.nodes:
        node.put("/report_mounts.py", (HERE / "report_mounts.py").read_text())
        node.put(
            "/etc/systemd/system/report-mounts.service",
            f"[Service]\nNice=-10\nExecStart=python3 -IS /report_mounts.py {HOST_ON_SAN} {MOUNTS_PORT}\n[Install]\nWantedBy=multi-user.target",
        )

    # The trial cuts the power sooner than the nodes would write their own files out.
    site.on_both("systemctl enable --now report-mounts; sync")
    until("the active node reports its mount", lambda: mounts.activations)
    return mounts


def expect_mounted_only_on(site: Site, holder: Node) -> None:
    """By the kernel's list, which also has a share that is still in use after a lazy unmount."""
    for node in site.nodes:
        count = int(node.run("cat /proc/fs/nfsfs/volumes 2> /dev/null | grep --count ^v4 || true"))
        require(count == (1 if node is holder else 0), f"{holder.name} has the instance, and {node.name} has {count} NFS 4 file systems")


def describe_locks(nas: Server) -> str:
    """Without a lock, the spare might have nothing to wait for."""
    kinds = re.findall(r"type: (\w+)", nas.run("cat /proc/fs/nfsd/clients/*/states"))
    require("lock" in kinds, f"the NAS knows of no lock, only of {set(kinds)}")
    return f"{kinds.count('lock')} locks and {kinds.count('deleg')} delegations"


def expect_never_failed(site: Site) -> None:
    events = site.cluster.read(f"events --about instance/{NAME} --limit 10000")["events"]
    states = {it["values"]["state"] for it in events if it.get("code") == "service_changed"}
    require("running" in states and "failed" not in states, f"the service had the states {states}")

    setbacks = [it["text"] for it in events if it.get("code") in ("failover_failed", "failover_replaced", "failover_stuck")]
    require(not setbacks, f"a failover did not go straight through: {setbacks}")


def fail_over(site: Site, nas: Server, mounts: Tables, client: mariadb.Inserter, fault: Fault) -> None:
    """One round, which ends with the old node as the spare."""
    old, new = site.wait_until_healthy()
    began = client.next_commit()
    locks, earlier = describe_locks(nas), len(mounts.activations)

    site.cause(fault, old)
    patience = wait.USUAL.seconds + LEASE_SECONDS * SLOWDOWN
    until(f"the client commits on {new.name}", lambda: client.commits[-1].server == new.name, seconds=patience)
    last = client.next_commit(time.time() + 1)

    if fault is not Fault.MOVE:
        mounts.forget(old)
        site.release(old)
    require(site.wait_until_healthy() == (new, old), f"the instance is not on {new.name}")

    seen = mounts.activations[earlier:]
    require(seen == [new.name], f"only {new.name} should have mounted the share, and once: {seen}")
    mounts.check()
    expect_mounted_only_on(site, new)
    expect_never_failed(site)
    client.check_rows()

    outage = longest_outage(client, began, last)
    print(f"ok: share, {fault.value} of {old.name} with {locks}: no commit for {outage:.0f} s, or {outage / SLOWDOWN:.0f} s by the machines' clocks")


def play(site: Site, failovers: int) -> None:
    # The default of 10 min, by the machines' clocks. The members run on the host's clock, and would call a failover stuck within the long lease.
    site.hactl(f"policy set cautious takeover.start_deadline={10 * SLOWDOWN}m --reason test")

    nas = start_nas(site)
    add_service(site)
    mounts = follow_mounts(site)

    with closing(mariadb.Inserter(answer_seconds=5, pause_seconds=0.2)) as client:
        # The last move shows that the node which has failed can run the service again.
        for fault in (*by_turns(failovers), Fault.MOVE):
            fail_over(site, nas, mounts, client, fault)
    print(f"ok: with a lease of {LEASE_SECONDS} s, MariaDB has all {len(client.commits)} committed rows, and two nodes never had the share mounted")

    active, _ = site.cluster.active_and_spare()
    site.hactl(f"instance delete {NAME} --yes {NAME} --reason test")
    until(f"{active.name} has unmounted the share", lambda: not active.run("findmnt --types nfs4 || true"), every=1)
    site.hactl(f"node uncordon {active.name} --reason test")

    (site.logs / f"{nas.name}.log").write_text(nas.run("journalctl --output short-precise"))
    nas.power_off()
