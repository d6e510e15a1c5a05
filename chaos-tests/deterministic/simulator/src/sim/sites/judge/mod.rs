//! The judge of the mode `sites`. It sees the machines, the client, the operator's orders and the status, and never a drawn fault.
//! So nothing is excused but by the state of a machine.
//!
//! | rule | |
//! | --- | --- |
//! | `sharing` | no volume and no address is in use on two machines by our action |
//! | `writes` | no acknowledged write is lost |
//! | `power-off` | a machine loses power only by order, or if it could not be asked to stop, or could not stop |
//! | `reset` | a watchdog resets only a machine that hangs or cannot let go |
//! | `service` | the client is served in time while some node could serve |
//! | `status` | an outage is critical |

mod history;
mod known;
mod observation;
mod power_off;
mod reset;
mod service;
mod sharing;
mod status;
mod writes;

pub use known::KNOWN_PREFIX;
pub(super) use observation::{Answer, Defect, MachineState, Observation, Orders, Standing, Status};

use super::draw::Site;
use history::History;
use policies::Policy;
use std::collections::BTreeSet;

/// Between two observations, in ms.
pub(in crate::sim) const TICK: u64 = 100;
/// How long the manual lets a node take to return from an outage that it shared, in ms.
const RETURN_TIME: u64 = 30_000;

#[derive(Debug)]
pub(super) struct Finding {
    pub(super) rule: &'static str,
    pub(super) what: String,
    /// Set if it is a known limit of the product.
    pub(super) known: Option<&'static str>,
}

/// All that a rule may look at.
#[derive(Clone, Copy)]
struct Evidence<'a> {
    site: &'a Site,
    policy: &'a Policy,
    now: &'a Observation,
    history: &'a History,
    /// The active node was made to hang because the status said `PROTECTED`.
    is_promised: bool,
}

pub(super) struct Judge {
    site: Site,
    policy: Policy,
    history: History,
    is_promised: bool,
    sharing: sharing::SharingRule,
    writes: writes::WritesRule,
    power_off: power_off::PowerOffRule,
    service: service::ServiceRule,
    status: status::StatusRule,
    /// The rules that the present outage has broken already.
    reported: BTreeSet<&'static str>,
}

impl Judge {
    pub(super) fn new(site: Site, policy: Policy) -> Judge {
        Judge {
            history: History::new(site.machines.len()),
            power_off: power_off::PowerOffRule::new(site.nodes()),
            site,
            policy,
            is_promised: false,
            sharing: Default::default(),
            writes: Default::default(),
            service: Default::default(),
            status: Default::default(),
            reported: BTreeSet::new(),
        }
    }

    /// From now on the client must be served whatever the spares are like, because the status has said `PROTECTED`.
    pub(super) fn take_promise(&mut self) {
        self.is_promised = true;
    }

    pub(super) fn see(&mut self, now: &Observation) -> Vec<Finding> {
        self.history.add(now);
        let evidence = Evidence {
            site: &self.site,
            policy: &self.policy,
            now,
            history: &self.history,
            is_promised: self.is_promised,
        };

        let mut findings = vec![];
        let of_safety = [
            ("sharing", self.sharing.check(evidence)),
            ("writes", self.writes.check(now)),
            ("power-off", self.power_off.check(evidence)),
            ("reset", reset::check(evidence)),
        ];
        for (rule, result) in of_safety {
            findings.extend(result.err().map(|what| Finding { rule, what, known: None }));
        }

        if now.answer.is_some() {
            self.reported.clear();
        }
        for (rule, result) in
            [("service", self.service.check(evidence)), ("status", self.status.check(evidence))]
        {
            if let Err(what) = result
                && self.reported.insert(rule)
            {
                let what = format!("{what}; {}", evidence.recent_defects());
                findings.push(Finding { rule, what, known: known::limit_of_product(rule, evidence) });
            }
        }
        findings
    }

    /// True if watching on would show nothing new, unless another fault comes.
    pub(super) fn is_settled(&self, now: &Observation) -> bool {
        const SERVED_FOR: u64 = 2_000;
        const WATCHED_FOR: u64 = 20_000;

        match self.history.outage_began {
            None => now.at - self.history.served_since >= SERVED_FOR,
            Some(began) => {
                let expects_nothing = now.at - self.service.last_due().max(began) >= WATCHED_FOR;
                expects_nothing || self.reported.contains("service")
            }
        }
    }
}

impl Evidence<'_> {
    /// The defects of the present outage, for a finding's text.
    fn recent_defects(&self) -> String {
        let defects = self.history.of_outage().map(|(machine, defect, _)| format!("{defect:?} of {machine}"));
        format!(
            "the service belongs on machine {}; seen: [{}]",
            self.now.home,
            Vec::from_iter(defects).join(", ")
        )
    }
}
