//! The parsed parts of a BMC's documents.
//!
//! Why it exists: BMCs return hundreds of standard and vendor properties, and only these matter. What it never does: I/O. Absent, null
//! and unknown properties are not errors until they are needed; paths never point to another host.

use serde::{Deserialize, Deserializer};
use serde_json::Value;
use vocabulary::{HardwareHealth, HealthSeverity, Identity, Power};

pub const ROOT: &str = "/redfish/v1/";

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
    pub sessions: Option<String>,
    pub account_service: Option<String>,
}

#[derive(Deserialize)]
struct RawServiceRoot {
    #[serde(rename = "Systems")]
    systems: Option<OdataLink>,
    #[serde(rename = "AccountService", default)]
    account_service: Value,
    #[serde(rename = "Links", default)]
    links: Value,
}

impl From<RawServiceRoot> for Root {
    /// Defaults to the path that nearly all BMCs use.
    fn from(read: RawServiceRoot) -> Root {
        let reported = read.systems.and_then(|link| path(link.id));
        Root {
            systems: reported.unwrap_or_else(|| "/redfish/v1/Systems".to_owned()),
            sessions: read.links.get("Sessions").and_then(link),
            account_service: link(&read.account_service),
        }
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

/// The path of a link. Links that a fence does not need are untyped, so that an unexpected format cannot fail one.
pub(super) fn link(value: &Value) -> Option<String> {
    path(value.get("@odata.id")?.as_str()?.to_owned())
}

/// The path of the list's only link.
fn only_link(list: &Value) -> Option<String> {
    match list.as_array()?.as_slice() {
        [only] => link(only),
        _ => None,
    }
}

/// The path in a `Location` header, which may also name the BMC.
pub fn location(header: &str) -> Option<String> {
    path(header.get(header.find("/redfish/")?..)?.to_owned())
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
    /// The only clean shutdown of iLO 4, early iLO 5 and iRMC S4.
    PushPowerButton,
    Nmi,
}

impl Reset {
    pub fn as_str(self) -> &'static str {
        match self {
            Reset::On => "On",
            Reset::ForceOn => "ForceOn",
            Reset::ForceOff => "ForceOff",
            Reset::GracefulShutdown => "GracefulShutdown",
            Reset::PushPowerButton => "PushPowerButton",
            Reset::Nmi => "Nmi",
        }
    }
}

/// The reset types that a BMC lists; `None` if it has no list, and so any may be tried.
#[derive(Debug)]
pub struct AllowedResets(Option<Vec<String>>);

impl AllowedResets {
    pub fn is_known(&self) -> bool {
        self.0.is_some()
    }

    /// # Errors
    /// A message, if none of `wanted` is allowed.
    pub fn first_of(&self, wanted: &[Reset]) -> Result<Reset, String> {
        let is_allowed =
            |reset: &Reset| self.0.as_ref().is_none_or(|all| all.iter().any(|it| it == reset.as_str()));

        wanted.iter().copied().find(is_allowed).ok_or_else(|| {
            let names = Vec::from_iter(wanted.iter().map(|reset| reset.as_str()));
            let allowed = self.0.as_deref().unwrap_or_default().join(", ");
            format!("the BMC does not allow {}, only: {}", names.join(" or "), cut(&allowed))
        })
    }
}

/// The parameters of an action (DSP2046, ActionInfo).
#[derive(Debug, Deserialize)]
pub struct ActionInfo {
    #[serde(rename = "Parameters", default, deserialize_with = "nullable")]
    parameters: Vec<Value>,
}

impl ActionInfo {
    pub fn allowed_resets(&self) -> AllowedResets {
        let parameter =
            self.parameters.iter().find(|it| it.get("Name").is_some_and(|name| name == "ResetType"));
        let values = parameter.and_then(|it| it.get("AllowableValues")?.as_array());
        AllowedResets(values.map(|all| all.iter().filter_map(Value::as_str).map(str::to_owned).collect()))
    }
}

/// DSP2046, AccountService.
#[derive(Debug, Deserialize)]
pub struct AccountService {
    #[serde(rename = "Accounts", default)]
    accounts: Value,
}

impl AccountService {
    pub fn accounts(&self) -> Option<String> {
        link(&self.accounts)
    }
}

/// DSP2046, Chassis.
#[derive(Debug, Deserialize)]
pub struct Chassis {
    #[serde(rename = "ChassisType")]
    kind: Option<String>,
    #[serde(rename = "PowerState")]
    power_state: Option<String>,
    #[serde(rename = "Links", default)]
    links: Value,
}

impl Chassis {
    /// `None` unless this is the housing of that system alone, and reports its power. An enclosure of several servers always has power.
    pub fn power_of(&self, system: &str) -> Option<Power> {
        let is_of_a_server = matches!(
            self.kind.as_deref(),
            Some("RackMount" | "StandAlone" | "Blade" | "Sled" | "Cartridge" | "Component")
        );
        let contained = only_link(self.links.get("ComputerSystems")?)?;
        if !is_of_a_server || contained.trim_end_matches('/') != system.trim_end_matches('/') {
            return None;
        }

        power(self.power_state.as_deref()?)
    }
}

/// Only `Off` counts as off: `PoweringOff` is not off yet, and a paused system may resume.
fn power(state: &str) -> Option<Power> {
    match state {
        "Off" => Some(Power::Off),
        "On" | "PoweringOn" | "PoweringOff" | "Paused" => Some(Power::On),
        _ => None,
    }
}

/// The standard's words, and those of Dell's own properties. Others, such as `Unknown`, say nothing.
pub(super) fn severity(health: &str) -> Option<HealthSeverity> {
    match health {
        "OK" => Some(HealthSeverity::Ok),
        "Warning" | "Degraded" => Some(HealthSeverity::Warning),
        "Critical" | "Error" => Some(HealthSeverity::Critical),
        _ => None,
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
    boot: Value,
    #[serde(rename = "Links", default)]
    links: Value,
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
    /// Untyped, so that an unexpected format cannot fail a fence.
    #[serde(rename = "HealthRollup", default)]
    rollup: Value,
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
    #[serde(rename = "@Redfish.ActionInfo", default)]
    info: Value,
}

impl System {
    /// # Errors
    /// The reported state, if it is missing or unknown.
    pub fn power(&self) -> Result<Power, String> {
        let state = self.power_state.as_deref().ok_or("not reported")?;
        power(state).ok_or_else(|| format!("{:?}", cut(state)))
    }

    /// The worse of its own health and that of its parts, without causes.
    pub fn health(&self) -> Option<HardwareHealth> {
        let reported = [self.status.health.as_deref(), self.status.rollup.as_str()];
        let severity = reported.into_iter().flatten().filter_map(severity).max()?;
        Some(HardwareHealth { severity, ..HardwareHealth::default() })
    }

    /// True if it is on, and not on its way on or off.
    pub fn is_running(&self) -> bool {
        self.power_state.as_deref() == Some("On")
    }

    /// The path of its chassis, if it names exactly one.
    pub fn chassis(&self) -> Option<String> {
        only_link(self.links.get("Chassis")?)
    }

    /// The reported identity: the UUID as 32 hexadecimal digits, in written order.
    pub fn identity(&self) -> Identity {
        let digits = self.uuid.as_deref().map(|uuid| uuid.replace('-', "").to_ascii_lowercase());
        let guid =
            digits.filter(|uuid| uuid.len() == 32 && uuid.bytes().all(|byte| byte.is_ascii_hexdigit()));
        Identity { guid, serial: None }
    }

    pub fn has_reset(&self) -> bool {
        self.actions.reset.is_some()
    }

    /// The path to which resets are posted.
    ///
    /// # Errors
    /// A message, if there is none.
    pub fn reset_target(&self) -> Result<String, String> {
        let action = self.actions.reset.as_ref().ok_or("the system has no ComputerSystem.Reset action")?;
        path(action.target.clone())
            .ok_or_else(|| "the ComputerSystem.Reset action has no valid target on this BMC".to_owned())
    }

    /// Those that this document lists.
    pub fn allowed_resets(&self) -> AllowedResets {
        let listed = self.actions.reset.as_ref().and_then(|it| it.allowed.as_ref());
        AllowedResets(listed.map(|all| all.iter().flatten().cloned().collect()))
    }

    /// The path of the reset's [`ActionInfo`].
    pub fn reset_info(&self) -> Option<String> {
        path(self.actions.reset.as_ref()?.info.as_str()?.to_owned())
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
    let value: Value = serde_json::from_slice(body).ok()?;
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
        let chosen = |allowed: &str| with(target, allowed).allowed_resets().first_of(&wanted);
        assert_eq!(chosen(""), Ok(Reset::On));
        assert_eq!(chosen(&allow("\"ForceOn\"")), Ok(Reset::ForceOn));
        assert_eq!(chosen(&allow("\"Nmi\"")).unwrap_err(), "the BMC does not allow On or ForceOn, only: Nmi");

        assert_eq!(with(target, "").reset_target().as_deref(), Ok(target));
        for elsewhere in ["http://10.0.0.9/redfish/v1/x", "/redfish/../etc", "", "/redfish/a b"] {
            assert!(with(elsewhere, "").reset_target().is_err(), "{elsewhere}");
        }
        assert!(system("{}").reset_target().is_err());
    }

    #[test]
    fn only_a_chassis_of_this_system_alone_is_a_witness() {
        let witness = |kind: &str, state: Value, systems: &[&str]| {
            let links = Vec::from_iter(systems.iter().map(|it| serde_json::json!({ "@odata.id": it })));
            let chassis = serde_json::json!({ "ChassisType": kind, "PowerState": state, "Links": { "ComputerSystems": links } });
            serde_json::from_value::<Chassis>(chassis).unwrap().power_of("/redfish/v1/Systems/1")
        };
        let (own, other) = ("/redfish/v1/Systems/1/", "/redfish/v1/Systems/2");

        assert_eq!(witness("RackMount", "On".into(), &[own]), Some(Power::On));
        assert_eq!(witness("Blade", "Off".into(), &[own]), Some(Power::Off));

        assert_eq!(witness("Blade", Value::Null, &[own]), None);
        assert_eq!(witness("Enclosure", "On".into(), &[own]), None);
        assert_eq!(witness("RackMount", "On".into(), &[own, other]), None);
        assert_eq!(witness("RackMount", "On".into(), &[other]), None);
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
