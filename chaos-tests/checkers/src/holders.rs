//! **One holder for each address and each mount.** No two nodes with power have one address, or one volume mounted, unless the switch
//! or the storage keeps all but one of them from it. A holder that is paused or dead still has its parts. A mount that was cut off never
//! reaches its volume again once another node has mounted that. (R3, R9; `docs/services.md`.)

use super::{CheckContext, Checker, Fact, HeldResource};
use policies::{NodeId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(super) struct HoldersChecker {
    /// Mounts whose volume another node has mounted since.
    outdated: BTreeSet<(NodeId, VolumeId)>,
}

impl Checker for HoldersChecker {
    fn name(&self) -> &'static str {
        "holders"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        if context.entry(fact).is_some() && context.state.nodes.values().any(|it| it.leftovers.is_some()) {
            context.sometimes("a node may have a part that its instance has lost");
        }
        let (Fact::Has { .. } | Fact::Power { .. } | Fact::Port { .. } | Fact::Session { .. }) = fact else {
            return Ok(());
        };
        let truth = &context.truth;
        let mut holders = BTreeMap::new();
        for (node, part) in truth.parts.iter().filter(|(node, part)| truth.reaches(node, part)) {
            if let Some(other) = holders.insert(part, node) {
                return Err(format!("{other} and {node} both have {part}"));
            }
        }
        self.outdated.retain(|(node, volume)| truth.has(node, HeldResource::Mount(volume.clone())));
        if let Fact::Has { node, part: part @ HeldResource::Mount(volume), has: true } = fact {
            let others = truth.parts.iter().filter(|(other, same)| other != node && same == part);
            self.outdated.extend(others.map(|(other, _)| (other.clone(), volume.clone())));
        }
        match self
            .outdated
            .iter()
            .find(|(node, volume)| truth.reaches(node, &HeldResource::Mount(volume.clone())))
        {
            Some((node, volume)) => Err(format!("the old mount of {node} reaches {volume} again")),
            None => Ok(()),
        }
    }
}
