"""The faults that a seed draws from."""

import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from itertools import count

from ..server import Server
from ..storage_path import PathState
from . import by_hand, checks, holder, life_cycle, links, members, nodes, orders, service, storage, upkeep, volume
from .play import Play


@dataclass(frozen=True)
class Fault:
    name: str
    inject: Callable[[Play], object]
    # The service must return, but the site cannot be made as it was. The next fault gets a new one.
    ends_site: bool = False
    # An operator's move comes first, so that earlier faults have used up none of the instance's restarts and moves.
    begins_with_move: bool = False


TABLE = [
    # Nodes and links.
    Fault("hang", partial(nodes.active_fails, Server.hang)),
    Fault("power-loss", partial(nodes.active_fails, Server.power_off)),
    Fault("cable-cut", partial(nodes.active_fails, Server.cut_cable)),
    Fault("reboot", nodes.active_reboots),
    Fault("spare-reboot", nodes.spare_reboots),
    Fault("spare-hangs-during-move", nodes.spare_fails_during_move),
    Fault("power-loss-during-move", nodes.active_fails_during_move),
    Fault("link-flap", nodes.active_link_flaps),
    Fault("spare-link-down", nodes.spare_link_fails),
    Fault("address-deleted", nodes.address_is_deleted),
    # The clients' network.
    Fault("clients-link-lost", partial(links.fail_on_active_node, links.unplug), begins_with_move=True),
    Fault("clients-link-set-down", partial(links.fail_on_active_node, links.set_down), begins_with_move=True),
    Fault("clients-link-lost-on-all", links.switch_fails),
    Fault("clients-link-lost-again", links.fault_follows_instance, begins_with_move=True),
    Fault("clients-link-lost-moves-off", links.link_fails_while_moves_are_off, begins_with_move=True),
    Fault("gateway-lost", partial(links.fail_on_active_node, links.block), begins_with_move=True),
    Fault("gateway-lost-on-all", links.gateway_fails),
    # Members.
    Fault("follower-killed", members.follower_is_killed),
    Fault("leader-killed", members.leader_is_killed),
    Fault("leader-stalls", members.leader_stalls),
    Fault("leader-transfer", members.transfer),
    Fault("followers-stall", members.followers_stall),
    Fault("followers-stall-during-start", members.followers_stall_during_start),
    Fault("followers-stall-during-stop", members.followers_stall_during_stop),
    Fault("leader-killed-during-move", members.leader_is_killed_during_move),
    Fault("leader-transfer-during-move", members.transfer_during_move),
    # The volume.
    Fault("volume-aborted", volume.aborts),
    Fault("volume-damaged", volume.is_damaged),
    Fault("slow-check", volume.check_is_slow),
    Fault("periodic-check", volume.check_is_periodic),
    Fault("busy-mount", volume.stays_busy_during_move),
    Fault("volume-read-only", storage.turns_read_only),
    Fault("volume-frozen", storage.is_frozen, begins_with_move=True),
    # The storage.
    Fault("storage-path-fails", partial(storage.path_fails, PathState.FAILS), begins_with_move=True),
    Fault("storage-path-hangs", partial(storage.path_fails, PathState.HANGS), begins_with_move=True),
    Fault("holder-restarts-in-hang", storage.holder_restarts_while_path_hangs, begins_with_move=True),
    Fault("storage-fails", partial(storage.storage_fails, PathState.FAILS)),
    Fault("storage-hangs", partial(storage.storage_fails, PathState.HANGS)),
    Fault("storage-holds-writes-back", storage.writes_hang, begins_with_move=True),
    Fault("move-in-storage-outage", storage.move_is_ordered_in_outage),
    # The service and systemd.
    Fault("service-killed", service.is_killed),
    Fault("slow-stop", service.stops_slowly_during_move),
    Fault("target-with-worker", service.target_is_moved),
    Fault("stop-fails-during-move", service.stop_fails_during_move),
    Fault("stop-fails-before-move", service.stop_fails_before_move),
    Fault("systemd-stalls", service.dies_while_systemd_stalls),
    Fault("holder-cannot-look", service.runs_on_while_systemd_stalls, begins_with_move=True),
    Fault("database-frozen", life_cycle.database_is_frozen),
    Fault("service-stays-broken", life_cycle.stays_broken, begins_with_move=True),
    Fault("crash-loop", life_cycle.crashes_under_restart_always),
    Fault("cause-goes-away", life_cycle.cause_of_failure_goes_away, begins_with_move=True),
    Fault("package-upgrade", life_cycle.package_is_upgraded, begins_with_move=True),
    # Checks.
    Fault("slow-http-check", checks.http_check_is_slow),
    Fault("unit-check-fails", checks.check_of_one_unit_fails),
    Fault("one-shot-unit", checks.one_shot_unit_loses_its_work),
    # The holder and its tools.
    Fault("holder-killed", holder.is_killed),
    Fault("holder-killed-during-move", holder.is_killed_during_move),
    Fault("holder-frozen", holder.is_frozen),
    Fault("holder-stopped-before-move", holder.is_stopped_before_move),
    Fault("e2fsck-missing", holder.spare_lacks_e2fsck),
    Fault("run-full", holder.spare_has_full_run),
    # By hand.
    Fault("mount-on-spare", partial(by_hand.second_use_on_spare, by_hand.MOUNT)),
    Fault("address-on-spare", partial(by_hand.second_use_on_spare, by_hand.ADDRESS)),
    Fault("mount-on-spare-before-start", partial(by_hand.use_on_spare_before_start, by_hand.MOUNT)),
    Fault("address-on-spare-before-start", partial(by_hand.use_on_spare_before_start, by_hand.ADDRESS)),
    Fault("mount-on-stopped-node", by_hand.mount_on_stopped_node_before_move),
    Fault("unit-stopped", life_cycle.unit_is_stopped),
    Fault("unit-started-on-spare", by_hand.unit_is_started_on_spare),
    Fault("spare-copied", by_hand.spare_is_copied),
    Fault("wrong-prefix", by_hand.prefix_is_mistyped),
    Fault("member-address", by_hand.address_of_member_is_typed),
    Fault("bmc-address", by_hand.address_of_bmc_is_typed),
    Fault("broadcast-address", by_hand.broadcast_address_is_typed),
    Fault("one-lun-two-names", by_hand.one_lun_gets_two_names),
    # Orders. `node release` and `node power on` follow every fence.
    Fault("move", Play.move),
    Fault("drain", orders.drain),
    Fault("evacuate", orders.evacuate),
    Fault("shutdown", orders.shutdown_and_start),
    Fault("move-while-stopped", orders.move_while_stopped),
    Fault("instance-reboot", orders.reboot),
    Fault("instance-restart", life_cycle.restart_is_ordered),
    Fault("mount-and-address-added", upkeep.mount_and_address_are_added),
    Fault("all-nodes-patched", upkeep.all_nodes_are_patched),
    Fault("maintenance", orders.maintenance),
    Fault("disarm", orders.disarm),
    Fault("cordon", orders.cordon),
    Fault("cancel", orders.cancel),
    Fault("approve", orders.approve),
    Fault("shutdown-unheard", orders.shutdown_of_unheard_node),
    Fault("restore", orders.restore_of_older_backup, ends_site=True),
]


def draw(seed: int, faults: list[Fault]) -> Iterator[tuple[Fault, random.Random]]:
    """Shuffled decks, so that every fault is met before any is repeated. A fault's own choices do not depend on the rest of the deck."""
    for deck in count():
        for fault in random.Random(f"{seed} {deck}").sample(faults, len(faults)):
            yield fault, random.Random(f"{seed} {deck} {fault.name}")
