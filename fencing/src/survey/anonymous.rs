//! Takes from a transcript all that identifies a machine or its users.
//!
//! Makers put serial numbers and addresses anywhere, even into paths. So nothing is searched for: only what is listed here is kept.

use crate::redfish::SUBSYSTEMS;
use crate::transcript::{Exchange, Messages};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// The name that our user has in a recording.
const USER: &str = "user";
const HIDDEN: &str = "hidden";
const UUID: &str = "00000000-0000-4000-8000-000000000001";

/// The properties that are kept as they are, by their JSON pointers without the positions in lists.
const KEPT: &[&str] = &[
    "/RedfishVersion",
    "/Manufacturer",
    "/Model",
    "/FirmwareVersion",
    "/ChassisType",
    "/PowerState",
    "/Status/State",
    "/Status/Health",
    "/Status/HealthRollup",
    "/BootProgress/LastState",
    "/Boot/BootSourceOverrideEnabled",
    "/Boot/BootSourceOverrideMode",
    "/Boot/BootSourceOverrideTarget",
    "/Boot/BootSourceOverrideTarget@Redfish.AllowableValues",
    "/Actions/#ComputerSystem.Reset/ResetType@Redfish.AllowableValues",
    "/Parameters/Name",
    "/Parameters/AllowableValues",
    "/ResetType",
    "/Oem/Hpe/Privileges/VirtualPowerAndResetPriv",
    "/PowerSupplies/Status/State",
    "/PowerSupplies/Status/Health",
    "/PowerSupplies/LineInputVoltage",
    "/Fans/Status/State",
    "/Fans/Status/Health",
    "/Temperatures/Status/State",
    "/Temperatures/Status/Health",
    "/Members/Severity",
    "/Members/Resolved",
    "/error/code",
    "/error/@Message.ExtendedInfo/MessageId",
];

/// The properties that hold a path.
const LINKS: &[&str] = &[
    "/Systems/@odata.id",
    "/AccountService/@odata.id",
    "/Accounts/@odata.id",
    "/Members/@odata.id",
    "/Links/Chassis/@odata.id",
    "/Links/ManagedBy/@odata.id",
    "/Links/ComputerSystems/@odata.id",
    "/Power/@odata.id",
    "/Thermal/@odata.id",
    "/LogServices/@odata.id",
    "/Entries/@odata.id",
    "/@Redfish.Settings/SettingsObject/@odata.id",
    "/Actions/#ComputerSystem.Reset/target",
    "/Actions/#ComputerSystem.Reset/@Redfish.ActionInfo",
];

/// The segments of paths that the standard or a maker has fixed, in lower case. Any other may be a serial number or a user's name.
const FIXED_SEGMENTS: &str = "redfish v1 systems chassis managers accountservice accounts actions computersystem.reset \
    resetactioninfo settings sd power thermal logservices entries sel iml eventlog log1 self system bmc \
    system.embedded.1 idrac.embedded.1";

/// The IPMI commands that are kept, by network function and number: chassis status and control, boot options, sensor reading, device
/// id, the reservation and the records of the sensor list, and the size of the event log.
const COMMANDS: [(u8, u8); 9] =
    [(0, 1), (0, 2), (0, 8), (0, 9), (4, 0x2d), (6, 1), (0x0a, 0x22), GET_SDR, (0x0a, 0x40)];
const GET_SDR: (u8, u8) = (0x0a, 0x23);
/// An answer to Get SDR begins with the id of the next record. The record's own header follows (IPMI 2.0 §33.12, §43).
const SDR_NEXT: usize = 2;
const SDR_HEADER: usize = 5;

pub(super) struct Anonymiser<'a> {
    user: &'a str,
    serial: Option<&'a str>,
    /// The replacement of each segment of a path.
    segments: BTreeMap<String, String>,
    /// The ids of the data records that describe a sensor. The others are the maker's own.
    sensor_records: BTreeSet<[u8; 2]>,
}

impl<'a> Anonymiser<'a> {
    pub(super) fn new(user: &'a str, serial: Option<&'a str>) -> Anonymiser<'a> {
        Anonymiser { user, serial, segments: BTreeMap::new(), sensor_records: BTreeSet::new() }
    }

    /// Also leaves out an exchange that repeats the one before it.
    pub(super) fn exchanges(&mut self, exchanges: Vec<Exchange>) -> Vec<Exchange> {
        let anonymous =
            |Exchange { messages, took }| Some(Exchange { messages: self.messages(messages)?, took });

        let mut exchanges = Vec::from_iter(exchanges.into_iter().filter_map(anonymous));
        exchanges.dedup_by(|later, earlier| later.messages == earlier.messages);
        exchanges
    }

    /// Some makers add the serial number to the name of the model.
    pub(super) fn text(&self, text: &str) -> String {
        self.serial.map_or_else(|| text.to_owned(), |serial| text.replace(serial, HIDDEN))
    }

    pub(super) fn segment(&mut self, segment: &str) -> String {
        let is_position = segment.len() <= 2 && segment.bytes().all(|it| it.is_ascii_digit());
        let is_fixed = FIXED_SEGMENTS.split_whitespace().any(|it| it.eq_ignore_ascii_case(segment));
        if is_position || is_fixed {
            return segment.to_owned();
        }

        let replacement = format!("id{}", self.segments.len() + 1);
        self.segments.entry(segment.to_owned()).or_insert(replacement).clone()
    }

    fn path(&mut self, path: &str) -> String {
        Vec::from_iter(path.split('/').map(|it| self.segment(it))).join("/")
    }

    fn messages(&mut self, messages: Messages) -> Option<Messages> {
        match messages {
            Messages::Redfish { method, path, request, status, mut headers, response } => {
                headers.values_mut().for_each(|value| HIDDEN.clone_into(value));
                let path = self.path(&path);
                let request = self.value("", &request).unwrap_or_default();
                let response = self.value("", &response).unwrap_or_default();
                Some(Messages::Redfish { method, path, request, status, headers, response })
            }
            Messages::Ipmi { net_fn, command, request, completion, mut response } => {
                if (net_fn, command) == GET_SDR {
                    self.clear_makers_record(&request, &mut response);
                }
                let is_kept = COMMANDS.contains(&(net_fn, command));
                is_kept.then_some(Messages::Ipmi { net_fn, command, request, completion, response })
            }
        }
    }

    /// `None` if nothing of the value is kept.
    fn value(&mut self, pointer: &str, value: &Value) -> Option<Value> {
        match value {
            Value::Object(properties) => {
                let kept = properties.iter().filter_map(|(name, value)| {
                    Some((name.clone(), self.value(&format!("{pointer}/{name}"), value)?))
                });
                let kept = Map::from_iter(kept);
                (!kept.is_empty() || pointer.is_empty()).then_some(Value::Object(kept))
            }
            Value::Array(items) => {
                // The items keep their positions.
                let kept = Vec::from_iter(items.iter().map(|item| self.value(pointer, item)));
                let has_any =
                    kept.iter().any(Option::is_some) || (items.is_empty() && KEPT.contains(&pointer));
                has_any.then(|| kept.into_iter().map(Option::unwrap_or_default).collect())
            }
            Value::String(text) => self.string(pointer, text).map(Value::String),
            Value::Null | Value::Bool(_) | Value::Number(_) => KEPT.contains(&pointer).then(|| value.clone()),
        }
    }

    fn string(&mut self, pointer: &str, text: &str) -> Option<String> {
        let is_kept = KEPT.contains(&pointer) || SUBSYSTEMS.iter().any(|(it, _)| *it == pointer);

        match pointer {
            "/UUID" => Some(UUID.to_owned()),
            "/UserName" if text == self.user => Some(USER.to_owned()),
            "/RoleId" if matches!(text, "Administrator" | "Operator" | "ReadOnly") => Some(text.to_owned()),
            "/UserName" | "/RoleId" | "/SerialNumber" | "/Members/Message" => Some(HIDDEN.to_owned()),
            _ if LINKS.contains(&pointer) => Some(self.path(text)),
            _ => is_kept.then(|| self.text(text)),
        }
    }

    /// Keeps only the header of a data record that describes no sensor.
    fn clear_makers_record(&mut self, request: &[u8], response: &mut [u8]) {
        let (id, offset) = match *request {
            [_, _, low, high, offset, _] => ([low, high], usize::from(offset)),
            _ => return response.fill(0),
        };

        let record_type = response.get(SDR_NEXT + 3);
        if offset == 0 && matches!(record_type, Some(1 | 2)) {
            self.sensor_records.insert(id);
        }
        if !self.sensor_records.contains(&id) {
            let kept = SDR_NEXT + SDR_HEADER.saturating_sub(offset);
            response.iter_mut().skip(kept).for_each(|byte| *byte = 0);
        }
    }
}
