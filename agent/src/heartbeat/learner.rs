//! Learns members that the configuration does not list, and keeps them in a file.
//!
//! A learnt address is used only once it is saved. Otherwise an agent restart would stop the heartbeats to that member, which would treat
//! the silence as a failure. A separate thread writes the file, so that a hung disk delays no heartbeat.

use crate::config::Config;
use agent_protocol::key::Key;
use agent_protocol::roster::{ROSTER_BYTES_MAX, Roster};
use atomic_file::Attributes;
use std::fs::File;
use std::io::{self, Read};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;

#[derive(Debug)]
pub(crate) struct MemberLearner {
    file: PathBuf,
    key: Key,
    configured: Vec<Vec<SocketAddr>>,
    /// The roster in the file.
    stored: Roster,
    received: Roster,
    has_update: bool,
    writing: Option<JoinHandle<io::Result<Roster>>>,
}

impl MemberLearner {
    /// Returns `None` if a watchdog is configured, because the watchdog's quorum is based on the configured members.
    pub(crate) fn new(config: &Config) -> Option<MemberLearner> {
        if config.watchdog.is_some() {
            return None;
        }
        let (file, key) = (config.members_file.clone(), config.key.clone());
        let stored = read_roster(&file, &key);
        let (configured, received) =
            (config.paths.iter().map(|it| it.members.clone()).collect(), stored.clone());
        Some(MemberLearner { file, key, configured, stored, received, has_update: false, writing: None })
    }

    /// For each path, its configured members and all learnt members. A learnt member is tried on every path, because it is unknown which
    /// path reaches it.
    pub(crate) fn members(&self) -> impl Iterator<Item = Vec<SocketAddr>> {
        self.configured.iter().map(|path| [path.as_slice(), &self.learnt(&self.stored)].concat())
    }

    fn learnt(&self, roster: &Roster) -> Vec<SocketAddr> {
        let is_new = |address: &&SocketAddr| self.configured.iter().all(|path| !path.contains(address));
        roster.members.values().flatten().filter(is_new).copied().collect()
    }

    pub(crate) fn receive(&mut self, datagram: &[u8]) {
        if let Some(roster) = Roster::verify(datagram, &self.key) {
            self.received.merge(roster);
            self.has_update = true;
        }
    }

    /// Never blocks. Returns a log line when [`MemberLearner::members`] has changed, or the change could not be saved.
    pub(crate) fn step(&mut self) -> Option<String> {
        let written = if self.writing.is_some() {
            let writing = self.writing.take_if(|thread| thread.is_finished())?;
            writing.join().unwrap_or_else(|_| Err(io::Error::other("the writing thread panicked")))
        } else if std::mem::take(&mut self.has_update)
            && self.learnt(&self.received) != self.learnt(&self.stored)
        {
            let (file, roster, bytes) =
                (self.file.clone(), self.received.clone(), self.received.encode(&self.key));
            let thread = std::thread::Builder::new().name("members".into());
            let write =
                move || atomic_file::replace(&file, &file.with_extension("new"), &bytes, Attributes::DEFAULT);
            Err(thread.spawn(move || write().map(|()| roster)).map(|it| self.writing = Some(it)).err()?)
        } else {
            return None;
        };
        Some(match written {
            Ok(roster) => {
                self.stored = roster;
                format!(
                    "the members have changed; sending to the configured ones and {:?}",
                    self.learnt(&self.stored)
                )
            }
            Err(error) => format!(
                "the members have changed, but {} cannot be written: {error}; set members = {:?} in the configuration",
                self.file.display(),
                Vec::from_iter(self.received.members.values().flatten().map(ToString::to_string))
            ),
        })
    }
}

/// Returns an empty roster if there is no valid file; the members send it again.
pub(crate) fn read_roster(file: &Path, key: &Key) -> Roster {
    let mut bytes = vec![];
    let read = File::open(file).and_then(|file| file.take(ROSTER_BYTES_MAX as u64).read_to_end(&mut bytes));
    read.ok().and_then(|_| Roster::verify(&bytes, key)).unwrap_or_default()
}
