//! Faults of a node's hardware, of its BMC and of its switch ports.

use super::advice::acknowledge_hardware;
use super::{Advice, Problem, ProblemCode, ProblemContext, ProblemSubject, Severity};
use crate::engine::view::NodeView;
use crate::state::{NodeRecord, NodeState};
use std::collections::BTreeMap;
use vocabulary::{Check, Finding, HealthSeverity, SwitchPort};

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

/// It is critical only under an instance, and no alarm on a node that is being repaired.
pub(super) fn hardware_problem(record: &NodeRecord) -> Option<Problem> {
    let (name, fault) = (&record.node.name, record.open_hardware_fault()?);

    let is_active = matches!(record.state, NodeState::Active { .. });
    let severity = match fault.health.severity {
        _ if record.maintenance().is_some() => Severity::Info,
        HealthSeverity::Critical if is_active => Severity::Critical,
        HealthSeverity::Critical | HealthSeverity::Warning | HealthSeverity::Ok => Severity::Warning,
    };

    let text = format!("hardware {}", fault.health);
    let problem =
        Problem::new(ProblemCode::HardwareFault, severity, ProblemSubject::Node(name.clone()), text);
    Some(Problem { since: Some(fault.since), ..problem.next(acknowledge_hardware(name.clone())) })
}

/// A fault for which placement rejects a spare before the node's fence check, which may be minutes old, has found anything.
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
