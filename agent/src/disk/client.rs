//! The disk guard's client for the leader, using `POST /boot/disk/NODE` at the boot service.
//!
//! A replayed request changes nothing, because it carries an old version.

use crate::client::leader::LeaderSearch;
use crate::client::{http, sealed};
use agent_protocol::disk::GuardRequest;
use agent_protocol::key::Key;
use agent_protocol::sealed::DISKS;
use serde::de::DeserializeOwned;
use std::io;
use std::time::Duration;
use vocabulary::{DiskReport, DiskResponse, HttpUrl, NodeId, VolumeLogin};

/// Timeout per member. Lower: a busy leader never responds in time. Higher: writes wait longer behind a dead member.
const RESPONSE_MAX: Duration = Duration::from_millis(1_500);
/// Timeout for a login request, for which the leader queries the storage.
const LOGIN_MAX: Duration = Duration::from_secs(10);

/// Sends requests to whichever member is the leader.
pub struct LeaderClient {
    leader: LeaderSearch,
    node: NodeId,
    key: Key,
    http: ureq::Agent,
}

impl LeaderClient {
    pub fn new(services: Vec<HttpUrl>, node: NodeId, key: Key) -> LeaderClient {
        LeaderClient { leader: LeaderSearch::new(services), node, key, http: http::client() }
    }

    pub(super) fn node(&self) -> &NodeId {
        &self.node
    }

    /// # Errors
    /// No leader responded; lists each member's error.
    pub fn request_orders(&mut self, report: Option<&DiskReport>) -> io::Result<DiskResponse> {
        self.send(&GuardRequest::Orders(report.cloned()), RESPONSE_MAX)
    }

    /// # Errors
    /// No leader responded, or the storage returned an error.
    pub fn login(&mut self) -> io::Result<VolumeLogin> {
        self.send::<Result<_, String>>(&GuardRequest::Login, LOGIN_MAX)?.map_err(io::Error::other)
    }

    fn send<T: DeserializeOwned>(&mut self, request: &GuardRequest, limit: Duration) -> io::Result<T> {
        self.leader.ask_each(|service| {
            let url = format!("http://{}/boot/disk/{}", service.authority(), self.node);
            sealed::call(DISKS, &self.http, &url, &self.key, (request, None), limit)
        })
    }
}
