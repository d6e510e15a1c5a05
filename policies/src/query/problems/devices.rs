//! Faults for which placement rejects a spare before the node's fence check, which may be minutes old, has found anything.

use super::{Advice, Problem, ProblemCode, ProblemContext, ProblemSubject, Severity};
use crate::engine::view::NodeView;
use crate::state::{NodeRecord, NodeState};
use std::collections::BTreeMap;
use vocabulary::{Check, Finding, SwitchPort};

type FaultyPorts<'a> = BTreeMap<&'a SwitchPort, &'a Finding>;

impl ProblemContext<'_> {
    pub(super) fn faulty_ports(&self) -> FaultyPorts<'_> {
        let mut ports = FaultyPorts::new();
        for result in self.view.troubles() {
            if let (Check::Port(port), Finding::Absent(_) | Finding::Faulty(_)) =
                (&*result.check, &result.finding)
            {
                ports.insert(port, &result.finding);
            }
        }
        ports
    }
}

pub(super) fn device_problem(
    record: &NodeRecord,
    view: Option<&NodeView>,
    ports: &FaultyPorts,
) -> Option<Problem> {
    if !matches!(record.state, NodeState::Spare | NodeState::Active { .. }) {
        return None;
    }
    view.and_then(|view| silent_bmc(record, view)).or_else(|| faulty_port(record, ports))
}

fn silent_bmc(record: &NodeRecord, view: &NodeView) -> Option<Problem> {
    let name = &record.node.name;
    let is_silent = matches!(view.power, Some((None, _)));
    let is_explained = view.fence.as_ref().is_some_and(|fence| fence.findings().next().is_some());

    (is_silent && !is_explained).then(|| {
        let text = format!("its {} does not answer", record.node.power_device());
        device_fault(record, text, format!("hactl node check {name}"))
    })
}

fn faulty_port(record: &NodeRecord, ports: &FaultyPorts) -> Option<Problem> {
    let (port, finding) = record.node.ports.iter().find_map(|port| ports.get_key_value(port))?;
    let next = format!("hactl provider check {}", port.provider);
    Some(device_fault(record, format!("port {}: {finding}", port.port), next))
}

fn device_fault(record: &NodeRecord, text: String, next: String) -> Problem {
    let subject = ProblemSubject::Node(record.node.name.clone());
    Problem::new(ProblemCode::DeviceFault, Severity::Warning, subject, text).next(Advice::manual(next))
}
