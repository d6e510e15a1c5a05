//! A device that follows a script: the rack's HTTP interface or a switch's database, with every way to misbehave.

pub(crate) mod ceph;
pub(crate) mod cloud;
pub(crate) mod cloud_variant;
mod exec;
pub(crate) mod netconf;
mod openflow;
mod ovsdb;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use provisioning::rack::{
    BootChange, BootState, ImageState, PortChange, PortLinkState, PortSetting, PortState,
};
use provisioning::storage::protocol::{
    Conflict, NotFoundResponse, SnapshotChange, SnapshotState, VolumeChange, VolumeState,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinHandle;
use vocabulary::LogIndex;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeviceKind {
    Rack,
    Ovsdb,
    Netconf,
    Exec,
    /// A storage host: the rack's words, for volumes only.
    Iscsi,
    Cloud(cloud_variant::CloudVariant),
    Ceph,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Script {
    Obey,
    /// It has seen this token for everything.
    SeenToken(LogIndex),
    HangOnChange,
    HangOnLook,
    /// It obeys and ends the connection instead of answering.
    ObeyAndDropTheConnection,
    /// A cloud that dies before it obeys, and is there again.
    Lose,
    /// A cloud that has noted a fenced node as on.
    ForgotToSwitchOff,
    /// Cinder accepts `os-detach` and keeps the attachment until it is deleted.
    KeepAttachment,
    /// It acknowledges and changes nothing.
    Lie,
    /// It acknowledges; the change shows after so many looks.
    ObeyAfterLooks(usize),
    /// It answers each change with this status.
    Answer(u16),
    Garbage,
    /// It has no object at all and says so.
    HasNothing,
    /// It answers each look with this status and no words.
    LookAnswers(u16),
    NoLink,
    HeldByOther,
    KeepSessions,
    /// The node has a session under another name, too.
    SecondName,
    /// It obeys, and cannot see every way by which the node may still get through.
    CannotProve,
    /// A switch that never takes over what its database says.
    NeverApply,
    /// A database in which others write, too.
    ChangedMeanwhile,
    /// Answers without end.
    Flood,
    /// Says on standard error what is wrong, with the secret in it.
    Complains,
    /// A cloud that takes the order for a snapshot and cannot make it.
    Fails,
}

#[derive(Default)]
struct DeviceLog {
    changes: usize,
    looks: usize,
    /// Those after the first change.
    looks_since: usize,
    /// Path to body of the changes that took place.
    done: BTreeMap<String, Vec<u8>>,
    /// Body of the last change that was asked for.
    asked_for: Vec<u8>,
    late: Option<(usize, String, Vec<u8>)>,
}

impl DeviceLog {
    fn looked_at(&mut self) {
        self.looks += 1;
        self.looks_since += usize::from(self.changes > 0);
    }
}

pub(crate) struct Device {
    face: DeviceKind,
    url: String,
    seen: Arc<Mutex<DeviceLog>>,
    task: Option<JoinHandle<()>>,
    /// The port at which nobody listens.
    _port: Option<TcpSocket>,
    /// Directory of the program, if it is one.
    programs: Option<tempfile::TempDir>,
}

impl Device {
    pub(crate) async fn start(face: DeviceKind, script: Script) -> Device {
        if face == DeviceKind::Ceph {
            return ceph::device(Some(script));
        }
        if face == DeviceKind::Exec {
            return exec::device(Some(script));
        }
        if face == DeviceKind::Netconf {
            return netconf::device(script).await;
        }
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = url(face, listener.local_addr().unwrap());
        let seen: Arc<Mutex<DeviceLog>> = Arc::default();
        let task = match face {
            DeviceKind::Ceph => unreachable!("a program"),
            DeviceKind::Rack | DeviceKind::Iscsi => {
                let app = Router::new().fallback(answer).with_state((script, seen.clone()));
                tokio::spawn(async move { axum::serve(listener, app).await.unwrap() })
            }
            DeviceKind::Cloud(behavior) => {
                let address = listener.local_addr().unwrap();
                let app = Router::new().fallback(cloud::answer).with_state((
                    script,
                    behavior,
                    seen.clone(),
                    address,
                ));
                tokio::spawn(async move { axum::serve(listener, app).await.unwrap() })
            }
            DeviceKind::Netconf => unreachable!("started above"),
            DeviceKind::Ovsdb | DeviceKind::Exec => {
                tokio::spawn(ovsdb::serve(listener, script, seen.clone()))
            }
        };
        Device { face, url, seen, task: Some(task), _port: None, programs: None }
    }

    /// An address at which nobody listens.
    pub(crate) fn gone(face: DeviceKind) -> Device {
        if face == DeviceKind::Ceph {
            return ceph::device(None);
        }
        if face == DeviceKind::Exec {
            return exec::device(None);
        }
        let port = TcpSocket::new_v4().unwrap();
        port.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let url = url(face, port.local_addr().unwrap());
        Device { face, url, seen: Arc::default(), task: None, _port: Some(port), programs: None }
    }

    pub(crate) fn face(&self) -> DeviceKind {
        self.face
    }

    pub(crate) fn url(&self) -> String {
        self.url.clone()
    }

    /// Requests for a change so far.
    pub(crate) fn changes(&self) -> usize {
        if matches!(self.face, DeviceKind::Exec | DeviceKind::Ceph) {
            return self.counted("act").0;
        }
        self.seen.lock().unwrap().changes
    }

    /// The body of the last request for a change.
    pub(crate) fn asked_for(&self) -> serde_json::Value {
        serde_json::from_slice(&self.seen.lock().unwrap().asked_for).unwrap()
    }

    /// Requests for a reading so far.
    pub(crate) fn looks(&self) -> usize {
        if matches!(self.face, DeviceKind::Exec | DeviceKind::Ceph) {
            return self.counted("look").0;
        }
        self.seen.lock().unwrap().looks
    }

    /// Those after the first request for a change.
    pub(crate) fn looks_since(&self) -> usize {
        if matches!(self.face, DeviceKind::Exec | DeviceKind::Ceph) {
            return self.counted("look").1;
        }
        self.seen.lock().unwrap().looks_since
    }
}

fn url(face: DeviceKind, address: SocketAddr) -> String {
    let scheme = match face {
        DeviceKind::Ceph => unreachable!("a program"),
        DeviceKind::Rack | DeviceKind::Iscsi | DeviceKind::Cloud(_) => "http",
        DeviceKind::Ovsdb | DeviceKind::Exec => "tcp",
        DeviceKind::Netconf => return address.to_string(),
    };
    format!("{scheme}://{address}")
}

impl Drop for Device {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}

async fn answer(
    State((script, seen)): State<(Script, Arc<Mutex<DeviceLog>>)>,
    request: Request<Body>,
) -> Response {
    let path = request.uri().path().to_owned();
    assert_eq!(request.headers().get("authorization").unwrap(), "Bearer token");
    if request.method() == Method::GET {
        return look(script, &seen, &path).await;
    }
    let body = axum::body::to_bytes(request.into_body(), 65_536).await.unwrap().to_vec();
    seen.lock().unwrap().changes += 1;
    match script {
        Script::Obey | Script::KeepSessions | Script::NoLink | Script::SecondName | Script::CannotProve => {
            done(&seen, path, body);
        }
        Script::SeenToken(newest) if token(&path, &body) < newest => {
            return (StatusCode::CONFLICT, Json(Conflict::TokenTooOld { newest })).into_response();
        }
        Script::SeenToken(_) => done(&seen, path, body),
        Script::HangOnChange => std::future::pending().await,
        Script::ObeyAndDropTheConnection => {
            done(&seen, path, body);
            // hyper ends the connection when its handler panics; the test does not see this panic.
            panic!("the connection is dropped by intention");
        }
        Script::Lie => {}
        Script::ObeyAfterLooks(looks) => seen.lock().unwrap().late = Some((looks, path, body)),
        Script::Answer(status) => return StatusCode::from_u16(status).unwrap().into_response(),
        Script::HeldByOther => {
            let conflict = Conflict::HeldByOther { holder: "iqn.n9".to_owned() };
            return (StatusCode::CONFLICT, Json(conflict)).into_response();
        }
        Script::HangOnLook | Script::Garbage | Script::HasNothing | Script::LookAnswers(_) => {
            unreachable!("a change without a look")
        }
        Script::Fails | Script::Lose | Script::ForgotToSwitchOff | Script::KeepAttachment => {
            unreachable!("a cloud's manners")
        }
        Script::NeverApply | Script::ChangedMeanwhile | Script::Flood | Script::Complains => {
            unreachable!("a switch's manners")
        }
    }
    StatusCode::OK.into_response()
}

fn done(seen: &Mutex<DeviceLog>, path: String, body: Vec<u8>) {
    seen.lock().unwrap().done.insert(path, body);
}

fn token(path: &str, body: &[u8]) -> LogIndex {
    if path.starts_with("/v1/volumes/") {
        match serde_json::from_slice(body).unwrap() {
            VolumeChange::Attach { token, .. } | VolumeChange::Revoke { token, .. } => token,
        }
    } else if path.starts_with("/v1/snapshots/") {
        serde_json::from_slice::<SnapshotChange>(body).unwrap().token
    } else if path.starts_with("/v1/ports/") {
        serde_json::from_slice::<PortChange>(body).unwrap().token
    } else {
        serde_json::from_slice::<BootChange>(body).unwrap().token
    }
}

async fn look(script: Script, seen: &Mutex<DeviceLog>, path: &str) -> Response {
    seen.lock().unwrap().looked_at();
    if matches!(script, Script::HangOnLook) {
        std::future::pending::<()>().await;
    }
    if matches!(script, Script::Garbage) {
        return "neither yes nor no".into_response();
    }
    if let Script::LookAnswers(status) = script {
        return StatusCode::from_u16(status).unwrap().into_response();
    }
    if matches!(script, Script::HasNothing) {
        let error = format!("there is no {}", path.rsplit('/').next().unwrap());
        return (StatusCode::NOT_FOUND, Json(NotFoundResponse { error })).into_response();
    }
    let mut seen = seen.lock().unwrap();
    if let Some((looks, path, body)) = seen.late.take() {
        if looks == 0 {
            seen.done.insert(path, body);
        } else {
            seen.late = Some((looks - 1, path, body));
        }
    }
    let change = seen.done.get(path);
    match path.strip_prefix("/v1/").and_then(|rest| rest.split_once('/')) {
        Some(("volumes", volume)) => Json(volume_state(script, volume, change)).into_response(),
        Some(("snapshots", "v1" | "v2")) => Json(snapshot_state(change)).into_response(),
        Some(("ports", port)) => Json(port_state(script, port, change)).into_response(),
        // As an older `ha-storage`.
        Some(("config", _)) => StatusCode::NOT_FOUND.into_response(),
        Some(("images", image)) => Json(ImageState { image: image.to_owned() }).into_response(),
        Some(("boot", "n1")) => Json(boot_state(change)).into_response(),
        other => panic!("{other:?}"),
    }
}

/// `v1` is held by n1 with a session, `v2` by nobody or, by script, by another.
fn volume_state(script: Script, volume: &str, change: Option<&Vec<u8>>) -> VolumeState {
    let n1 = || vec!["iqn.n1".to_owned()];
    let mut state = VolumeState::default();
    match (volume, change.map(|body| serde_json::from_slice(body).unwrap())) {
        ("v1", None) => (state.holders, state.sessions) = (n1(), n1()),
        ("v1", Some(VolumeChange::Revoke { .. })) if matches!(script, Script::KeepSessions) => {
            state.sessions = n1();
        }
        ("v2", None) if matches!(script, Script::HeldByOther) => state.holders = vec!["iqn.n9".to_owned()],
        ("v1", Some(VolumeChange::Revoke { .. })) | ("v2", None) => {}
        ("v2", Some(VolumeChange::Attach { initiator, .. })) => state.holders = vec![initiator],
        other => panic!("{other:?}"),
    }
    state.newest = change.map_or(LogIndex(0), |body| token("/v1/volumes/", body));
    state.sessions.extend(matches!(script, Script::SecondName).then(|| "iqn.firmware".to_owned()));
    state.unprovable = matches!(script, Script::CannotProve).then(|| "an unknown export".to_owned());
    state
}

fn snapshot_state(change: Option<&Vec<u8>>) -> SnapshotState {
    let made = change.map(|body| serde_json::from_slice::<SnapshotChange>(body).unwrap().name);
    SnapshotState { snapshots: made.into_iter().collect(), newest: LogIndex(0), in_use: true }
}

/// `sw1/3` is open, `sw1/4` closed. The slash arrives escaped: it is part of a name, not of the path.
fn port_state(script: Script, port: &str, change: Option<&Vec<u8>>) -> PortState {
    let setting = match (port, change) {
        (_, Some(body)) => serde_json::from_slice::<PortChange>(body).unwrap().setting,
        ("sw1%2F3", None) => PortSetting::Open { vlan: 7, tagged: BTreeSet::new(), mac: None },
        ("sw1%2F4", None) => PortSetting::Closed,
        other => panic!("{other:?}"),
    };
    let link = matches!(script, Script::NoLink).then_some(PortLinkState::Down);
    PortState { setting, newest: change.map_or(LogIndex(0), |body| token("/v1/ports/", body)), link }
}

fn boot_state(change: Option<&Vec<u8>>) -> BootState {
    let assignment = change.map(|body| serde_json::from_slice::<BootChange>(body).unwrap().assignment);
    BootState { assignment, newest: LogIndex(0) }
}
