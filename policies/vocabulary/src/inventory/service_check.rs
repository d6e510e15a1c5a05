//! How a node's holder process asks a service whether it answers (`docs/services.md`).

use crate::base::http_url::CheckUrl;
use crate::base::primitives::Millis;
use crate::inventory::service::UnitName;
use crate::schema_as;
use core::net::IpAddr;
use serde::de::value::MapAccessDeserializer;
use serde::de::{self, Deserializer, MapAccess, Visitor};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::num::{NonZeroU8, NonZeroU16};
use std::ops::RangeInclusive;
use utoipa::ToSchema;

/// Longest `send` and `expect`, in bytes.
const TEXT_BYTES_MAX: usize = 512;
const TIMES: RangeInclusive<Millis> = Millis(100)..=Millis::secs(24 * 3_600);
const FORMS: &str = "a one-shot unit's name, or a table with one of unit, tcp, postgresql, mariadb, mysql, redis and http, \
                     as in { tcp = 8080 }";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "CheckDocument", into = "CheckDocument")]
pub struct ServiceCheck {
    pub method: CheckMethod,
    /// One of the instance's addresses.
    pub address: Option<IpAddr>,
    pub timing: CheckTiming,
}

schema_as!(ServiceCheck, CheckDocument);

/// A port is at the check's `address`, or else at the instance's first address, or else at 127.0.0.1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckMethod {
    /// This one-shot unit succeeds.
    Unit(UnitName),
    /// The port accepts a connection.
    Tcp(NonZeroU16),
    /// The answer to `send`, or else the greeting, contains `expect`.
    Expect {
        port: NonZeroU16,
        send: Option<String>,
        expect: String,
    },
    /// PostgreSQL accepts clients, as `pg_isready` would report.
    Postgresql(NonZeroU16),
    Mariadb(NonZeroU16),
    Mysql(NonZeroU16),
    Redis(NonZeroU16),
    /// A GET is answered with a status below 400.
    Http(CheckUrl),
}

/// A key that is absent has its default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckTiming {
    pub interval: Option<Millis>,
    pub timeout: Option<Millis>,
    pub failures: Option<NonZeroU8>,
    pub grace: Option<Millis>,
}

impl ServiceCheck {
    /// The pause after a check that has passed.
    pub fn interval(&self) -> Millis {
        self.timing.interval.unwrap_or(Millis::secs(3))
    }

    /// The time limit of one check, from connecting to the last byte. Lower: a busy service is restarted. Higher: a hung one is noticed
    /// later.
    pub fn timeout(&self) -> Millis {
        self.timing.timeout.unwrap_or(Millis::secs(10))
    }

    /// The check counts as failed after this many failures in a row. Lower: one slow answer restarts the service.
    pub fn failures(&self) -> u32 {
        self.timing.failures.map_or(3, |it| it.get().into())
    }

    /// How long failures do not count once the units are active, unless the check has passed since. Lower: a program that opens its port
    /// late is restarted. Higher: a broken one is `starting` for longer.
    pub fn grace(&self) -> Millis {
        self.timing.grace.unwrap_or(Millis::secs(30))
    }

    /// The unit that carries the check out.
    pub fn unit(&self) -> Option<&UnitName> {
        if let CheckMethod::Unit(unit) = &self.method { Some(unit) } else { None }
    }

    /// Which of the instance's `addresses` the check asks first. `None` if it is a unit, or its URL leads elsewhere.
    pub fn asked_address(&self, addresses: &[IpAddr]) -> Option<IpAddr> {
        let named = match &self.method {
            CheckMethod::Unit(_) => return None,
            CheckMethod::Http(url) if url.parts().host().eq_ignore_ascii_case("localhost") => return None,
            CheckMethod::Http(url) => url.parts().host().parse().ok().or(self.address),
            CheckMethod::Tcp(_)
            | CheckMethod::Expect { .. }
            | CheckMethod::Postgresql(_)
            | CheckMethod::Mariadb(_)
            | CheckMethod::Mysql(_)
            | CheckMethod::Redis(_) => self.address,
        };
        named.or(addresses.first().copied()).filter(|it| addresses.contains(it))
    }

    /// As much of the check as release 0.3 can read.
    pub fn at_level_3(&self) -> Option<ServiceCheck> {
        let is_known = match &self.method {
            CheckMethod::Unit(_) | CheckMethod::Tcp(_) | CheckMethod::Postgresql(_) => true,
            CheckMethod::Http(url) => !url.is_https(),
            CheckMethod::Expect { .. }
            | CheckMethod::Mariadb(_)
            | CheckMethod::Mysql(_)
            | CheckMethod::Redis(_) => false,
        };
        (is_known && self.address.is_none()).then(|| self.method.clone().into())
    }
}

impl From<CheckMethod> for ServiceCheck {
    fn from(method: CheckMethod) -> ServiceCheck {
        ServiceCheck { method, address: None, timing: CheckTiming::default() }
    }
}

impl fmt::Display for CheckMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CheckMethod::Unit(unit) => write!(f, "{unit}"),
            CheckMethod::Tcp(port) => write!(f, "TCP port {port}"),
            CheckMethod::Expect { port, expect, .. } => write!(f, "{expect:?} from TCP port {port}"),
            CheckMethod::Postgresql(port) => write!(f, "PostgreSQL on port {port}"),
            CheckMethod::Mariadb(port) => write!(f, "MariaDB on port {port}"),
            CheckMethod::Mysql(port) => write!(f, "MySQL on port {port}"),
            CheckMethod::Redis(port) => write!(f, "Redis on port {port}"),
            CheckMethod::Http(url) => write!(f, "GET {url}"),
        }
    }
}

impl fmt::Display for ServiceCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let CheckTiming { interval, timeout, failures, grace } = self.timing;
        write!(f, "{}", self.method)?;
        self.address.iter().try_for_each(|it| write!(f, " at {it}"))?;
        interval.iter().try_for_each(|it| write!(f, ", interval {it}"))?;
        timeout.iter().try_for_each(|it| write!(f, ", timeout {it}"))?;
        failures.iter().try_for_each(|it| write!(f, ", failures {it}"))?;
        grace.iter().try_for_each(|it| write!(f, ", grace {it}"))
    }
}

#[derive(Serialize, ToSchema)]
#[serde(untagged)]
enum CheckDocument {
    Unit(String),
    Table(Box<CheckTable>),
}

/// Has exactly one of `unit`, `tcp`, `postgresql`, `mariadb`, `mysql`, `redis` and `http`.
#[derive(Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
struct CheckTable {
    /// A one-shot unit that must succeed.
    #[serde(skip_serializing_if = "Option::is_none")]
    unit: Option<UnitName>,
    /// A port that must accept a connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u16>)]
    tcp: Option<NonZeroU16>,
    /// With `tcp` and `expect`: the text to send.
    #[serde(skip_serializing_if = "Option::is_none")]
    send: Option<String>,
    /// With `tcp`: a text that the answer must contain.
    #[serde(skip_serializing_if = "Option::is_none")]
    expect: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u16>)]
    postgresql: Option<NonZeroU16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u16>)]
    mariadb: Option<NonZeroU16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u16>)]
    mysql: Option<NonZeroU16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u16>)]
    redis: Option<NonZeroU16>,
    /// An HTTP or HTTPS URL that must answer with a status below 400.
    #[serde(skip_serializing_if = "Option::is_none")]
    http: Option<CheckUrl>,
    /// The address of the instance to ask; absent: its first.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    address: Option<IpAddr>,
    /// The pause between checks; absent: 3s.
    #[serde(skip_serializing_if = "Option::is_none")]
    interval: Option<Millis>,
    /// The time limit of one check; absent: 10s.
    #[serde(skip_serializing_if = "Option::is_none")]
    timeout: Option<Millis>,
    /// The failures in a row that cause a restart; absent: 3.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u8>)]
    failures: Option<NonZeroU8>,
    /// How long the service may take to answer once its units are active; absent: 30s.
    #[serde(skip_serializing_if = "Option::is_none")]
    grace: Option<Millis>,
}

/// Not `untagged`, which would hide what is wrong inside the table.
impl<'de> Deserialize<'de> for CheckDocument {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct NameOrTable;

        impl<'de> Visitor<'de> for NameOrTable {
            type Value = CheckDocument;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(FORMS)
            }

            fn visit_str<E: de::Error>(self, name: &str) -> Result<CheckDocument, E> {
                Ok(CheckDocument::Unit(name.to_owned()))
            }

            fn visit_map<A: MapAccess<'de>>(self, table: A) -> Result<CheckDocument, A::Error> {
                Deserialize::deserialize(MapAccessDeserializer::new(table)).map(CheckDocument::Table)
            }
        }

        from.deserialize_any(NameOrTable)
    }
}

impl CheckTable {
    fn method(&self) -> Result<CheckMethod, String> {
        let methods = [
            self.unit.clone().map(CheckMethod::Unit),
            self.tcp_method()?,
            self.postgresql.map(CheckMethod::Postgresql),
            self.mariadb.map(CheckMethod::Mariadb),
            self.mysql.map(CheckMethod::Mysql),
            self.redis.map(CheckMethod::Redis),
            self.http.clone().map(CheckMethod::Http),
        ];

        let mut given = methods.into_iter().flatten();
        match (given.next(), given.next()) {
            (Some(method), None) => Ok(method),
            (None, _) | (Some(_), Some(_)) => Err(format!("a check is {FORMS}")),
        }
    }

    fn tcp_method(&self) -> Result<Option<CheckMethod>, String> {
        for (key, text) in [("send", &self.send), ("expect", &self.expect)] {
            if text.as_ref().is_some_and(|it| !(1..=TEXT_BYTES_MAX).contains(&it.len())) {
                return Err(format!("the check's `{key}` must have 1 to {TEXT_BYTES_MAX} bytes"));
            }
        }

        match (self.tcp, self.send.clone(), self.expect.clone()) {
            (port, None, None) => Ok(port.map(CheckMethod::Tcp)),
            (Some(port), send, Some(expect)) => Ok(Some(CheckMethod::Expect { port, send, expect })),
            (Some(_), Some(_), None) => {
                Err("the check's `send` needs `expect`, a part of the answer".to_owned())
            }
            (None, _, _) => Err("the check's `send` and `expect` need `tcp`, the port".to_owned()),
        }
    }

    fn address(&self) -> Result<Option<IpAddr>, String> {
        let host = self.http.as_ref().map(|it| it.parts().host());
        let names_own_host =
            |host: &str| host.parse::<IpAddr>().is_ok() || host.eq_ignore_ascii_case("localhost");

        if self.address.is_some() && self.unit.is_some() {
            return Err("a check with `unit` asks no address; remove `address`".to_owned());
        }
        if self.address.is_some() && host.is_some_and(names_own_host) {
            return Err("the check's URL already says which address to ask; remove `address`".to_owned());
        }
        Ok(self.address)
    }

    fn timing(&self) -> Result<CheckTiming, String> {
        let CheckTable { interval, timeout, failures, grace, .. } = *self;
        for (key, time) in [("interval", interval), ("timeout", timeout), ("grace", grace)] {
            if time.is_some_and(|it| !TIMES.contains(&it)) {
                return Err(format!("the check's `{key}` must be from {} to {}", TIMES.start(), TIMES.end()));
            }
        }
        Ok(CheckTiming { interval, timeout, failures, grace })
    }
}

impl TryFrom<CheckDocument> for ServiceCheck {
    type Error = String;
    fn try_from(document: CheckDocument) -> Result<Self, String> {
        match document {
            CheckDocument::Unit(name) => Ok(CheckMethod::Unit(name.try_into()?).into()),
            CheckDocument::Table(table) => Ok(ServiceCheck {
                method: table.method()?,
                address: table.address()?,
                timing: table.timing()?,
            }),
        }
    }
}

impl From<ServiceCheck> for CheckDocument {
    fn from(ServiceCheck { method, address, timing }: ServiceCheck) -> Self {
        let CheckTiming { interval, timeout, failures, grace } = timing;
        let mut table = CheckTable { address, interval, timeout, failures, grace, ..CheckTable::default() };

        match method {
            CheckMethod::Unit(unit) if timing == CheckTiming::default() => {
                return CheckDocument::Unit(unit.to_string());
            }
            CheckMethod::Unit(unit) => table.unit = Some(unit),
            CheckMethod::Tcp(port) => table.tcp = Some(port),
            CheckMethod::Expect { port, send, expect } => {
                (table.tcp, table.send, table.expect) = (Some(port), send, Some(expect));
            }
            CheckMethod::Postgresql(port) => table.postgresql = Some(port),
            CheckMethod::Mariadb(port) => table.mariadb = Some(port),
            CheckMethod::Mysql(port) => table.mysql = Some(port),
            CheckMethod::Redis(port) => table.redis = Some(port),
            CheckMethod::Http(url) => table.http = Some(url),
        }
        CheckDocument::Table(Box::new(table))
    }
}

/// All checks of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "ChecksMessage", into = "ChecksMessage")]
pub struct ServiceChecks {
    /// If it fails, all units are restarted.
    pub of_service: Option<ServiceCheck>,
    /// If one fails, its unit is restarted.
    pub of_units: BTreeMap<UnitName, ServiceCheck>,
}

impl ServiceChecks {
    pub fn is_empty(&self) -> bool {
        self.of_service.is_none() && self.of_units.is_empty()
    }

    /// Each check, with the unit that it is for. The whole service's has none.
    pub fn iter(&self) -> impl Iterator<Item = (Option<&UnitName>, &ServiceCheck)> {
        let of_units = self.of_units.iter().map(|(unit, check)| (Some(unit), check));
        of_units.chain(self.of_service.iter().map(|check| (None, check)))
    }

    /// True if a check would notice that this unit has stopped working.
    pub fn cover(&self, unit: &UnitName) -> bool {
        self.of_service.is_some() || self.of_units.contains_key(unit)
    }

    /// True if one names its address, which no release before 0.5 can read.
    pub fn name_address(&self) -> bool {
        self.iter().any(|(_, check)| check.address.is_some())
    }

    /// True if release 0.3 can read all of them, with their timing.
    pub fn fit_level_3(&self) -> bool {
        self.of_units.is_empty() && self.of_service.iter().all(|it| it.at_level_3().as_ref() == Some(it))
    }
}

/// A holder of release 0.3 cannot read an order whose `check` has a newer form, but it ignores the other fields.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct ChecksMessage {
    check: Option<ServiceCheck>,
    /// Replaces `check`.
    #[serde(skip_serializing_if = "Option::is_none")]
    full_check: Option<ServiceCheck>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    unit_checks: BTreeMap<UnitName, ServiceCheck>,
}

impl From<ChecksMessage> for ServiceChecks {
    fn from(ChecksMessage { check, full_check, unit_checks }: ChecksMessage) -> Self {
        ServiceChecks { of_service: full_check.or(check), of_units: unit_checks }
    }
}

impl From<ServiceChecks> for ChecksMessage {
    fn from(ServiceChecks { of_service, of_units }: ServiceChecks) -> Self {
        let check = of_service.as_ref().and_then(ServiceCheck::at_level_3);
        let full_check = of_service.filter(|it| Some(it) != check.as_ref());
        ChecksMessage { check, full_check, unit_checks: of_units }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn parse(text: &str) -> Result<ServiceCheck, String> {
        serde_json::from_str(text).map_err(|error| error.to_string())
    }

    #[test]
    fn a_check_asks_the_address_that_it_names_or_else_the_first() {
        let addresses: [IpAddr; 2] = ["192.0.2.50", "192.0.2.51"].map(|it| it.parse().unwrap());
        let asked = |text: &str| parse(text).unwrap().asked_address(&addresses);

        assert_eq!(asked(r#"{"tcp":1883}"#), Some(addresses[0]));
        assert_eq!(asked(r#"{"tcp":1883,"address":"192.0.2.51"}"#), Some(addresses[1]));
        assert_eq!(asked(r#"{"http":"http://shop.example/","address":"192.0.2.51"}"#), Some(addresses[1]));
        assert_eq!(asked(r#"{"http":"http://192.0.2.51/"}"#), Some(addresses[1]));
        for elsewhere in
            [r#"{"http":"http://localhost/"}"#, r#"{"http":"http://192.0.2.9/"}"#, r#""a.service""#]
        {
            assert_eq!(asked(elsewhere), None, "{elsewhere}");
        }

        assert!(parse(r#"{"unit":"a.service","address":"192.0.2.51"}"#).is_err());
        assert!(parse(r#"{"http":"http://192.0.2.50/","address":"192.0.2.51"}"#).is_err());
    }

    #[test]
    fn a_check_is_written_as_it_was_read() {
        for text in [
            r#""a-check.service""#,
            r#"{"unit":"a-check.service","interval":"30s"}"#,
            r#"{"tcp":5432}"#,
            r#"{"tcp":25,"expect":"220 "}"#,
            r#"{"tcp":11211,"send":"version\r\n","expect":"VERSION"}"#,
            r#"{"postgresql":5432}"#,
            r#"{"mariadb":3306}"#,
            r#"{"mysql":3306}"#,
            r#"{"redis":6379,"interval":"1s","timeout":"2s","failures":5,"grace":"2m"}"#,
            r#"{"http":"http://192.0.2.5:80/health"}"#,
            r#"{"http":"https://shop.example/health"}"#,
        ] {
            assert_eq!(serde_json::to_string(&parse(text).unwrap()).unwrap(), text);
        }
    }

    #[test]
    fn a_wrong_check_is_refused_with_the_reason() {
        for (text, reason) in [
            (r#"{"tcp":0}"#, "nonzero"),
            (r#"{"tcp":1,"http":"http://a/"}"#, "one of unit"),
            (r#"{"interval":"1s"}"#, "one of unit"),
            ("5432", "one of unit"),
            (r#""pg_isready -q""#, "not a systemd unit"),
            (r#"{"tcp":1,"intervall":"1s"}"#, "unknown field `intervall`"),
            (r#"{"tcp":1,"send":"a"}"#, "needs `expect`"),
            (r#"{"redis":1,"expect":"a"}"#, "need `tcp`"),
            (r#"{"tcp":1,"expect":""}"#, "1 to 512 bytes"),
            (r#"{"tcp":1,"timeout":"1ms"}"#, "`timeout` must be from 100ms"),
            (r#"{"tcp":1,"failures":0}"#, "nonzero"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }

    #[test]
    fn an_older_holder_gets_what_it_can_read() {
        for (text, readable) in [
            (r#"{"tcp":80}"#, json!({ "tcp": 80 })),
            (r#"{"tcp":80,"interval":"9s"}"#, json!({ "tcp": 80 })),
            (r#"{"unit":"a.service","interval":"9s"}"#, json!("a.service")),
            (r#"{"http":"https://a/"}"#, json!(null)),
            (r#"{"redis":6379}"#, json!(null)),
        ] {
            let checks = ServiceChecks { of_service: Some(parse(text).unwrap()), of_units: BTreeMap::new() };
            let message = serde_json::to_value(&checks).unwrap();
            assert_eq!(message["check"], readable, "{text}");
            assert_eq!(serde_json::from_value::<ServiceChecks>(message).unwrap(), checks);
        }
    }
}
