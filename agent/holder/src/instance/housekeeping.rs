//! Writes the unit files and permits of a service again that has had them, as after a restart of the holder.
//!
//! The service runs on those that were written before. So a failure here is a warning: it is no failure of the service, and holds up
//! neither the supervision of its units nor the repair of its addresses.

use super::HeldInstance;
use super::failures::MinorFailure;
use crate::action::ActionError;
use vocabulary::Millis;

impl<Target: Clone> HeldInstance<Target> {
    /// True if writing the unit files and permits only repeats what was done before.
    pub(super) fn is_housekeeping(&self) -> bool {
        let has_revoked = self.record.units.iter().any(|it| self.revoked.contains(it));
        self.is_repairing() && !has_revoked
    }

    pub(super) fn fail_housekeeping(&mut self, error: &ActionError, now: Millis) {
        let earlier = self.housekeeping_failure.as_ref();
        self.housekeeping_failure = Some(MinorFailure::next(earlier, error.to_string(), now));
    }

    /// True if the unit files and the permits are to be written now.
    pub(super) fn is_permit_due(&self, now: Millis) -> bool {
        let is_paused = self.housekeeping_failure.as_ref().is_some_and(|it| now < it.retry_at);
        !self.is_permitted && !is_paused
    }

    /// While the permits cannot be written again, the earlier ones count. systemd refuses to start a unit that has lost its own.
    pub(super) fn has_permits(&self) -> bool {
        self.is_permitted || self.housekeeping_failure.is_some()
    }

    pub(super) fn housekeeping_warning(&self) -> Option<String> {
        let why = &self.housekeeping_failure.as_ref()?.why;
        Some(format!("cannot renew the service's unit files and permits: {why}"))
    }
}

#[cfg(test)]
mod tests {
    use crate::record::HoldStage;
    use crate::*;
    use serde_json::json;
    use std::collections::BTreeMap;
    use vocabulary::{
        BootId, Epoch, Holding, Milestone, Millis, Service, ServiceState, Supervision, UnitName,
    };

    const LIMITS: Supervision =
        Supervision { restarts_max: 2, restarts_within: Millis::secs(600), start_max: Millis::secs(60) };
    const FAILING_ACTIONS: [fn(&Action<()>) -> bool; 2] =
        [|it| matches!(it, Action::LoadUnitFiles { .. }), |it| matches!(it, Action::Permit { .. })];

    /// A new holder process on a node where a service of one unit runs.
    struct Node {
        holder: Holder<()>,
        now: Millis,
        unit: UnitName,
        is_unit_active: bool,
        fails: fn(&Action<()>) -> bool,
        actions: Vec<Action<()>>,
    }

    impl Node {
        fn new(supervision: Option<Supervision>, fails: fn(&Action<()>) -> bool) -> Node {
            let service = json!({ "instance": "db", "mounts": [], "addresses": [], "units": ["db.service"], "owners": {} });
            let service: Service = serde_json::from_value(service).unwrap();
            let record = HoldRecord {
                ordered: service.clone(),
                service: service.clone(),
                units: service.units.clone(),
                stage: HoldStage::Holding,
                reached: Some(Milestone::UnitsStarted),
                supervision,
                ..HoldRecord::new(BootId(1), Epoch(1), &service)
            };

            let (now, unit) = (Millis::secs(1), service.units[0].clone());
            let holder = Holder::new(BootId(1), NodeRecord { instances: vec![record] }, now);
            let mut node =
                Node { holder, now, unit, is_unit_active: true, fails: |_| false, actions: vec![] };
            node.run_for(Millis::secs(1));

            let holder = Holder::new(BootId(1), node.holder.node_record(), node.now);
            Node { holder, fails, actions: vec![], ..node }
        }

        /// Returns the report of each round.
        fn run_for(&mut self, time: Millis) -> Vec<Holding> {
            (0..time.0 / 100).map(|_| self.run_round()).collect()
        }

        fn run_round(&mut self) -> Holding {
            self.now.0 += 100;
            let mut reading = UnitReading::inactive(&self.unit);
            if self.is_unit_active {
                (reading.activity, reading.in_use) = (Activity::Active, Some(self.unit.clone()));
            }
            let units = [(self.unit.clone(), Observation { at: self.now, presence: reading.into() })].into();

            let decision = self.holder.decide(&Round {
                now: self.now,
                instructions: Instructions::default(),
                inspection: &Inspection { units, ..Inspection::default() },
                lacks: &BTreeMap::new(),
            });

            for (task, action) in decision.actions {
                let result = match (self.fails)(&action) {
                    true => Err(ActionError::Node("no space left".to_owned())),
                    false => Ok(Outcome::Done),
                };
                self.holder.finish(task, result, self.now);
                self.is_unit_active |= matches!(action, Action::Start(_));
                self.actions.push(action);
            }
            decision.status.holding.unwrap()
        }
    }

    #[test]
    fn a_running_service_gets_only_a_warning_until_the_files_can_be_written() {
        for (supervision, fails) in
            [Some(LIMITS), None].into_iter().flat_map(|it| FAILING_ACTIONS.map(|fails| (it, fails)))
        {
            let mut node = Node::new(supervision, fails);

            for report in node.run_for(Millis::secs(120)) {
                assert_eq!(report.state, ServiceState::Running);
            }
            let warning = "cannot renew the service's unit files and permits: no space left";
            assert_eq!(node.run_round().warnings, [warning]);
            assert!(!node.actions.iter().any(|it| matches!(it, Action::Start(_) | Action::Stop(_))));
            assert!(node.actions.iter().filter(|it| fails(it)).count() < 20, "the attempts have no pause");

            node.fails = |_| false;
            node.run_for(Millis::secs(11));
            assert!(node.run_round().warnings.is_empty());
        }
    }

    #[test]
    fn a_crash_is_still_answered_by_a_restart() {
        for fails in FAILING_ACTIONS {
            let mut node = Node::new(Some(LIMITS), fails);
            node.run_for(Millis::secs(30));

            node.is_unit_active = false;
            let reports = node.run_for(Millis::secs(5));

            assert!(reports.iter().any(|it| matches!(it.state, ServiceState::Restarting { .. })));
            assert!(node.is_unit_active);
            assert_eq!(node.run_round().state, ServiceState::Running);
        }
    }
}
