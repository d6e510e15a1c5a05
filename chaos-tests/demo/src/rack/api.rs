//! The rack's HTTP interface: array, switch and boot service for the supervisor, faults and reports for people.
//!
//! Why it exists: the supervisor's `rack` provider, `rack do` and ipmi_sim's chassis program all come through here.
//! What it never does: it answers nobody without the rack's token, and decides nothing.

use super::array::server::Connections;
use super::device_error::DeviceError;
use super::fault::{DeviceFaultMode, Fault};
use super::journal::{Journal, JournalEvent};
use super::machine::chassis::{Chassis, Control};
use super::running::Site;
use super::world::{Report, Status};
use axum::body::Body;
use axum::extract::{DefaultBodyLimit, Path, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use axum::{Json, Router};
use policies::{NodeId, Power, VolumeId};
use provisioning::rack::{BootChange, BootState, ImageState, PortChange, PortSetting, PortState};
use provisioning::storage::protocol::{
    NotFoundResponse, SnapshotChange, SnapshotState, VolumeChange, VolumeState,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use subtle::ConstantTimeEq;

/// Largest request body, in bytes.
const BODY_MAX: usize = 64 * 1024;

/// Body of `POST /v1/faults`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultRequest {
    pub node: NodeId,
    #[serde(flatten)]
    pub fault: Fault,
}

/// Answer of `GET /v1/chassis/NODE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChassisReading {
    pub power: Power,
}

/// Body of `PUT /v1/chassis/NODE`: a chassis command as ipmi_sim's chassis program gets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ChassisCommand {
    On,
    Off,
    /// Hard reset.
    Reset,
    /// Soft shutdown.
    Soft,
}

impl From<ChassisCommand> for Control {
    fn from(command: ChassisCommand) -> Control {
        match command {
            ChassisCommand::On => Control::On,
            ChassisCommand::Off => Control::Off,
            ChassisCommand::Reset => Control::Reset,
            ChassisCommand::Soft => Control::Soft,
        }
    }
}

/// Why a request changed nothing.
#[derive(Debug)]
pub(crate) enum ApiError {
    Device(DeviceError),
    NoMachine(NodeId),
    Refused(String),
}

impl From<DeviceError> for ApiError {
    fn from(error: DeviceError) -> Self {
        ApiError::Device(error)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let text =
            |status: StatusCode, error: String| (status, Json(NotFoundResponse { error })).into_response();
        match self {
            ApiError::Device(DeviceError::Conflict(conflict)) => {
                (StatusCode::CONFLICT, Json(conflict)).into_response()
            }
            ApiError::Device(error @ DeviceError::NotFound { .. }) => {
                text(StatusCode::NOT_FOUND, error.to_string())
            }
            ApiError::Device(error @ DeviceError::Refused) => text(StatusCode::FORBIDDEN, error.to_string()),
            ApiError::NoMachine(node) => text(StatusCode::NOT_FOUND, format!("there is no machine {node}")),
            ApiError::Refused(why) => text(StatusCode::FORBIDDEN, why),
        }
    }
}

/// What the handlers know.
#[derive(Clone)]
pub(super) struct Api {
    pub(super) site: Arc<Site>,
    pub(super) connections: Connections,
}

pub(super) fn router(api: Api) -> Router {
    Router::new()
        .route("/v1/volumes/{volume}", get(volume).put(change_volume))
        .route("/v1/snapshots/{volume}", get(snapshots).put(make_snapshot))
        .route("/v1/ports/{port}", get(port).put(change_port))
        .route("/v1/images/{image}", get(image))
        .route("/v1/boot/{node}", get(boot).put(change_boot))
        .route("/v1/device-mood", put(set_device_fault_mode))
        .route("/v1/faults", post(fault))
        .route("/v1/chassis/{node}", get(read_chassis).put(command_chassis))
        .route("/v1/status", get(status))
        .route("/v1/journal", get(journal))
        .route("/v1/report", get(report))
        .layer(DefaultBodyLimit::max(BODY_MAX))
        .layer(middleware::from_fn_with_state(api.clone(), admit))
        .with_state(api)
}

/// Lets nobody pass without the token.
async fn admit(State(api): State<Api>, request: Request<Body>, next: Next) -> Response {
    let given =
        request.headers().get(header::AUTHORIZATION).map(|value| value.as_bytes()).unwrap_or_default();
    let wanted = format!("Bearer {}", api.site.world.description().token.0);
    if bool::from(given.ct_eq(wanted.as_bytes())) {
        next.run(request).await
    } else {
        let error = serde_json::json!({ "error": "the rack's token is needed" });
        (StatusCode::UNAUTHORIZED, Json(error)).into_response()
    }
}

impl Api {
    fn chassis(&self, node: NodeId) -> Result<&Chassis, ApiError> {
        self.site.machines.get(&node).ok_or(ApiError::NoMachine(node))
    }

    /// Applies the devices' fault mode to a change. Returns `Ok(true)` if the change is to be carried out.
    async fn apply_fault_mode(&self) -> Result<bool, DeviceError> {
        let fault_mode = *self.site.world.device_fault_mode.lock();
        match fault_mode {
            DeviceFaultMode::Ok | DeviceFaultMode::KeepSessions => Ok(true),
            DeviceFaultMode::Hang => std::future::pending().await,
            DeviceFaultMode::Lie => Ok(false),
            DeviceFaultMode::Refuse => Err(DeviceError::Refused),
        }
    }
}

async fn volume(State(api): State<Api>, Path(volume): Path<VolumeId>) -> Result<Json<VolumeState>, ApiError> {
    Ok(Json(api.site.world.array.lock().state(&volume)?))
}

async fn change_volume(
    State(api): State<Api>,
    Path(volume): Path<VolumeId>,
    Json(change): Json<VolumeChange>,
) -> Result<Json<VolumeState>, ApiError> {
    let world = &api.site.world;
    if api.apply_fault_mode().await? {
        let keep_sessions = *world.device_fault_mode.lock() == DeviceFaultMode::KeepSessions;
        let dropped = world.on_volume(&volume, |array| {
            let dropped = array.change(&volume, &change, keep_sessions)?;
            world.record(JournalEvent::Volume { volume: volume.clone(), change: change.clone() });
            Ok::<_, DeviceError>(dropped)
        })?;
        api.connections.close(dropped);
        world.note(match &change {
            VolumeChange::Attach { initiator, token } => {
                format!("{volume} is attached to {initiator} ({token})")
            }
            VolumeChange::Revoke { initiator, token } => {
                format!("{volume} is revoked from {initiator} ({token})")
            }
        });
    }
    Ok(Json(world.array.lock().state(&volume)?))
}

async fn snapshots(
    State(api): State<Api>,
    Path(volume): Path<VolumeId>,
) -> Result<Json<SnapshotState>, ApiError> {
    Ok(Json(api.site.world.array.lock().snapshots(&volume)?))
}

async fn make_snapshot(
    State(api): State<Api>,
    Path(volume): Path<VolumeId>,
    Json(change): Json<SnapshotChange>,
) -> Result<Json<SnapshotState>, ApiError> {
    let world = &api.site.world;
    if api.apply_fault_mode().await? {
        let text = format!("{volume} is kept as {} ({})", change.name, change.token);
        world.on_volume(&volume, |array| {
            array.keep(&volume, &change)?;
            world.record(JournalEvent::Snapshot { volume: volume.clone(), change });
            Ok::<_, DeviceError>(())
        })?;
        world.note(text);
    }
    Ok(Json(world.array.lock().snapshots(&volume)?))
}

async fn port(State(api): State<Api>, Path(port): Path<String>) -> Result<Json<PortState>, ApiError> {
    let state = api.site.world.switch.lock().state(&port)?;
    Ok(Json(PortState { link: Some(api.site.world.link(&port)), ..state }))
}

async fn change_port(
    State(api): State<Api>,
    Path(port): Path<String>,
    Json(change): Json<PortChange>,
) -> Result<Json<PortState>, ApiError> {
    let world = &api.site.world;
    if api.apply_fault_mode().await? {
        let setting = match &change.setting {
            PortSetting::Closed => "closed".to_owned(),
            PortSetting::Open { vlan, tagged, .. } => {
                format!("opened into vlan {}", policies::vlans(*vlan, tagged))
            }
        };
        let text = format!("port {port} is {setting} ({})", change.token);
        {
            let mut switch = world.switch.lock();
            switch.change(&port, change.clone())?;
            world.record(JournalEvent::Port { port: port.clone(), change });
        }
        world.rewired();
        world.note(text);
    }
    Ok(Json(world.switch.lock().state(&port)?))
}

async fn boot(State(api): State<Api>, Path(node): Path<NodeId>) -> Result<Json<BootState>, ApiError> {
    Ok(Json(api.site.world.boot.lock().state(&node)?))
}

async fn image(State(api): State<Api>, Path(image): Path<String>) -> Result<Json<ImageState>, ApiError> {
    Ok(Json(api.site.world.boot.lock().image(&image)?))
}

async fn change_boot(
    State(api): State<Api>,
    Path(node): Path<NodeId>,
    Json(change): Json<BootChange>,
) -> Result<Json<BootState>, ApiError> {
    let world = &api.site.world;
    if api.apply_fault_mode().await? {
        let boots = &change.assignment;
        let text = format!("{node} is to boot {} {} ({})", boots.instance, boots.epoch, change.token);
        {
            let mut boot = world.boot.lock();
            boot.change(&node, &change)?;
            world.record(JournalEvent::Boot { node: node.clone(), change });
        }
        world.note(text);
    }
    Ok(Json(world.boot.lock().state(&node)?))
}

async fn set_device_fault_mode(State(api): State<Api>, Json(fault_mode): Json<DeviceFaultMode>) -> Json<()> {
    *api.site.world.device_fault_mode.lock() = fault_mode;
    api.site.world.note(format!("array, switch and boot service are now in the mood {fault_mode}"));
    Json(())
}

async fn fault(State(api): State<Api>, Json(request): Json<FaultRequest>) -> Result<Json<()>, ApiError> {
    let node = request.node.clone();
    match api.site.fault(&request.node, request.fault).await {
        true => Ok(Json(())),
        false => Err(ApiError::NoMachine(node)),
    }
}

async fn read_chassis(
    State(api): State<Api>,
    Path(node): Path<NodeId>,
) -> Result<Json<ChassisReading>, ApiError> {
    Ok(Json(ChassisReading { power: api.chassis(node)?.power() }))
}

async fn command_chassis(
    State(api): State<Api>,
    Path(node): Path<NodeId>,
    Json(command): Json<ChassisCommand>,
) -> Result<Json<()>, ApiError> {
    let supplied = api.site.world.cables(&node).is_some_and(|cables| cables.supply);
    let chassis = api.chassis(node)?;
    // The BMC's last words, before it lost its supply with the machine.
    if !supplied {
        return Ok(Json(()));
    }
    chassis.control(command.into()).map_err(|refused| ApiError::Refused(refused.to_string()))?;
    Ok(Json(()))
}

async fn status(State(api): State<Api>) -> Json<Status> {
    Json(api.site.status())
}

async fn journal(State(api): State<Api>) -> Json<Journal> {
    Json(api.site.world.journal())
}

async fn report(State(api): State<Api>) -> Json<Report> {
    Json(api.site.world.report())
}
