//! Signs the assignments that a holder is given, and checks those that it returns.

use crate::security::seal::Seal;
use ha_agent::protocol::key::Key;
use policies::SignedAssignment;
use zeroize::Zeroizing;

/// The key for one node's assignments. Only members can derive it, and it changes with the node's agent key.
pub struct AssignmentKey(Zeroizing<[u8; blake3::KEY_LEN]>);

impl AssignmentKey {
    pub fn new(seal: &Seal, agent_key: &Key) -> AssignmentKey {
        let mut hasher = blake3::Hasher::new_derive_key("ha-supervisor assignments version 1");
        hasher.update(seal.watermark_key().to_hex().as_bytes());
        hasher.update(agent_key.to_hex().as_bytes());
        AssignmentKey(Zeroizing::new(hasher.finalize().into()))
    }

    pub(super) fn sign(&self, assignment: &mut SignedAssignment) {
        assignment.signature = self.signature(assignment).to_hex().to_string();
    }

    pub(super) fn has_signed(&self, assignment: &SignedAssignment) -> bool {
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
        AssignmentKey::new(&Seal::new(&[cluster; 32], "lab").unwrap(), &Key::new([node; 32]))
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
}
