//! Reading, changing and checking a port of one switch.
//!
//! What it never does: send a change twice, change a port without the lock, or use a confirmed commit, which the switch would undo by itself.

use super::failure::{Failure, excerpt};
use super::openconfig::{self, Port, PortSetting, Vlans};
use super::proof;
use super::save::{SaveProgress, Saves};
use super::session::Session;
use super::settings::{Datastore, Settings};
use super::ssh::Login;
use super::trial::{TrialResult, Trials};
use crate::{ChangeStage, ProviderReading};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep, timeout_at};
use vocabulary::{Finding, LogIndex, Permit, Refusal};

/// How long a closed port must receive nothing. It is added to every fence. Lower: fewer of a running node's frames fall within it.
const QUIET_FOR: Duration = Duration::from_millis(250);
/// A call waits for a save for its remaining time divided by this. Lower: a slow save delays a failover more. Higher: more fences are
/// complete before their save is, and need another login.
const SAVE_WAIT_DIVISOR: u32 = 8;

pub(super) struct Switch {
    login: Arc<Login>,
    settings: Arc<Settings>,
    /// The idle session. A login takes long and switches allow few sessions, so calls take turns with one.
    idle: Mutex<Option<Session>>,
    saves: Saves,
    trials: Trials,
    /// Each step of a failover has a clone while it waits for the session or uses it.
    steps: Arc<()>,
}

impl fmt::Debug for Switch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Switch").field("address", &self.address()).finish_non_exhaustive()
    }
}

/// A session in use. Unless it is released, dropping it closes the connection, so a call that is given up sends nothing later.
struct ActiveSession<'a> {
    session: Session,
    idle: MutexGuard<'a, Option<Session>>,
}

impl ActiveSession<'_> {
    fn release(mut self) {
        *self.idle = Some(self.session).filter(|it| it.is_usable);
    }

    async fn save_and_release(mut self, saves: &Saves) {
        let wait = self.session.deadline.saturating_duration_since(Instant::now()) / SAVE_WAIT_DIVISOR;
        *self.idle = saves.save(self.session, wait).await;
    }
}

impl Switch {
    pub(super) fn new(login: Login, settings: Arc<Settings>) -> Switch {
        let login = Arc::new(login);
        let saves = Saves::new(Arc::clone(&login));
        Switch {
            login,
            settings,
            idle: Mutex::default(),
            saves,
            trials: Trials::default(),
            steps: Arc::default(),
        }
    }

    pub(super) fn address(&self) -> &str {
        &self.login.address
    }

    /// Takes the session, and reads the port with it.
    async fn begin(&self, name: &str, deadline: Instant) -> Result<(ActiveSession<'_>, Port), Failure> {
        let mut idle = timeout_at(deadline, self.idle.lock()).await.map_err(|_| Failure::timed_out())?;
        if Instant::now() >= deadline {
            return Err(Failure::timed_out());
        }
        let mut reused = idle.take();
        loop {
            let is_reused = reused.is_some();
            let mut session = match reused.take() {
                Some(session) => session,
                None => Session::open(&self.login, deadline).await?,
            };
            session.deadline = deadline;
            match Port::get(&mut session, name).await {
                Ok(port) => return Ok((ActiveSession { session, idle }, port)),
                // Switches close idle sessions.
                Err(_) if is_reused && !session.is_usable && Instant::now() < deadline => {}
                Err(failure) => {
                    ActiveSession { session, idle }.release();
                    return Err(failure);
                }
            }
        }
    }

    async fn port(&self, name: &str, deadline: Instant) -> Result<Port, Failure> {
        let (active, port) = self.begin(name, deadline).await?;
        active.release();
        Ok(port)
    }

    pub(super) async fn look(
        &self,
        name: &str,
        setting: &PortSetting,
        deadline: Instant,
    ) -> Result<ProviderReading, Failure> {
        let _step = Arc::clone(&self.steps);
        let mut port = self.port(name, deadline).await?;
        let mut reading = proof::reading(&port, setting);
        // A switch that derives its statuses from the configuration still counts what it receives.
        let is_closed = *setting == PortSetting::Closed && reading.stage == ChangeStage::Reached;
        if is_closed && port.interfaces().any(|it| it.in_octets.is_some()) {
            sleep(QUIET_FOR).await;
            let before = std::mem::replace(&mut port, self.port(name, deadline).await?);
            reading = proof::reading(&port, setting);
            if let Some(interface) = proof::receiving(&before, &port) {
                let text = format!("{}, but {} still receives", reading.reading, excerpt(&interface.name));
                reading = ProviderReading::new(false, text);
            }
        }

        match self.saves.progress() {
            SaveProgress::Done => {}
            SaveProgress::Pending => reading.reading.push_str("; not saved yet"),
            SaveProgress::Failed(failure) => {
                reading.reading = format!("{}; {failure}", reading.reading);
                // A port that the next restart opens keeps no node out.
                if *setting == PortSetting::Closed && reading.stage == ChangeStage::Reached {
                    reading.stage = ChangeStage::Unprovable;
                }
            }
        }

        reading.newest = port.has_room_for_token(self.settings.description_max).then_some(port.token);
        Ok(reading)
    }

    /// `wanted` are the settings that a failover may give the port.
    pub(super) async fn check(
        &self,
        name: &str,
        wanted: &[Vlans],
        deadline: Instant,
    ) -> Result<Finding, Failure> {
        let (mut active, port) = match self.begin(name, deadline).await {
            Err(Failure::Refused(Refusal::NotConfigured(missing))) => return Ok(Finding::Absent(missing)),
            begun => begun?,
        };
        let session = &mut active.session;
        let result = self.would_change(session, name, &port, wanted).await?;
        let cannot_save = self.saves.lack(session).filter(|_| self.settings.save);
        // Only a failover writes a token.
        if self.settings.save && port.token > LogIndex(0) {
            self.saves.note_earlier_change();
        }
        if self.saves.take_repetition(session) {
            active.save_and_release(&self.saves).await;
        } else {
            active.release();
        }

        let caveats = proof::caveat(&port).into_iter().chain(cannot_save.or_else(|| self.saves.failure()));
        let caveat = caveats.reduce(|first, second| format!("{first}; {second}"));
        Ok(match (result, caveat) {
            (TrialResult::Accepted, None) => Finding::Fine,
            (TrialResult::Accepted, Some(caveat)) => Finding::Unprovable(caveat),
            (TrialResult::Untested(reason), None) => Finding::Inconclusive(reason),
            // `Unprovable` would mean that the port can be closed.
            (TrialResult::Untested(reason), Some(caveat)) => {
                Finding::Inconclusive(format!("{reason}; {caveat}"))
            }
            // `Faulty` means that the port can still be proven closed.
            (TrialResult::CannotOpen(reason), None) => Finding::Faulty(reason),
            (TrialResult::CannotOpen(reason), Some(_)) | (TrialResult::CannotClose(reason), _) => {
                Finding::Absent(reason)
            }
        })
    }

    /// Whether a failover could close and open the port.
    async fn would_change(
        &self,
        session: &mut Session,
        name: &str,
        port: &Port,
        wanted: &[Vlans],
    ) -> Result<TrialResult, Failure> {
        let datastore = match self.datastore(session) {
            Ok(datastore) => datastore,
            Err(reason) => return Ok(TrialResult::CannotClose(reason)),
        };
        let needed = &self.settings.vlans;
        let reads_vlans = !needed.is_empty() || !wanted.is_empty();
        let active = if reads_vlans { openconfig::active_vlans(session).await? } else { None };
        if let Some(reason) = proof::bond_member(port).or_else(|| missing_vlan(needed, active.as_ref())) {
            return Ok(TrialResult::CannotClose(reason));
        }

        let is_step_waiting = Arc::strong_count(&self.steps) > 1;
        let result = if !self.settings.try_edits {
            TrialResult::Accepted
        } else if is_step_waiting {
            self.trials.last_result(name)
        } else {
            self.trials.run(session, &self.settings, datastore, name, wanted).await?
        };

        let can_close = !matches!(result, TrialResult::CannotClose(_));
        let wanted_ids = wanted.iter().flat_map(Vlans::ids).collect();
        if can_close && let Some(reason) = missing_vlan(&wanted_ids, active.as_ref()) {
            return Ok(TrialResult::CannotOpen(reason));
        }
        if result == TrialResult::Accepted && !needed.is_empty() && active.is_none() {
            let reason =
                "the switch lists no VLANs; let the account read network-instances, or remove `vlans`";
            return Ok(TrialResult::Untested(reason.to_owned()));
        }
        Ok(result)
    }

    pub(super) async fn change(
        &self,
        name: &str,
        setting: &PortSetting,
        token: LogIndex,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let _step = Arc::clone(&self.steps);
        let (mut active, port) = self.begin(name, deadline).await.map_err(Failure::unsent)?;
        let session = &mut active.session;
        let locked = async {
            let datastore = self.datastore(session).map_err(not_configured)?;
            if let PortSetting::Open(vlans) = setting {
                let active = openconfig::active_vlans(session).await.map_err(Failure::unsent)?;
                let missing = missing_vlan(&vlans.ids(), active.as_ref());
                proof::bond_member(&port).or(missing).map_or(Ok(()), |reason| Err(not_configured(reason)))?;
            }
            session.lock(datastore, &self.login.user, permit).await.map_err(Failure::unsent)?;
            Ok(datastore)
        };
        let datastore = match locked.await {
            Ok(datastore) => datastore,
            Err(failure) => {
                active.release();
                return Err(failure);
            }
        };

        // If this call is given up from here on, the next check saves.
        let was_due = self.saves.set_due(self.settings.save);
        let edited = self.edit(session, datastore, name, setting, token, permit).await;
        let is_refused = edited.as_ref().is_err_and(Failure::changed_nothing);
        if is_refused {
            self.saves.set_due(was_due);
        }

        // Some switches cannot save while they are locked.
        session.unlock(datastore).await;
        if self.settings.save && !is_refused && Instant::now() < deadline {
            active.save_and_release(&self.saves).await;
        } else {
            active.release();
        }
        edited
    }

    /// Compares the token and changes the port. The lock makes these one step (R8).
    async fn edit(
        &self,
        session: &mut Session,
        datastore: Datastore,
        name: &str,
        setting: &PortSetting,
        token: LogIndex,
        permit: &dyn Permit,
    ) -> Result<(), Failure> {
        let port = Port::get(session, name).await.map_err(Failure::unsent)?;
        if port.token > token {
            return Err(Failure::Refused(Refusal::TokenTooOld { ours: token, newest: port.token }));
        }
        let config =
            port.edit(setting, port.has_room_for_token(self.settings.description_max).then_some(token));
        let rolls_back = session.has("rollback-on-error");
        let edit = session.edit_config(datastore, "", &config);
        let (change, is_atomic) = match datastore {
            Datastore::Running => (edit.as_str(), rolls_back),
            Datastore::Candidate => {
                // Commit nothing that somebody has left in the candidate.
                for step in ["<discard-changes/>", &edit] {
                    session
                        .command(step, Some(permit))
                        .await
                        .map_err(Failure::unsent)?
                        .map_err(|it| it.refusal())?;
                }
                ("<commit/>", true)
            }
        };
        session.command(change, Some(permit)).await?.map_err(|error| {
            let may_be_partial =
                ["operation-failed", "rollback-failed", "partial-operation"].contains(&error.tag.as_str());
            if is_atomic && !may_be_partial { error.refusal() } else { Failure::Garbled(error.to_string()) }
        })
    }

    fn datastore(&self, session: &Session) -> Result<Datastore, String> {
        let offered = [(Datastore::Candidate, "candidate"), (Datastore::Running, "writable-running")];
        let mut offered =
            offered.into_iter().filter(|(_, capability)| session.has(capability)).map(|(it, _)| it);
        let found = offered.find(|it| self.settings.datastore.is_none_or(|chosen| chosen == *it));
        found.ok_or_else(|| {
            "the switch offers no such datastore for writing; check `datastore` and its NETCONF service"
                .to_owned()
        })
    }
}

fn not_configured(reason: String) -> Failure {
    Failure::Refused(Refusal::NotConfigured(reason))
}

/// Says which of the needed VLANs the switch lacks, if it lists its VLANs.
fn missing_vlan(needed: &BTreeSet<u16>, active: Option<&BTreeSet<u16>>) -> Option<String> {
    let vlan = needed.difference(active?).next()?;
    Some(format!("the switch has no active VLAN {vlan}; create it there"))
}
