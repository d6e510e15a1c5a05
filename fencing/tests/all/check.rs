//! Fence checks against a Redfish BMC with accounts, and against an IPMI BMC.

use crate::contract::DeviceBehavior;
use crate::ipmi_bmc::{FakeBmc, USER, driver};
use crate::{PATIENCE, within};
use axum::http::{Method, StatusCode, Uri};
use axum::{Json, Router};
use fencing::ipmi;
use fencing::redfish::{Redfish, Settings};
use fencing::{PowerDriver, Urgency};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use vocabulary::{DeviceCheck, FenceFault, Identity, Permission};

#[derive(Default)]
struct Bmc {
    account: Value,
    reset: &'static str,
    password_changed: bool,
    failed_logins: u32,
}

fn answer(bmc: &mut Bmc, path: &str) -> Result<Value, StatusCode> {
    let link = |name: &str| json!({ "@odata.id": format!("{path}/{name}") });
    match path.trim_start_matches("/redfish/v1/") {
        // The service root needs no login.
        "" => Ok(json!({})),
        _ if bmc.password_changed => {
            bmc.failed_logins += 1;
            Err(StatusCode::UNAUTHORIZED)
        }
        "Systems" => Ok(json!({ "Members": [link("1")] })),
        "Systems/1" => Ok(json!({ "PowerState": "On", "Actions": { "#ComputerSystem.Reset": {
            "target": format!("{path}/reset"), "ResetType@Redfish.AllowableValues": ["On", bmc.reset] } } })),
        "AccountService/Accounts" if !bmc.account.is_null() => {
            Ok(json!({ "Members": [link("1"), link("2")] }))
        }
        "AccountService/Accounts/2" => Ok(bmc.account.clone()),
        _ => Err(StatusCode::FORBIDDEN),
    }
}

async fn serve(bmc: Bmc) -> (Redfish, Arc<Mutex<Bmc>>) {
    let bmc = Arc::new(Mutex::new(bmc));
    let served = Arc::clone(&bmc);
    let router = Router::new().fallback(move |method: Method, uri: Uri| {
        assert_eq!(method, Method::GET);
        std::future::ready(answer(&mut served.lock().unwrap(), uri.path()).map(Json))
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, router).await });
    (Redfish::new(Settings::new(&url, "ha", b"secret", None, None).unwrap()).unwrap(), bmc)
}

pub(crate) async fn check(driver: &impl PowerDriver) -> DeviceCheck {
    fencing::check::check(driver, String::new(), &Identity::default(), within(PATIENCE)).await
}

#[tokio::test]
async fn the_permission_to_switch_is_read_from_the_account() {
    let role = |user, role| json!({ "UserName": user, "RoleId": role });
    let ilo = json!({ "UserName": "ha", "RoleId": "Operator",
                      "Oem": { "Hpe": { "Privileges": { "VirtualPowerAndResetPriv": false } } } });
    for (account, reset, permission) in [
        (role("ha", "Operator"), "ForceOff", Permission::Granted),
        (role("ha", "Operator"), "GracefulShutdown", Permission::Denied),
        (role("ha", "ReadOnly"), "ForceOff", Permission::Denied),
        (ilo, "ForceOff", Permission::Denied),
        (role("ha", "CustomRole4"), "ForceOff", Permission::Unverified),
        (role("monitoring", "ReadOnly"), "ForceOff", Permission::Unverified),
        (Value::Null, "ForceOff", Permission::Unverified),
    ] {
        let (driver, _) = serve(Bmc { account: account.clone(), reset, ..Bmc::default() }).await;
        let found = check(&driver).await;
        let blocker = (permission == Permission::Denied).then_some(FenceFault::Permission);
        assert_eq!((found.permission, found.blocker()), (permission, blocker), "{account}");
    }
}

#[tokio::test]
async fn a_wrong_password_is_sent_once_until_somebody_asks_again() {
    let (driver, bmc) = serve(Bmc { reset: "ForceOff", password_changed: true, ..Bmc::default() }).await;
    for _ in 0..3 {
        assert_eq!(check(&driver).await.blocker(), Some(FenceFault::Password));
    }
    assert_eq!(bmc.lock().unwrap().failed_logins, 1);
    bmc.lock().unwrap().password_changed = false;
    driver.retry_login(Urgency::Command);
    assert_eq!(check(&driver).await.findings, []);
}

#[tokio::test]
async fn a_wrong_ipmi_password_is_sent_once_whatever_is_asked() {
    let bmc = FakeBmc::start(DeviceBehavior::Obeys).await;
    let settings = ipmi::Settings::new(&bmc.address.to_string(), USER, b"old", 17).unwrap();
    let driver = ipmi::Bmc::new(settings, &ipmi::Port::new());
    driver.look(within(PATIENCE)).await.unwrap_err();
    let opens = bmc.state().opens;
    assert_eq!(check(&driver).await.blocker(), Some(FenceFault::Password));
    driver.watchdog_age(within(PATIENCE)).await.unwrap_err();
    driver.diagnose(within(PATIENCE)).await.unwrap_err();
    assert_eq!(bmc.state().opens, opens);
    driver.retry_login(Urgency::Operator);
    check(&driver).await;
    assert!(bmc.state().opens > opens);
}

#[tokio::test]
async fn an_open_session_does_not_hide_that_the_next_login_would_fail() {
    let bmc = FakeBmc::start(DeviceBehavior::Obeys).await;
    let driver = driver(&bmc);
    let found =
        async || check(&driver).await.findings.iter().map(|it| (it.fault, it.blocks)).collect::<Vec<_>>();
    bmc.state().sessions_max = 0;
    assert_eq!(found().await, [(FenceFault::SessionsFull, true)]);
    bmc.state().sessions_max = 1;
    assert_eq!(found().await, [(FenceFault::SessionsFull, false)]);
    bmc.state().sessions_max = 2;
    assert_eq!((found().await, found().await), (vec![], vec![]), "the trial session is closed again");
    bmc.state().k_g = ipmi::crypto::Key::from_secret(b"changed");
    assert_eq!(found().await, [(FenceFault::Login, false)]);
    driver.look(within(PATIENCE)).await.unwrap();
    assert!(bmc.state().controls.is_empty());
}
