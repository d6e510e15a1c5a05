//! A policy, why it applies, and its versions.

use crate::encode;
use crate::render::{Screen, Tone};
use ha_api::types::{EffectivePolicy, OtherPolicy, PolicyDetail, PolicyVersion, VersionStatus};
use policies::{Order, SelectionReason, counted};

/// `hactl policy get`: a document that `hactl policy set NAME -f` accepts.
///
/// # Errors
/// If the policy cannot be written as TOML, which the tests of `policies` rule out.
pub(crate) fn policy(detail: &PolicyDetail) -> Result<String, toml::ser::Error> {
    let document = encode::toml(&detail.policy)?;
    Ok(format!(
        "# policy {}, version {}, by {}, protects {}\n{document}",
        detail.name,
        detail.version,
        detail.order.by,
        counted(detail.instances, "instance")
    ))
}

/// `hactl policy effective`: why this policy applies, followed by its document.
///
/// # Errors
/// As [`policy`].
pub(crate) fn effective_policy(effective: &EffectivePolicy) -> Result<String, toml::ser::Error> {
    let EffectivePolicy { detail, instance, because, others } = effective;
    let other = |other: &OtherPolicy| {
        format!("# less specific: {}, which applies to {}\n", other.name, other.applies)
    };
    let other_if_named =
        |other: &OtherPolicy| format!("# overridden: {}, which applies to {}\n", other.name, other.applies);
    let others: String = match because {
        SelectionReason::Named => others.iter().map(other_if_named).collect(),
        SelectionReason::Applies(_) | SelectionReason::Default => others.iter().map(other).collect(),
    };
    Ok(format!("# {instance} is protected by policy {}: {because}\n{others}{}", detail.name, policy(detail)?))
}

pub(crate) fn policy_history(versions: &[PolicyVersion], screen: &Screen) -> String {
    let mut text = String::new();
    for version in versions {
        let became = match version.became {
            VersionStatus::InForce => screen.tint(Tone::Good, "current"),
            VersionStatus::Replaced => "replaced".to_owned(),
            VersionStatus::Deleted => screen.tint(Tone::Warning, "deleted"),
        };
        let Order { by, reason, at, .. } = &version.order;
        let when = match version.version.0 {
            0 => "built in".to_owned(),
            _ => format!("{}, {}", screen.at(*at), by),
        };
        let head = screen.tint(Tone::Strong, &format!("version {}", version.version));
        text.push_str(&format!("{head}  {became}  {when}: {reason}\n"));
        for change in &version.changes {
            text.push_str(&format!("    {change}\n"));
        }
    }
    screen.fit(&text)
}
