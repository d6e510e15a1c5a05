//! Returns a service to its home, once that has been fit for it for the policy's time (`state/instance/home.rs`).

use crate::model::{Command, StartMethod, Step, Subject, Verdict, Waiting};
use crate::planner::{PlanContext, PlanOutput};
use crate::rules::placement::{PlacementRequest, choose};
use crate::state::{InstanceRecord, NodeRecord};
use vocabulary::{NodeId, ServiceState};

impl PlanContext<'_> {
    /// Plans for an instance that has no reason to leave `from`.
    pub(in crate::planner) fn plan_return(
        &self,
        record: &InstanceRecord,
        from: &NodeRecord,
        output: &mut PlanOutput,
    ) {
        let Some((home, after)) = record.may_return_to().zip(self.state.return_after(record)) else { return };
        if !self.state.can_release(record) || record.pause.is_some() {
            return;
        }

        let name = &record.instance.name;
        let unfit =
            self.check_may_leave(record, from).and_then(|()| self.check_home(record, from, home)).err();
        if unfit.is_none() {
            output.fit_homes.insert(name.clone());
        }

        let has_lasted =
            self.leader_state.home_fit_since.get(name).is_some_and(|at| self.now.since(*at) >= after);
        let next_window = self.state.next_return_window(record, self.wall);
        if unfit.is_none() && has_lasted && next_window.is_none() {
            return output.propose(self.leader, Step::ReturnHome { instance: name.clone() });
        }

        let reason = Waiting::ReturnsHome { home: home.clone(), after, from: next_window, unfit };
        output.wait(Subject::Instance(name.clone()), reason);
    }

    /// A return that has not begun lasts only while it could be ordered. Otherwise it would stand in the way of a failover.
    pub(in crate::planner) fn check_return_stands(
        &self,
        record: &InstanceRecord,
        from: &NodeRecord,
    ) -> Result<(), String> {
        let home = record.away_from().ok_or("it has no other home")?;
        if self.state.next_return_window(record, self.wall).is_some() {
            return Err("the hours of services.return_during are over".to_owned());
        }

        self.check_may_leave(record, from)?;
        self.check_home(record, from, home)
    }

    /// True if this round cancels the return of an instance of the node. That one can begin a failover only in the next round, and the
    /// instances after it in the start order must not take its place meanwhile.
    pub(in crate::planner) fn cancels_return_from(&self, node: &NodeId, output: &PlanOutput) -> bool {
        output.commands.iter().any(|command| {
            matches!(command, Command::Lead { step: Step::CancelReturn { instance, .. }, .. }
                if self.state.resident(node, Some(instance)).is_some())
        })
    }

    /// Only a service that runs is moved for no need, and only while the cluster may act by itself.
    fn check_may_leave(&self, record: &InstanceRecord, from: &NodeRecord) -> Result<(), String> {
        let is_automatic =
            self.state.policy_of(record).is_some_and(|it| it.policy.acting.is_automatic_at(self.wall));
        let runs = from.verdict == Verdict::Healthy
            && from.fence_order.is_none()
            && from.is_reporting()
            && from.holding_of(record).is_some_and(|it| it.state == ServiceState::Running);

        let obstacles = [
            (!self.state.armed.armed, "the cluster is disarmed"),
            (!is_automatic, "the policy does not act by itself"),
            (from.maintenance.is_some(), "its present node is in maintenance"),
            (!runs, "the service is not seen running"),
            (self.state.replica_obstacle(record).is_some(), "its DRBD copies are not in sync"),
        ];
        obstacles.into_iter().find(|(holds, _)| *holds).map_or(Ok(()), |(_, why)| Err(why.to_owned()))
    }

    /// The home must run, fit like any spare, and have no known risk.
    fn check_home(&self, record: &InstanceRecord, from: &NodeRecord, home: &NodeId) -> Result<(), String> {
        let candidate = self.candidates().iter().find(|it| it.record.node.name == *home);
        let (Some(candidate), Some(policy)) = (candidate, self.state.policy_of(record)) else {
            let state = self.state.nodes.get(home).map(|it| it.state.to_string());
            return Err(format!("{home} is {}", state.as_deref().unwrap_or("no node")));
        };

        let request = PlacementRequest::new(&record.instance, &policy.policy.spares, from, false);
        let choice =
            choose(self.state, std::slice::from_ref(candidate), &request).map_err(|mut misfits| {
                misfits
                    .pop()
                    .map_or_else(|| format!("{home} is of another pair"), |(_, why)| format!("{home}: {why}"))
            })?;

        match choice.risk {
            Some(risk) => Err(format!("{home}: {risk}")),
            None if choice.start != StartMethod::Warm => Err(format!("{home} does not run")),
            None => Ok(()),
        }
    }
}
