//! Finds policy requirements that providers cannot meet: snapshots, backups, and proof of isolation without a power-off.
//!
//! A missing snapshot causes no failure, so it would go unnoticed until it is needed. Findings come from the provider's capabilities or from the
//! leader's checks. An object that was not checked yields no finding.

use crate::policy::After;
use crate::preflight::readiness::{CheckResult, isolated, optional_checks};
use crate::state::ClusterState;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use utoipa::ToSchema;
use vocabulary::{Check, Finding, InstanceId, PolicyId, Provider, ProviderCapability};

/// A volume or port whose provider cannot do what a policy requires.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LintFinding {
    pub policy: PolicyId,
    /// The instance that the policy protects.
    pub instance: InstanceId,
    pub check: Check,
    /// Why the provider cannot meet the requirement.
    pub why: String,
}

impl LintFinding {
    /// The findings for all instances. `checks` holds the providers' check results; it is empty on a follower.
    pub fn all(state: &ClusterState, checks: &[CheckResult]) -> Vec<LintFinding> {
        let findings: BTreeMap<&Check, &Finding> =
            checks.iter().map(|checked| (&*checked.check, &checked.finding)).collect();
        let mut all = vec![];
        for (instance, record) in &state.instances {
            for check in optional_checks(state, record) {
                let kind = state.providers.get(check.provider()).and_then(no_storage);
                let reported =
                    || findings.get(&check).filter(|it| ***it != Finding::Fine).map(ToString::to_string);
                if let Some(why) = kind.map(str::to_owned).or_else(reported) {
                    let (policy, instance) = (record.policy.clone(), instance.clone());
                    all.push(LintFinding { policy, instance, check, why });
                }
            }
            let policy = state.policies.get(&record.policy);
            let relies = policy.is_some_and(|it| it.policy.fencing.isolation_alone != After::Never);
            let from = state.nodes.get(&record.node).filter(|_| relies);
            for check in from.into_iter().flat_map(|from| isolated(&record.instance, &from.node)) {
                if let Some(finding @ Finding::Unprovable(_)) = findings.get(&check) {
                    let (policy, instance) = (record.policy.clone(), instance.clone());
                    all.push(LintFinding { policy, instance, check, why: finding.to_string() });
                }
            }
        }
        all
    }
}

/// Why the provider can take no snapshots.
fn no_storage(provider: &Provider) -> Option<&'static str> {
    let has = |capability| provider.kind.has(capability);
    match (
        has(ProviderCapability::Snapshots),
        has(ProviderCapability::Volumes),
        has(ProviderCapability::Ports),
    ) {
        (true, _, _) => None,
        (false, true, _) => Some("this provider takes no snapshots; use the storage's own"),
        (false, false, true) => Some("a switch has no volumes"),
        (false, false, false) => Some("the boot service has no volumes"),
    }
}

impl fmt::Display for LintFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LintFinding { policy, instance, check, why } = self;
        let is_isolation = matches!(check, Check::Volume(_) | Check::Port(_));
        let wants =
            if is_isolation { "sets fencing.isolation_alone, which cannot apply to" } else { "requires" };
        write!(f, "instance/{instance}: policy {policy} {wants} {check}: {why}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Command, Documents, Proposal};
    use crate::query::coverage::tests::{PROVIDER, instance, node};
    use vocabulary::{LogIndex, Millis, ProviderKind, Wall};

    fn cluster() -> ClusterState {
        let volumes = "volumes = [{ provider = \"sw\", volume = \"v1\" }]";
        let text = [PROVIDER.to_owned(), node("n1", "r1"), instance("web", "n1", volumes)].concat();
        let documents: Documents = toml::from_str(&text).unwrap();
        let mut state = ClusterState::default();
        let command = Command::ApplyInventory(Box::new(documents));
        state.apply(LogIndex(1), &Proposal { at: Wall(0), by: "test".into(), command }).unwrap();
        state
    }

    #[test]
    fn unprovable_isolation_is_told_where_a_policy_relies_on_it() {
        let mut state = cluster();
        let volume = state.instances.values().next().unwrap().instance.volumes[0].clone();
        let (check, finding) =
            (Check::Volume(volume).into(), Finding::Unprovable("no sessions shown".to_owned()));
        let checks = [CheckResult { check, finding, age: Millis(0), lasting: Millis(0) }];
        let messages: Vec<String> =
            LintFinding::all(&state, &checks).iter().map(ToString::to_string).collect();
        let line = "instance/web: policy quick sets fencing.isolation_alone, which cannot apply to volume v1 at sw: \
                    isolation cannot be proven, so a failover needs a confirmed power-off: no sessions shown";
        assert_eq!(messages, [line]);
        state.policies.values_mut().for_each(|record| record.policy.fencing.isolation_alone = After::Never);
        assert_eq!(LintFinding::all(&state, &checks), []);
    }

    #[test]
    fn what_storage_cannot_is_told_where_a_policy_wants_it() {
        let mut state = cluster();
        assert_eq!(LintFinding::all(&state, &[]), [], "no policy wants anything");
        for record in state.policies.values_mut() {
            record.policy.backups.kept = 1;
        }
        let messages = |state: &ClusterState, checks: &[CheckResult]| {
            LintFinding::all(state, checks).iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        let wanted = "instance/web: policy quick requires backups of volume v1 at sw: ";
        assert_eq!(messages(&state, &[]), [""; 0], "not asked is not unable");
        let volume = state.instances.values().next().unwrap().instance.volumes[0].clone();
        let (check, finding) = (Check::Backup(volume).into(), Finding::Absent("not while in use".to_owned()));
        let checked = CheckResult { check, finding, age: Millis(0), lasting: Millis(0) };
        assert_eq!(messages(&state, std::slice::from_ref(&checked)), [format!("{wanted}not while in use")]);
        let fine = CheckResult { finding: Finding::Fine, ..checked };
        assert_eq!(messages(&state, &[fine]), [""; 0]);
        for provider in state.providers.values_mut() {
            provider.kind = ProviderKind::Boot { urls: vec![], images: Default::default() };
        }
        assert_eq!(messages(&state, &[]), [format!("{wanted}the boot service has no volumes")]);
    }
}
