//! **Whenever the client is not served for 15 s, `status --check` is critical**, unless an operator has shut the service down, has
//! its node in maintenance, or has moved it to a cold spare that is still starting.

use super::{Evidence, TICK};

/// In ms.
const OUTAGE_MAX: u64 = 15_000;
/// The status that the judge sees is up to a second old. In ms.
const STATUS_AGE_MAX: u64 = 2_000;
/// If an outage goes on for another reason than the one that was reported, the new fault must first be noticed. In ms.
const NEW_FAULT_NOTICED_AFTER: u64 = 8_000;

#[derive(Debug, Default)]
pub(super) struct StatusRule {
    unplanned_for: u64,
    unreported_for: u64,
    /// The status has been critical in the present outage.
    was_reported: bool,
}

impl StatusRule {
    pub(super) fn check(&mut self, Evidence { now, history, .. }: Evidence<'_>) -> Result<(), String> {
        let home = now.machines[now.home].standing;
        let is_evacuated = now.machines.iter().any(|it| it.standing.is_ordered_off && it.standing.is_fenced);
        let awaits_boot = home.is_cold && (now.orders.has_move || is_evacuated);

        let is_planned = now.orders.is_shut_down || home.is_in_maintenance || awaits_boot;
        let is_unplanned = now.answer.is_none() && !is_planned;
        self.unplanned_for = if is_unplanned { self.unplanned_for + TICK } else { 0 };

        let is_unreported = self.unplanned_for > OUTAGE_MAX && !now.status.is_critical;
        self.unreported_for = if is_unreported { self.unreported_for + TICK } else { 0 };

        self.was_reported = is_unplanned && (self.was_reported || now.status.is_critical);

        let gap_began = now.at.saturating_sub(self.unreported_for);
        let has_other_cause =
            self.was_reported && history.since(gap_began).any(|(machine, ..)| machine == now.home);
        let limit = if has_other_cause { NEW_FAULT_NOTICED_AFTER } else { STATUS_AGE_MAX };
        if self.unreported_for > limit {
            let seconds = self.unplanned_for / 1000;
            return Err(format!("the client is not served for {seconds} s, and the status is not critical"));
        }
        Ok(())
    }
}
