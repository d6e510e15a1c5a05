//! Open vSwitch as a network provider, over its database (OVSDB, RFC 7047).
//!
//! What this is: a port of the switch as one row that is read and written in transactions: access VLAN, further tagged VLANs,
//! or the park VLAN. A parked port is also blocked over OpenFlow, and only that block proves it closed.
//! Why it exists: switches that speak OVSDB are opened and closed without a vendor's controller.
//! What it never does: trust a database row that the switch has not applied yet (`cur_cfg`), write a row that has changed since it was
//! read, or touch keys that are not ours.
//!
//! The park VLAN alone proves nothing: a flow can ignore it, and every port without `tag` or `trunks` carries
//! it. The member compares tokens itself, because OVSDB cannot compare a value of `external_ids` as a number.
//! Each transaction has a comment with its reason, which `ovsdb-tool show-log` prints.

mod bridge;
mod openflow;
mod tls;
mod trial;
mod wire;

use crate::backend::Ports;
use crate::kind::{self, Kind, ProviderConfig};
use crate::{Backend, DesiredPort, Findings, ProviderError, ProviderReading, unsupported};
use async_trait::async_trait;
use bridge::{Bridge, OPENFLOW_PORT, PortInterface};
use openflow::OpenFlowChannel;
use rustls::pki_types::ServerName;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{Error, ErrorKind};
use std::sync::Arc;
use std::time::Duration;
use tls::tls_config;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;
use transport::tcp::DeviceStream;
use vocabulary::{Check, Finding, LogIndex, Permit, ProviderKind, Refusal, SwitchPort, Vlans, vlans};
use wire::{OvsdbConnection, Stream, map, rows, set, uuid};

/// Longest time for a connection, TLS included. A database on the management network answers in a millisecond.
const CONNECT_MAX: Duration = Duration::from_secs(2);
/// After this time, a batch of checks leaves out its remaining ports. Lower: more connections. Higher: the last port has so little time that a
/// working OpenFlow channel seems dead.
const BATCH_TIME_MAX: Duration = Duration::from_millis(500);
/// Key in a port's `external_ids`: the newest fencing token that was written. The highest token wins (R8).
const TOKEN_KEY: &str = "ha-token";
/// Key in `external_ids` of a port that we have ever blocked. Only OpenFlow can confirm that such a port is open.
const OPENFLOW_KEY: &str = "ha-openflow";
/// Timeout for reading a port over OpenFlow, which takes milliseconds. With a higher value, a listener behind a firewall delays every fence.
/// With a lower one, a busy switch times out and the isolation is not proven.
const OPENFLOW_MAX: Duration = Duration::from_secs(3);

/// `vlan_mode` of a port that passes one VLAN, untagged (ovs-vswitchd.conf.db(5)).
const ACCESS: &str = "access";
/// `vlan_mode` of a port that also passes tagged VLANs. With an empty list it would pass every VLAN.
const NATIVE_UNTAGGED: &str = "native-untagged";

pub(super) const KIND: Kind = Kind { name: "ovsdb", capabilities: &[], addresses, build };

fn addresses(kind: &ProviderKind) -> Vec<String> {
    let ProviderKind::Ovsdb { url, .. } = kind else { return vec![] };
    vec![url.clone()]
}

fn build(config: &ProviderConfig) -> Result<Backend, ProviderError> {
    let ProviderKind::Ovsdb { url, park_vlan, tls } = config.kind else {
        return Err(kind::unknown(config.kind));
    };
    let settings = Settings {
        url,
        park_vlan: *park_vlan,
        ca: tls.as_ref().map(|tls| tls.ca.as_str()),
        certificate: tls.as_ref().map(|tls| tls.certificate.as_str()),
        key: &config.secret(tls.as_ref().map(|tls| &tls.key))?,
    };
    Ok(Backend { ports: Some(Arc::new(Ovsdb::new(&settings)?)), ..Backend::default() })
}

/// How to reach the database, and the VLAN for fenced nodes.
#[derive(Clone, Debug)]
struct Settings<'a> {
    /// `tcp://host:port` or `ssl://host:port`; OVSDB's port is 6640 (RFC 7047 §4.1, IANA).
    url: &'a str,
    /// VLAN of closed ports. Nothing else may be in it.
    park_vlan: u16,
    /// For `ssl`: the authority that signed the switch's certificate, PEM.
    ca: Option<&'a str>,
    /// For `ssl`: our certificate, PEM.
    certificate: Option<&'a str>,
    /// For `ssl`: our private key, PEM. Empty without TLS.
    key: &'a [u8],
}

struct Ovsdb {
    address: String,
    tls: Option<(TlsConnector, ServerName<'static>)>,
    park_vlan: u16,
}

impl fmt::Debug for Ovsdb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ovsdb").field("address", &self.address).finish_non_exhaustive()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct PortRow {
    uuid: String,
    tag: Option<u16>,
    trunks: BTreeSet<u16>,
    mode: Option<String>,
    protected: bool,
    external_ids: BTreeMap<String, String>,
    links: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct PortConfig {
    /// The untagged VLAN.
    tag: u16,
    /// Additional tagged VLANs.
    trunks: BTreeSet<u16>,
    /// True for a closed port: parked ports do not even reach each other.
    protected: bool,
}

impl Ovsdb {
    /// A client with these settings.
    ///
    /// # Errors
    /// [`ProviderError::Configuration`] if the address, a certificate or the key cannot be used.
    fn new(settings: &Settings<'_>) -> Result<Self, ProviderError> {
        let url = settings.url;
        let unusable = |reason: String| ProviderError::Configuration(format!("ovsdb at {url}: {reason}"));
        let (scheme, address) = url
            .split_once("://")
            .ok_or_else(|| unusable("the address must be tcp://host:port or ssl://host:port".to_owned()))?;
        let host = address.rsplit_once(':').map(|(host, _)| host.trim_matches(['[', ']']));
        let host =
            host.ok_or_else(|| unusable("the address has no port; the usual one is 6640".to_owned()))?;
        let tls = match scheme {
            "tcp" => None,
            "ssl" => {
                let name =
                    ServerName::try_from(host.to_owned()).map_err(|error| unusable(error.to_string()))?;
                let config =
                    tls_config(settings).map_err(|error| unusable(vocabulary::causes(error.as_ref())))?;
                Some((TlsConnector::from(Arc::new(config)), name))
            }
            other => return Err(unusable(format!("{other} is neither tcp nor ssl"))),
        };
        Ok(Ovsdb { address: address.to_owned(), tls, park_vlan: settings.park_vlan })
    }
}

#[async_trait]
impl Ports for Ovsdb {
    async fn look(&self, desired: &DesiredPort, deadline: Instant) -> Result<ProviderReading, ProviderError> {
        let doing = format!("check progress of \"{desired}\"");
        let (name, wanted) = self.wanted(desired)?;
        let mut connection = self.connect(&doing, deadline).await?;
        let (port, is_applied) = PortRow::read(&mut connection, &doing, name).await?;
        let bridge = Bridge::read(&mut connection, &doing, &port.uuid, &port.links).await?;
        let reading = port.reading(&bridge.links, is_applied);
        if !port.is(&wanted) || !is_applied {
            return Ok(ProviderReading::new(false, reading));
        }
        let state = match (self.channel(&bridge, deadline).await, wanted.protected) {
            (Ok(channel), true) if !channel.is(true) => {
                ProviderReading::new(false, format!("{reading}, not blocked"))
            }
            (Ok(_), true) => match bridge.blocking_caveat() {
                Some(reason) => ProviderReading::unprovable(reading, reason),
                None => ProviderReading::new(true, format!("{reading}, blocked")),
            },
            (Err(reason), true) => {
                ProviderReading::unprovable(reading, bridge.blocking_caveat().unwrap_or(reason))
            }
            (Ok(channel), false) if !channel.is(false) => {
                ProviderReading::new(false, format!("{reading}, still blocked"))
            }
            (Err(reason), false) if port.may_be_blocked() => {
                ProviderReading::new(false, format!("{reading}; {reason}"))
            }
            (Ok(_) | Err(_), false) => ProviderReading::new(true, reading),
        };
        Ok(state.with_token(port.token()))
    }

    /// Checks the switch port. A missing link is not a fault, because the node may just be off.
    async fn check(
        &self,
        port: &SwitchPort,
        _networks: &[Vlans],
        deadline: Instant,
    ) -> Result<Finding, ProviderError> {
        let doing = format!("check {}", Check::Port(port.clone()));
        let mut connection = self.connect(&doing, deadline).await?;
        self.check_port(&mut connection, &doing, &port.port, deadline).await
    }

    /// Checks the ports in turn, on one connection.
    async fn check_batch(&self, ports: &[&SwitchPort], deadline: Instant) -> Result<Findings, ProviderError> {
        let (doing, began) = ("check ports", Instant::now());
        let mut connection = self.connect(doing, deadline).await?;

        let mut findings = Findings::new();
        for &port in ports {
            let found = self.check_port(&mut connection, doing, &port.port, deadline).await?;
            findings.insert(Check::Port(port.clone()), found);
            if began.elapsed() >= BATCH_TIME_MAX {
                break;
            }
        }
        Ok(findings)
    }

    async fn act(
        &self,
        desired: &DesiredPort,
        token: LogIndex,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        let doing = desired.to_string();
        let refused = |reason| ProviderError::Refused { doing: doing.clone(), reason };
        let (name, wanted) = self.wanted(desired)?;
        let mut connection = self.connect(&doing, deadline).await?;
        let (port, _) = PortRow::read(&mut connection, &doing, name).await.map_err(unsent)?;
        let newest = port.token();
        if newest > token {
            return Err(refused(Refusal::TokenTooOld { ours: token, newest }));
        }
        let bridge = Bridge::read(&mut connection, &doing, &port.uuid, &port.links).await.map_err(unsent)?;
        let channel = match self.channel(&bridge, deadline).await {
            Err(reason) if !wanted.protected && port.may_be_blocked() => {
                return Err(refused(Refusal::Unreachable(reason)));
            }
            // Without an OpenFlow channel, the port is still moved to the park VLAN. The next read-back reports why the move alone does not
            // prove isolation.
            channel => channel.ok(),
        };
        let operations = change(name, &port, &wanted, token, wanted.protected && channel.is_some(), &doing);
        permit.check().map_err(refused)?;
        let results = connection.transact(&doing, &operations).await;
        let count = results.map(|results| results.get(1)?.get("count")?.as_u64());
        match count {
            Ok(Some(1)) => {}
            Ok(Some(count)) => {
                return Err(refused(Refusal::NotConfigured(format!("{count} ports are named {name}"))));
            }
            Ok(None) => {
                return Err(ProviderError::Garbled {
                    doing,
                    reason: "the count of updated rows is missing".to_owned(),
                });
            }
            Err(lost @ ProviderError::NoAnswer { .. }) => {
                if !self.has_token(&doing, name, token, deadline).await {
                    return Err(lost);
                }
            }
            Err(error) => return Err(error),
        }
        // OpenFlow has no fencing tokens, so change the port over OpenFlow only after the database has accepted our token. The database has
        // now changed, so no later failure counts as a refusal.
        let Some(channel) = channel else { return Ok(()) };
        let half_done =
            |reason: crate::Cause| ProviderError::NoAnswer { doing: doing.clone(), source: Some(reason) };
        permit.check().map_err(|reason| half_done(reason.to_string().into()))?;
        within(deadline, channel.set(wanted.protected)).await.map_err(|error| half_done(error.into()))
    }
}

impl Ovsdb {
    async fn check_port(
        &self,
        connection: &mut OvsdbConnection,
        doing: &str,
        name: &str,
        deadline: Instant,
    ) -> Result<Finding, ProviderError> {
        let (port, is_applied) = match PortRow::read(connection, doing, name).await {
            Err(ProviderError::Refused { reason: Refusal::NotConfigured(missing), .. }) => {
                return Ok(Finding::Absent(missing));
            }
            read => read?,
        };
        if let Some(reason) = trial::refusal(connection, doing, name, &port, &self.parked()).await? {
            return Ok(Finding::Absent(reason));
        }
        if !is_applied {
            let reason = "the switch has not applied its database's latest change; check ovs-vswitchd";
            return Ok(Finding::Inconclusive(reason.to_owned()));
        }

        let bridge = Bridge::read(connection, doing, &port.uuid, &port.links).await?;
        Ok(match self.channel(&bridge, deadline).await {
            Err(reason) if port.protected && port.may_be_blocked() => Finding::Faulty(reason),
            channel => bridge.blocking_caveat().or(channel.err()).map_or(Finding::Fine, Finding::Unprovable),
        })
    }

    /// Whether a transaction whose response was lost has been applied.
    async fn has_token(&self, doing: &str, name: &str, token: LogIndex, deadline: Instant) -> bool {
        let Ok(mut connection) = self.connect(doing, deadline).await else { return false };
        PortRow::read(&mut connection, doing, name).await.is_ok_and(|(port, _)| port.token() == token)
    }

    /// Opens an OpenFlow channel to the port's bridge, on the database's host and with the same transport security.
    async fn channel(&self, bridge: &Bridge, deadline: Instant) -> Result<OpenFlowChannel, String> {
        let (name, method) = (&bridge.name, if self.tls.is_some() { "pssl" } else { "ptcp" });
        let (host, _) = self.address.rsplit_once(':').unwrap_or_default();
        let numbers: Vec<u32> = bridge.links.iter().filter_map(|link| link.number).collect();
        // Leave half of the time for the database.
        let now = Instant::now();
        let limit = now + OPENFLOW_MAX.min(deadline.saturating_duration_since(now) / 2);
        let mut reason = format!(
            "bridge {name} has no OpenFlow listener to block ports with, and flows or trunks may pass a parked port's \
             frames; run `ovs-vsctl set-controller {name} {method}:{OPENFLOW_PORT}:{host}`"
        );
        for port in bridge.listeners(method) {
            let address = format!("{host}:{port}");
            let open = async {
                let datapath = bridge.datapath.ok_or_else(|| Error::other("it has no datapath id"))?;
                OpenFlowChannel::open(self.stream(&address).await?, datapath, &numbers).await
            };
            reason = match within(limit, open).await {
                Ok(channel) => return Ok(channel),
                Err(error) => format!(
                    "no OpenFlow connection to bridge {name} at {address}: {error}; check \
                     ovs-vswitchd, the firewall and the bridge's `protocols`"
                ),
            };
        }
        Err(reason)
    }

    fn parked(&self) -> PortConfig {
        PortConfig { tag: self.park_vlan, trunks: BTreeSet::new(), protected: true }
    }

    /// The port name and configuration for a desired state.
    fn wanted<'w>(&self, desired: &'w DesiredPort) -> Result<(&'w str, PortConfig), ProviderError> {
        match desired {
            DesiredPort::Closed { port, holder: _ } => Ok((port, self.parked())),
            DesiredPort::Open { vlan, tagged, .. }
                if tagged.iter().chain([vlan]).any(|vlan| *vlan == self.park_vlan) =>
            {
                Err(ProviderError::Configuration(format!(
                    "{desired}: the park VLAN is reserved for closed ports; use another VLAN"
                )))
            }
            DesiredPort::Open { port, vlan, tagged, mac: _ } => {
                Ok((port, PortConfig { tag: *vlan, trunks: tagged.clone(), protected: false }))
            }
            DesiredPort::VifAttached { .. } => Err(unsupported(desired)),
        }
    }

    async fn connect(&self, doing: &str, deadline: Instant) -> Result<OvsdbConnection, ProviderError> {
        let limit = deadline.min(Instant::now() + CONNECT_MAX);
        let unreachable = |source: Error| ProviderError::Unreachable {
            doing: format!("{doing} at {}", self.address),
            source: source.into(),
        };
        Ok(OvsdbConnection::new(
            within(limit, self.stream(&self.address)).await.map_err(unreachable)?,
            deadline,
        ))
    }

    async fn stream(&self, address: &str) -> Result<Box<dyn Stream>, Error> {
        let stream = DeviceStream::connect(address).await?;
        Ok(match &self.tls {
            None => Box::new(stream),
            Some((connector, name)) => Box::new(connector.connect(name.clone(), stream).await?),
        })
    }
}

async fn within<T>(limit: Instant, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    timeout_at(limit, work).await.unwrap_or_else(|_| Err(Error::from(ErrorKind::TimedOut)))
}

/// Converts an error into a refusal. Use it only before the change is sent.
fn unsent(error: ProviderError) -> ProviderError {
    match error {
        ProviderError::NoAnswer { doing, .. } => ProviderError::Refused {
            doing,
            reason: Refusal::Unreachable(
                "the database did not answer a query, so the change was not sent".to_owned(),
            ),
        },
        ProviderError::Garbled { doing, reason: why } => {
            ProviderError::Refused { doing, reason: Refusal::DeviceRefused(why) }
        }
        error @ (ProviderError::Unreachable { .. }
        | ProviderError::Refused { .. }
        | ProviderError::Configuration(_)) => error,
    }
}

/// The transaction that configures a port. It fails as a whole if the row's fencing token has changed since the row was read (RFC 7047
/// §5.2.6). It increments `next_cfg` so that the switch reports when it has applied the change.
fn change(
    name: &str,
    port: &PortRow,
    wanted: &PortConfig,
    token: LogIndex,
    blocks: bool,
    doing: &str,
) -> Vec<Value> {
    let named = json!([["name", "==", name]]);
    let ids = |ids: &BTreeMap<String, String>| json!(["map", ids.iter().collect::<Vec<_>>()]);
    let mut next = port.external_ids.clone();
    next.insert(TOKEN_KEY.to_owned(), token.0.to_string());
    next.extend(blocks.then(|| (OPENFLOW_KEY.to_owned(), "used".to_owned())));
    let row = json!({
        "tag": wanted.tag,
        "trunks": ["set", wanted.trunks],
        "vlan_mode": wanted.mode(),
        "protected": wanted.protected,
        "external_ids": ids(&next),
    });
    vec![
        json!({ "op": "wait", "timeout": 0, "table": "Port", "where": named, "columns": ["external_ids"],
            "until": "==", "rows": [{ "external_ids": ids(&port.external_ids) }] }),
        json!({ "op": "update", "table": "Port", "where": named, "row": row }),
        json!({ "op": "mutate", "table": "Open_vSwitch", "where": [], "mutations": [["next_cfg", "+=", 1]] }),
        json!({ "op": "comment", "comment": format!("failover supervisor, {token}: {doing}") }),
    ]
}

impl PortConfig {
    fn mode(&self) -> &'static str {
        if self.trunks.is_empty() { ACCESS } else { NATIVE_UNTAGGED }
    }
}

impl PortRow {
    /// Reads the port, and whether the switch has applied all database changes.
    async fn read(
        connection: &mut OvsdbConnection,
        doing: &str,
        name: &str,
    ) -> Result<(PortRow, bool), ProviderError> {
        let columns = ["_uuid", "tag", "trunks", "vlan_mode", "protected", "external_ids", "interfaces"];
        let operations = [
            json!({ "op": "select", "table": "Port", "where": [["name", "==", name]], "columns": columns }),
            json!({ "op": "select", "table": "Open_vSwitch", "where": [], "columns": ["next_cfg", "cur_cfg"] }),
        ];
        let results = connection.transact(doing, &operations).await?;
        let garbled =
            |what: &str| ProviderError::Garbled { doing: doing.to_owned(), reason: what.to_owned() };
        let row = match rows(&results, 0).ok_or_else(|| garbled("no rows"))? {
            [row] => row,
            [] => {
                let reason = Refusal::NotConfigured(format!("the switch has no port {name}"));
                return Err(ProviderError::Refused { doing: doing.to_owned(), reason });
            }
            [_, _, ..] => return Err(garbled("several ports have this name")),
        };
        let port = row.as_object().and_then(PortRow::of).ok_or_else(|| garbled("invalid Port row"))?;
        let config =
            rows(&results, 1).and_then(<[Value]>::first).ok_or_else(|| garbled("no Open_vSwitch row"))?;
        let count = |column: &str| config.get(column).and_then(Value::as_i64);
        let (next, current) = count("next_cfg").zip(count("cur_cfg")).ok_or_else(|| garbled("no cur_cfg"))?;
        Ok((port, current >= next))
    }

    /// Reads a row of the table `Port`.
    fn of(row: &Map<String, Value>) -> Option<PortRow> {
        let column = |name: &str| row.get(name);
        let vlan = |value: &Value| value.as_u64().and_then(|vlan| u16::try_from(vlan).ok());
        Some(PortRow {
            uuid: uuid(column("_uuid")?)?,
            tag: set(column("tag")?)?.first().copied().and_then(vlan),
            trunks: set(column("trunks")?)?.into_iter().map(vlan).collect::<Option<_>>()?,
            mode: set(column("vlan_mode")?)?.first().and_then(|mode| mode.as_str()).map(str::to_owned),
            protected: column("protected")?.as_bool()?,
            external_ids: map(column("external_ids")?)?,
            links: set(column("interfaces")?)?.into_iter().map(uuid).collect::<Option<_>>()?,
        })
    }

    fn is(&self, wanted: &PortConfig) -> bool {
        self.tag == Some(wanted.tag)
            && self.trunks == wanted.trunks
            && self.protected == wanted.protected
            && self.mode.as_deref() == Some(wanted.mode())
    }

    fn may_be_blocked(&self) -> bool {
        self.external_ids.contains_key(OPENFLOW_KEY)
    }

    fn token(&self) -> LogIndex {
        LogIndex(self.external_ids.get(TOKEN_KEY).and_then(|token| token.parse().ok()).unwrap_or_default())
    }

    fn reading(&self, links: &[PortInterface], is_applied: bool) -> String {
        let mode = match self.mode.as_deref() {
            Some(ACCESS) => String::new(),
            Some(mode) => format!(", {mode}"),
            None => ", no mode".to_owned(),
        };
        let tag = self.tag.map_or_else(|| "no vlan".to_owned(), |tag| format!("vlan {tag}"));
        let vlans = vlans(tag, &self.trunks);
        let protected = if self.protected { ", isolated" } else { "" };
        let links: String =
            links.iter().map(|PortInterface { name, state, .. }| format!(", link {name} {state}")).collect();
        let pending = if is_applied { "" } else { ", not yet applied by the switch" };
        format!("{vlans}{mode}{protected}{links}, token {}{pending}", self.token())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn any_json() -> impl Strategy<Value = Value> {
        let words = ["set", "map", "uuid", "rows", "error", "tag", "7", ""];
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            any::<i64>().prop_map(Value::from),
            any::<f64>().prop_map(Value::from),
            proptest::sample::select(words.to_vec()).prop_map(Value::from),
        ];
        leaf.prop_recursive(4, 64, 6, move |inner| {
            let columns = [
                "_uuid",
                "tag",
                "trunks",
                "vlan_mode",
                "protected",
                "external_ids",
                "interfaces",
                "rows",
                "count",
            ];
            let key = proptest::sample::select(columns.to_vec()).prop_map(str::to_owned);
            prop_oneof![
                proptest::collection::vec(inner.clone(), 0..6).prop_map(Value::from),
                proptest::collection::btree_map(key, inner, 0..8)
                    .prop_map(|map| Value::Object(map.into_iter().collect())),
            ]
        })
    }

    proptest! {
        #[test]
        fn any_row_is_read_or_is_none(value in any_json()) {
            let read = value.as_object().and_then(PortRow::of);
            prop_assert!(read.is_none_or(|port| value["protected"] == port.protected));
            let (_, _, _) = (set(&value), map(&value), uuid(&value));
            prop_assert!(rows(&[value], 1).is_none());
        }
    }

    #[test]
    fn a_row_as_the_switch_writes_it() {
        let row = json!({ "_uuid": ["uuid", "p"], "tag": ["set", []], "trunks": ["set", [7, 8]], "vlan_mode": "trunk", "protected": false,
            "external_ids": ["map", [["ha-token", "12"]]], "interfaces": ["set", [["uuid", "a"], ["uuid", "b"]]] });
        let port = PortRow::of(row.as_object().unwrap()).unwrap();
        assert_eq!((port.tag, port.token(), port.links.len()), (None, LogIndex(12), 2));
        assert_eq!(
            port.reading(
                &[PortInterface { name: "l1".to_owned(), state: "up".to_owned(), number: None }],
                false
            ),
            "no vlan +7 +8, trunk, link l1 up, token i12, not yet applied by the switch"
        );
    }
}
