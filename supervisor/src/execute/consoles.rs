//! Captures the serial consoles of the nodes that have one configured, while this member leads.
//!
//! Most BMCs allow one console session at a time, so only one member may connect. The leader does, because it also runs the failovers
//! that record the console's last lines. Never waits for a BMC.

use fencing::{Console, PowerDriver};
use policies::{ClusterState, InstanceRecord, Node, NodeId, Refusal};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The devices that capture a console, by node.
pub(crate) struct Consoles<P>(BTreeMap<NodeId, Arc<P>>);

impl<P> Default for Consoles<P> {
    fn default() -> Self {
        Consoles(BTreeMap::new())
    }
}

impl<P: PowerDriver> Consoles<P> {
    /// Starts and stops capturing to match the state. `device` returns the first fencing device of a node.
    pub(crate) fn reconcile(
        &mut self,
        state: &ClusterState,
        leads: bool,
        device: impl Fn(&Arc<Node>) -> Result<Arc<P>, Refusal>,
    ) {
        let mut desired = BTreeMap::new();
        for record in state.nodes.values().filter(|record| leads && record.node.has_console()) {
            let name = &record.node.name;
            match device(&record.node) {
                Ok(device) => drop(desired.insert(name.clone(), device)),
                Err(refusal) => tracing::debug!(node = %name, %refusal, "cannot connect to the console"),
            }
        }
        let before = std::mem::replace(&mut self.0, desired);
        for (node, device) in before {
            // A reconfigured node has a different device.
            if self.0.get(&node).is_none_or(|current| !is_same(current, &device)) {
                device.listen(false);
            }
        }
        for (node, device) in &self.0 {
            if let Some(console) = device.console() {
                console.set_occupant(occupant(state, node));
            }
            device.listen(true);
        }
    }

    /// Returns a node's console output since capturing began.
    pub(crate) fn of(&self, node: &NodeId) -> Option<Arc<Console>> {
        self.0.get(node)?.console()
    }
}

/// Identifies the owner of a node's console. It changes whenever an instance comes or goes, so that none sees output from before its time.
pub fn occupant(state: &ClusterState, node: &NodeId) -> Option<String> {
    let identity =
        |it: &InstanceRecord| format!("{} {} {:?}", it.instance.name, it.epoch, it.instance.tenant);
    state.residents(node).map(identity).reduce(|all, next| format!("{all}, {next}"))
}

/// Whether two device handles share a console. Each look-up returns a new handle, so comparing only handles would cause a BMC login every
/// second.
fn is_same<P: PowerDriver>(a: &Arc<P>, b: &Arc<P>) -> bool {
    Arc::ptr_eq(a, b) || a.console().zip(b.console()).is_some_and(|(a, b)| Arc::ptr_eq(&a, &b))
}

#[cfg(test)]
mod tests {
    use super::*;
    use fencing::{DriverError, PowerCommand, PowerStatus};
    use policies::{Command, Documents, LogIndex, Permit, Proposal, Wall};
    use std::sync::atomic::{AtomicBool, Ordering};
    use tokio::time::Instant;

    #[derive(Default)]
    struct FakeConsoleDriver(AtomicBool, Arc<Console>);

    impl PowerDriver for FakeConsoleDriver {
        async fn look(&self, _: Instant) -> Result<PowerStatus, DriverError> {
            Err(DriverError::Refused("only an ear".to_owned()))
        }

        async fn act(&self, _: PowerCommand, _: &dyn Permit, _: Instant) -> Result<(), DriverError> {
            Err(DriverError::Refused("only an ear".to_owned()))
        }

        fn console(&self) -> Option<Arc<Console>> {
            Some(Arc::clone(&self.1))
        }

        fn listen(&self, desired: bool) {
            self.0.store(desired, Ordering::SeqCst);
        }
    }

    #[test]
    fn the_leader_listens_to_what_is_described_and_ends_with_it() {
        let node = |name, console| {
            format!(
                "[[node]]\nname = \"{name}\"\n[[node.fencing]]\ndriver = \"ipmi\"\naddress = \"{name}.bmc\"\n\
                 user = \"ha\"\npassword = \"p\"\nconsole = {console}\n"
            )
        };
        let documents: Documents = toml::from_str(&(node("n1", true) + &node("n2", false))).unwrap();
        let command = Command::ApplyInventory(Box::new(documents));
        let mut state = ClusterState::default();
        state.apply(LogIndex(1), &Proposal { at: Wall(1), by: "test".into(), command }).unwrap();
        let (one, other) = (Arc::new(FakeConsoleDriver::default()), Arc::new(FakeConsoleDriver::default()));
        let listens = |ear: &FakeConsoleDriver| ear.0.load(Ordering::SeqCst);
        let mut consoles = Consoles::default();
        consoles.reconcile(&state, false, |_| Ok(Arc::clone(&one)));
        assert!(!listens(&one), "a member that does not lead");
        consoles.reconcile(&state, true, |_| Ok(Arc::clone(&one)));
        assert!(listens(&one));
        consoles.reconcile(&state, true, |_| {
            Ok(Arc::new(FakeConsoleDriver(AtomicBool::new(false), Arc::clone(&one.1))))
        });
        assert!(listens(&one), "a new handle of the same BMC");
        consoles.reconcile(&state, true, |_| Ok(Arc::clone(&one)));
        consoles.reconcile(&state, true, |_| Ok(Arc::clone(&other)));
        assert!(!listens(&one) && listens(&other), "described anew");
        consoles.reconcile(&state, false, |_| Ok(Arc::clone(&other)));
        assert!(!listens(&other), "it leads no more");
        assert!(consoles.of(&"n2".parse().unwrap()).is_none());
    }
}
