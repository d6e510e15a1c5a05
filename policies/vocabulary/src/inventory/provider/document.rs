//! The serialised form of a provider: one flat table whose `kind` selects the other keys.

use super::*;
use crate::inventory::agent::AgentDevice;
use serde::de::Error as _;
use serde_json::{Map, Value};

/// The kinds of [`TypedDocument`].
const TYPED: [&str; 9] = ["agent", "boot", "drbd", "exec", "iscsi", "openstack", "ovsdb", "rack", "shared"];

#[derive(Serialize, ToSchema)]
#[serde(untagged)]
pub(super) enum ProviderDocument {
    Typed(TypedDocument),
    Generic(GenericDocument),
}

/// A provider of another kind. Its page in `docs/devices` describes the remaining keys.
#[derive(Serialize, Deserialize, ToSchema)]
pub(super) struct GenericDocument {
    name: ProviderId,
    #[serde(flatten)]
    provider: GenericProvider,
}

impl<'de> Deserialize<'de> for Provider {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Provider, D::Error> {
        let table = Map::deserialize(from)?;
        let provider = match table.get("kind").and_then(Value::as_str).is_none_or(|it| TYPED.contains(&it)) {
            true => TypedDocument::deserialize(Value::Object(table)).map(Provider::from),
            false => GenericDocument::deserialize(Value::Object(table))
                .map(|it| Provider { name: it.name, kind: ProviderKind::Generic(it.provider) }),
        };
        provider.map_err(D::Error::custom)
    }
}

/// A provider whose keys the log knows. (Serde cannot reject unknown keys in a flattened enum.)
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(tag = "kind", rename_all = "kebab-case", deny_unknown_fields)]
pub(super) enum TypedDocument {
    Agent {
        name: ProviderId,
        agent: ProgramName,
        parameters: BTreeMap<String, String>,
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        secrets: BTreeMap<String, Sealed>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        vlan: Option<u16>,
        #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
        tagged: BTreeSet<u16>,
    },
    Rack {
        name: ProviderId,
        url: String,
        token: Sealed,
    },
    Ovsdb {
        name: ProviderId,
        url: String,
        park_vlan: u16,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        tls: Option<OvsdbTls>,
    },
    Boot {
        name: ProviderId,
        urls: Vec<HttpUrl>,
        images: BTreeMap<String, Image>,
    },
    Exec {
        name: ProviderId,
        program: ProgramName,
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        settings: BTreeMap<String, String>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        secret: Option<Sealed>,
    },
    Iscsi {
        name: ProviderId,
        url: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ca: Option<String>,
        token: Sealed,
    },
    Shared {
        name: ProviderId,
        volumes: BTreeMap<VolumeId, SharedVolume>,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        reservations: bool,
    },
    Drbd {
        name: ProviderId,
        volumes: BTreeMap<VolumeId, DrbdVolume>,
    },
    Openstack {
        name: ProviderId,
        keystone: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ca: Option<String>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        region: Option<String>,
        #[serde(default, skip_serializing_if = "CloudInterface::is_public")]
        interface: CloudInterface,
        user: CloudUser,
        secret: Sealed,
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        deployments: BTreeMap<String, Deployment>,
        #[serde(default, skip_serializing_if = "CloudTrust::is_empty")]
        trust: CloudTrust,
    },
}

impl From<TypedDocument> for Provider {
    fn from(document: TypedDocument) -> Self {
        match document {
            TypedDocument::Agent { name, agent, parameters, secrets, vlan, tagged } => {
                let device = AgentDevice { agent, parameters, secrets };
                Provider { name, kind: ProviderKind::Agent(AgentSwitch { device, vlan, tagged }) }
            }
            TypedDocument::Shared { name, volumes, reservations } => {
                Provider { name, kind: ProviderKind::Shared { volumes, reservations } }
            }
            TypedDocument::Drbd { name, volumes } => Provider { name, kind: ProviderKind::Drbd { volumes } },
            TypedDocument::Rack { name, url, token } => {
                Provider { name, kind: ProviderKind::Rack { url, token } }
            }
            TypedDocument::Ovsdb { name, url, park_vlan, tls } => {
                Provider { name, kind: ProviderKind::Ovsdb { url, park_vlan, tls } }
            }
            TypedDocument::Boot { name, urls, images } => {
                Provider { name, kind: ProviderKind::Boot { urls, images } }
            }
            TypedDocument::Exec { name, program, settings, secret } => {
                Provider { name, kind: ProviderKind::Exec { program, settings, secret } }
            }
            TypedDocument::Iscsi { name, url, ca, token } => {
                Provider { name, kind: ProviderKind::Iscsi { url, ca, token } }
            }
            TypedDocument::Openstack {
                name,
                keystone,
                ca,
                region,
                interface,
                user,
                secret,
                deployments,
                trust,
            } => {
                let cloud = CloudAccess { keystone, ca, region, interface, user };
                Provider { name, kind: ProviderKind::Openstack { cloud, secret, deployments, trust } }
            }
        }
    }
}

impl From<Provider> for ProviderDocument {
    fn from(Provider { name, kind }: Provider) -> Self {
        ProviderDocument::Typed(match kind {
            ProviderKind::Generic(provider) => {
                return ProviderDocument::Generic(GenericDocument { name, provider });
            }
            ProviderKind::Agent(AgentSwitch { device, vlan, tagged }) => {
                let AgentDevice { agent, parameters, secrets } = device;
                TypedDocument::Agent { name, agent, parameters, secrets, vlan, tagged }
            }
            ProviderKind::Shared { volumes, reservations } => {
                TypedDocument::Shared { name, volumes, reservations }
            }
            ProviderKind::Drbd { volumes } => TypedDocument::Drbd { name, volumes },
            ProviderKind::Rack { url, token } => TypedDocument::Rack { name, url, token },
            ProviderKind::Ovsdb { url, park_vlan, tls } => TypedDocument::Ovsdb { name, url, park_vlan, tls },
            ProviderKind::Boot { urls, images } => TypedDocument::Boot { name, urls, images },
            ProviderKind::Exec { program, settings, secret } => {
                TypedDocument::Exec { name, program, settings, secret }
            }
            ProviderKind::Iscsi { url, ca, token } => TypedDocument::Iscsi { name, url, ca, token },
            ProviderKind::Openstack { cloud, secret, deployments, trust } => {
                let CloudAccess { keystone, ca, region, interface, user } = cloud;
                TypedDocument::Openstack {
                    name,
                    keystone,
                    ca,
                    region,
                    interface,
                    user,
                    secret,
                    deployments,
                    trust,
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_provider_is_a_flat_table_and_unknown_keys_are_refused() {
        let text = "name = \"r\"\nkind = \"rack\"\nurl = \"http://127.0.0.1:1\"\ntoken = \"t\"\n";
        let provider: Provider = toml::from_str(text).unwrap();
        assert_eq!(provider.name.as_str(), "r");
        assert_eq!(toml::from_str::<Provider>(&toml::to_string(&provider).unwrap()), Ok(provider));
        assert!(toml::from_str::<Provider>(&format!("{text}urll = 1\n")).is_err());
    }

    #[test]
    fn a_provider_of_another_kind_keeps_its_settings_and_secrets_apart() {
        let text =
            r#"{"name":"a","kind":"array","secrets":{"key":"k"},"capabilities":["volumes"],"hosts":["h"]}"#;
        let provider: Provider = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&provider).unwrap(), text);
        assert!(
            provider.kind.has(ProviderCapability::Volumes) && !provider.kind.has(ProviderCapability::Ports)
        );
        let ProviderKind::Generic(generic) = provider.kind else { panic!("{provider:?}") };
        assert_eq!(Vec::from_iter(generic.settings.keys()), ["hosts"]);
    }
}
