//! The fleet's storage and switches: the rack's array and switch behind one HTTP server, without faults or a journal.

use super::inventory::{self, Layout, VLANS};
use crate::rack::api::ApiError;
use crate::rack::array::Array;
use crate::rack::switch::Switch;
use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::serve::ListenerExt;
use axum::{Json, Router};
use parking_lot::Mutex;
use policies::{BadName, VolumeId};
use provisioning::rack::{PortChange, PortSetting, PortState};
use provisioning::storage::protocol::{StatesByName, VolumeChange, VolumeState};
use std::io;
use std::sync::Arc;
use tokio::net::TcpListener;

pub(super) struct Devices {
    array: Mutex<Array>,
    switch: Mutex<Switch>,
    /// The storage hosts' list of initiators, as JSON.
    initiators: axum::body::Bytes,
}

impl Devices {
    pub(super) fn new(layout: Layout) -> io::Result<Devices> {
        let volume = |n| Ok((inventory::volume(n).parse()?, Some(inventory::initiator(n))));
        let volumes = (0..layout.active).map(volume).collect::<Result<Vec<_>, BadName>>();
        let ports = |n| {
            let setting = move |vlan| match n < layout.active {
                true => PortSetting::Open { vlan, tagged: [].into(), mac: None },
                false => PortSetting::Closed,
            };
            inventory::ports(n).into_iter().zip(VLANS.map(setting))
        };
        // Each storage host knows its 1,000 nodes and the spares.
        let known = (0..layout.active.min(1000)).chain(layout.active..layout.nodes);
        Ok(Devices {
            array: Mutex::new(Array::new(true, volumes.map_err(io::Error::other)?)),
            switch: Mutex::new(Switch::new((0..layout.nodes).flat_map(ports))),
            initiators: serde_json::to_vec(&Vec::from_iter(known.map(inventory::initiator)))?.into(),
        })
    }

    /// Whether node `to`, and not `from`, has open ports and the volume that `from` had at first.
    pub(super) fn has_moved(&self, from: usize, to: usize) -> bool {
        let state = inventory::volume(from).parse().ok().and_then(|id| self.array.lock().state(&id).ok());
        let open = |n| inventory::ports(n).map(|port| self.switch.lock().passes(&port));
        state.is_some_and(|it| it.holders == [inventory::initiator(to)])
            && (open(from), open(to)) == ([false; 2], [true; 2])
    }
}

type Shared = State<Arc<Devices>>;

pub(super) async fn serve(listener: TcpListener, devices: Arc<Devices>) -> io::Result<()> {
    let router = Router::new()
        .route("/v1/volumes/{volume}", get(volume).put(change_volume))
        .route("/v1/ports/{port}", get(port).put(change_port))
        .route("/v1/readings/volumes", post(volumes))
        .route("/v1/readings/ports", post(ports))
        .route("/v1/config/initiators", get(async |State(it): Shared| it.initiators.clone()))
        .with_state(devices);
    // A failure only costs latency.
    axum::serve(listener.tap_io(|stream| drop(stream.set_nodelay(true))), router).await
}

async fn volume(State(devices): Shared, Path(id): Path<VolumeId>) -> Result<Json<VolumeState>, ApiError> {
    Ok(Json(devices.array.lock().state(&id)?))
}

async fn volumes(State(devices): Shared, Json(ids): Json<Vec<VolumeId>>) -> Json<StatesByName<VolumeState>> {
    let array = devices.array.lock();
    Json(ids.iter().filter_map(|id| Some((id.to_string(), array.state(id).ok()?))).collect())
}

async fn change_volume(
    State(devices): Shared,
    Path(id): Path<VolumeId>,
    Json(change): Json<VolumeChange>,
) -> Result<Json<VolumeState>, ApiError> {
    let mut array = devices.array.lock();
    array.change(&id, &change, false)?;
    Ok(Json(array.state(&id)?))
}

async fn port(State(devices): Shared, Path(name): Path<String>) -> Result<Json<PortState>, ApiError> {
    Ok(Json(devices.switch.lock().state(&name)?))
}

async fn ports(State(devices): Shared, Json(names): Json<Vec<String>>) -> Json<StatesByName<PortState>> {
    let switch = devices.switch.lock();
    Json(names.iter().filter_map(|name| Some((name.clone(), switch.state(name).ok()?))).collect())
}

async fn change_port(
    State(devices): Shared,
    Path(name): Path<String>,
    Json(change): Json<PortChange>,
) -> Result<Json<PortState>, ApiError> {
    let mut switch = devices.switch.lock();
    switch.change(&name, change)?;
    Ok(Json(switch.state(&name)?))
}
