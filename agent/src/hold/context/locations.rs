//! Where each volume is. The order says that of a shared or a DRBD volume; of a provider's volume the leader has to be asked.

use crate::hold::client::{Client, LoginRequest};
use crate::hold::storage::{StorageTarget, VolumeLocation};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use vocabulary::{HolderRequest, ServiceMount, SharedVolume, StorageLogin, Volume, VolumeSource};

/// How long a provider's answer is used. Lower: every spare adds load on the storage's API.
const CACHED_FOR: Duration = Duration::from_secs(300);
/// The same for an answer that depends on the node's `storage_addresses`, so that a correction shows soon.
const CACHED_BRIEFLY_FOR: Duration = Duration::from_secs(15);

pub(in crate::hold) struct Locations {
    client: Arc<Client>,
    answers: Mutex<BTreeMap<Volume, Answer>>,
}

struct Answer {
    at: Instant,
    newest: Result<StorageTarget, String>,
    /// Outlasts a failed request, so that the volume stays inspected.
    last_known: Option<VolumeLocation>,
}

impl Locations {
    pub(in crate::hold) fn new(client: Arc<Client>) -> Locations {
        Locations { client, answers: Mutex::default() }
    }

    fn answers(&self) -> MutexGuard<'_, BTreeMap<Volume, Answer>> {
        self.answers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks nobody, and gives no login secret. `None` for a provider's volume whose location this node was never told.
    pub(in crate::hold) fn known(&self, wanted: &ServiceMount) -> Option<StorageTarget> {
        let volume = match &wanted.source {
            VolumeSource::Shared(volume) => VolumeLocation::Shared(volume.clone()),
            VolumeSource::Drbd(volume) => VolumeLocation::Drbd(volume.clone()),
            VolumeSource::Provider => self.answers().get(&wanted.volume())?.last_known.clone()?,
        };
        Some(StorageTarget { volume, chap: None, partition: wanted.mount.partition })
    }

    /// Asks the leader, unless its last answer is recent. `is_error_lasting` keeps a refusal for as long as a location.
    pub(in crate::hold) fn recent(
        &self,
        wanted: &ServiceMount,
        is_error_lasting: bool,
    ) -> Result<StorageTarget, String> {
        let is_recent = |answer: &&Answer| {
            let is_lasting = match &answer.newest {
                Ok(target) => !matches!(target.volume, VolumeLocation::Rbd(_)),
                Err(_) => is_error_lasting,
            };
            answer.at.elapsed() < if is_lasting { CACHED_FOR } else { CACHED_BRIEFLY_FOR }
        };
        let is_asked = wanted.source == VolumeSource::Provider;
        let cached = self.answers().get(&wanted.volume()).filter(is_recent).map(|it| it.newest.clone());

        match cached {
            Some(answer) if is_asked => {
                answer.map(|it| StorageTarget { partition: wanted.mount.partition, ..it })
            }
            Some(_) | None => self.ask(wanted, HolderRequest::Login),
        }
    }

    pub(in crate::hold) fn ask(
        &self,
        wanted: &ServiceMount,
        request: LoginRequest,
    ) -> Result<StorageTarget, String> {
        if wanted.source != VolumeSource::Provider
            && let Some(target) = self.known(wanted)
        {
            return Ok(target);
        }

        let target = |volume, chap| StorageTarget { volume, chap, partition: wanted.mount.partition };
        let newest = self.client.login(&wanted.volume(), request).and_then(|login| match login {
            StorageLogin::Iscsi(login) => {
                let volume = SharedVolume { url: Some(login.address.parse()?), wwid: None };
                Ok(target(VolumeLocation::Shared(volume), login.chap))
            }
            StorageLogin::Rbd(login) => Ok(target(VolumeLocation::Rbd(login.into()), None)),
        });

        let mut answers = self.answers();
        let earlier = answers.remove(&wanted.volume()).and_then(|it| it.last_known);
        let last_known = newest.as_ref().ok().map(|it| it.volume.clone()).or(earlier);
        answers.insert(wanted.volume(), Answer { at: Instant::now(), newest: newest.clone(), last_known });
        newest
    }
}
