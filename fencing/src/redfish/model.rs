//! The parsed parts of a BMC's documents: service root, collection and system.
//!
//! Why it exists: BMCs return hundreds of standard and vendor properties, and only these matter. What it never does: I/O. Absent, null
//! and unknown properties are not errors until they are needed; paths never point to another host.
//!
//! `ActionInfo` is not read. If an action has no `AllowableValues`, the usual reset type is sent and a
//! refusal is reported.

use serde::{Deserialize, Deserializer};
use vocabulary::{Identity, Power};

/// Longest path that is followed, in bytes.
const PATH_MAX: usize = 256;
/// Maximum systems read from a collection: a chassis has tens of them at most.
const SYSTEMS_MAX: usize = 64;
/// Longest text that is shown, in characters.
const TEXT_MAX: usize = 160;

/// Treats `null` as an absent property, because the schemas allow `null` for nearly all properties.
fn nullable<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(from: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

/// The service root (DSP2046, ServiceRoot).
#[derive(Debug, Deserialize)]
#[serde(from = "RawServiceRoot")]
pub struct Root {
    /// Path of the collection of systems.
    pub systems: String,
}

#[derive(Deserialize)]
struct RawServiceRoot {
    #[serde(rename = "Systems")]
    systems: Option<OdataLink>,
}

impl From<RawServiceRoot> for Root {
    /// Defaults to the path that nearly all BMCs use.
    fn from(read: RawServiceRoot) -> Root {
        let reported = read.systems.and_then(|link| path(link.id));
        Root { systems: reported.unwrap_or_else(|| "/redfish/v1/Systems".to_owned()) }
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
struct OdataLink {
    #[serde(rename = "@odata.id", default, deserialize_with = "nullable")]
    id: String,
}

/// A collection (DSP0266 7.6).
#[derive(Debug, Deserialize)]
pub struct Collection {
    #[serde(rename = "Members", default, deserialize_with = "nullable")]
    members: Vec<Option<OdataLink>>,
}

impl Collection {
    pub fn paths(&self) -> Vec<String> {
        self.members.iter().flatten().take(SYSTEMS_MAX).filter_map(|link| path(link.id.clone())).collect()
    }
}

/// Accepts only a path on this BMC, and not, for example, another host's address.
fn path(text: String) -> Option<String> {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-_.~:@%()'#".contains(&byte);
    let is_one = text.starts_with("/redfish/") && text.len() <= PATH_MAX && text.bytes().all(plain);
    (is_one && !text.contains("..")).then_some(text)
}

/// The last segment of a path, which users know as the system's id.
pub fn last(path: &str) -> &str {
    path.trim_end_matches('/').rsplit('/').next().unwrap_or(path)
}

/// How a system's power is changed (DSP0268, Resource, ResetType).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reset {
    On,
    /// Switch on at once; for BMCs without `On`.
    ForceOn,
    ForceOff,
    GracefulShutdown,
    Nmi,
}

impl Reset {
    pub fn as_str(self) -> &'static str {
        match self {
            Reset::On => "On",
            Reset::ForceOn => "ForceOn",
            Reset::ForceOff => "ForceOff",
            Reset::GracefulShutdown => "GracefulShutdown",
            Reset::Nmi => "Nmi",
        }
    }
}

/// A system (DSP2046, ComputerSystem).
#[derive(Debug, Default, Deserialize)]
pub struct System {
    #[serde(rename = "PowerState")]
    power_state: Option<String>,
    #[serde(rename = "UUID")]
    uuid: Option<String>,
    #[serde(rename = "SerialNumber")]
    serial: Option<String>,
    #[serde(rename = "Status", default, deserialize_with = "nullable")]
    status: SystemStatus,
    #[serde(rename = "BootProgress", default, deserialize_with = "nullable")]
    boot_progress: BootProgress,
    #[serde(rename = "LastResetTime")]
    last_reset: Option<String>,
    #[serde(rename = "Actions", default, deserialize_with = "nullable")]
    actions: SystemActions,
    #[serde(rename = "@Redfish.Settings", default, deserialize_with = "nullable")]
    settings: SettingsLink,
    /// Untyped, so that an unexpected format cannot fail a fence.
    #[serde(rename = "Boot", default)]
    boot: serde_json::Value,
}

#[derive(Debug, Default, Deserialize)]
struct SettingsLink {
    #[serde(rename = "SettingsObject")]
    object: Option<OdataLink>,
}

#[derive(Debug, Default, Deserialize)]
struct SystemStatus {
    #[serde(rename = "Health")]
    health: Option<String>,
    #[serde(rename = "State")]
    state: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
struct BootProgress {
    #[serde(rename = "LastState")]
    last_state: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
struct SystemActions {
    #[serde(rename = "#ComputerSystem.Reset")]
    reset: Option<ResetAction>,
}

#[derive(Debug, Default, Deserialize)]
struct ResetAction {
    #[serde(default, deserialize_with = "nullable")]
    target: String,
    /// The allowed values. If the list is absent, the BMC may report them on request (DSP0266 7.8).
    #[serde(rename = "ResetType@Redfish.AllowableValues")]
    allowed: Option<Vec<Option<String>>>,
}

impl System {
    /// The power state. Only `Off` counts as off: `PoweringOff` is not off yet, and a paused system may resume.
    ///
    /// # Errors
    /// The reported state, if it is missing or unknown.
    pub fn power(&self) -> Result<Power, String> {
        match self.power_state.as_deref() {
            Some("Off") => Ok(Power::Off),
            Some("On" | "PoweringOn" | "PoweringOff" | "Paused") => Ok(Power::On),
            Some(other) => Err(format!("{:?}", cut(other))),
            None => Err("not reported".to_owned()),
        }
    }

    /// The reported identity: the UUID as 32 hexadecimal digits, in written order.
    pub fn identity(&self) -> Identity {
        let digits = self.uuid.as_deref().map(|uuid| uuid.replace('-', "").to_ascii_lowercase());
        let guid =
            digits.filter(|uuid| uuid.len() == 32 && uuid.bytes().all(|byte| byte.is_ascii_hexdigit()));
        Identity { guid, serial: None }
    }

    /// Returns the action's target path and the first reset type in `wanted` that the BMC allows.
    ///
    /// # Errors
    /// A message, if there is none.
    pub fn reset(&self, wanted: &[Reset]) -> Result<(String, Reset), String> {
        let action = self.actions.reset.as_ref().ok_or("the system has no ComputerSystem.Reset action")?;
        let target = path(action.target.clone())
            .ok_or("the ComputerSystem.Reset action has no valid target on this BMC")?;
        let is_allowed = |reset: &&Reset| {
            action
                .allowed
                .as_ref()
                .is_none_or(|allowed| allowed.iter().flatten().any(|value| value == reset.as_str()))
        };
        match wanted.iter().find(is_allowed) {
            Some(reset) => Ok((target, *reset)),
            None => {
                let names: Vec<&str> = wanted.iter().map(|reset| reset.as_str()).collect();
                let allowed =
                    action.allowed.iter().flatten().flatten().map(|value| cut(value)).collect::<Vec<_>>();
                Err(format!(
                    "the BMC does not allow {}, only: {}",
                    names.join(" or "),
                    cut(&allowed.join(", "))
                ))
            }
        }
    }

    /// Whether the system lists `target` for a boot override; `None` if the system has no such list.
    pub fn offers_boot_target(&self, target: &str) -> Option<bool> {
        let listed = self.boot.get("BootSourceOverrideTarget@Redfish.AllowableValues");
        Some(listed?.as_array()?.iter().any(|it| it == target))
    }

    /// The path of the system's settings resource, if any. That resource accepts changes for the next start.
    pub fn settings(&self) -> Option<String> {
        path(self.settings.object.as_ref()?.id.clone())
    }

    /// Human-readable status lines.
    pub fn lines(&self) -> Vec<String> {
        let reported =
            |name: &str, text: &Option<String>| text.as_ref().map(|text| format!("{name} {}", cut(text)));
        let parts = [
            reported("power", &self.power_state),
            reported("state", &self.status.state),
            reported("health", &self.status.health),
            reported("boot progress", &self.boot_progress.last_state),
            reported("last reset", &self.last_reset),
            reported("serial number", &self.serial),
        ];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        if parts.is_empty() { vec![] } else { vec![format!("system: {}", parts.join("; "))] }
    }
}

/// The error of a refused request (DSP0266 8.6): its first message.
pub fn message(body: &[u8]) -> Option<String> {
    let value: serde_json::Value = serde_json::from_slice(body).ok()?;
    let error = value.get("error")?;
    let extended = error.get("@Message.ExtendedInfo").and_then(|list| list.get(0)?.get("Message")?.as_str());
    let text = extended.or_else(|| error.get("message")?.as_str())?;
    Some(cut(text))
}

/// Truncates text from the BMC to one line of bounded length.
fn cut(text: &str) -> String {
    let shown = |c: char| if c.is_control() { ' ' } else { c };
    text.chars().take(TEXT_MAX).map(shown).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn system(text: &str) -> System {
        serde_json::from_str(text).unwrap()
    }

    #[test]
    fn only_off_is_off() {
        let power = |state: &str| system(&format!("{{\"PowerState\":\"{state}\"}}")).power();
        assert_eq!(power("Off"), Ok(Power::Off));
        for on in ["On", "PoweringOn", "PoweringOff", "Paused"] {
            assert_eq!(power(on), Ok(Power::On), "{on}");
        }
        assert_eq!(power("off"), Err("\"off\"".to_owned()));
        assert_eq!(system("{}").power(), Err("not reported".to_owned()));
        assert_eq!(system("{\"PowerState\":null}").power(), Err("not reported".to_owned()));
    }

    #[test]
    fn null_anywhere_leaves_the_rest_readable() {
        for property in [
            r#""BootProgress":null,"Status":null,"Actions":null,"@Redfish.Settings":null,"UUID":null"#,
            r#""BootProgress":{"LastState":null},"@Redfish.Settings":{"SettingsObject":{"@odata.id":null}}"#,
            r##""Actions":{"#ComputerSystem.Reset":{"target":null,"ResetType@Redfish.AllowableValues":[null]}}"##,
        ] {
            assert_eq!(system(&format!(r#"{{"PowerState":"Off",{property}}}"#)).power(), Ok(Power::Off));
        }
        let paths = |text| serde_json::from_str::<Collection>(text).unwrap().paths();
        assert!(paths(r#"{"Members":null}"#).is_empty());
        assert_eq!(paths(r#"{"Members":[null,{"@odata.id":"/redfish/1"}]}"#), ["/redfish/1"]);
        let error = br#"{"error":{"message":"general","@Message.ExtendedInfo":[{"Message":null}]}}"#;
        assert_eq!(message(error).as_deref(), Some("general"));
    }

    #[test]
    fn an_identity_is_a_uuid_or_none() {
        let guid = |uuid: &str| system(&format!("{{\"UUID\":\"{uuid}\"}}")).identity().guid;
        let digits = "4c4c4544003957108052b4c04f384833";
        assert_eq!(guid("4C4C4544-0039-5710-8052-B4C04F384833").as_deref(), Some(digits));
        assert_eq!(guid("not-a-uuid"), None);
        assert_eq!(system("{}").identity().guid, None);
    }

    #[test]
    fn an_action_is_chosen_from_what_is_allowed_and_stays_on_the_bmc() {
        let with = |target: &str, allowed: &str| {
            system(&format!(
                "{{\"Actions\":{{\"#ComputerSystem.Reset\":{{\"target\":\"{target}\"{allowed}}}}}}}"
            ))
        };
        let target = "/redfish/v1/Systems/1/Actions/ComputerSystem.Reset";
        let allow = |names: &str| format!(",\"ResetType@Redfish.AllowableValues\":[{names}]");
        let wanted = [Reset::On, Reset::ForceOn];
        assert_eq!(with(target, "").reset(&wanted), Ok((target.to_owned(), Reset::On)));
        let forced = with(target, &allow("\"ForceOn\"")).reset(&wanted);
        assert_eq!(forced, Ok((target.to_owned(), Reset::ForceOn)));
        let refused = with(target, &allow("\"Nmi\"")).reset(&wanted).unwrap_err();
        assert_eq!(refused, "the BMC does not allow On or ForceOn, only: Nmi");
        for elsewhere in ["http://10.0.0.9/redfish/v1/x", "/redfish/../etc", "", "/redfish/a b"] {
            assert!(with(elsewhere, "").reset(&wanted).is_err(), "{elsewhere}");
        }
        assert!(system("{}").reset(&wanted).is_err());
    }

    #[test]
    fn the_first_message_of_an_error_is_reported_in_one_line() {
        let body = br#"{"error":{"message":"general","@Message.ExtendedInfo":[{"Message":"no\nway"}]}}"#;
        assert_eq!(message(body).as_deref(), Some("no way"));
        assert_eq!(message(br#"{"error":{"message":"general"}}"#).as_deref(), Some("general"));
        assert_eq!(message(b"<html>"), None);
    }

    #[test]
    fn a_root_without_systems_has_them_where_all_have_them() {
        let root = |text: &str| serde_json::from_str::<Root>(text).unwrap().systems;
        assert_eq!(root("{}"), "/redfish/v1/Systems");
        assert_eq!(root("{\"Systems\":{\"@odata.id\":\"/redfish/v1/S\"}}"), "/redfish/v1/S");
        assert_eq!(root("{\"Systems\":{\"@odata.id\":\"http://other/\"}}"), "/redfish/v1/Systems");
        assert_eq!(last("/redfish/v1/Systems/437XR/"), "437XR");
    }
}
