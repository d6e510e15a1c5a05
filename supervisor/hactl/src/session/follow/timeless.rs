//! Strips ages and timestamps from responses, so that they can be compared.
//!
//! `--watch` prints again only after a change, and a growing age is not a change. Anything that an operator may have to act on is
//! preserved: a report that becomes too old does count as a change.

use crate::session::follow::progress::BEHIND_MAX;
use ha_api::types::{
    ClusterStatus, Explanation, FailoverDetail, InstanceDetail, MemberLine, MemberList, NodeDetail,
    PolicyDetail,
};
use policies::{MemberId, Millis, Observation, Wall};

/// A response that can be compared with a later one.
pub(crate) trait Timeless: Clone + PartialEq {
    /// Returns the response without ages and timestamps.
    #[must_use]
    fn without_times(self) -> Self {
        self
    }
}

impl Timeless for ClusterStatus {
    fn without_times(self) -> Self {
        let members =
            self.members.into_iter().map(|line| member_without_times(line, self.answered_by)).collect();
        ClusterStatus { now: Wall(0), members, ..self }
    }
}

impl Timeless for MemberList {
    fn without_times(self) -> Self {
        let members =
            self.members.into_iter().map(|line| member_without_times(line, self.answered_by)).collect();
        MemberList { members, ..self }
    }
}

fn member_without_times(line: MemberLine, answered_by: MemberId) -> MemberLine {
    MemberLine {
        report_age_ms: line.is_reachable_from(answered_by).then_some(0),
        behind: line.behind.map(|behind| if behind <= BEHIND_MAX { 0 } else { behind }),
        ..line
    }
}

impl Timeless for NodeDetail {
    fn without_times(mut self) -> Self {
        for observation in self.view.observations.values_mut() {
            match observation {
                Observation::Alive { write_stale, .. } => *write_stale = write_stale.map(|_| Millis(0)),
                Observation::Silent { lasting, .. } => *lasting = Millis(0),
                Observation::ReportedDown(_) => {}
            }
        }
        self.view.power = self.view.power.map(|(read, _)| (read, Millis(0)));
        NodeDetail { now: Wall(0), ..self }
    }
}

impl Timeless for InstanceDetail {
    fn without_times(self) -> Self {
        InstanceDetail { now: Wall(0), ..self }
    }
}

impl Timeless for FailoverDetail {
    fn without_times(self) -> Self {
        FailoverDetail { now: Wall(0), ..self }
    }
}

impl Timeless for PolicyDetail {
    fn without_times(self) -> Self {
        self
    }
}

impl Timeless for Explanation {
    /// Ages inside the text cannot be stripped, so they count as changes. Printing too often is better than missing a change.
    fn without_times(self) -> Self {
        Explanation { now: Wall(0), ..self }
    }
}

/// Implements `Timeless` for lists that contain no ages.
impl<T: Clone + PartialEq> Timeless for Vec<T> {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{mid_failover, name};
    use crate::render::tests::status_of;
    use policies::Verdict;

    #[test]
    fn the_passing_of_time_is_no_change() {
        let mut fixture = mid_failover();
        let (status, node) = (status_of(&fixture), fixture.facts().node(&name("n1")).unwrap());
        let mut later = status.clone();
        later.now = Wall(status.now.0 + 2000);
        later.members[1].report_age_ms = Some(900);
        later.members[3].behind = Some(1100);
        assert_ne!(status.clone().without_times(), later.clone().without_times(), "it learns");
        later.members[3].behind = status.members[3].behind;
        later.members[2].behind = Some(3);
        assert_eq!(status.clone().without_times(), later.clone().without_times());
        later.members[1].report_age_ms = Some(3001);
        assert_ne!(status.without_times(), later.without_times(), "its report is too old");

        let view = fixture.view.nodes.get_mut(&name("n1")).unwrap();
        for observation in view.observations.values_mut() {
            let Observation::Silent { lasting, .. } = observation else { panic!("{observation}") };
            lasting.0 += 2000;
        }
        view.power = view.power.map(|(read, age)| (read, Millis(age.0 + 2000)));
        let mut later = fixture.facts().node(&name("n1")).unwrap();
        assert_ne!(node, later);
        assert_eq!(node.clone().without_times(), later.clone().without_times());
        later.record.verdict = Verdict::Degraded;
        assert_ne!(node.without_times(), later.without_times());
    }
}
