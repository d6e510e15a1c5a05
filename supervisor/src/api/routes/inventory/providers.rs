//! Lists the providers, and how many nodes and instances use each.
//!
//! A provider can be deleted only when it is unused, which this list shows. Tokens are never included, sealed or not.

use crate::api::ApiState;
use crate::api::http::commit::OrderContext;
use crate::api::http::request::parse;
use crate::api::http::table::prelude::*;
use crate::api::http::tenant::facts;
use crate::api::views::facts::Facts;
use crate::security::auth::Caller;
use axum::extract::{Path, State};
use axum::{Extension, Json};
use ha_api::Problem;
use ha_api::types::{Committed, ProviderLine, ReasonRequest};
use policies::{Command, FenceDevice, Object, Provider, ProviderKind};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(list), Reader, Closed, Leader);
    table.add(routes!(delete_provider), Operator, Closed, Leader);
}

/// Lists providers.
#[utoipa::path(get, path = "/v1/providers", responses((status = 200, body = Vec<ProviderLine>)))]
async fn list(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
) -> Json<Vec<ProviderLine>> {
    Json(facts(&state, &caller, |facts| facts.providers()))
}

impl Facts<'_> {
    /// `provider list`.
    pub fn providers(&self) -> Vec<ProviderLine> {
        // Count in one pass over each list, instead of one pass per provider.
        let (mut nodes, mut instances) = (BTreeMap::new(), BTreeMap::new());
        for record in self.state.nodes.values() {
            let clouds = record.node.fencing.iter().filter_map(FenceDevice::cloud);
            let used: BTreeSet<_> =
                record.node.ports.iter().map(|port| &port.provider).chain(clouds).collect();
            used.into_iter().for_each(|name| *nodes.entry(name).or_insert(0u64) += 1);
        }
        for record in self.state.instances.values() {
            let instance = &record.instance;
            let volumes = instance.all_volumes().map(|volume| &volume.provider);
            let used: BTreeSet<_> = volumes.chain(instance.boot.iter().map(|boot| &boot.provider)).collect();
            used.into_iter().for_each(|name| *instances.entry(name).or_insert(0u64) += 1);
        }
        let line = |Provider { name, kind }: &Provider| {
            let (word, address) = match kind {
                ProviderKind::Rack { url, .. } => ("rack", redacted_url(url)),
                ProviderKind::Ovsdb { url, .. } => ("ovsdb", redacted_url(url)),
                ProviderKind::Boot { urls, .. } => {
                    ("boot", urls.iter().map(|url| url.authority()).collect::<Vec<_>>().join(" "))
                }
                ProviderKind::Agent(switch) => ("agent", switch.device.place()),
                ProviderKind::Exec { program, .. } => ("exec", program.to_string()),
                ProviderKind::Shared { volumes } => ("shared", policies::counted(volumes.len(), "volume")),
                ProviderKind::Iscsi { url, .. } => ("iscsi", redacted_url(url)),
                ProviderKind::Openstack { cloud, .. } => ("openstack", redacted_url(&cloud.keystone)),
            };
            ProviderLine {
                name: name.clone(),
                kind: word.to_owned(),
                address,
                nodes: nodes.get(name).copied().unwrap_or(0),
                instances: instances.get(name).copied().unwrap_or(0),
            }
        };
        self.state.providers.values().map(line).collect()
    }
}

/// Returns the URL's scheme and host without the user information, which may contain a password (RFC 3986 §3.2.1).
fn redacted_url(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let host = authority.rsplit('@').next().unwrap_or_default();
    if scheme.is_empty() { host.to_owned() } else { format!("{scheme}://{host}") }
}

/// Deletes an unused provider.
#[utoipa::path(delete, path = "/v1/providers/{name}", params(("name" = String, Path)), request_body = ReasonRequest, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn delete_provider(Path(name): Path<String>, order: OrderContext) -> Result<Json<Committed>, Problem> {
    let what = Object::Provider(parse(&name)?);
    order.propose(|reason| Command::Delete { what, reason }).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_holds_no_password() {
        for (url, shown) in [
            ("http://127.0.0.1:7300", "http://127.0.0.1:7300"),
            ("https://ha:pa@ss@array.lan/v1?token=x", "https://array.lan"),
            ("array.lan", "array.lan"),
            ("", ""),
        ] {
            assert_eq!(redacted_url(url), shown);
        }
    }
}
