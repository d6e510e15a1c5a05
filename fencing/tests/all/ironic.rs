//! The Ironic driver: the contract table with an Ironic that owns the power of a BMC with moods, and what is made of Ironic's own
//! words where no BMC is known. `live.rs` asks the real one.

use crate::contract::{self, CountingPermit, DeviceBehavior, Rig};
use crate::redfish_bmc::{self, Shared, never, serve, settings};
use crate::{PATIENCE, within};
use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use fencing::ironic::Ironic;
use fencing::redfish::Redfish;
use fencing::{Bmc, PowerCommand, PowerDriver, fence, power_on, shut_down};
use openstack::{Cloud, Settings};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket};
use vocabulary::{
    CloudAccess, CloudInterface, CloudUser, Confirmation, FenceFault, Identity, Outcome, Refusal,
};

const NODE: &str = "9dec6d8d-d678-4a82-bf92-9c664281f301";
/// For what is waited for in vain.
const SHORT: Duration = Duration::from_millis(600);

/// Ironic's record of the node, the requests that it received, and the effect of a command.
struct FakeIronic {
    address: SocketAddr,
    node: Value,
    asked: Vec<String>,
    /// Somebody has the node's lock.
    locked: bool,
    /// It takes maintenance and does not keep it.
    forgets: bool,
    /// What a change of power makes of the node.
    switches: fn(&mut Value, &str),
    /// The BMC that it switches.
    bmc: Option<Shared>,
}

type SharedIronic = Arc<Mutex<FakeIronic>>;

/// As it should be.
fn obey(node: &mut Value, target: &str) {
    node["power_state"] = json!(target.replace("soft ", ""));
}

fn error(status: StatusCode, text: &str) -> Response {
    let fault = json!({ "faultcode": "Client", "faultstring": text, "debuginfo": null });
    (status, json!({ "error_message": fault.to_string() }).to_string()).into_response()
}

fn act(target: &str) -> PowerCommand {
    match target {
        "power off" => PowerCommand::Off,
        "soft power off" => PowerCommand::SoftOff,
        "power on" => PowerCommand::On,
        other => panic!("{other}"),
    }
}

async fn answer(State(fake): State<SharedIronic>, method: Method, uri: Uri, body: Bytes) -> Response {
    let body: Value = serde_json::from_slice(&body).unwrap_or_default();
    let nodes = format!("/v1/nodes/{NODE}");
    let place = uri.path().strip_prefix(&nodes).unwrap_or(uri.path()).to_owned();
    let is_silent = fake.lock().unwrap().bmc.as_ref().is_some_and(|bmc| bmc.lock().unwrap().silent());
    if is_silent {
        return never().await;
    }
    let mut behavior = None;
    let response = {
        let mut fake = fake.lock().unwrap();
        match (method.as_str(), place.as_str()) {
            ("POST", "/v3/auth/tokens") => return token(fake.address),
            ("GET", "/v1/") => {
                return json!({ "version": { "min_version": "1.1", "version": "1.99" } })
                    .to_string()
                    .into_response();
            }
            (method, place) => {
                fake.asked.push(format!("{method} {place} {body}").trim_end_matches(" null").to_owned());
            }
        }
        match (method.as_str(), place.as_str()) {
            ("GET", "") => fake.node.to_string().into_response(),
            ("PUT", _) if fake.locked => error(
                StatusCode::CONFLICT,
                &format!("Node {NODE} is locked by host conductor-1, please retry"),
            ),
            ("PUT", "/maintenance") => {
                fake.node["maintenance"] = json!(!fake.forgets);
                fake.node["maintenance_reason"] = body["reason"].clone();
                StatusCode::ACCEPTED.into_response()
            }
            ("PUT", "/states/power") => {
                let (target, switches) = (body["target"].as_str().unwrap(), fake.switches);
                behavior = fake.bmc.as_ref().map(|bmc| bmc.lock().unwrap().receive_command(act(target)));
                switches(&mut fake.node, target);
                StatusCode::ACCEPTED.into_response()
            }
            other => panic!("{other:?}"),
        }
    };
    match behavior {
        Some(DeviceBehavior::Refuses) => error(StatusCode::BAD_REQUEST, "not supported"),
        Some(DeviceBehavior::OnlyHardOff) if body["target"] == "soft power off" => {
            error(StatusCode::BAD_REQUEST, "not supported")
        }
        Some(DeviceBehavior::ObeysWithoutReply | DeviceBehavior::StopsResponding) => never().await,
        _ => response,
    }
}

fn token(address: SocketAddr) -> Response {
    let url = format!("http://{address}");
    let endpoint = json!({ "interface": "public", "region_id": "one", "url": url });
    let token = json!({ "token": {
        "issued_at": "2026-01-01T00:00:00.000000Z", "expires_at": "2026-01-01T01:00:00.000000Z", "roles": [],
        "catalog": [{ "type": "baremetal", "name": "ironic", "endpoints": [endpoint] }] } });
    (StatusCode::CREATED, [("x-subject-token", "token")], token.to_string()).into_response()
}

/// An Ironic with a node that it has as on, in nobody's maintenance.
async fn ironic(bmc: Option<Shared>) -> (SharedIronic, Ironic) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let node = json!({ "uuid": NODE, "driver": "redfish", "power_state": "power on", "target_power_state": null,
        "provision_state": "active", "target_provision_state": null, "maintenance": false,
        "maintenance_reason": null, "fault": null, "last_error": null, "reservation": null });
    let fake = FakeIronic {
        address,
        node,
        asked: vec![],
        locked: false,
        forgets: false,
        switches: obey,
        bmc: bmc.clone(),
    };
    let fake = Arc::new(Mutex::new(fake));
    let app = Router::new().fallback(answer).with_state(fake.clone());
    tokio::spawn(async move { axum::serve(listener, app).await });
    let own = match bmc {
        Some(bmc) => {
            let driver = Redfish::new(settings(serve(bmc).await)).unwrap();
            Some(Arc::new(Bmc::Redfish(driver)))
        }
        None => None,
    };
    let driver = Ironic::new(cloud(address), NODE.parse().unwrap(), own);
    (fake, driver)
}

fn cloud(address: SocketAddr) -> Cloud {
    let user = CloudUser::ApplicationCredential { id: "credential".to_owned() };
    let keystone = format!("http://{address}");
    let access = CloudAccess { keystone, ca: None, region: None, interface: CloudInterface::Public, user };
    Cloud::new(Settings::new(&access, b"open sesame").unwrap()).unwrap()
}

/// A rig in which Ironic controls the power of a BMC.
pub(crate) struct IronicRig;

impl Rig for IronicRig {
    async fn device(&self, behavior: DeviceBehavior) -> (impl PowerDriver, impl Fn() -> Vec<PowerCommand>) {
        let bmc = redfish_bmc::Bmc::new(behavior);
        let (_, driver) = ironic(Some(bmc.clone())).await;
        (driver, move || bmc.lock().unwrap().commands.clone())
    }

    /// All rows share one thread, and each makes several HTTP calls in an unoptimised build.
    fn extra_time(&self) -> Duration {
        Duration::from_secs(3)
    }

    fn has_owner(&self) -> bool {
        true
    }
}

#[tokio::test]
async fn the_driver_keeps_the_contract() {
    contract::check(&IronicRig).await.unwrap_or_else(|broken| panic!("{broken}"));
}

fn asked(fake: &SharedIronic) -> Vec<String> {
    std::mem::take(&mut fake.lock().unwrap().asked)
}

/// The node as Ironic has it, changed.
fn note(fake: &SharedIronic, changes: &Value) {
    let mut fake = fake.lock().unwrap();
    for (key, value) in changes.as_object().unwrap() {
        fake.node[key] = value.clone();
    }
}

async fn fenced(driver: &Ironic, time: Duration) -> Outcome {
    fence(driver, &Identity::default(), &CountingPermit::endless(), within(time)).await
}

#[tokio::test]
async fn a_check_reports_what_ironic_knows_about_a_dead_bmc() {
    let [unreadable, blocked] = [FenceFault::Unreadable, FenceFault::Ironic].map(|it| Some((it, true)));
    let paused = |reason| json!({ "maintenance": true, "maintenance_reason": reason });
    // As `handle_sync_power_state_max_retries_exceeded` leaves the node (ironic/conductor/manager.py).
    let failed =
        |power: Option<&str>| json!({ "maintenance": true, "fault": "power failure", "power_state": power });
    for (record, alone, with_bmc) in [
        (json!({}), None, None),
        (failed(None), unreadable, blocked),
        (failed(Some("power on")), blocked, blocked),
        (json!({ "power_interface": "fake" }), unreadable, blocked),
        (paused("new fans"), Some((FenceFault::Ironic, false)), None),
        (paused("fenced by ha-supervisord, token i7"), None, None),
    ] {
        for (has_bmc, expected) in [(false, alone), (true, with_bmc)] {
            let (fake, driver) = ironic(has_bmc.then(|| redfish_bmc::Bmc::new(DeviceBehavior::Obeys))).await;
            note(&fake, &record);
            let check = crate::check::check(&driver).await;
            assert_eq!(
                check.findings.first().map(|it| (it.fault, it.blocks)),
                expected,
                "{record} {has_bmc}"
            );
            assert_eq!(check.power_cached, check.power.is_some() && !has_bmc);
            assert!(asked(&fake).iter().all(|request| request == "GET "));
        }
    }
}

const SET: &str = r#"PUT /maintenance {"reason":"fenced by ha-supervisord, token i7"}"#;
const OFF: &str = r#"PUT /states/power {"target":"power off"}"#;

#[tokio::test]
async fn what_ironic_has_noted_is_no_proof_and_what_it_was_seen_to_do_is() {
    let (fake, driver) = ironic(None).await;
    note(&fake, &json!({ "power_state": "power off" }));
    let outcome = fenced(&driver, PATIENCE).await;
    assert!(matches!(outcome, Outcome::Done(Confirmation::OffTwice { already: false, .. })), "{outcome:?}");
    // A look, maintenance first and read back, the command, two looks.
    assert_eq!(asked(&fake), ["GET ", "GET ", SET, "GET ", OFF, "GET ", "GET "]);
}

#[tokio::test]
async fn a_fake_power_interface_proves_nothing() {
    let (fake, driver) = ironic(None).await;
    note(&fake, &json!({ "power_interface": "fake" }));
    let outcome = fenced(&driver, SHORT).await;
    assert!(!matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    let why = driver.look(within(PATIENCE)).await.unwrap_err().to_string();
    assert!(why.contains("power_interface=fake"), "{why}");
}

#[tokio::test]
async fn maintenance_of_somebody_else_is_left_as_it_is() {
    let (fake, driver) = ironic(None).await;
    note(&fake, &json!({ "maintenance": true, "maintenance_reason": "new fans" }));
    let outcome = fenced(&driver, PATIENCE).await;
    assert!(matches!(outcome, Outcome::Done(Confirmation::OffTwice { .. })), "{outcome:?}");
    assert_eq!(asked(&fake), ["GET ", "GET ", OFF, "GET ", "GET "]);
    assert_eq!(fake.lock().unwrap().node["maintenance_reason"], "new fans");
}

/// Each way in which Ironic takes the command and has not done it; it had the node as off before.
#[tokio::test]
async fn a_command_that_ironic_took_and_has_not_carried_out_proves_nothing() {
    let ways: [fn(&mut Value, &str); 5] = [
        // The BMC did not answer: the database keeps what it had.
        |node, _| node["last_error"] = json!("Failed to change power state to 'power off': no answer"),
        |node, _| node["reservation"] = json!("conductor-1"),
        |node, _| node["target_power_state"] = json!("power off"),
        |node, _| node["fault"] = json!("power failure"),
        |node, _| node["power_state"] = Value::Null,
    ];
    for (way, switches) in ways.into_iter().enumerate() {
        let (fake, driver) = ironic(None).await;
        note(&fake, &json!({ "power_state": "power off" }));
        fake.lock().unwrap().switches = switches;
        let outcome = fenced(&driver, SHORT).await;
        assert!(matches!(outcome, Outcome::Unknown(_)), "{way}: {outcome:?}");
    }
}

/// Ironic clears its complaint when it begins, but for a node whose deployment or cleaning failed.
#[tokio::test]
async fn an_old_complaint_about_something_else_does_not_count() {
    let failed = "Failed to change power state to 'power off': no answer";
    for (complaint, is_done) in [("no image", true), (failed, false)] {
        let (fake, driver) = ironic(None).await;
        note(&fake, &json!({ "provision_state": "deploy failed", "last_error": complaint }));
        let outcome = fenced(&driver, if is_done { PATIENCE } else { SHORT }).await;
        assert_eq!(matches!(outcome, Outcome::Done(_)), is_done, "{complaint}: {outcome:?}");
    }
}

#[tokio::test]
async fn a_locked_node_is_a_refusal_that_names_the_holder() {
    let (fake, driver) = ironic(None).await;
    fake.lock().unwrap().locked = true;
    let outcome = fenced(&driver, Duration::from_secs(2)).await;
    let Outcome::Refused(Refusal::DeviceRefused(why)) = &outcome else { panic!("{outcome:?}") };
    assert!(why.contains("is locked by host conductor-1"), "{why}");
    assert!(!asked(&fake).contains(&OFF.to_owned()));
}

#[tokio::test]
async fn a_node_that_is_already_off_still_gets_maintenance_and_a_power_off() {
    let bmc = redfish_bmc::Bmc::new(DeviceBehavior::AlreadyOff);
    let (fake, driver) = ironic(Some(bmc)).await;
    let outcome = fenced(&driver, PATIENCE).await;
    assert!(matches!(outcome, Outcome::Done(Confirmation::OffTwice { already: false, .. })), "{outcome:?}");
    assert_eq!(asked(&fake), ["GET ", SET, "GET ", OFF]);
}

#[tokio::test]
async fn without_maintenance_nothing_is_switched() {
    let bmc = redfish_bmc::Bmc::new(DeviceBehavior::Obeys);
    let (fake, driver) = ironic(Some(bmc.clone())).await;
    fake.lock().unwrap().forgets = true;
    let outcome = fenced(&driver, PATIENCE).await;
    let Outcome::Refused(Refusal::DeviceRefused(why)) = &outcome else { panic!("{outcome:?}") };
    assert!(why.contains("is not in maintenance"), "{why}");
    assert_eq!(bmc.lock().unwrap().commands, []);
}

#[tokio::test]
async fn a_node_in_maintenance_is_not_switched_on() {
    let (fake, driver) = ironic(None).await;
    note(
        &fake,
        &json!({ "power_state": "power off", "maintenance": true, "maintenance_reason": "new fans" }),
    );
    let outcome = power_on(&driver, &Identity::default(), &CountingPermit::endless(), within(PATIENCE)).await;
    let Outcome::Refused(Refusal::DeviceRefused(why)) = &outcome else { panic!("{outcome:?}") };
    assert!(why.contains("new fans") && why.contains("maintenance unset"), "{why}");
    // That Ironic has it as on is no reading either.
    let (fake, driver) = ironic(None).await;
    let outcome = power_on(&driver, &Identity::default(), &CountingPermit::endless(), within(PATIENCE)).await;
    assert_eq!(outcome, Outcome::Done(Confirmation::On));
    assert!(asked(&fake).contains(&r#"PUT /states/power {"target":"power on"}"#.to_owned()));
}

#[tokio::test]
async fn a_shutdown_needs_no_maintenance_and_an_interrupt_a_bmc() {
    let (fake, driver) = ironic(None).await;
    let outcome =
        shut_down(&driver, &Identity::default(), &CountingPermit::endless(), within(PATIENCE)).await;
    assert!(matches!(outcome, Outcome::Done(Confirmation::OffTwice { already: false, .. })), "{outcome:?}");
    assert_eq!(asked(&fake), ["GET ", r#"PUT /states/power {"target":"soft power off"}"#, "GET ", "GET "]);
    let outcome =
        fencing::interrupt(&driver, &Identity::default(), &CountingPermit::endless(), within(PATIENCE)).await;
    assert!(matches!(&outcome, Outcome::Refused(Refusal::DeviceRefused(_))), "{outcome:?}");
}

#[tokio::test]
async fn an_unreachable_cloud_is_reported_without_its_secret() {
    let (_, driver) = ironic(None).await;
    assert!(!format!("{driver:?}").contains("sesame"));
    let nobody_listens = TcpSocket::new_v4().unwrap();
    nobody_listens.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let nowhere = Ironic::new(cloud(nobody_listens.local_addr().unwrap()), NODE.parse().unwrap(), None);
    let outcome = fenced(&nowhere, SHORT).await;
    assert!(matches!(&outcome, Outcome::Refused(Refusal::Unreachable(_))), "{outcome:?}");
}
