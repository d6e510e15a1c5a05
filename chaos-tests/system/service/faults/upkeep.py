"""Routine work on a running service. None of it may need `--force`."""

import os
import re
from contextlib import ExitStack, closing

from rig.commands import shell

from ..cluster import ADDRESS_ENTRY, INSTANCE, instance_document
from ..disk import DEVICE, WWID, Disk
from ..network import CLIENTS
from ..server import Server
from ..site import UNIT
from ..watcher import has_address
from .judges import RETURN_SECONDS, Finding, Judge
from .play import Play
from .service import SECOND_MOUNT_POINT

SECOND_ADDRESS = CLIENTS.address(52)
SECOND_WWID = WWID[:-1] + "8"
# An older report is from before the member's reboot.
REPORT_AGE_MS_MAX = 1500
PROVIDER_ADDITION = ("volumes.data", f'volumes.logs = {{ wwid = "naa.{SECOND_WWID}" }}\nvolumes.data')
INSTANCE_ADDITIONS = {
    "volumes = [": 'volumes = [{ provider = "san", volume = "logs" }, ',
    "mounts = [": f'mounts = [{{ volume = "logs", path = "{SECOND_MOUNT_POINT}" }}, ',
    ADDRESS_ENTRY: f'{ADDRESS_ENTRY}, {{ address = "{SECOND_ADDRESS}/24" }}',
}


def mount_and_address_are_added(play: Play) -> None:
    """Adding them stops nothing. Removing the mount does, and `--dry-run` must say so."""
    disk = connect_second_volume(play)

    with play.undisturbed():
        play.describe(dict([PROVIDER_ADDITION]) | INSTANCE_ADDITIONS)
        play.until("both are added", lambda: disk.is_mounted() and has_address(play.active, SECOND_ADDRESS))
        play.watch()

    # The provider must keep the volume until it is unmounted.
    document = instance_document(play.active.name).replace(*PROVIDER_ADDITION)
    before = play.client.commits[-1]
    preview = play.cluster.hactl("apply --dry-run -f - 2>&1", document)
    play.cluster.hactl("apply -f -", document)
    play.until("both are removed", lambda: not disk.is_mounted() and not has_address(play.active, SECOND_ADDRESS))
    play.expect_service()

    was_restarted = play.client.commits[-1].started != before.started
    if was_restarted and not re.search("restart|stop", preview):
        raise Finding(Judge.TRUE_CLAIMS, f"removing a mount has restarted the service, and `--dry-run` said only: {preview}")


def connect_second_volume(play: Play) -> Disk:
    """Every node gets it. Returns the active node's disk."""
    image, link = play.site.dir / "second-volume", DEVICE.replace(WWID, SECOND_WWID)
    shell(f"rm -f {image}; truncate -s 16M {image}; mkfs.ext4 -q {image}")

    # The site closes the disks if a finding ends the fault early.
    lifetime = play.site.enter_context(ExitStack())
    play.undo.callback(lifetime.close)

    disks = {}
    for server in play.cluster.nodes.values():
        disk = disks[server] = lifetime.enter_context(closing(Disk(image)))
        create = f"mknod {disk.path} b {os.major(disk.number)} {os.minor(disk.number)}; ln -s {disk.path} {link}"
        play.change(server, create, f"rm {link} {disk.path}")
    return disks[play.active]


def all_nodes_are_patched(play: Play) -> None:
    """As in docs/daily-work.md. The instance has a single spare, because the other two nodes may not run its unit."""
    others = [it for it in play.spares if it is not play.spare]
    for server in others:
        forbid_unit(play, server)

    with play.undisturbed():
        for server in [play.spare, *others]:
            patch(play, server)
            wait_for_coverage(play)

    name = play.active.name
    play.order(f"node drain {name} --yes {name} --wait={RETURN_SECONDS}s")
    play.judges.check_done("node drain", play.active)
    play.expect_service(not_on=play.active)

    with play.undisturbed():
        patch(play, play.active)
        play.cluster.hactl(f"node uncordon {name}")
        wait_for_coverage(play)


def forbid_unit(play: Play, server: Server) -> None:
    settings = "/etc/ha-agent/agent.toml"
    server.run(f"sed -i 's/{UNIT}/nothing.service/' {settings}")
    play.undo.callback(server.run, f"sed -i 's/nothing.service/{UNIT}/' {settings}")
    play.until(f"{server.name} is no fit spare", lambda: play.cluster.readiness(server).get(INSTANCE), every=0.5)


def patch(play: Play, server: Server) -> None:
    """The judge is not told of the reboot: in maintenance a node must keep its power."""
    play.order(f"node maintenance on {server.name}")
    server.run("systemctl poweroff --no-block", check=False)
    play.until(f"{server.name} has shut down", lambda: not server.is_on())
    server.power_on()
    server.wait_for_boot()

    def is_back() -> bool:
        # The member that answers has no age of its own.
        ages = [it.get("report_age_ms") or 0 for it in play.cluster.read("member list")["members"]]
        return max(ages) < REPORT_AGE_MS_MAX and play.cluster.node(server.name)["verdict"] == "healthy"

    play.until(f"{server.name} and all members report", is_back, every=0.5)
    play.cluster.hactl(f"node maintenance off {server.name}")


def wait_for_coverage(play: Play) -> None:
    play.until("the instance has a spare", lambda: play.cluster.ask("coverage").code == 0, every=0.5)
