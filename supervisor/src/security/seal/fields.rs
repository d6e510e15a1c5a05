//! The secret fields of a document, each with the settings that decide who receives it.
//!
//! The destructuring patterns below name every setting, so a new setting does not compile until someone decides whether it affects a
//! secret's destination.

use policies::{AgentDevice, CloudAccess, FenceDevice, GenericProvider, Node, ProviderKind, Sealed};
use serde_json::json;

pub(super) struct SecretField<'a> {
    /// Identifies the field within its document. `sealed:unchanged` keeps the stored secret with the same position.
    pub(super) position: String,
    /// The settings that decide who receives the secret. Only compared, never shown.
    pub(super) destination: String,
    pub(super) value: &'a mut Sealed,
}

/// Returns a node's secret fields, except the agent key, which is never sent anywhere.
pub(super) fn of_node(node: &mut Node) -> Vec<SecretField<'_>> {
    let levels = (1usize..).zip(&mut node.fencing);
    levels.flat_map(|(level, device)| of_device(&format!("fencing.{level}."), device)).collect()
}

fn of_device<'a>(prefix: &str, device: &'a mut FenceDevice) -> Vec<SecretField<'a>> {
    let (destination, value) = match device {
        FenceDevice::Ipmi { address, password, user: _, cipher_suite: _, boot_device: _, console: _ } => {
            (json!(["ipmi", address]), password)
        }
        FenceDevice::Redfish {
            url,
            ca,
            fingerprint,
            password,
            user: _,
            system: _,
            boot_device: _,
            ignore_chassis: _,
        } => (json!(["redfish", url, ca, fingerprint]), password),
        FenceDevice::Ironic { bmc, provider: _, node: _ } => {
            return bmc.iter_mut().flat_map(|bmc| of_device(prefix, bmc)).collect();
        }
        FenceDevice::Agent { devices } => {
            let agents = (1usize..).zip(devices);
            return agents
                .flat_map(|(at, agent)| of_agent(&format!("{prefix}devices.{at}."), agent))
                .collect();
        }
    };
    vec![SecretField { position: format!("{prefix}password"), destination: destination.to_string(), value }]
}

/// The meaning of parameters differs between fence agents, so all of them are part of the destination.
fn of_agent<'a>(
    prefix: &str,
    AgentDevice { agent, parameters, secrets }: &'a mut AgentDevice,
) -> Vec<SecretField<'a>> {
    let field = |(key, value): (&String, &'a mut Sealed)| SecretField {
        position: format!("{prefix}secrets.{key}"),
        destination: json!(["agent", agent, parameters, key]).to_string(),
        value,
    };
    secrets.iter_mut().map(field).collect()
}

/// Only the provider's own module knows what its settings mean, so all of them are part of the destination.
fn of_generic<'a>(
    GenericProvider { kind, settings, secrets, capabilities: _ }: &'a mut GenericProvider,
) -> Vec<SecretField<'a>> {
    let field = |(key, value): (&String, &'a mut Sealed)| SecretField {
        position: format!("secrets.{key}"),
        destination: json!([kind, settings, key]).to_string(),
        value,
    };
    secrets.iter_mut().map(field).collect()
}

pub(super) fn of_provider(kind: &mut ProviderKind) -> Vec<SecretField<'_>> {
    let (destination, value) = match kind {
        ProviderKind::Agent(switch) => return of_agent("", &mut switch.device),
        ProviderKind::Generic(provider) => return of_generic(provider),
        ProviderKind::Rack { url, token } => (json!(["rack", url]), token),
        ProviderKind::Iscsi { url, ca, token } => (json!(["iscsi", url, ca]), token),
        ProviderKind::Ovsdb { url, tls: Some(tls), park_vlan: _ } => {
            (json!(["ovsdb", url, tls.ca]), &mut tls.key)
        }
        ProviderKind::Exec { program, settings, secret: Some(secret) } => {
            (json!(["exec", program, settings]), secret)
        }
        ProviderKind::Openstack { cloud, secret, deployments: _, trust: _ } => {
            let CloudAccess { keystone, ca, region, interface, user: _ } = cloud;
            (json!(["openstack", keystone, ca, region, interface]), secret)
        }
        ProviderKind::Ovsdb { tls: None, .. }
        | ProviderKind::Exec { secret: None, .. }
        | ProviderKind::Boot { .. }
        | ProviderKind::Drbd { .. }
        | ProviderKind::Shared { .. } => return vec![],
    };
    vec![SecretField { position: "the secret".to_owned(), destination: destination.to_string(), value }]
}
