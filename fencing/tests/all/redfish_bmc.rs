//! A BMC that speaks Redfish, with the moods of the contract table and the habits of real firmware.

use crate::contract::{DeviceBehavior, GUID};
use axum::Json;
use axum::Router;
use axum::body::Bytes;
use axum::extract::connect_info::{ConnectInfo, Connected};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, patch, post};
use axum::serve::IncomingStream;
use fencing::PowerCommand;
use fencing::redfish::Settings;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep};
use vocabulary::Power;

pub(crate) const USER: &str = "ha";
pub(crate) const PASSWORD: &[u8] = b"open sesame";
pub(crate) const SYSTEM: &str = "/redfish/v1/Systems/1";
const BOARD: &str = "/redfish/v1/Systems/HGX_Baseboard_0";
const CHASSIS: &str = "/redfish/v1/Chassis/1";
const SESSIONS: &str = "/redfish/v1/SessionService/Sessions";
const ALLOWED: &str = "ResetType@Redfish.AllowableValues";
const VERSION: &str = "1700000000";

/// Habits by vendor and release, as the cited reports tell them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Firmware {
    Plain,
    /// Rejects the boot mode (community.general, issue 3509) and loses a second request on a connection
    /// (DMTF/python-redfish-library, issue 64). Answers 400 to a power-off while it is off (goldyfruit/ansible-ilo, issue 1).
    Ilo5,
    /// Takes the boot override only at `Settings` (community.general, issue 11297), and lists its targets only there
    /// (sushy, commit 0865ce5). Answers 409 to a power-off while it is off.
    Idrac10,
    /// Takes it only at `SD` (DMTF/Redfish-Tacklebox, issue 111), and only with the mode (DMTF/Redfishtool, pull request 106).
    Ami,
    /// Takes it only with the mode (Ironic, `VENDORS_REQUIRING_FULL_BOOT_REQUEST`).
    Supermicro,
    /// Sends `null` where the schema of ComputerSystem allows it.
    Nulls,
    /// Takes its time for every request; scaled down from seconds (fwupd, pull request 7611).
    Slow,
    /// Lists only the resets that are possible now, has the button as its only shutdown, and refuses `If-Match: *` (miminashi/pvese).
    Irmc,
    /// Has a chassis of its own, lists its resets in `ActionInfo`, and has a second system without a reset (NVIDIA/libredfish, mockups).
    OpenBmc,
}

impl Firmware {
    pub(crate) const ALL: [Firmware; 9] = [
        Self::Plain,
        Self::Ilo5,
        Self::Idrac10,
        Self::Ami,
        Self::Supermicro,
        Self::Nulls,
        Self::Slow,
        Self::Irmc,
        Self::OpenBmc,
    ];

    pub(crate) fn delay(self) -> Duration {
        Duration::from_millis(if self == Firmware::Slow { 60 } else { 0 })
    }

    fn settings(self) -> Option<String> {
        match self {
            Firmware::Idrac10 => Some(format!("{SYSTEM}/Settings")),
            Firmware::Ami => Some(format!("{SYSTEM}/SD")),
            _ => None,
        }
    }

    fn takes_boot(self, path: &str, has_mode: bool) -> bool {
        let fits = match self {
            Firmware::Ilo5 => !has_mode,
            Firmware::Ami | Firmware::Supermicro => has_mode,
            _ => true,
        };
        fits && path == self.settings().as_deref().unwrap_or(SYSTEM)
    }
}

/// What the BMC knows and was told.
pub(crate) struct Bmc {
    pub(crate) behavior: DeviceBehavior,
    pub(crate) firmware: Firmware,
    /// How long a request, given as "METHOD path", waits before it is worked on.
    pub(crate) delay: fn(&str) -> Duration,
    pub(crate) requests: u32,
    pub(crate) power: Power,
    /// When it received the power-off command.
    commanded_at: Option<Instant>,
    /// Readings since then; before it, of all.
    looks: u32,
    pub(crate) commands: Vec<PowerCommand>,
    pub(crate) boots: Vec<Value>,
    pub(crate) boot_targets: &'static [&'static str],
    /// The system reads off whatever its power, as after a restart of an OpenBMC.
    pub(crate) is_system_stale: bool,
    pub(crate) chassis_status: StatusCode,
    /// How many more power-ons get a 409.
    pub(crate) conflicts: u32,
    /// Requests that carried the password.
    pub(crate) logins: u32,
    pub(crate) has_session: bool,
    /// Somebody has changed the password. Sessions stay open.
    pub(crate) has_new_password: bool,
    pub(crate) old_token_status: StatusCode,
}

pub(crate) type Shared = Arc<Mutex<Bmc>>;

impl Bmc {
    pub(crate) fn new(behavior: DeviceBehavior) -> Shared {
        let power = if behavior == DeviceBehavior::AlreadyOff { Power::Off } else { Power::On };
        Arc::new(Mutex::new(Bmc {
            behavior,
            firmware: Firmware::Plain,
            delay: |_| Duration::ZERO,
            requests: 0,
            power,
            commanded_at: None,
            looks: 0,
            commands: vec![],
            boots: vec![],
            boot_targets: &["Pxe", "Hdd"],
            is_system_stale: false,
            chassis_status: StatusCode::OK,
            conflicts: 0,
            logins: 0,
            has_session: false,
            has_new_password: false,
            old_token_status: StatusCode::UNAUTHORIZED,
        }))
    }

    /// The next reading.
    fn read(&mut self) -> Power {
        self.looks += 1;
        let off_if = |off| if off { Power::Off } else { Power::On };
        match (self.behavior, self.commanded_at) {
            (DeviceBehavior::OffOnce, None) => off_if(self.looks == 1),
            (DeviceBehavior::ObeysLate, Some(commanded)) => {
                off_if(commanded.elapsed() >= Duration::from_millis(200))
            }
            (DeviceBehavior::FlapsOnce, Some(_)) => off_if(self.looks != 2),
            (DeviceBehavior::FlapsForever, Some(_)) => off_if(self.looks % 2 == 1),
            _ => self.power,
        }
    }

    /// Receives a command, and returns the behaviour that determines the response.
    pub(crate) fn receive_command(&mut self, act: PowerCommand) -> DeviceBehavior {
        self.commands.push(act);
        match self.behavior {
            DeviceBehavior::Refuses | DeviceBehavior::Ignores => {}
            DeviceBehavior::OnlyHardOff if act == PowerCommand::SoftOff => {}
            _ if act == PowerCommand::Interrupt => self.commanded_at = Some(Instant::now()),
            _ => {
                let power = if act == PowerCommand::On { Power::On } else { Power::Off };
                (self.power, self.commanded_at, self.looks) = (power, Some(Instant::now()), 0);
            }
        }
        self.behavior
    }

    pub(crate) fn silent(&self) -> bool {
        self.behavior == DeviceBehavior::Unresponsive
            || self.behavior == DeviceBehavior::StopsResponding && self.commanded_at.is_some()
    }
}

pub(crate) async fn never() -> Response {
    std::future::pending().await
}

fn lets_in(headers: &HeaderMap) -> bool {
    // base64("ha:open sesame")
    headers.get("authorization").is_some_and(|value| value == "Basic aGE6b3BlbiBzZXNhbWU=")
}

fn error(status: StatusCode, text: &str) -> Response {
    (status, Json(json!({ "error": { "code": "Base", "message": text } }))).into_response()
}

async fn root(State(bmc): State<Shared>) -> Response {
    if bmc.lock().unwrap().silent() {
        return never().await;
    }
    let links = json!({ "Sessions": { "@odata.id": SESSIONS } });
    Json(json!({ "Systems": { "@odata.id": "/redfish/v1/Systems" }, "Links": links })).into_response()
}

async fn systems(State(bmc): State<Shared>) -> Response {
    if bmc.lock().unwrap().silent() {
        return never().await;
    }
    let members = match bmc.lock().unwrap().firmware {
        Firmware::OpenBmc => json!([{ "@odata.id": BOARD }, { "@odata.id": SYSTEM }]),
        _ => json!([{ "@odata.id": SYSTEM }]),
    };
    Json(json!({ "Members": members })).into_response()
}

async fn chassis(State(bmc): State<Shared>) -> Response {
    let mut bmc = bmc.lock().unwrap();
    let power = if bmc.read() == Power::On { "On" } else { "Off" };
    let links = json!({ "ComputerSystems": [{ "@odata.id": SYSTEM }] });

    (bmc.chassis_status, Json(json!({ "ChassisType": "RackMount", "PowerState": power, "Links": links })))
        .into_response()
}

async fn reset_info() -> Json<Value> {
    let allowed = ["On", "ForceOff", "GracefulShutdown", "Nmi"];
    Json(json!({ "Parameters": [{ "Name": "ResetType", "AllowableValues": allowed }] }))
}

async fn open_session(State(bmc): State<Shared>, Json(login): Json<Value>) -> Response {
    assert_eq!(login, json!({ "UserName": USER, "Password": "open sesame" }));
    bmc.lock().unwrap().has_session = true;

    let location = format!("https://bmc{SESSIONS}/7");
    (StatusCode::CREATED, [("x-auth-token", "token"), ("location", &location)]).into_response()
}

async fn close_session(State(bmc): State<Shared>) -> StatusCode {
    bmc.lock().unwrap().has_session = false;
    StatusCode::NO_CONTENT
}

async fn system(State(bmc): State<Shared>, headers: HeaderMap) -> Response {
    if bmc.lock().unwrap().silent() {
        return never().await;
    }
    let mut bmc = bmc.lock().unwrap();
    let is_in_session = bmc.has_session && headers.get("x-auth-token").is_some_and(|it| it == "token");
    let has_password = lets_in(&headers) && !bmc.has_new_password;
    if !has_password && !is_in_session {
        let has_token = headers.contains_key("x-auth-token");
        return error(
            if has_token { bmc.old_token_status } else { StatusCode::UNAUTHORIZED },
            "who are you?",
        );
    }

    let power = if !bmc.is_system_stale && bmc.read() == Power::On { "On" } else { "Off" };
    let uuid = match bmc.behavior {
        DeviceBehavior::OtherIdentity => json!("ffffffff-0203-0405-0607-08090a0b0c0d"),
        DeviceBehavior::NoIdentity => Value::Null,
        _ => {
            let [a, b, c, d, e] = [0..8, 8..12, 12..16, 16..20, 20..32].map(|part| &GUID[part]);
            json!(format!("{a}-{b}-{c}-{d}-{e}").to_uppercase())
        }
    };
    let mut system = json!({
        "PowerState": power, "UUID": uuid, "Oem": { "x": [1, 2] }, "Status": { "Health": "Critical" },
        "Boot": { "BootSourceOverrideTarget@Redfish.AllowableValues": bmc.boot_targets },
        "Actions": { "#ComputerSystem.Reset": { "target": format!("{SYSTEM}/Actions/ComputerSystem.Reset") } },
    });
    if let Some(path) = bmc.firmware.settings() {
        system["@Redfish.Settings"] = json!({ "SettingsObject": { "@odata.id": path } });
    }
    if bmc.firmware == Firmware::Idrac10 {
        system["Boot"] = json!({ "BootSourceOverrideTarget": "None" });
    }
    if bmc.firmware == Firmware::Nulls {
        for property in ["Boot", "BootProgress", "SerialNumber"] {
            system[property] = Value::Null;
        }
        system["Status"]["Health"] = Value::Null;
    }

    let action = &mut system["Actions"]["#ComputerSystem.Reset"];
    match (bmc.firmware, power) {
        (Firmware::Irmc, "On") => action[ALLOWED] = json!(["ForceOff", "Nmi", "PushPowerButton"]),
        (Firmware::Irmc, _) => action[ALLOWED] = json!(["On"]),
        (Firmware::OpenBmc, _) => {
            action["@Redfish.ActionInfo"] = json!(format!("{SYSTEM}/ResetActionInfo"));
            system["Links"] = json!({ "Chassis": [{ "@odata.id": CHASSIS }] });
        }
        _ => {}
    }

    ([("etag", VERSION)], Json(system)).into_response()
}

async fn pending(State(bmc): State<Shared>) -> Json<Value> {
    let targets = bmc.lock().unwrap().boot_targets;
    Json(json!({ "Boot": { "BootSourceOverrideTarget@Redfish.AllowableValues": targets } }))
}

async fn reset(State(bmc): State<Shared>, headers: HeaderMap, body: Bytes) -> Response {
    assert!(lets_in(&headers));
    if bmc.lock().unwrap().has_new_password {
        return error(StatusCode::UNAUTHORIZED, "who are you?");
    }

    let body: Value = serde_json::from_slice(&body).unwrap();
    let (firmware, was_off) = {
        let bmc = bmc.lock().unwrap();
        (bmc.firmware, bmc.power == Power::Off)
    };
    let act = match body["ResetType"].as_str().unwrap() {
        "ForceOff" => PowerCommand::Off,
        "GracefulShutdown" if firmware != Firmware::Irmc => PowerCommand::SoftOff,
        "PushPowerButton" if firmware == Firmware::Irmc && !was_off => PowerCommand::SoftOff,
        "On" => PowerCommand::On,
        "Nmi" => PowerCommand::Interrupt,
        other => panic!("{other}"),
    };

    if act == PowerCommand::On && bmc.lock().unwrap().conflicts > 0 {
        bmc.lock().unwrap().conflicts -= 1;
        return error(StatusCode::CONFLICT, "not yet");
    }

    let behavior = bmc.lock().unwrap().receive_command(act);
    match (act, was_off, firmware) {
        (PowerCommand::Off, true, Firmware::Idrac10) => return error(StatusCode::CONFLICT, "it is off"),
        (PowerCommand::Off, true, Firmware::Ilo5 | Firmware::Irmc) => {
            return error(StatusCode::BAD_REQUEST, "it is off");
        }
        _ => {}
    }

    match behavior {
        DeviceBehavior::Refuses => error(StatusCode::FORBIDDEN, "insufficient privilege"),
        DeviceBehavior::OnlyHardOff if act == PowerCommand::SoftOff => {
            error(StatusCode::BAD_REQUEST, "not supported")
        }
        DeviceBehavior::ObeysWithoutReply | DeviceBehavior::StopsResponding => never().await,
        _ => StatusCode::NO_CONTENT.into_response(),
    }
}

async fn set(State(bmc): State<Shared>, uri: Uri, headers: HeaderMap, body: Bytes) -> Response {
    assert!(lets_in(&headers));
    let (mut bmc, body) = (bmc.lock().unwrap(), serde_json::from_slice::<Value>(&body).unwrap());
    if headers["if-match"] != if bmc.firmware == Firmware::Irmc { VERSION } else { "*" } {
        return error(StatusCode::PRECONDITION_FAILED, "another version");
    }

    let has_mode = body["Boot"]["BootSourceOverrideMode"].is_string();
    let is_listed = bmc.boot_targets.iter().any(|target| body["Boot"]["BootSourceOverrideTarget"] == *target);
    if bmc.behavior == DeviceBehavior::Refuses || !is_listed || !bmc.firmware.takes_boot(uri.path(), has_mode)
    {
        return error(StatusCode::BAD_REQUEST, "read-only property");
    }
    bmc.boots.push(body);
    StatusCode::OK.into_response()
}

/// Whether a connection has carried a request.
#[derive(Clone, Default)]
struct ConnectionUsed(Arc<AtomicBool>);

impl Connected<IncomingStream<'_, TcpListener>> for ConnectionUsed {
    fn connect_info(_: IncomingStream<'_, TcpListener>) -> ConnectionUsed {
        ConnectionUsed::default()
    }
}

async fn habits(
    State(bmc): State<Shared>,
    ConnectInfo(used): ConnectInfo<ConnectionUsed>,
    request: Request,
    next: Next,
) -> Response {
    let (firmware, delay) = {
        let mut bmc = bmc.lock().unwrap();
        bmc.requests += 1;
        bmc.logins += u32::from(lets_in(request.headers()));
        (bmc.firmware, bmc.firmware.delay() + (bmc.delay)(&format!("{} {}", request.method(), request.uri())))
    };
    if used.0.swap(true, Ordering::SeqCst) && firmware == Firmware::Ilo5 {
        return never().await;
    }
    sleep(delay).await;
    next.run(request).await
}

pub(crate) async fn serve(bmc: Shared) -> SocketAddr {
    let router = Router::new()
        .route("/redfish/v1/", get(root))
        .route("/redfish/v1/Systems", get(systems))
        .route(SYSTEM, get(system))
        .route(SYSTEM, patch(set))
        .route(BOARD, get(async || Json(json!({ "PowerState": "On" }))))
        .route(CHASSIS, get(chassis))
        .route(SESSIONS, post(open_session))
        .route(&format!("{SESSIONS}/7"), delete(close_session))
        .route(&format!("{SYSTEM}/ResetActionInfo"), get(reset_info))
        .route(&format!("{SYSTEM}/Actions/ComputerSystem.Reset"), post(reset))
        .route(&format!("{SYSTEM}/{{settings}}"), patch(set).get(pending))
        .layer(from_fn_with_state(bmc.clone(), habits))
        .with_state(bmc)
        .into_make_service_with_connect_info::<ConnectionUsed>();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, router).await });
    at
}

pub(crate) fn settings(at: SocketAddr) -> Settings {
    Settings::new(&format!("http://{at}"), USER, PASSWORD, None, None).unwrap()
}
