"""A volume without a mount is not released while LUKS, MD RAID or a plain process uses it."""

from rig.checks import require

from .site import Site

FIRST, SECOND = "/run/ha/volumes/raw1", "/run/ha/volumes/raw2"


def play(site: Site) -> None:
    site.nas.export("raw", luns=2, mib=32)
    site.add_instance("raw", "--address 10.0.0.59/24", luns=2)

    active, _ = site.wait_until_healthy()
    # The other volume is released first, and has the same session.
    pid = active.run(f"exec 3<> {FIRST}; sleep infinity &> /dev/null & echo $!").strip()
    site.expect_blocked_move("raw1", f"is open for writing in process {pid}", undo=f"kill {pid}")
    print("ok: a process that has the device open for writing blocks the release")

    active, _ = site.wait_until_healthy()
    active.run(f"""echo secret > /run/key
        cryptsetup luksFormat --batch-mode --type luks1 --pbkdf-force-iterations 1000 {FIRST} /run/key
        cryptsetup open --key-file /run/key {FIRST} secret""")
    site.expect_blocked_move("raw1", "in use", undo="cryptsetup close secret")
    print("ok: LUKS blocks the release")

    active, spare = site.wait_until_healthy()
    active.run(f"wipefs --all {FIRST}; mdadm --create /dev/md0 --run --assume-clean --level 1 --raid-devices 2 {FIRST} {SECOND}")
    site.expect_blocked_move("raw1", "in use", undo="mdadm --stop /dev/md0")
    arrays = spare.run("udevadm settle; cat /proc/mdstat 2> /dev/null | grep ^md || true")
    require(not arrays, f"udev has assembled the array on {spare.name}: {arrays}")
    spare.run(f"mdadm --assemble /dev/md0 {FIRST} {SECOND}; udevadm settle; mdadm --stop /dev/md0")
    print("ok: MD RAID blocks the release, and the next node does not assemble it by itself")

    site.delete_instance("raw")
