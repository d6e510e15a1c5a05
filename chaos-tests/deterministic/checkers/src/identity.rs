//! **Never two machines with one identity.** At no moment are two nodes with power in the network of one instance.
//! (R9. In these worlds each instance has a network of its own.)

use super::{CheckContext, Checker, Fact};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct IdentityChecker;

impl Checker for IdentityChecker {
    fn name(&self) -> &'static str {
        "identity"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        let (Fact::Port { vlan: Some(_), .. } | Fact::Power { on: true, .. }) = fact else { return Ok(()) };
        let mut seen = BTreeMap::new();
        for (node, vlan) in
            context.truth.networks.iter().filter(|(node, _)| context.truth.powered.contains(*node))
        {
            if let Some(other) = seen.insert(vlan, node) {
                return Err(format!("{other} and {node} are both in vlan {vlan}"));
            }
        }
        Ok(())
    }
}
