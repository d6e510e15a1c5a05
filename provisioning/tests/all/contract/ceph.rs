//! What only the provider `ceph` does, as far as it needs no Ceph.

use super::*;
use crate::device::ceph::{NODE, observation};
use proptest::prelude::*;
use provisioning::ceph::blocklist::{Blocklist, ClientAddress};
use provisioning::{Initiators, check_against};
use serde_json::{Value, json};
use vocabulary::{BlockedNode, StorageLogin};

pub(super) fn cases() -> impl Iterator<Item = (DeviceKind, Action)> {
    let (node, provider): (NodeId, ProviderId) = ("n1".parse().unwrap(), "ceph".parse().unwrap());
    let (volume, name) = ("v2".parse().unwrap(), SnapshotName::Backup(BackupId(1)));
    let restore = Action::Restore { node: node.clone(), provider: provider.clone(), volume, name };
    let stores =
        |it: &Action| matches!(it, Action::Revoke { .. } | Action::Snapshot { .. } | Action::Attach { .. });
    let block = Action::Block { node: node.clone(), provider: provider.clone() };
    let actions =
        actions().into_iter().filter(stores).chain([restore, block, Action::Unblock { node, provider }]);
    actions.map(|action| (DeviceKind::Ceph, action))
}

/// A valid document with `changes`; null removes a key.
pub(super) fn kind(changes: &Value) -> ProviderKind {
    let document = json!({ "kind": "ceph", "monitors": ["127.0.0.1", "[::1]:3300"], "pool": "vols", "user": "ha",
        "node_user": "ha-node", "secrets": { "key": "sealed:", "node_key": "sealed:" } });
    let mut document = document.as_object().unwrap().clone();
    document.extend(changes.as_object().unwrap().clone());
    document.retain(|_, value| !value.is_null());
    ProviderKind::Generic(serde_json::from_value(document.into()).unwrap())
}

async fn showing(changes: &[(&str, Value)]) -> Device {
    let device = Device::start(DeviceKind::Ceph, Script::Obey).await;
    std::fs::write(device.programs().join("state"), observation(changes)).unwrap();
    device
}

fn client(ip: &str) -> Value {
    json!({ "socket": format!("{ip}:0"), "nonce": 5 })
}

#[tokio::test]
async fn a_fence_is_proven_only_by_a_barrier_for_the_same_lasting_entries_and_no_other_user() {
    let record =
        |until| json!({ "barrier": { "token": 7, "entries": { NODE: until }, "placement_groups": 8 } });
    let passed = || ("/record", record("2036"));
    let (other, mut with_own_run) = (client("10.0.2.12"), record("2036"));
    with_own_run["own_clients"] = json!([other]);
    let both_listed =
        json!([{ "address": { "ip": NODE, "until": "2036", "is_fence": true } }, { "client": other }]);
    let in_utc = || ("/record", record("2036-12-26T06:26:24.963150+0000"));
    let listed_until = |until: &str| ("/blocklist/0/address/until", json!(until));
    let table = [
        (NODE, vec![in_utc(), listed_until("2036-12-26T07:26:24.963150+0100")], ChangeStage::Reached),
        (NODE, vec![in_utc(), listed_until("2036-12-26T06:26:24.963150+0100")], ChangeStage::NotYet),
        (NODE, vec![], ChangeStage::NotYet),
        (NODE, vec![passed()], ChangeStage::Reached),
        ("10.0.2.11,10.0.3.11", vec![passed()], ChangeStage::NotYet),
        (NODE, vec![("/record", record("2035"))], ChangeStage::NotYet),
        (NODE, vec![passed(), ("/blocklist", json!([]))], ChangeStage::NotYet),
        (NODE, vec![passed(), ("/blocklist/0/address/is_fence", json!(false))], ChangeStage::NotYet),
        (NODE, vec![passed(), ("/image/watchers", json!([client(NODE)]))], ChangeStage::Reached),
        (NODE, vec![passed(), ("/image/watchers", json!([other]))], ChangeStage::Unprovable),
        (NODE, vec![passed(), ("/image/lock_owner", other.clone())], ChangeStage::Unprovable),
        (
            NODE,
            vec![passed(), ("/image/watchers", json!([other])), ("/blocklist", both_listed)],
            ChangeStage::Reached,
        ),
        (NODE, vec![("/record", with_own_run), ("/image/watchers", json!([other]))], ChangeStage::Reached),
    ];
    for (holder, changes, stage) in table {
        let (device, desired) =
            (showing(&changes).await, DesiredState::new(&actions()[0], Some(holder)).unwrap());
        let reading = backend(&device).look(&desired, Instant::now() + PATIENCE).await.unwrap();
        assert_eq!(reading.stage, stage, "{changes:?}: {}", reading.reading);
    }
}

#[tokio::test]
async fn a_check_finds_what_would_defeat_a_fence() {
    let named = |node: &str, address: &str| (node.parse().unwrap(), address.to_owned());
    let watched = |ip| ("/image/watchers", json!([client(ip)]));
    let previous = || ("/record", json!({ "previous_holder": ["10.0.2.13"] }));
    let range = json!([{ "range": { "first": "10.0.3.0", "prefix": 24 } }]);
    let table = [
        ("10.0.2.12", vec![watched(NODE)], "Fine"),
        (
            "10.0.2.12",
            vec![watched("10.0.2.13")],
            "Faulty(\"10.0.2.13 uses the image, but the storage_addresses of n1",
        ),
        ("10.0.2.12", vec![watched("10.0.2.13"), previous()], "Inconclusive(\"the previous holder 10.0.2.13"),
        ("10.0.2.12", vec![("/image/lock_owner", client("10.0.2.13")), previous()], "Fine"),
        ("10.0.3.12", vec![("/blocklist", range)], "Faulty(\"10.0.3.12 of n2 is blocklisted"),
        ("10.0.2.9", vec![], "Faulty(\"this member reaches Ceph from 10.0.2.9"),
        ("127.0.0.1", vec![], "Faulty(\"127.0.0.1 is a Ceph monitor"),
        (
            "10.0.2.12",
            vec![("/image/features", json!(125))],
            "Faulty(\"the kernel cannot map an image with journaling",
        ),
        ("10.0.2.12", vec![("/image/features", json!(1 << 20))], "Faulty(\"the image has unknown features"),
        ("iqn.n2", vec![], "Inconclusive(\"provider configuration: `iqn.n2` is no list"),
    ];
    let [_, volume, _, snapshot, backup] = checks();
    for (spare, changes, expected) in table {
        let device = showing(&[vec![("/blocklist", json!([]))], changes].concat()).await;
        let nodes = Initiators { active: Some(named("n1", NODE)), spares: [named("n2", spare)].into() };
        let finding =
            check_against(&backend(&device), &volume, &nodes.into(), Instant::now() + PATIENCE).await;
        assert!(format!("{finding:?}").starts_with(expected), "{finding:?}");
    }
    let without_lock = showing(&[("/image/features", json!(1))]).await;
    assert_eq!(found(&without_lock, &snapshot, PATIENCE).await, Finding::Fine);
    assert!(matches!(found(&without_lock, &backup, PATIENCE).await, Finding::Faulty(_)));
}

#[tokio::test]
async fn an_entry_is_absent_only_if_the_blocklist_was_read_and_lacks_it() {
    let check = |addresses: &str| {
        let (provider, node) = ("ceph".parse().unwrap(), "n1".parse().unwrap());
        Check::Blocked(BlockedNode { provider, node, known_as: addresses.to_owned() })
    };
    let absent = |address| Finding::Absent(format!("{address} is not blocklisted"));
    let table = [
        (NODE, vec![], Finding::Fine),
        (NODE, vec![("/blocklist/0/address/is_fence", json!(false))], Finding::Fine),
        (NODE, vec![("/blocklist", json!([]))], absent(NODE)),
        (NODE, vec![("/blocklist", json!([{ "client": client(NODE) }]))], absent(NODE)),
        ("10.0.2.11,10.0.3.11", vec![], absent("10.0.3.11")),
    ];
    for (addresses, changes, expected) in table {
        assert_eq!(
            found(&showing(&changes).await, &check(addresses), PATIENCE).await,
            expected,
            "{changes:?}"
        );
    }

    let garbled = Device::start(DeviceKind::Ceph, Script::Garbage).await;
    assert!(matches!(found(&garbled, &check(NODE), PATIENCE).await, Finding::Inconclusive(_)));
}

#[tokio::test]
async fn keys_go_on_standard_input_only() {
    let device = Device::start(DeviceKind::Ceph, Script::Complains).await;
    let context = ClusterContext { cluster: "c1", programs: &device.programs() };
    let backend = backend_with_secret(&kind(&json!({})), b"sesame==\n", context).unwrap();
    let finding = check(&backend, &checks()[1], Instant::now() + PATIENCE).await;
    let shown = format!("{finding:?} {backend:?} {}", device.environment());
    assert!(shown.contains("(secret)") && !shown.contains("sesame"), "{shown}");
    assert!(device.requests().contains(r#""key":"sesame==""#));
}

#[tokio::test]
async fn a_node_gets_its_own_account_and_addresses() {
    let unseal = |it: &Sealed| Ok(it.0.as_bytes()[7..].to_vec().into());
    let login = async |changes| {
        let backend = Backend::new(&kind(&changes), &unseal, ClusterContext::placeholder()).unwrap();
        backend.login(&"v1".parse().unwrap(), "10.0.2.11,2001:db8::11", Instant::now()).await
    };
    let with_account =
        login(json!({ "secrets": { "key": "sealed:members", "node_key": "sealed:nodes" } })).await;
    let expected = json!({ "monitors": ["127.0.0.1:3300", "[::1]:3300"], "pool": "vols", "image": "v1",
        "user": "ha-node", "key": "nodes", "client_addresses": ["10.0.2.11", "2001:db8::11"] });
    assert_eq!(with_account.unwrap(), StorageLogin::Rbd(serde_json::from_value(expected).unwrap()));
    let without = login(json!({ "node_user": null, "secrets": { "key": "sealed:members" } })).await;
    assert!(without.unwrap_err().to_string().contains("set `node_user`"));
}

#[test]
fn an_unusable_document_is_refused_with_its_key() {
    let table = [
        (json!({ "monitors": [] }), "monitors: list 1 to 16"),
        (json!({ "monitors": ["mon1.example"] }), "`mon1.example` is no IP address"),
        (json!({ "pool": "vols name=admin" }), "pool: use"),
        (json!({ "user": "client.ha" }), "user: leave out"),
        (json!({ "node_user": "ha" }), "could unblock itself"),
        (json!({ "node_user": null }), "set `node_user`"),
        (json!({ "secrets": { "key": "sealed:" } }), "secrets.node_key: set it"),
        (json!({ "namespace": "a" }), "unknown field `namespace`"),
    ];
    let error = |changes: &Value, key: &[u8]| {
        backend_with_secret(&kind(changes), key, ClusterContext::placeholder()).unwrap_err().to_string()
    };
    for (changes, expected) in table {
        assert!(error(&changes, b"key").contains(expected), "{}", error(&changes, b"key"));
    }
    let keyring = error(&json!({}), b"[client.ha]\n\tkey = sesame");
    assert!(keyring.contains("ceph auth get-key") && !keyring.contains("sesame"), "{keyring}");
}

const PRINTED_ADDRESSES: &str = r#"[{"addr":"192.0.2.1:0/0","until":"2026-12-29T07:16:35.628936+0000"},
    {"addr":"[2001:db8::5]:0/0","until":"2036-12-26T06:26:24.963150+0000"},
    {"addr":"192.0.2.2:0/77","until":"2036-12-26T06:26:24.963150+0000"}]"#;
const PRINTED_RANGES: &str = r#"[{"range":"192.0.2.128:0/28","until":"2026"},
    {"range":"198.51.100.0/24","until":"2026"},{"range":"[2001:db8:1::]:0/64","until":"2026"}]"#;

fn parse_blocklist(printed: &str) -> Result<Blocklist, serde_json::Error> {
    Blocklist::parse(printed.as_bytes(), "2026-12-29T06:16:35Z".parse().unwrap())
}

#[test]
fn the_blocklist_is_read_in_each_form_that_ceph_prints() {
    let forms = [
        (PRINTED_ADDRESSES.to_owned(), false),
        (format!("{PRINTED_ADDRESSES}[]"), false),
        (format!("{PRINTED_ADDRESSES}{PRINTED_RANGES}"), true),
        (
            format!(
                "\n{{\"blocklist\":{PRINTED_ADDRESSES},\"range_blocklist\":{PRINTED_RANGES},\"new\":1}}\n"
            ),
            true,
        ),
    ];
    for (printed, has_ranges) in forms {
        let list = parse_blocklist(&printed).unwrap();
        let blocks = |client| list.blocking(&ClientAddress::parse(client).unwrap()).is_some();
        let is_fenced = |ip: &str| list.fenced_until(ip.parse().unwrap()).is_some();

        assert_eq!(["192.0.2.1:0/9", "v1:192.0.2.2:0/77"].map(blocks), [true; 2], "{printed}");
        assert_eq!(["192.0.2.2:0/78", "192.0.2.144:0/9"].map(blocks), [false; 2], "{printed}");
        let in_ranges = ["192.0.2.143:0/9", "198.51.100.7:0/9", "[2001:db8:1::7]:0/9"];
        assert_eq!(in_ranges.map(blocks), [has_ranges; 3], "{printed}");
        assert_eq!(["2001:db8::5", "192.0.2.1", "192.0.2.2"].map(is_fenced), [true, false, false]);
    }
}

#[test]
fn an_unknown_form_is_not_taken_for_an_empty_blocklist() {
    for printed in ["[]", "[][]", r#"{"blocklist":[],"range_blocklist":[]}"#] {
        assert_eq!(parse_blocklist(printed).unwrap(), Blocklist::default());
    }
    for printed in ["", "\n", "{}", r#"{"entries":[]}"#, r#"{"blocklist":{}}"#, "[][", "listed 0 entries"] {
        assert!(parse_blocklist(printed).is_err(), "{printed}");
    }
}

proptest! {
    #[test]
    fn no_entry_makes_the_parser_panic(
        key in "addr|range",
        address in r"(192\.0\.2\.[0-9]{1,3}|\[::[0-9]\]):[0-9]/[0-9]{1,3}|.{0,20}",
        until in r"-?[0-9]{4,6}-12-29T07:16:35\+0000|.{0,20}",
    ) {
        let printed = json!([{ key: address, "until": until }]).to_string();
        let list = Blocklist::parse(printed.as_bytes(), jiff::Timestamp::MIN).unwrap();
        list.blocking(&ClientAddress::all_at(NODE.parse().unwrap()));
        prop_assert!(list.0.len() <= 1);
    }
}
