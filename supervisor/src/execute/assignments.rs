//! Signs the assignments that a holder is given, and checks those that it returns.

use crate::security::seal::{Seal, Secret};
use agent_protocol::key::Key;
use policies::{HolderOrder, HolderStatus, NodeId, Sealed, SignedAssignment};
use zeroize::Zeroizing;

/// The key for one node's assignments. Only members can derive it, and it changes with the node's agent key.
///
/// It is derived from the sealing key that the agent key was sealed with. So a rotation leaves the holders' signatures valid, and a former
/// member cannot sign for a node that has joined since.
pub struct AssignmentKey(Zeroizing<[u8; blake3::KEY_LEN]>);

impl AssignmentKey {
    /// `None` if the agent key cannot be decrypted.
    pub fn of(seal: &Seal, node: &NodeId, agent_key: &Sealed) -> Option<AssignmentKey> {
        AssignmentKey::with_agent_key(seal, node, agent_key).map(|(key, _)| key)
    }

    /// Also returns the agent key, so that a request decrypts it only once.
    pub(crate) fn with_agent_key(
        seal: &Seal,
        node: &NodeId,
        agent_key: &Sealed,
    ) -> Option<(AssignmentKey, Key)> {
        let (text, sealed_with) = seal.open_with_key(Secret::AgentKey(node), agent_key).ok()?;
        let agent_key: Key = std::str::from_utf8(&text).ok()?.parse().ok()?;

        let mut hasher = blake3::Hasher::new_derive_key("ha-supervisor assignments version 1");
        hasher.update(sealed_with.watermarks.to_hex().as_bytes());
        hasher.update(agent_key.to_hex().as_bytes());
        Some((AssignmentKey(Zeroizing::new(hasher.finalize().into())), agent_key))
    }

    pub(super) fn sign_order(&self, order: &mut HolderOrder) {
        for assignment in order.assignments_mut() {
            assignment.signed.iter_mut().for_each(|it| self.sign(it));
        }
    }

    /// Removes the assignments that no member has signed for this node.
    pub(super) fn drop_unsigned(&self, status: &mut HolderStatus) {
        let signed = Vec::from_iter(status.signed_assignments().filter(|it| self.has_signed(it)).cloned());
        status.set_signed_assignments(signed);
    }

    fn sign(&self, assignment: &mut SignedAssignment) {
        assignment.signature = self.signature(assignment).to_hex().to_string();
    }

    fn has_signed(&self, assignment: &SignedAssignment) -> bool {
        // Hashes are compared in constant time.
        blake3::Hash::from_hex(&assignment.signature).is_ok_and(|it| it == self.signature(assignment))
    }

    /// Holders keep signatures across upgrades of the members, so this encoding must not change.
    fn signature(&self, assignment: &SignedAssignment) -> blake3::Hash {
        let SignedAssignment { instance, epoch, volumes, addresses, verified, signature: _ } = assignment;
        let mut hasher = blake3::Hasher::new_keyed(&self.0);
        let mut add = |name: &str, value: &str| {
            hasher.update(format!("{name} {} {value}\n", value.len()).as_bytes());
        };

        add("instance", instance.as_str());
        add("epoch", &epoch.0.to_string());
        add("verified", &verified.0.to_string());
        for volume in volumes {
            add("provider", volume.provider.as_str());
            add("volume", volume.volume.as_str());
        }
        for address in addresses {
            add("address", &address.to_string());
        }
        hasher.finalize()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use policies::{Epoch, LogIndex};

    fn key(cluster: u8, node: u8) -> AssignmentKey {
        let (seal, name) = (Seal::new(&[cluster; 32], "lab").unwrap(), "n1".parse().unwrap());
        let sealed = seal.seal(Secret::AgentKey(&name), Key::new([node; 32]).to_hex().as_bytes()).unwrap();
        AssignmentKey::of(&seal, &name, &sealed).unwrap()
    }

    #[test]
    fn a_rotation_changes_the_key_only_for_agent_keys_that_are_sealed_after_it() {
        let (dir, name) = (tempfile::tempdir().unwrap(), "n1".parse().unwrap());
        let path = dir.path().join("seal.key");
        std::fs::write(&path, "01".repeat(32)).unwrap();
        let seal = Seal::load(&path, "lab").unwrap();
        let sealed = || seal.seal(Secret::AgentKey(&name), Key::new([1; 32]).to_hex().as_bytes()).unwrap();
        let before = sealed();

        std::fs::write(&path, format!("{}\n{}", "01".repeat(32), "02".repeat(32))).unwrap();
        seal.reload(&path).unwrap();

        assert!(AssignmentKey::of(&seal, &name, &before).unwrap().0 == key(1, 1).0);
        assert!(AssignmentKey::of(&seal, &name, &sealed()).unwrap().0 != key(1, 1).0);
    }

    #[test]
    fn a_signature_holds_for_one_assignment_of_one_node() {
        let text = r#"{"instance": "db", "epoch": 3, "volumes": [{"provider": "nas", "volume": "a"}],
                       "addresses": ["192.0.2.50"], "verified": 7, "signature": ""}"#;
        let mut signed: SignedAssignment = serde_json::from_str(text).unwrap();
        assert!(!key(1, 1).has_signed(&signed));

        key(1, 1).sign(&mut signed);
        assert!(key(1, 1).has_signed(&signed));
        assert!(!key(1, 2).has_signed(&signed) && !key(2, 1).has_signed(&signed));

        for changed in [
            SignedAssignment { instance: "web".parse().unwrap(), ..signed.clone() },
            SignedAssignment { epoch: Epoch(4), ..signed.clone() },
            SignedAssignment { verified: LogIndex(8), ..signed.clone() },
            SignedAssignment { volumes: [].into(), ..signed.clone() },
            SignedAssignment { addresses: [[192, 0, 2, 51].into()].into(), ..signed.clone() },
        ] {
            assert!(!key(1, 1).has_signed(&changed), "{changed:?}");
        }
    }

    #[test]
    fn every_assignment_of_an_order_is_signed_and_every_one_of_a_report_is_checked() {
        let fixture = crate::fixture::shared();
        let mut status = fixture.all_running("n1");
        let mut order = fixture.state.holder_order(&"n1".parse().unwrap(), &status);
        key(1, 1).sign_order(&mut order);
        let signed = Vec::from_iter(order.assignments().filter_map(|it| it.signed.clone()));
        assert_eq!(signed.len(), 2);

        let changed = signed.iter().map(|it| SignedAssignment { epoch: Epoch(9), ..it.clone() });
        status.set_signed_assignments(changed.clone().chain(signed.clone()).chain(changed));
        key(1, 1).drop_unsigned(&mut status);
        assert!(status.signed_assignments().eq(&signed));
    }
}
