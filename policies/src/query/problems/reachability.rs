//! Problems that the network shows: an address that another machine claims, and a spare that does not reach a running service.

use super::instances::about;
use super::{Advice, Problem, ProblemCode, ProblemContext, ProblemSubject, Severity};
use crate::state::InstanceRecord;
use crate::state::holders::reachability::{ClientView, Reachability};
use core::net::IpAddr;
use std::collections::BTreeMap;
use vocabulary::Mac;

impl ProblemContext<'_> {
    pub(super) fn of_addresses(&self, all: &mut Vec<Problem>) {
        // A dead port has one problem, however many addresses are asked through it.
        let mut worst: BTreeMap<ProblemSubject, Problem> = BTreeMap::new();

        for record in self.state.instances.values().filter(|it| !it.instance.addresses.is_empty()) {
            all.extend(self.state.claimed_addresses(record).into_iter().map(|it| claimed(record, it)));

            for problem in self.state.client_views(record).filter_map(|it| self.unreached(record, &it)) {
                if worst.get(&problem.subject).is_none_or(|it| it.severity < problem.severity) {
                    worst.insert(problem.subject.clone(), problem);
                }
            }
        }
        all.extend(worst.into_values());
    }

    fn unreached(&self, record: &InstanceRecord, view: &ClientView) -> Option<Problem> {
        let (host, spare) = (self.state.nodes.get(&record.node)?, self.state.nodes.get(view.spare)?);

        // A fault that the node has found itself explains what the spares see.
        if self.is_in_failover(record) || record.has_faults_on(host) {
            return None;
        }

        let problem = describe(record, view, self.state.reachability(record, view)?)?;
        let is_planned = host.maintenance.is_some() || spare.maintenance.is_some();
        Some(if is_planned { Problem { severity: Severity::Info, ..problem } } else { problem })
    }
}

fn claimed(record: &InstanceRecord, (address, mac): (IpAddr, Mac)) -> Problem {
    let text = format!("another machine, {mac}, claims its address {address}, and gets some of its clients");
    let next = format!("find {mac} in the switch's table, and remove {address} from that machine");
    about(record, ProblemCode::AddressClaimed, Severity::Critical, text).next(Advice::manual(next))
}

fn describe(record: &InstanceRecord, view: &ClientView, reachability: Reachability) -> Option<Problem> {
    let (name, host, spare, address) = (&record.instance.name, &record.node, view.spare, view.ip());
    let problem = |severity, text, next: String| {
        about(record, ProblemCode::ServiceUnreachable, severity, text).next(Advice::manual(next))
    };

    match reachability {
        Reachability::Served | Reachability::Untested => None,
        Reachability::Lost => Some(problem(
            Severity::Warning,
            format!(
                "{spare} no longer reaches it at {address}, but reaches other machines there: {}",
                view.why()
            ),
            format!(
                "check the firewalls and switch ports of {host} and {spare}; if that is intended: hactl instance accept {name} --spare {spare} --reason TEXT"
            ),
        )),
        Reachability::Undecided => Some(problem(
            Severity::Critical,
            format!(
                "{spare} does not reach it at {address}, and neither {host} nor {spare} reaches another machine there, so \
                 nothing is moved"
            ),
            format!(
                "check the switch ports of {host} and {spare}; give the address a `gateway`, so that the cluster can tell"
            ),
        )),
        Reachability::SpareCutOff | Reachability::SpareMissesRouter(_) => {
            let text = reachability.fault_of_spare(view)?;
            let subject = ProblemSubject::Node(spare.clone());
            let next = format!("check {spare}'s cable, and the VLAN of its switch port");
            Some(
                Problem::new(ProblemCode::SpareCutOff, Severity::Warning, subject, text)
                    .next(Advice::manual(next)),
            )
        }
    }
}
