"""A machine loses power only on an order that said so, or if it could not be asked to stop, or was asked and could not, for the policy's time,
while the members could have heard it. After an outage that it shared, it gets the time to return.
"""

from ..draw import name_of
from .history import RETURN_TIME, Absence, Episode, Evidence, extended, has_lasted
from .observation import OF_DEPENDENCIES, OF_SERVICE, OF_STORAGE, Defect, MachineState, Observation, Power

# From the end of the grounds to the last command that may rest on them: reports, the log, a handover, a retry.
DECISION_TIME = 5_000
# The same for a decision that was not made for longer than that, although it could have been.
LATE_DECISION_TIME = 700
# Members that have regained their quorum elect a leader and act within this.
ELECTION_TIME = 4_000
# A silence counts from the last heartbeat, and clocks differ.
SILENCE_MARGIN = 500
# The same for the longer limits.
MARGIN = 2_000
# A command that a BMC did not answer is repeated after a pause that grows with each attempt, up to this many times `retry_after`.
PAUSE_GROWTH_MAX = 30
# Silences that begin within this time are one outage.
AT_ONCE = 1_000
# What a holder gets to release a volume that returns errors, less a margin.
STOP_WITH_ERRORS = 4_000
# What it gets at most to release a service that has failed.
STOP_AFTER_FAILURE = 60_000
# What a service gets to answer a spare once none of our processes on its node does.
HANG_TIME = 3_000


class PowerOffRule:
    def __init__(self, nodes: int) -> None:
        self._watches = [NodeWatch(number) for number in range(nodes)]

    def check(self, evidence: Evidence) -> str | None:
        for watch, machine in zip(self._watches, evidence.now.machines, strict=False):
            was_allowed = watch.allowed_for > 0 or watch.is_going_off
            watch.follow(evidence, machine)
            watch.follow_return(evidence)
            watch.follow_grounds(evidence, machine)

            if Power.OFF in machine.commands and not was_allowed and watch.allowed_for == 0:
                return f"{name_of(watch.number)} is powered off {watch.objection(evidence.now, machine)}"
        return None

    def machines_with_grounds(self) -> set[int]:
        return {it.number for it in self._watches if it.allowed_for > 0}


class NodeWatch:
    def __init__(self, number: int) -> None:
        self.number = number
        # For how much longer a power-off is in order.
        self.allowed_for = 0
        # Its BMC has the command to power it off, which may be repeated.
        self.is_going_off = False
        # Of its present silence, the time in which the members had a quorum.
        self._witnessed_silence = 0
        self._without_heartbeats: Episode | None = None
        self._without_holder: Episode | None = None
        self._asked_for = 0
        # Set once in a silence, when the outage that it shared has ended.
        self._may_return_until: int | None = None
        # For how long there have been grounds while the cluster could act.
        self._grounds_for = 0
        self._powered_on_at: int | None = None
        # It was off when it was fenced, and so may be kept off.
        self._must_stay_off = False

    def follow(self, evidence: Evidence, machine: MachineState) -> None:
        now, suspect_after = evidence.now, evidence.policy.suspect_after
        unheard_for = self._without_heartbeats.present_for if self._without_heartbeats else 0

        if not machine.is_silent():
            # A silence counts from the last heartbeat, unless the holder has had the time to be heard after that.
            has_just_lost_agent = machine.has(Defect.AGENT_DOWN) and unheard_for < suspect_after
            self._witnessed_silence, self._may_return_until = unheard_for if has_just_lost_agent else 0, None
        elif now.has_quorum:
            self._witnessed_silence += now.step

        # Members do not notice a very short loss of their quorum, so the silence counts through it.
        loss = evidence.history.lost_quorum
        if loss is not None and loss.ended == now.at and now.at - loss.began < suspect_after + MARGIN and machine.is_silent():
            self._witnessed_silence += min(unheard_for, now.at - loss.began)

        if machine.is_silent() or machine.has(Defect.AGENT_DOWN):
            self._without_heartbeats = extended(self._without_heartbeats, now)
        if not machine.can_be_asked():
            self._without_holder = extended(self._without_holder, now)
        self._asked_for = self._asked_for + now.step if machine.is_asked_to_stop else 0

        if Power.ON in machine.commands:
            self._powered_on_at = now.at
        self.is_going_off = (self.is_going_off or Power.OFF in machine.commands) and not machine.has(Defect.OFF)
        self._must_stay_off = machine.standing.is_fenced and (self._must_stay_off or machine.has(Defect.OFF))

    def follow_return(self, evidence: Evidence) -> None:
        """Begins the time to return, once the quorum or a machine that fell silent with this one is back."""
        now, history = evidence.now, evidence.history
        silence = history.silences[self.number]
        if silence is None or silence.ended is not None or self._may_return_until is not None or not now.has_quorum:
            return

        began, noticed_after = silence.began, evidence.policy.suspect_after + MARGIN

        def has_ended(absence: Absence) -> bool:
            return absence.ended is not None and absence.ended >= max(absence.began, began) + noticed_after

        lost_quorum = history.lost_quorum
        is_quorum_back = lost_quorum is not None and lost_quorum.began <= began + AT_ONCE and has_ended(lost_quorum)
        is_other_back = any(it is not None and abs(it.began - began) <= AT_ONCE and has_ended(it) for it in history.silences)

        if is_quorum_back or is_other_back:
            self._may_return_until = now.at + RETURN_TIME - MARGIN
            if self._grounds_for > DECISION_TIME:
                self.allowed_for = LATE_DECISION_TIME

    def follow_grounds(self, evidence: Evidence, machine: MachineState) -> None:
        now = evidence.now

        # A power-off waits until an earlier power-on can no longer take effect.
        drained_after = evidence.policy.power_effect_max + MARGIN
        is_draining = self._powered_on_at is not None and now.at < self._powered_on_at + drained_after

        # A fence that has begun is not withdrawn (R6), and its next attempt may come a whole pause after the BMC's return.
        retry_pause = evidence.policy.retry_after * PAUSE_GROWTH_MAX if machine.standing.is_fenced else 0
        dead_bmc = evidence.history.episodes.get((self.number, Defect.BMC_DOWN))
        awaits_bmc = dead_bmc is not None and now.at <= dead_bmc.last_seen + retry_pause

        can_act = evidence.history.quorum_age(now.at) >= ELECTION_TIME and not awaits_bmc and not is_draining
        passed = now.step if can_act else 0

        reads_off = now.has_quorum and machine.has(Defect.OFF) and not machine.has(Defect.BMC_DOWN)
        is_meant_to_be_off = machine.standing.is_ordered_off or self._must_stay_off or reads_off

        if is_meant_to_be_off or self._cannot_be_asked(evidence, machine) or self._cannot_stop(evidence, machine):
            self._grounds_for, self.allowed_for = self._grounds_for + passed, DECISION_TIME
        else:
            self._grounds_for, self.allowed_for = 0, max(self.allowed_for - passed, 0)

    def objection(self, now: Observation, machine: MachineState) -> str:
        if self._is_returning(now.at):
            why = "in its time to return from an outage that it shared"
        elif machine.can_be_asked():
            why = "although its holder is heard"
        else:
            why = "before the policy's time"
        return f"{why}; it has [{', '.join(sorted(machine.defects))}]"

    def _is_returning(self, at: int) -> bool:
        return self._may_return_until is not None and at < self._may_return_until

    def _cannot_be_asked(self, evidence: Evidence, machine: MachineState) -> bool:
        now, policy = evidence.now, evidence.policy
        if not now.has_quorum or self._is_returning(now.at):
            return False

        short, long = max(policy.suspect_after - SILENCE_MARGIN, 0), policy.gray_after - MARGIN
        is_dead = self._witnessed_silence > short and machine.is_silent()
        unheard_max = min(long, short + HANG_TIME) if now.server is None else long
        has_only_kernel = has_lasted(self._without_heartbeats, now.at, unheard_max) and has_lasted(self._without_holder, now.at, short)
        needs_holder = now.server is None or now.orders.has_move
        return is_dead or has_only_kernel or (needs_holder and has_lasted(self._without_holder, now.at, long))

    def _cannot_stop(self, evidence: Evidence, machine: MachineState) -> bool:
        now, policy = evidence.now, evidence.policy
        has_failed = any(it == self.number and defect in OF_DEPENDENCIES | OF_SERVICE for it, defect, _ in evidence.history.of_outage())
        stop_max = min(policy.shutdown_deadline, STOP_AFTER_FAILURE) if has_failed else policy.shutdown_deadline

        is_overdue = self._asked_for + MARGIN >= stop_max
        if self._asked_for > 0 and (is_overdue or machine.has(Defect.FAILED_STOP)):
            return True
        if machine.has(Defect.FAILED_STOP) and now.server is None:
            return True

        # Storage that fails for all is no fault of this machine.
        if all(it.has_any({Defect.OFF, *OF_STORAGE}) for it in now.machines[: evidence.site.nodes]):
            return False

        hangs = has_lasted(evidence.history.episodes.get((self.number, Defect.STORAGE_HANGS)), now.at, policy.gray_after - MARGIN)
        return hangs or (machine.has_any(OF_STORAGE) and self._asked_for >= STOP_WITH_ERRORS)
