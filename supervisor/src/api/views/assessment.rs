//! The cluster at one log index, with its coverage and its problems.
//!
//! The status, the metrics, the console, the notices and the coverage gate all read it, so they agree and share the work. Each part is
//! computed when it is first read.

use ha_api::types::MemberLine;
use policies::query::coverage_loss::coverage_losses_from;
use policies::query::problems::{MemberFacts, MemberFault, Problem, problems};
use policies::{ClusterState, Coverage, CoverageLoss, Proposal, View};
use std::sync::{Arc, OnceLock};

pub(crate) struct Assessment {
    pub(crate) state: ClusterState,
    pub(crate) view: Arc<View>,
    pub(crate) members: Vec<MemberLine>,
    pub(crate) member_facts: MemberFacts,
    coverage: OnceLock<Coverage>,
    coverage_with_power_needs: OnceLock<Coverage>,
    problems_with_coverage: OnceLock<Vec<Problem>>,
    problems_of_follower: OnceLock<Vec<Problem>>,
}

impl Assessment {
    pub(crate) fn new(
        state: ClusterState,
        view: Arc<View>,
        members: Vec<MemberLine>,
        faults: Vec<MemberFault>,
    ) -> Assessment {
        Assessment {
            state,
            view,
            member_facts: MemberLine::with_faults(&members, faults),
            members,
            coverage: OnceLock::new(),
            coverage_with_power_needs: OnceLock::new(),
            problems_with_coverage: OnceLock::new(),
            problems_of_follower: OnceLock::new(),
        }
    }

    /// Leaves out `needs_power_off`. On a follower this is an estimate, because it does not know which spares are off.
    pub(crate) fn coverage(&self) -> &Coverage {
        self.coverage.get_or_init(|| Coverage::without_power_needs(&self.state, &self.view))
    }

    pub(crate) fn coverage_with_power_needs(&self) -> &Coverage {
        self.coverage_with_power_needs.get_or_init(|| Coverage::of(&self.state, &self.view))
    }

    pub(crate) fn coverage_if_leader(&self) -> Option<&Coverage> {
        self.view.leads.map(|_| self.coverage())
    }

    /// Most severe first. A follower leaves out those that come from the coverage.
    pub(crate) fn problems(&self) -> &[Problem] {
        match self.view.leads {
            Some(_) => self.problems_with_coverage(),
            None => self.problems_of_follower.get_or_init(|| self.find_problems(&Coverage::default())),
        }
    }

    /// The problems for the console, which shows a follower's estimate of the coverage too.
    pub(crate) fn problems_with_coverage(&self) -> &[Problem] {
        self.problems_with_coverage.get_or_init(|| self.find_problems(self.coverage()))
    }

    /// The coverage that an order would remove.
    pub(crate) fn coverage_losses(&self, proposal: &Proposal) -> Vec<CoverageLoss> {
        coverage_losses_from(&self.state, &self.view, self.coverage.get(), proposal)
    }

    fn find_problems(&self, coverage: &Coverage) -> Vec<Problem> {
        problems(&self.state, &self.view, coverage, &self.member_facts)
    }
}
