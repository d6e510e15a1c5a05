"""Whenever the client is not served for 15 s, `status --check` is critical, unless an operator has shut the service down, has its node in
maintenance, or has moved it to a cold spare that is still starting.

An answer counts for the moment at which it was asked for, because it can take seconds.
"""

from .history import Evidence

OUTAGE_MAX = 15_000
# The members' view is up to a second old.
STATUS_AGE_MAX = 2_000
# If an outage goes on for another reason than the one that was reported, the new fault must first be noticed.
NEW_FAULT_NOTICED_AFTER = 8_000


class StatusRule:
    def __init__(self) -> None:
        self._unplanned_since: int | None = None
        self._unreported_since: int | None = None
        # The status has been critical in the present outage.
        self._was_reported = False

    def check(self, evidence: Evidence) -> str | None:
        now, status = evidence.now, evidence.now.status
        home = now.machines[now.home].standing
        is_evacuated = any(it.standing.is_ordered_off and it.standing.is_fenced for it in now.machines)
        awaits_boot = home.is_cold and (now.orders.has_move or is_evacuated)

        is_planned = now.orders.is_shut_down or home.is_in_maintenance or awaits_boot
        if now.server is not None or is_planned:
            self._unplanned_since, self._unreported_since, self._was_reported = None, None, False
            return None
        if self._unplanned_since is None:
            self._unplanned_since = now.at

        # Where no member answers, no status can be had.
        is_reported = status.is_critical or (status.is_unknown and evidence.history.quorum_age(status.asked_at) <= 0)
        self._was_reported |= is_reported
        if is_reported or status.asked_at - self._unplanned_since <= OUTAGE_MAX:
            self._unreported_since = None
            return None
        if self._unreported_since is None:
            self._unreported_since = status.asked_at

        has_other_cause = self._was_reported and any(machine == now.home for machine, _, _ in evidence.history.since(self._unreported_since))
        limit = NEW_FAULT_NOTICED_AFTER if has_other_cause else STATUS_AGE_MAX
        if status.asked_at - self._unreported_since > limit:
            return f"the client is not served for {(status.asked_at - self._unplanned_since) // 1000} s, and the status is not critical"
        return None
