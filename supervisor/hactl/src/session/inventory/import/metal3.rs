//! Reads Metal3's BareMetalHosts, with their logins from the Secrets in the same file: manifests, or the output of `kubectl get`.

use super::table::{Cell, Fields, ImportRow, ImportTable, fields};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;
use std::collections::BTreeMap;

const MANAGED: &str = "Metal3 powers a fenced host on again while it manages it; annotate each with baremetalhost.metal3.io/detached";
/// Maximum size of a user name or password, far above any BMC's limit. A limit is needed because each host gets a copy.
const LOGIN_BYTES_MAX: usize = 1024;

/// Credentials by Secret name, then by namespace.
type Logins<'a> = BTreeMap<&'a str, BTreeMap<&'a str, Fields>>;

/// `None` if the file has no BareMetalHost.
pub(super) fn read(trees: &[Value]) -> Option<Result<ImportTable, String>> {
    let objects = trees.iter().flat_map(|tree| {
        let items = tree.get("items").unwrap_or(tree);
        items.as_array().map_or(std::slice::from_ref(items), Vec::as_slice)
    });
    let of_kind = |kind: &'static str| objects.clone().filter(move |object| text(object, "/kind") == kind);
    of_kind("BareMetalHost").next()?;
    let mut logins = Logins::new();
    for secret in of_kind("Secret") {
        logins
            .entry(text(secret, "/metadata/name"))
            .or_default()
            .insert(text(secret, "/metadata/namespace"), login(secret));
    }
    let rows = of_kind("BareMetalHost").map(|host| row(host, &logins));
    Some(
        ImportTable::of_records("Metal3 BareMetalHosts", key, rows)
            .map(|table| ImportTable { warning: Some(MANAGED), ..table }),
    )
}

fn key(path: &str) -> Option<&str> {
    Some(match path {
        "metadata.name" => "name",
        "spec.bmc.address" => "bmc.address",
        "spec.bootMACAddress" => "boot_macs",
        "secret.username" => "bmc.user",
        "secret.password" => "bmc.password",
        _ => return None,
    })
}

fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

fn row(host: &Value, logins: &Logins<'_>) -> (ImportRow, Fields) {
    let mut row =
        ImportRow { location: format!("host {}", text(host, "/metadata/name")), ..ImportRow::default() };
    let (address, namespace) = (text(host, "/spec/bmc/address"), text(host, "/metadata/namespace"));
    row.skip_reason = address.is_empty().then(|| "it has no spec.bmc.address".to_owned());
    row.driver = (!address.contains('/')).then_some("ipmi");
    // Kubernetes assigns a missing namespace when the object is applied, so a missing namespace may match any namespace.
    let login = logins.get(text(host, "/spec/bmc/credentialsName")).and_then(|all| {
        let only = all.values().next().filter(|_| namespace.is_empty() && all.len() == 1);
        all.get(namespace).or_else(|| all.get("")).or(only)
    });
    let missing = ["username", "password"]
        .map(|key| (format!("secret.{key}"), Err("is in a Secret that the file lacks")));
    let mut fields = fields(host);
    fields.extend(login.cloned().unwrap_or_else(|| missing.into()));
    (row, fields)
}

/// `stringData` wins over `data`, as in Kubernetes. Metal3 trims both values (`credentialsFromSecret`).
fn login(secret: &Value) -> Fields {
    let value = |key: &str| -> Option<Cell> {
        let plain = secret.get("stringData").and_then(|it| it.get(key));
        let value = super::ansible::scalar(plain.or_else(|| secret.get("data")?.get(key))?);
        Some(value.and_then(|value| {
            if value.starts_with("ENC[") {
                return Err("is encrypted with SOPS");
            }
            if value.len() > LOGIN_BYTES_MAX {
                return Err("is too long");
            }
            let decoded =
                || String::from_utf8(BASE64_STANDARD.decode(value.replace(['\r', '\n'], "")).ok()?).ok();
            let text = if plain.is_some() { Some(value.clone()) } else { decoded() };
            Ok(text.ok_or("is not text in base64")?.trim().to_owned())
        }))
    };
    ["username", "password"]
        .into_iter()
        .filter_map(|key| Some((format!("secret.{key}"), value(key)?)))
        .collect()
}
