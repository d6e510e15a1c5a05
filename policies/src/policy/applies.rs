//! The selector by which a policy protects instances that do not name it.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use utoipa::ToSchema;
use vocabulary::{Instance, TenantId};

/// Selects the instances that a policy protects although they do not name it. An empty selector matches none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Applies {
    /// The instance must belong to one of these tenants. Empty means any owner.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub tenants: BTreeSet<TenantId>,
    /// The instance must have all of these labels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
}

impl Applies {
    /// True if it applies to no instance.
    pub fn is_empty(&self) -> bool {
        self.tenants.is_empty() && self.labels.is_empty()
    }

    pub fn matches(&self, instance: &Instance) -> bool {
        let is_owner = |tenant: &TenantId| self.tenants.contains(tenant);
        let owned = self.tenants.is_empty() || instance.tenant.as_ref().is_some_and(is_owner);
        !self.is_empty()
            && owned
            && self.labels.iter().all(|(key, value)| instance.labels.get(key) == Some(value))
    }

    /// The number of conditions: one per label, and one for the tenants. The policy with more conditions takes precedence.
    pub fn specificity(&self) -> usize {
        self.labels.len() + usize::from(!self.tenants.is_empty())
    }
}

impl fmt::Display for Applies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tenants = self.tenants.iter().map(TenantId::as_str).collect::<Vec<_>>().join(" or ");
        let tenants = (!tenants.is_empty()).then(|| format!("tenant {tenants}"));
        let labels = self.labels.iter().map(|(key, value)| format!("label {key}={value}"));
        f.write_str(&tenants.into_iter().chain(labels).collect::<Vec<_>>().join(", "))
    }
}
