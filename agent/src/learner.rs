//! Learns members that the configuration does not list, and keeps them in a file.
//!
//! An address is used only once it is in the file: a member that has heard a node takes its silence after a restart of the agent
//! for a failure. The file is written by a thread of its own, so that a hung disk delays no heartbeat.

use crate::config::Config;
use crate::key::Key;
use crate::roster::{ROSTER_BYTES_MAX, Roster};
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;

#[derive(Debug)]
pub(crate) struct Learner {
    file: PathBuf,
    key: Key,
    /// By path.
    configured: Vec<Vec<SocketAddr>>,
    /// As in the file.
    kept: Roster,
    heard: Roster,
    has_news: bool,
    writing: Option<JoinHandle<io::Result<Roster>>>,
}

impl Learner {
    /// `None` with a watchdog, whose majority is that of the configured members.
    pub(crate) fn new(config: &Config) -> Option<Learner> {
        if config.watchdog.is_some() {
            return None;
        }
        let (file, key) = (config.members_file.clone(), config.key.clone());
        let kept = read_roster(&file, &key);
        let (configured, heard) = (config.paths.iter().map(|it| it.members.clone()).collect(), kept.clone());
        Some(Learner { file, key, configured, kept, heard, has_news: false, writing: None })
    }

    /// For each path, its configured members and all learnt ones: only trying shows which path leads to them.
    pub(crate) fn members(&self) -> impl Iterator<Item = Vec<SocketAddr>> {
        self.configured.iter().map(|path| [path.as_slice(), &self.learnt(&self.kept)].concat())
    }

    fn learnt(&self, roster: &Roster) -> Vec<SocketAddr> {
        let is_new = |address: &&SocketAddr| self.configured.iter().all(|path| !path.contains(address));
        roster.members.values().flatten().filter(is_new).copied().collect()
    }

    pub(crate) fn hear(&mut self, datagram: &[u8]) {
        if let Some(roster) = Roster::verify(datagram, &self.key) {
            self.heard.merge(roster);
            self.has_news = true;
        }
    }

    /// Never waits. Gives a line for the log when [`Learner::members`] has changed, or could not.
    pub(crate) fn step(&mut self) -> Option<String> {
        let written = if self.writing.is_some() {
            let writing = self.writing.take_if(|thread| thread.is_finished())?;
            writing.join().unwrap_or_else(|_| Err(io::Error::other("the writing thread panicked")))
        } else if std::mem::take(&mut self.has_news) && self.learnt(&self.heard) != self.learnt(&self.kept) {
            let (file, roster, bytes) = (self.file.clone(), self.heard.clone(), self.heard.encode(&self.key));
            let thread = std::thread::Builder::new().name("members".into());
            Err(thread
                .spawn(move || replace(&file, &bytes).map(|()| roster))
                .map(|it| self.writing = Some(it))
                .err()?)
        } else {
            return None;
        };
        Some(match written {
            Ok(roster) => {
                self.kept = roster;
                format!(
                    "the members have changed; sending to the configured ones and {:?}",
                    self.learnt(&self.kept)
                )
            }
            Err(error) => format!(
                "the members have changed, but {} cannot be written: {error}; set members = {:?} in the configuration",
                self.file.display(),
                Vec::from_iter(self.heard.members.values().flatten().map(ToString::to_string))
            ),
        })
    }
}

/// Empty without a valid file: the members teach it again.
pub(crate) fn read_roster(file: &Path, key: &Key) -> Roster {
    let mut bytes = vec![];
    let read = File::open(file).and_then(|file| file.take(ROSTER_BYTES_MAX as u64).read_to_end(&mut bytes));
    read.ok().and_then(|_| Roster::verify(&bytes, key)).unwrap_or_default()
}

fn replace(file: &Path, bytes: &[u8]) -> io::Result<()> {
    let new = file.with_extension("new");
    let mut out = File::create(&new)?;
    out.write_all(bytes)?;
    out.sync_all()?;
    std::fs::rename(&new, file)?;
    File::open(file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new(".")))?.sync_all()
}
