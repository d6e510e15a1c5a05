//! The judge of the mode `sites`. It sees the machines, the client, the operator's orders and the status, and never a drawn fault.
//! So nothing is excused but by the state of a machine. Each service of a site has its own judge.
//!
//! | rule | |
//! | --- | --- |
//! | `sharing` | no volume and no address is in use on two machines by our action |
//! | `writes` | no acknowledged write is lost |
//! | `power-off` | a machine loses power only by order, or if it could not be asked to stop, or could not stop |
//! | `neighbours` | and not while it serves another service that has no such grounds (R11) |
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
use policies::{Policy, Power};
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
    has_neighbours: bool,
}

/// One for each service.
pub(super) struct Judges(Vec<Judge>);

/// A machine may lose its power, or be reset, on the grounds of any one service.
const RULES_OF_MACHINES: [&str; 2] = ["power-off", "reset"];

impl Judges {
    pub(super) fn new(site: &Site, policy: &Policy, services: usize) -> Judges {
        Judges((0..services).map(|_| Judge::new(site.clone(), policy.clone(), services > 1)).collect())
    }

    /// From now on each client must be served whatever the spares are like, because the status has said `PROTECTED`.
    pub(super) fn take_promise(&mut self) {
        self.0.iter_mut().for_each(|it| it.is_promised = true);
    }

    pub(super) fn see(&mut self, observations: &[Observation]) -> Vec<Finding> {
        let by_service =
            Vec::from_iter(self.0.iter_mut().zip(observations).map(|(judge, now)| judge.see(now)));
        let is_found_by_all = |rule: &&str| by_service.iter().all(|it| it.iter().any(|it| it.rule == *rule));
        let upheld = Vec::from_iter(RULES_OF_MACHINES.into_iter().filter(is_found_by_all));

        let mut findings = vec![];
        for (service, (found, now)) in by_service.into_iter().zip(observations).enumerate() {
            let loses_server =
                now.answer.is_some_and(|it| now.machines[it.machine].command == Some(Power::Off));
            for mut finding in found {
                if observations.len() > 1 {
                    finding.what = format!("service {service}: {}", finding.what);
                }

                if !RULES_OF_MACHINES.contains(&finding.rule) || upheld.contains(&finding.rule) {
                    findings.push(finding);
                } else if finding.rule == "power-off" && loses_server {
                    findings.push(Finding { rule: "neighbours", ..finding });
                }
            }
        }
        findings
    }

    /// True if watching on would show nothing new, unless another fault comes.
    pub(super) fn are_settled(&self, observations: &[Observation]) -> bool {
        self.0.iter().zip(observations).all(|(judge, now)| judge.is_settled(now))
    }
}

struct Judge {
    site: Site,
    policy: Policy,
    history: History,
    is_promised: bool,
    has_neighbours: bool,
    sharing: sharing::SharingRule,
    writes: writes::WritesRule,
    power_off: power_off::PowerOffRule,
    service: service::ServiceRule,
    status: status::StatusRule,
    /// The rules that the present outage has broken already.
    reported: BTreeSet<&'static str>,
}

impl Judge {
    fn new(site: Site, policy: Policy, has_neighbours: bool) -> Judge {
        Judge {
            history: History::new(site.machines.len()),
            power_off: power_off::PowerOffRule::new(site.nodes()),
            site,
            policy,
            is_promised: false,
            has_neighbours,
            sharing: Default::default(),
            writes: Default::default(),
            service: Default::default(),
            status: Default::default(),
            reported: BTreeSet::new(),
        }
    }

    fn see(&mut self, now: &Observation) -> Vec<Finding> {
        self.history.add(now);
        let evidence = Evidence {
            site: &self.site,
            policy: &self.policy,
            now,
            history: &self.history,
            is_promised: self.is_promised,
            has_neighbours: self.has_neighbours,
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

    fn is_settled(&self, now: &Observation) -> bool {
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
