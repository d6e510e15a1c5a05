//! Members that run on nodes or inside instances: where that is allowed, and which member goes down with which node.
//!
//! `quorum.rs` decides when such a node may be stopped.

use crate::apply::{instance_key, node_key};
use crate::model::Rejected;
use crate::state::ClusterState;
use std::collections::BTreeMap;

impl ClusterState {
    /// Validates where members run. Checks all instances, not only changed ones, because a provider may have become a boot service.
    pub(in crate::apply) fn check_members(&self) -> Result<(), Rejected> {
        let mut nodes = BTreeMap::new();
        for (name, record) in &self.nodes {
            let Some(member) = record.node.member else { continue };
            let why = match (nodes.insert(member, name), self.any_resident(name).map(|it| &it.instance)) {
                (Some(other), _) => format!(
                    "member {} already runs on {other}; remove `member` from one of the two",
                    member.0
                ),
                (None, Some(instance)) if instance.replaces_system() => format!(
                    "{} brings a system or a member of its own, so member {} could not stay; remove `member`",
                    instance.name, member.0
                ),
                (None, _) if record.node.standby.is_some() => {
                    "a `standby` image has no member; remove `member` or `standby`".to_owned()
                }
                (None, _) => continue,
            };
            return Err(Rejected::BadValue { what: node_key(name), why });
        }
        let mut homes = BTreeMap::new();
        for (name, record) in &self.instances {
            let Some(member) = record.instance.member else { continue };
            let bad = |why| Err(Rejected::BadValue { what: instance_key(name), why });
            if let Some(node) = nodes.get(&member) {
                return bad(format!(
                    "member {} already runs on {node}; remove `member` from one of the two",
                    member.0
                ));
            }
            if let Some(other) = homes.insert(member, name) {
                return bad(format!(
                    "member {} already runs inside {other}; remove `member` from one of the two",
                    member.0
                ));
            }
            if record.instance.volumes.is_empty() {
                return bad(format!(
                    "it has no volume, so the data of member {} would stay behind in a failover; \
                     add the volume that holds the member's directory",
                    member.0
                ));
            }
            let source = record.instance.boot.as_ref().and_then(|boot| self.providers.get(&boot.provider));
            if let Some(source) = source.filter(|source| source.kind.boot_service().is_some()) {
                return bad(format!(
                    "it boots from {}, which the members serve, so after a power cut it and member {} would wait for \
                     each other; let it boot from its volume, or run the member elsewhere",
                    source.name, member.0
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::apply::inventory::documents::tests::described;

    #[test]
    fn two_members_in_one_instance_are_refused_with_the_reason() {
        let text =
            "node = [{ name = \"n1\" }]\ninstance = [{ name = \"a\", node = \"n1\", member = [1, 2] }]";
        let rejection = described(text).unwrap_err();
        assert!(rejection.contains("two members in one instance or node would fail together"), "{rejection}");
    }
}
