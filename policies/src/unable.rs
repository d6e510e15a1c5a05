//! What policies want and providers cannot do: snapshots, backups, and a proof of isolation that would do without power.
//!
//! Why it exists: nothing fails for want of a snapshot, so nobody would notice before it is needed. Some of it a provider's
//! kind tells; the rest the leader has asked the providers. What it never does: take "not asked" for "cannot".

use crate::policy::After;
use crate::readiness::{Checked, isolated, likes};
use crate::state::ClusterState;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use vocabulary::{Check, Finding, InstanceId, PolicyId, Provider, ProviderKind};

/// A volume or port of which a policy wants more than its provider can do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unable {
    pub policy: PolicyId,
    /// The instance that it protects.
    pub instance: InstanceId,
    pub check: Check,
    /// Why that cannot be.
    pub why: String,
}

impl Unable {
    /// Of all instances. `checks`: what providers said beforehand; a member that does not lead knows none.
    pub fn all(state: &ClusterState, checks: &[Checked]) -> Vec<Unable> {
        let asked: BTreeMap<&Check, &Finding> =
            checks.iter().map(|checked| (&*checked.check, &checked.finding)).collect();
        let mut all = vec![];
        for (instance, record) in &state.instances {
            for check in likes(state, record) {
                let kind = state.providers.get(check.provider()).and_then(no_storage);
                let said = || asked.get(&check).filter(|it| ***it != Finding::Fine).map(ToString::to_string);
                if let Some(why) = kind.map(str::to_owned).or_else(said) {
                    let (policy, instance) = (record.policy.clone(), instance.clone());
                    all.push(Unable { policy, instance, check, why });
                }
            }
            let policy = state.policies.get(&record.policy);
            let relies = policy.is_some_and(|it| it.policy.fencing.isolation_alone != After::Never);
            let from = state.nodes.get(&record.node).filter(|_| relies);
            for check in from.into_iter().flat_map(|from| isolated(&record.instance, &from.node)) {
                if let Some(finding @ Finding::Unprovable(_)) = asked.get(&check) {
                    let (policy, instance) = (record.policy.clone(), instance.clone());
                    all.push(Unable { policy, instance, check, why: finding.to_string() });
                }
            }
        }
        all
    }
}

/// Why a provider of this kind can take no snapshots.
fn no_storage(provider: &Provider) -> Option<&'static str> {
    match &provider.kind {
        ProviderKind::Ovsdb { .. } | ProviderKind::Agent(_) => Some("a switch has no volumes"),
        ProviderKind::Boot { .. } => Some("the boot service has no volumes"),
        ProviderKind::Shared { .. } => Some("a shared provider takes no snapshots; use the storage's own"),
        ProviderKind::Rack { .. }
        | ProviderKind::Exec { .. }
        | ProviderKind::Iscsi { .. }
        | ProviderKind::Openstack { .. } => None,
    }
}

impl fmt::Display for Unable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Unable { policy, instance, check, why } = self;
        let is_isolation = matches!(check, Check::Volume(_) | Check::Port(_));
        let wants =
            if is_isolation { "sets fencing.isolation_alone, which cannot apply to" } else { "requires" };
        write!(f, "instance/{instance}: policy {policy} {wants} {check}: {why}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, Documents, Proposal};
    use crate::coverage::tests::{PROVIDER, instance, node};
    use vocabulary::{LogIndex, Millis, Wall};

    fn cluster() -> ClusterState {
        let volumes = "volumes = [{ provider = \"sw\", volume = \"v1\" }]";
        let text = [PROVIDER.to_owned(), node("n1", "r1"), instance("web", "n1", volumes)].concat();
        let documents: Documents = toml::from_str(&text).unwrap();
        let mut state = ClusterState::default();
        let command = Command::Describe(Box::new(documents));
        state.apply(LogIndex(1), &Proposal { at: Wall(0), by: "test".to_owned(), command }).unwrap();
        state
    }

    #[test]
    fn unprovable_isolation_is_told_where_a_policy_relies_on_it() {
        let mut state = cluster();
        let volume = state.instances.values().next().unwrap().instance.volumes[0].clone();
        let (check, finding) =
            (Check::Volume(volume).into(), Finding::Unprovable("no sessions shown".to_owned()));
        let checks = [Checked { check, finding, age: Millis(0), lasting: Millis(0) }];
        let told: Vec<String> = Unable::all(&state, &checks).iter().map(ToString::to_string).collect();
        let line = "instance/web: policy quick sets fencing.isolation_alone, which cannot apply to volume v1 at sw: \
                    isolation cannot be proven, so a failover needs a confirmed power-off: no sessions shown";
        assert_eq!(told, [line]);
        state.policies.values_mut().for_each(|record| record.policy.fencing.isolation_alone = After::Never);
        assert_eq!(Unable::all(&state, &checks), []);
    }

    #[test]
    fn what_storage_cannot_is_told_where_a_policy_wants_it() {
        let mut state = cluster();
        assert_eq!(Unable::all(&state, &[]), [], "no policy wants anything");
        for record in state.policies.values_mut() {
            record.policy.backups.kept = 1;
        }
        let told = |state: &ClusterState, checks: &[Checked]| {
            Unable::all(state, checks).iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        let wanted = "instance/web: policy quick requires backups of volume v1 at sw: ";
        assert_eq!(told(&state, &[]), [""; 0], "not asked is not unable");
        let volume = state.instances.values().next().unwrap().instance.volumes[0].clone();
        let (check, finding) = (Check::Backup(volume).into(), Finding::Absent("not while in use".to_owned()));
        let checked = Checked { check, finding, age: Millis(0), lasting: Millis(0) };
        assert_eq!(told(&state, std::slice::from_ref(&checked)), [format!("{wanted}not while in use")]);
        let fine = Checked { finding: Finding::Fine, ..checked };
        assert_eq!(told(&state, &[fine]), [""; 0]);
        for provider in state.providers.values_mut() {
            provider.kind = ProviderKind::Boot { urls: vec![], images: Default::default() };
        }
        assert_eq!(told(&state, &[]), [format!("{wanted}the boot service has no volumes")]);
    }
}
