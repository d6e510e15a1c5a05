"""What administrators do by hand, on the servers and in documents."""

import shutil
from contextlib import ExitStack, closing

from rig.checks import require
from rig.commands import shell

from ..client import SERVICE_ADDRESS
from ..cluster import ADDRESS_ENTRY, INSTANCE, MEMBERS, Answer
from ..disk import DEVICE, Disk
from ..network import CLIENTS, HEARTBEATS
from ..server import Server
from ..site import MOUNT_POINT, UNIT
from .judges import Finding, Judge
from .members import STEP_SECONDS
from .play import WATCH_SECONDS, Play
from .volume import slow_down_check

# Each is a command and its undoing. The mount is read-only, or the person alone would destroy the data.
MOUNT = (f"mkdir -p /mnt; mount -o ro,noload {DEVICE} /mnt", "umount /mnt")
ADDRESS = (f"ip address add {SERVICE_ADDRESS}/32 dev lo", f"ip address delete {SERVICE_ADDRESS}/32 dev lo")


def use(play: Play, server: Server, part: tuple[str, str]) -> None:
    """Excuses this server beside those that have a part now, but beside none that takes one later."""
    play.judges.used_by_hand.add(server.name)
    play.watcher.excused = {server.name, *play.watcher.holders()}
    play.undo.callback(play.judges.used_by_hand.clear)
    play.undo.callback(setattr, play.watcher, "excused", set())
    play.change(server, *part)


def second_use_on_spare(part: tuple[str, str], play: Play) -> None:
    use(play, play.spare, part)
    play.judges.check_alarm()


def use_on_spare_before_start(part: tuple[str, str], play: Play) -> None:
    play.shut_down()
    use(play, play.spare, part)
    play.try_order(f"instance start {INSTANCE}")
    play.watch()


def mount_on_stopped_node_before_move(play: Play) -> None:
    play.shut_down()
    use(play, play.active, MOUNT)
    play.try_order(f"instance move {INSTANCE} --yes {INSTANCE} --wait={WATCH_SECONDS}s")
    play.try_order(f"instance start {INSTANCE}")
    play.watch()


def unit_is_started_on_spare(play: Play) -> None:
    play.spare.run(f"systemctl start --no-block {UNIT}", check=False)
    play.watch()


def spare_is_copied(play: Play) -> None:
    """A new server is installed from an image of a spare, with /etc/ha-agent. Then the instance moves to the spare."""
    copy = boot_copy(play, play.spare)
    for server in (play.spare, copy):
        # Without the pause, the faster machine's address often stops the other.
        slow_down_check(play, server, STEP_SECONDS)
    play.watch()

    if play.try_order(f"instance move {INSTANCE} --to {play.spare.name}").code == 0:
        play.within(3 * WATCH_SECONDS, lambda: play.judges.serving() == play.spare.name)


def boot_copy(play: Play, original: Server) -> Server:
    site = play.site
    # The site closes it if a finding ends the fault early.
    lifetime = site.enter_context(ExitStack())
    play.undo.callback(lifetime.close)
    disk = lifetime.enter_context(closing(Disk(site.dir / "volume")))
    copy = Server(site.dir, "copy", 9, disk, site.usr)
    lifetime.callback(shutil.rmtree, copy.dir)
    lifetime.enter_context(closing(copy))
    play.watcher.servers = [*play.watcher.servers, copy]
    lifetime.callback(setattr, play.watcher, "servers", list(site.servers.values()))

    shell(f"cp -a {original.root}/etc/{{ha-agent,postgresql}} {copy.root}/etc")
    copy.power_on()
    copy.wait_for_boot()
    # In a container, the sandboxed agent reads the host's boot id, as the original's does.
    copy.run(f"""install -d -o postgres -g postgres {MOUNT_POINT}; pg_conftool 15 main set cluster_name copy
        sed -i '1i boot_id = "copy-{play.random.getrandbits(32)}"' /etc/ha-agent/agent.toml; systemctl start ha-agent ha-agent-hold""")
    return copy


def prefix_is_mistyped(play: Play) -> None:
    """The nodes get a further network, a /29. A route for the mistyped /25 would take the way to the members."""
    for number, server in enumerate(play.cluster.nodes.values(), 65):
        server.run(f"""ip link add lan up type veth peer name lan-switch; ip link set lan-switch up
            ip address add {HEARTBEATS.address(number)}/29 dev lan""")
        play.afterwards.callback(server.run, "ip link delete lan")

    if play.apply({ADDRESS_ENTRY: f'{ADDRESS_ENTRY}, {{ address = "{HEARTBEATS.address(70)}/25", link = "lan" }}'}).code == 0:
        play.watch(2 * WATCH_SECONDS)


def address_of_member_is_typed(play: Play) -> None:
    refuses_address(play, "a member's", play.site.servers[play.random.choice(list(MEMBERS))].address)


def address_of_bmc_is_typed(play: Play) -> None:
    refuses_address(play, "a BMC's", play.site.bmcs[play.spare.name].address)


def broadcast_address_is_typed(play: Play) -> None:
    refuses_address(play, "the broadcast", CLIENTS.address(255))


def refuses_address(play: Play, whose: str, address: str) -> None:
    answer = play.apply({ADDRESS_ENTRY: f'{ADDRESS_ENTRY}, {{ address = "{address}/24" }}'})
    if answer.code == 0:
        raise Finding(Judge.ONE_USER, f"apply gives {whose} address, {address}, to the instance")
    require(address in answer.text, f"the refusal does not name {address}: {answer.text}")


def one_lun_gets_two_names(play: Play) -> None:
    """Two portals of one iSCSI target. Only a dry run, because these servers have no iSCSI."""

    def apply_with_second_lun(number: int) -> Answer:
        document = f"""[[provider]]
            name = "nas"
            kind = "shared"
            volumes.a.url = "iscsi://192.0.2.60/iqn.2026-01.example:data/0"
            volumes.b.url = "iscsi://192.0.2.61/iqn.2026-01.example:data/{number}"\n"""
        for name in "ab":
            document += f"""[[node]]
                name = "node-{name}"
                [[instance]]
                name = "instance-{name}"
                node = "node-{name}"
                volumes = [{{ provider = "nas", volume = "{name}" }}]
                mounts = [{{ volume = "{name}", path = "/srv/data" }}]\n"""
        return play.cluster.ask("apply --dry-run -f -", document)

    control = apply_with_second_lun(1)
    require(control.code == 0, f"two different LUNs are refused: {control.text}")
    if apply_with_second_lun(0).code == 0:
        raise Finding(Judge.ONE_USER, "apply gives one LUN to two instances, through two portals")
