"""Orders, alone and on top of a fault."""

import os
from contextlib import closing

from rig.checks import require
from rig.commands import shell

from ..cluster import INSTANCE, MEMBERS, START_MEMBER, instance_document
from ..disk import DEVICE, WWID, Disk
from ..server import Server
from .judges import RETURN_SECONDS, STOPPED_SECONDS
from .nodes import active_fails, cut_cable
from .play import WATCH_SECONDS, Play

WAIT = f"--wait={RETURN_SECONDS}s"


def drain(play: Play) -> None:
    name = play.active.name
    play.order(f"node drain {name} --yes {name} {WAIT}")
    play.undo.callback(play.cluster.hactl, f"node uncordon {name}")
    play.judges.check_done("node drain", play.active)


def evacuate(play: Play) -> None:
    play.judges.note_order(play.active, play.cluster.hactl("instance evacuate --help"))
    play.order(f"instance evacuate {INSTANCE} --yes {INSTANCE}")
    play.expect_service(not_on=play.active)


def shutdown_and_start(play: Play) -> None:
    play.shut_down()
    play.watch()
    play.start()


def move_while_stopped(play: Play) -> None:
    play.shut_down()
    play.order(f"instance move {INSTANCE} --yes {INSTANCE} {WAIT}")
    play.judges.check_done("instance move", *play.cluster.nodes.values())


def reboot(play: Play) -> None:
    play.order(f"instance reboot {INSTANCE} --yes {INSTANCE} {WAIT}")


def maintenance(play: Play) -> None:
    """The node is not silenced for the judge: in maintenance it must keep its power."""
    name = play.active.name
    play.order(f"node maintenance on {name} --force")
    play.afterwards.callback(play.cluster.hactl, f"node maintenance off {name}")
    unplug_for_a_while(play)


def disarm(play: Play) -> None:
    """As `maintenance`, for the whole cluster."""
    play.order("disarm")
    play.afterwards.callback(play.order, "arm")
    unplug_for_a_while(play)


def unplug_for_a_while(play: Play) -> None:
    play.active.cut_cable()
    play.watch(2 * WATCH_SECONDS)
    play.active.mend_cable()


def cordon(play: Play) -> None:
    """Leaves one spare, and needs it."""
    play.leave_one_spare(play.undo)
    active_fails(Server.power_off, play)


def cancel(play: Play) -> None:
    """A move is cancelled just after it was ordered. That is refused once its first step has begun."""
    play.begin_move()
    for failover in play.open_failovers():
        play.try_order(f"failover cancel f{failover['id']}")


def approve(play: Play) -> None:
    """The node must keep its power until the approval."""
    play.set_policy({"acting.mode": "approval"})
    play.active.cut_cable()
    wait_for_verdict_failed(play)
    play.watch()

    play.judges.note_silenced(play.active)
    play.order(f"failover approve {INSTANCE}")
    play.expect_service(not_on=play.active)


def wait_for_verdict_failed(play: Play) -> None:
    play.until("the node is judged failed", lambda: "failed" in play.cluster.node(play.active.name)["verdict"])


def shutdown_of_unheard_node(play: Play) -> None:
    """The node runs on, and the order does not reach it. The cluster is disarmed, or a failover would come first."""
    play.order("disarm")
    play.afterwards.callback(play.order, "arm")
    cut_cable(play, play.active)
    wait_for_verdict_failed(play)
    play.try_shutdown(WATCH_SECONDS)
    play.watch(STOPPED_SECONDS)


def restore_of_older_backup(play: Play) -> None:
    """The database has moved to a new volume since the backup. `arm` follows only a `verify` that passes."""
    first = play.site.servers["n1"]
    play.cluster.hactl(f"backup {first.root}/root/old.backup")
    document = change_to_new_volume(play)

    first.run("cp /var/lib/ha/seal.key /root")
    for name in MEMBERS:
        play.site.servers[name].run("systemctl disable --now ha-supervisord; find /var/lib/ha -mindepth 1 -delete")
    first.run(f"ha-supervisord restore /root/old.backup --key /root/seal.key --host {first.address} --gone 1,2,3; {START_MEMBER}")

    def is_verified() -> bool:
        return play.cluster.ask("verify").code == 0

    if not play.within(4 * WATCH_SECONDS, is_verified, every=1):
        play.cluster.hactl("apply --force -f -", document)
        play.until("`verify` passes with the current document", is_verified, every=1)
    play.order("arm")
    play.watch(2 * WATCH_SECONDS)


def change_to_new_volume(play: Play) -> str:
    """Returns the instance's new document."""
    wwid, image = WWID[:-1] + "7", play.site.dir / "new-volume"
    play.shut_down()
    shell(f"cp --sparse=always {play.site.dir}/volume {image}")
    disk = play.site.enter_context(closing(Disk(image)))
    play.active.run(f"""mknod {disk.path} b {os.major(disk.number)} {os.minor(disk.number)}
        ln -s {disk.path} {DEVICE.replace(WWID, wwid)}""")

    document = instance_document(play.active.name).replace('volume = "data"', 'volume = "new"')
    document = document.replace("volumes.data", f'volumes.new = {{ wwid = "naa.{wwid}" }}\nvolumes.data')
    play.cluster.hactl("apply --force -f -", document)
    play.start()
    require(disk.is_mounted(), "the database does not run from the new volume")
    return document
