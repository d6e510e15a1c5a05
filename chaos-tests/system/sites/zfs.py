"""docs/recipes/zfs-samba.md, a power loss, and a pool that its unit has not exported."""

from concurrent.futures import ThreadPoolExecutor

from rig.checks import require
from rig.wait import until

from . import recipe
from .server import Node
from .site import Site

TARGET = "tank"
SMBCLIENT = "smbclient //10.0.0.55/office --user office%CHANGE-ME --command"


def expect_pool_only_on(site: Site, holder: Node) -> None:
    for node in site.nodes:
        pools = node.run("zpool list -H -o name").split()
        require(pools == (["tank"] if node is holder else []), f"{holder.name} has the instance, and {node.name} has the pools {pools}")
    site.expect_only_on(holder, TARGET, set())

    read = holder.run(f"{SMBCLIENT} 'get note /run/read' &> /dev/null; cat /run/read; rm /run/read")
    require(read == "written through Samba\n", f"the file reads `{read}`")


def set_up(site: Site) -> None:
    site.nas.export(TARGET, luns=1, mib=256)
    site.on_both("systemctl enable --no-reload smbd nmbd zfs.target; modprobe zfs")
    recipe.play(site, "zfs-samba")

    active, spare = site.wait_until_healthy()
    spare.run(f"echo written through Samba > /run/note; {SMBCLIENT} 'put /run/note note'")
    active.run("zpool sync")
    expect_pool_only_on(site, active)


def work_beside_backup(site: Site) -> None:
    """The spare stands in for a client that saves a document again and again."""
    _, spare = site.wait_until_healthy()
    save = f"head --bytes 1M /dev/urandom > /run/document; {SMBCLIENT} 'put /run/document document'"
    spare.run(save)

    with ThreadPoolExecutor() as pool:
        watching = pool.submit(site.expect_no_alarm, backed_up="/tank")
        while not watching.done():
            spare.run(save)
    watching.result()


def lose_power(site: Site) -> None:
    old, new = site.wait_until_healthy()
    old.power_off()
    until(f"{new.name} imports the pool", lambda: new.run("zpool list tank"), every=2)
    site.release(old)
    site.wait_until_healthy()
    expect_pool_only_on(site, new)
    print("ok: ZFS and Samba survive a power loss, and the old node boots without the pool")


def forget_export(site: Site) -> None:
    old, new = site.wait_until_healthy()
    drop_in = "/run/systemd/system/tank.service.d/forgetful.conf"
    old.put(drop_in, "[Service]\nExecStop=\nExecStop=true")
    old.run("systemctl daemon-reload")

    site.expect_blocked_move("tank", "in use", undo=f"zpool export tank; rm {drop_in}")
    expect_pool_only_on(site, new)
    print("ok: an imported pool blocks the release")


def play(site: Site) -> None:
    set_up(site)
    work_beside_backup(site)
    lose_power(site)
    forget_export(site)
    site.delete_instance(TARGET)
