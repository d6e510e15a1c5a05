//! Sets and removes single keys of a node or an instance. Errors name keys, but never show a secret value, even if its key was mistyped.

use super::formats::explain_parse_error;
use super::{check, parts};
use crate::encode;
use policies::{FenceDevice, Instance, Node};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Tables with user-defined keys, which may contain dots.
const FREE_TABLES: [&str; 6] = ["labels", "domains", "parameters", "secrets", "links", "needs"];
const TABLE_LISTS: [&str; 10] =
    ["fencing", "devices", "ports", "disks", "nics", "gpus", "volumes", "networks", "mounts", "addresses"];
const TEXT_LISTS: [&str; 5] = ["boot_macs", "storage_addresses", "traits", "units", "apart_from"];
const NUMBERS: [&str; 7] = ["cipher_suite", "cpus", "count", "member", "vlan", "partition", "instances_max"];
const BOOLEANS: [&str; 5] = ["console", "ignore_chassis", "bmc_watchdog", "fence", "accept_softdog"];
/// Maximum number of parts in a dotted key. The longest key is `fencing.1.devices.1.secrets.NAME`.
const STEPS_MAX: usize = 6;

pub(super) struct KeyEdit {
    pub(super) key: String,
    /// `None` removes the key.
    pub(super) value: Option<String>,
}

impl KeyEdit {
    /// The same edit, with `check=UNIT=CHECK` written as `checks.UNIT=CHECK`.
    fn with_unit_in_key(&self) -> KeyEdit {
        if self.key == "check"
            && let Some((unit, check)) = self.value.as_deref().and_then(check::of_unit)
        {
            return KeyEdit { key: format!("checks.{unit}"), value: Some(check.to_owned()) };
        }
        KeyEdit { key: self.key.clone(), value: self.value.clone() }
    }
}

pub(super) fn is_secret(key: &str) -> bool {
    matches!(steps(key).as_slice(), [.., "password" | "agent_key"] | [.., "secrets", _])
}

/// Parses `KEY=VALUE` and `KEY-` arguments. The caller reads the values of secrets.
pub(super) fn parse(arguments: &[String]) -> Result<Vec<KeyEdit>, String> {
    let mut edits: Vec<KeyEdit> = vec![];
    for (number, argument) in (1usize..).zip(arguments) {
        let (key, value) = match (argument.split_once('='), argument.strip_suffix('-')) {
            (Some((key, value)), _) => (key, Some(value)),
            (None, Some(key)) => (key, None),
            (None, None) => {
                return Err(format!(
                    "change {number} has no `=`; write KEY=VALUE, KEY- to remove, or KEY=- for a secret"
                ));
            }
        };
        if is_secret(key) && value.is_some_and(|value| value != "-") {
            return Err(format!(
                "{key} is a secret, and other users can see arguments; write {key}=- to type it or pipe it in"
            ));
        }
        if !is_secret(key) && matches!(value, Some("" | "-")) {
            return Err(format!(
                "{key} needs a value; only secrets are prompted for, and `{key}-` removes the key"
            ));
        }
        if edits.iter().any(|edit| edit.key == key) {
            return Err(format!("{key} is given twice; keep one"));
        }
        edits.push(KeyEdit { key: key.to_owned(), value: value.map(str::to_owned) });
    }
    Ok(edits)
}

pub(super) fn edited(node: &Node, edits: &[KeyEdit]) -> Result<Node, String> {
    if edits.iter().any(|edit| edit.key == "name") {
        return Err(format!("its name is not set here; use `hactl node rename {} NEW`", node.name));
    }
    changed(node, &format!("node/{}", node.name), edits, |key| full_key(node, key))
}

pub(super) fn edited_instance(instance: &Instance, edits: &[KeyEdit]) -> Result<Instance, String> {
    if edits.iter().any(|edit| edit.key == "name") {
        return Err("an instance cannot be renamed; deleting it and adding a new one interrupts its service"
            .to_owned());
    }
    if edits.iter().any(|edit| edit.key == "node") {
        return Err("its node cannot be set here; use `hactl instance move --to NODE`".to_owned());
    }

    let edits = Vec::from_iter(edits.iter().map(KeyEdit::with_unit_in_key));
    let mut keys = BTreeSet::new();
    if let Some(KeyEdit { key, .. }) = edits.iter().find(|edit| !keys.insert(&edit.key)) {
        return Err(format!(
            "{key} is given twice; keep one, or write each check as UNIT=CHECK for a unit of its own"
        ));
    }
    changed(instance, &format!("instance/{}", instance.name), &edits, str::to_owned)
}

fn changed<T: Serialize + DeserializeOwned>(
    object: &T,
    name: &str,
    edits: &[KeyEdit],
    full_key: impl Fn(&str) -> String,
) -> Result<T, String> {
    let mut document = encode::json_value(object).map_err(|error| error.to_string())?;
    for KeyEdit { key, value } in edits {
        let path = full_key(key);
        let steps = steps(&path);
        let slot = slot(&mut document, &steps).map_err(|reason| format!("{key}: {reason}"))?;
        *slot = match value {
            Some(text) => parse_value(&steps, text).map_err(|reason| format!("{key}: {reason}"))?,
            None if slot.is_null() => {
                return Err(format!("{key} is not set; `hactl export {name}` shows its keys"));
            }
            None => Value::Null,
        };
    }
    // Prune last, so that all indexes in one command refer to the original lists.
    prune(&mut document);
    encode::from_json_value(&document).map_err(|error| explain_parse_error(&error.to_string()))
}

/// The value of a key as text, if the node has it.
pub(super) fn get(node: &Node, key: &str) -> Option<String> {
    let mut document = encode::json_value(node).ok()?;
    match slot(&mut document, &steps(&full_key(node, key))).ok()?.take() {
        Value::Null => None,
        Value::String(text) => Some(text),
        other => Some(other.to_string()),
    }
}

/// Expands the `bmc` prefix to the first fencing level that has a BMC, or to a new level.
fn full_key(node: &Node, key: &str) -> String {
    let Some(rest) = key.strip_prefix("bmc").filter(|rest| rest.is_empty() || rest.starts_with('.')) else {
        return key.to_owned();
    };
    let levels = || node.fencing.iter();
    let at = levels()
        .position(|level| level.bmc().is_some())
        .or_else(|| levels().position(|level| level.cloud().is_some()));
    let at = at.unwrap_or(node.fencing.len());
    let inner = if node.fencing.get(at).and_then(FenceDevice::cloud).is_some() { ".bmc" } else { "" };
    format!("fencing.{}{inner}{rest}", at + 1)
}

fn steps(mut key: &str) -> Vec<&str> {
    // A unit's name has dots, but never ends like a key of its check.
    if let Some(rest) = key.strip_prefix("checks.") {
        return match rest.rsplit_once('.').filter(|(_, last)| check::KEYS.contains(last)) {
            Some((unit, last)) => vec!["checks", unit, last],
            None => vec!["checks", rest],
        };
    }

    let mut steps = vec![];
    while let Some((step, rest)) = key.split_once('.') {
        steps.push(step);
        key = rest;
        if FREE_TABLES.contains(&step) || steps.len() + 1 == STEPS_MAX {
            break;
        }
    }
    steps.push(key);
    steps
}

/// Returns the value at a key path, inserting null if it is absent.
fn slot<'a>(mut value: &'a mut Value, steps: &[&str]) -> Result<&'a mut Value, String> {
    let mut parent = "";
    for step in steps {
        if value.is_null() {
            let is_list = TABLE_LISTS.contains(&parent) || TEXT_LISTS.contains(&parent);
            *value = if is_list { json!([]) } else { json!({}) };
        }
        value = match value {
            _ if step.is_empty() => {
                return Err("a part of the key is empty; write it like domains.rack".to_owned());
            }
            Value::Object(table) => table.entry(*step).or_insert(Value::Null),
            Value::Array(list) => {
                let length = list.len();
                let at = step.parse::<usize>().ok().and_then(|number| number.checked_sub(1));
                if at == Some(length) {
                    list.push(Value::Null);
                }
                at.and_then(|at| list.get_mut(at)).ok_or_else(|| {
                    format!("{parent} is a list of {length}; write {parent}.1 for the first, {parent}.{} to add one", length + 1)
                })?
            }
            _ => return Err(format!("{parent} has no keys; set {parent} itself")),
        };
        parent = step;
    }
    Ok(value)
}

/// The key decides the type, so that a rack called `12` or a serial number with leading zeros stays text.
fn parse_value(steps: &[&str], text: &str) -> Result<Value, String> {
    Ok(match steps {
        ["volumes"] => json!(parts::volumes(text)?),
        ["mounts"] => json!(parts::mounts(text)?),
        ["addresses"] => json!(parts::addresses(text)?),
        ["units" | "apart_from"] => parts::split_list(text).collect(),
        ["check"] | ["checks", _] => json!(check::parse(text)?),
        ["check", key] | ["checks", _, key] => check::parse_value(key, text)?,
        ["checks"] => return Err("name the unit, as in checks.nginx.service=tcp:80".to_owned()),
        [.., table, _] if FREE_TABLES.contains(table) => text.into(),
        [.., key] if FREE_TABLES.contains(key) || TABLE_LISTS.contains(key) => {
            return Err("set its keys one by one, like domains.rack=r1 or ports.1.port=sw1/3".to_owned());
        }
        [.., key] if NUMBERS.contains(key) => text.parse::<u32>().map_err(|_| "write a whole number")?.into(),
        [.., key] if BOOLEANS.contains(key) => {
            text.to_lowercase().parse::<bool>().map_err(|_| "write true or false")?.into()
        }
        [.., key] if TEXT_LISTS.contains(key) => text.split(',').map(str::trim).collect(),
        ["fencing", .., "system"] => redfish_system(text)?.into(),
        ["identity", "guid"] => ha_api::base::guid::normalize(text).into(),
        _ => text.into(),
    })
}

/// Returns the id of a Redfish system. Also accepts its path, which other tools use.
pub(super) fn redfish_system(text: &str) -> Result<&str, &'static str> {
    let (parent, id) =
        text.trim_end_matches('/').rsplit_once('/').unwrap_or(("Systems", text.trim_end_matches('/')));
    let is_system = parent.rsplit('/').next().is_some_and(|it| it.eq_ignore_ascii_case("Systems"));
    match is_system && !id.is_empty() && !id.contains(['?', '#', ' ']) {
        true => Ok(id),
        false => Err("not a Redfish system; write its id, or its path like /redfish/v1/Systems/1"),
    }
}

fn prune(value: &mut Value) {
    let keep = |value: &mut Value| {
        prune(value);
        !value.is_null()
    };
    match value {
        Value::Object(table) => table.retain(|_, value| keep(value)),
        Value::Array(list) => list.retain_mut(keep),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn set(arguments: &str) -> Result<Node, String> {
        let ipmi = |address| json!({"driver": "ipmi", "address": address, "user": "u", "password": address});
        let ironic = json!({"driver": "ironic", "provider": "c", "node": "x", "bmc": ipmi("a")});
        let node = json!({"name": "n1", "fencing": [ironic, ipmi("b"), ipmi("c")]}).to_string();
        let arguments: Vec<_> = arguments.split(' ').map(str::to_owned).collect();
        edited(&serde_json::from_slice(node.as_bytes()).unwrap(), &parse(&arguments)?)
    }

    #[test]
    fn a_value_gets_the_type_of_its_key() {
        for (arguments, key, value) in [
            ("identity.serial=007", "identity", r#"{"serial":"007"}"#),
            ("labels.count=1 labels.k8s.io/a=b=c", "labels", r#"{"count":"1","k8s.io/a":"b=c"}"#),
            ("bmc.cipher_suite=3 bmc.console=true", "fencing.1.bmc.cipher_suite", "3"),
            ("boot_macs=02:00:00:00:00:01,02:00:00:00:00:02", "boot_macs.2", "02:00:00:00:00:02"),
            (
                "fencing.4.driver=redfish fencing.4.url=http://b fencing.4.user=u fencing.4.password=- fencing.4.system=/redfish/v1/Systems/1",
                "fencing.4.system",
                "1",
            ),
            ("member=1 links.lan=bond0", "member", "1"),
            ("links.lan.7=bond0", "links", r#"{"lan.7":"bond0"}"#),
            ("ports.1.provider=sw ports.1.port=3", "ports.1.port", "3"),
            ("fencing.1- fencing.2-", "fencing.1.password", "c"),
        ] {
            assert_eq!(get(&set(arguments).unwrap(), key).unwrap(), value, "{arguments}");
        }
    }

    #[test]
    fn a_mistake_is_named_without_the_secret() {
        for (arguments, reason) in [
            ("bmc.password=hunter2", "write bmc.password=-"),
            ("fencing.4.devices.1.secrets.community=hunter2", "is a secret"),
            ("bmc.password=- hunter2", "change 2 has no `=`"),
            ("bmc.pasword=hunter2", "did you mean `password`?"),
            ("bmc=hunter2", "wrong type"),
            ("fencing.0.user=x", "write fencing.1 for the first"),
            ("labels.a-", "is not set"),
            ("labels.a=", "needs a value"),
            ("labels.a=1 labels.a=2", "twice"),
            ("name=n2", "hactl node rename n1 NEW"),
        ] {
            let message = set(arguments).unwrap_err();
            assert!(message.contains(reason) && !message.contains("hunter2"), "{arguments}: {message}");
        }
    }

    #[test]
    fn checks_are_set_changed_and_removed() {
        let set = |instance: &Instance, arguments: &str| {
            edited_instance(instance, &parse(&Vec::from_iter(arguments.split(' ').map(str::to_owned)))?)
        };
        let checks = |instance: &Instance| json!([instance.check, instance.checks]);
        let mut shop: Instance = toml::from_str("name = 'shop'\nnode = 'n1'").unwrap();

        for (arguments, expected) in [
            (
                "check=tcp:80 checks.db@a.b.service=mysql:3306",
                json!([{ "tcp": 80 }, { "db@a.b.service": { "mysql": 3306 } }]),
            ),
            (
                "check- checks.db@a.b.service.failures=5",
                json!([null, { "db@a.b.service": { "mysql": 3306, "failures": 5 } }]),
            ),
            (
                "checks.db@a.b.service- check=web.service=tcp:80",
                json!([null, { "web.service": { "tcp": 80 } }]),
            ),
            ("checks- check=redis:1 check.grace=2m", json!([{ "redis": 1, "grace": "2m" }, {}])),
        ] {
            shop = set(&shop, arguments).unwrap();
            assert_eq!(checks(&shop), expected, "{arguments}");
        }

        for (arguments, reason) in [
            ("checks=tcp:80", "name the unit"),
            ("checks.web=tcp:80", "not a systemd unit"),
            ("checks.web.service-", "is not set"),
            ("check.tcp=80", "write its method first"),
            ("check=a.service=tcp:1 checks.a.service=tcp:2", "twice"),
        ] {
            let message = set(&shop, arguments).unwrap_err();
            assert!(message.contains(reason), "{arguments}: {message}");
        }
    }

    proptest! {
        #[test]
        fn no_argument_renames_a_node(argument in r"((name|bmc|fencing|labels|[0-5]|\PC)\.?){1,8}(-|=\PC{0,5})") {
            prop_assert!(set(&argument).ok().is_none_or(|node| node.name.as_str() == "n1"));
        }
    }
}
