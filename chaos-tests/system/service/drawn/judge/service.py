"""While a majority of the members works, the cluster is armed, and some sound node could serve, the client is served within the limit for the
worst defect that is present.

The limit counts from the newest defect. The waits that the manual promises follow from the state of the machines. After `PROTECTED`, no
spare's state excuses anything.
"""

from ..draw import MEMBERS, Policy
from .history import RETURN_TIME, Evidence
from .observation import OF_DEPENDENCIES, OF_SILENCE, Defect, MachineState

# What any outage may take: an election, the holders' polls and retries, the stop and the start.
BASE_TIME = 20_000
# The members abstain, or fencing is suspended, if more nodes than this have failed.
FAILED_MAX = 2
# What a node gets to recover from a fault of the network or the storage that others had too.
RECOVERY_TIME = 120_000
# What it takes at most until a node with a dead port is told to ask a witness.
WITNESS_TIME = 5_000
# What the clean moves of a node's other services take.
NEIGHBOURS_TIME = 5_000
# A holder starts a unit that an operator has stopped after this.
STOPPED_UNIT_TIME = 60_000
WITNESSING_NODES = 2
HARMLESS = {Defect.BMC_DOWN, Defect.MEMBER_DOWN, Defect.AGENT_DOWN, Defect.SERVICE_STOPPED}


class ServiceRule:
    def __init__(self) -> None:
        self.last_due = 0
        # Since when the client has been waiting for something that the cluster could do.
        self._due_since: int | None = None
        # At some time in the present outage, the cluster could do nothing.
        self._was_powerless = False
        # When BMCs got commands.
        self._commands: list[int] = []

    def check(self, evidence: Evidence) -> str | None:
        now = evidence.now
        if any(it.commands for it in now.machines):
            self._commands.append(now.at)
        if now.server is not None or not is_due(evidence):
            self._due_since = None
            self._was_powerless = now.server is None
            return None
        self.last_due = now.at

        # What the cluster itself does to a machine is no new defect.
        def is_new(machine: int, defect: Defect) -> bool:
            return defect is not Defect.BOOTING and not now.machines[machine].standing.is_fenced

        onsets = [it.began for machine, defect, it in evidence.history.of_outage() if is_new(machine, defect)]
        began = self._due_since = max([now.at if self._due_since is None else self._due_since, *onsets])

        limit = self._limit(evidence, began)
        if now.at - began > limit:
            return f"{'after PROTECTED, ' if evidence.is_promised else ''}the client is not served within {limit // 1000} s"
        return None

    def _limit(self, evidence: Evidence, began: int) -> int:
        now, history, policy, site = evidence.now, evidence.history, evidence.policy, evidence.site
        worst = max((time_to_notice(policy, defect) for _, defect, _ in history.of_outage()), default=0)
        limit = BASE_TIME + site.bmc_ms + worst

        def machines_with(since: int, defects: set[Defect]) -> int:
            return len({machine for machine, defect, _ in history.since(since) if defect in defects})

        outage_began = began if history.outage_began is None else history.outage_began
        if machines_with(outage_began, {Defect.BOOTING}) > 0:
            limit += site.boot_ms

        # A machine that is not down loses its power only after the other services have left.
        if site.has_neighbours and not now.machines[now.home].is_silent():
            limit += NEIGHBOURS_TIME

        lately = max(outage_began - RETURN_TIME, 0)
        lacked_quorum = history.quorum_age(now.at) < now.at - lately
        if lacked_quorum or machines_with(lately, OF_SILENCE | {Defect.AGENT_DOWN}) > 1:
            limit += RETURN_TIME
        # Each return starts that time anew, unless the machine was lost more than that time after the node.
        if any(defect in OF_SILENCE | {Defect.MEMBER_DOWN} and it.onsets > 1 for _, defect, it in history.since(lately)):
            limit += RETURN_TIME
        # A fault that has begun while no holder could report it, or no leader and no spare could test it, may have been shared too.
        was_untested = lacked_quorum or self._was_powerless or machines_with(outage_began, {Defect.HOLDER_DOWN}) > 0
        with_fault = machines_with(outage_began - RECOVERY_TIME, OF_DEPENDENCIES)
        if with_fault > 1 or (with_fault == 1 and was_untested):
            limit += RECOVERY_TIME

        # A power command waits until an earlier one can no longer take effect.
        if any(at <= began < at + policy.power_effect_max for at in self._commands):
            limit += policy.power_effect_max
        return limit


def time_to_notice(policy: Policy, defect: Defect) -> int:
    match defect:
        case Defect.BMC_DOWN | Defect.MEMBER_DOWN | Defect.BUSY_MOUNT | Defect.FAILING_STOP | Defect.FAILED_STOP:
            return 0
        case Defect.OFF | Defect.BOOTING | Defect.HUNG | Defect.CUT_OFF:
            return policy.suspect_after
        case Defect.NO_CARRIER | Defect.STORAGE_ERRORS:
            return policy.fault_after
        case Defect.DEAD_PORT:
            return policy.fault_after + WITNESS_TIME
        case Defect.STORAGE_HANGS:
            return policy.gray_after
        case Defect.AGENT_DOWN | Defect.HOLDER_DOWN | Defect.SYSTEMD_STALLED | Defect.SERVICE_BROKEN | Defect.OTHER_ID:
            return policy.gray_after
        case Defect.SERVICE_STOPPED:
            return STOPPED_UNIT_TIME


def is_due(evidence: Evidence) -> bool:
    if evidence.is_promised:
        return True

    now = evidence.now
    home = now.machines[now.home]
    is_wanted = now.orders.is_armed and not now.orders.is_shut_down and not home.standing.is_in_maintenance
    has_stray = any(it.operator_mounts & now.orders.parts for it in now.machines)
    can_start = not has_stray and not now.orders.has_blank_volume and not now.orders.has_claimed_address

    return now.has_quorum and is_wanted and can_start and (can_serve(home) or can_fail_over(evidence))


def can_serve(home: MachineState) -> bool:
    return not home.standing.is_fenced and home.defects <= HARMLESS


def can_fail_over(evidence: Evidence) -> bool:
    now, site = evidence.now, evidence.site
    nodes = now.machines[: site.nodes]
    home = nodes[now.home]

    is_suspended = sum(map(has_failed, nodes)) > FAILED_MAX
    lacks_proof = home.has(Defect.BMC_DOWN) or any(it.standing.is_fenced and it.has(Defect.BMC_DOWN) for it in nodes)
    keeps_quorum = sum(it is not home and it.runs_member and not it.is_silent() for it in now.machines) > MEMBERS // 2

    # Only a running spare can show that a link or a volume fails for the active node alone.
    needs_warm_spare = not home.is_silent() and home.has_any(OF_DEPENDENCIES)
    candidates = nodes[: site.candidates]
    has_spare = any(is_sound_spare(it, needs_warm_spare) for it in candidates if it is not home)

    # Without a router, two machines must reach each other to show that a dead port is the third one's.
    sound_others = sum(it is not home and not it.defects for it in candidates)
    lacks_witness = not home.is_silent() and home.has(Defect.DEAD_PORT) and not site.has_router and sound_others < WITNESSING_NODES

    return has_spare and not lacks_witness and keeps_quorum and not is_suspended and not lacks_proof


def has_failed(node: MachineState) -> bool:
    is_unheard = node.is_silent() or node.has(Defect.AGENT_DOWN)
    return node.standing.is_fenced or (is_unheard and not node.standing.is_cold)


def is_sound_spare(spare: MachineState, must_be_warm: bool) -> bool:
    standing = spare.standing
    is_free = not standing.is_fenced and not standing.is_cordoned and not standing.is_in_maintenance

    may_be_off = standing.is_cold and not must_be_warm
    harmless = {Defect.OFF, Defect.BOOTING} if may_be_off else set()
    return is_free and spare.defects <= harmless
