//! The guard's questions to the leader, by `POST /boot/disk/NODE` at the boot service.
//!
//! A recorded question names an old version, and changes nothing.

use crate::key::Key;
use crate::sealed::DISKS;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::time::Duration;
use vocabulary::{DiskAnswer, DiskReport, HttpUrl, NodeId, VolumeLogin};

/// For one member. Lower: a busy leader is never heard. Higher: writes wait longer behind a dead member.
const ANSWER_MAX: Duration = Duration::from_millis(1_500);
/// The same while the leader asks the storage.
const LOGIN_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Question {
    /// Answered by a [`DiskAnswer`]. Without a report it only asks.
    Orders(Option<DiskReport>),
    /// Answered by a [`VolumeLogin`], or why there is none.
    Login,
}

/// Whoever of the members leads.
pub struct Leader {
    /// The one that answered last comes first.
    services: Vec<HttpUrl>,
    node: NodeId,
    key: Key,
    http: ureq::Agent,
}

impl Leader {
    pub fn new(services: Vec<HttpUrl>, node: NodeId, key: Key) -> Leader {
        Leader { services, node, key, http: crate::standby::http() }
    }

    pub(super) fn node(&self) -> &NodeId {
        &self.node
    }

    /// # Errors
    /// What each member said.
    pub fn ask(&mut self, report: Option<&DiskReport>) -> io::Result<DiskAnswer> {
        self.ask_each(&Question::Orders(report.cloned()), ANSWER_MAX)
    }

    /// # Errors
    /// What each member said, or the storage.
    pub fn login(&mut self) -> io::Result<VolumeLogin> {
        self.ask_each::<Result<_, String>>(&Question::Login, LOGIN_MAX)?.map_err(io::Error::other)
    }

    /// Asks each member once, until one answers.
    fn ask_each<T: DeserializeOwned>(&mut self, question: &Question, limit: Duration) -> io::Result<T> {
        let mut said = vec![];
        for _ in 0..self.services.len() {
            let Some(service) = self.services.first() else { break };
            match self.ask_at(service, question, limit) {
                Ok(answer) => return Ok(answer),
                Err(why) => said.push(format!("{}: {why}", service.authority())),
            }
            self.services.rotate_left(1);
        }
        Err(io::Error::other(format!("no leader answers ({})", said.join("; "))))
    }

    fn ask_at<T: DeserializeOwned>(
        &self,
        service: &HttpUrl,
        question: &Question,
        limit: Duration,
    ) -> Result<T, Box<dyn std::error::Error>> {
        let url = format!("http://{}/boot/disk/{}", service.authority(), self.node);
        DISKS.ask(&self.http, &url, &self.key, question, limit)
    }
}
