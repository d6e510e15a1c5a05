//! Reading, changing and checking a port of one switch.
//!
//! What it never does: send a change twice, change a port without the lock, or use a confirmed commit, which the switch would undo by itself.

use super::failure::{Failure, excerpt};
use super::openconfig::{self, Port, PortSetting};
use super::proof;
use super::session::Session;
use super::settings::{Datastore, Settings};
use super::ssh::Login;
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

pub(super) struct Switch {
    login: Login,
    settings: Arc<Settings>,
    /// The idle session. A login takes long and switches allow few sessions, so calls take turns with one.
    idle: Mutex<Option<Session>>,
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
}

impl Switch {
    pub(super) fn new(login: Login, settings: Arc<Settings>) -> Switch {
        Switch { login, settings, idle: Mutex::default() }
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
            match read(&mut session, name).await {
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
        reading.newest = port.has_room_for_token(self.settings.description_max).then_some(port.token);
        Ok(reading)
    }

    pub(super) async fn check(&self, name: &str, deadline: Instant) -> Result<Finding, Failure> {
        let (mut active, port) = match self.begin(name, deadline).await {
            Err(Failure::Refused(Refusal::NotConfigured(missing))) => return Ok(Finding::Absent(missing)),
            begun => begun?,
        };
        let missing = missing_vlan(&mut active.session, &self.settings.vlans).await?;
        let unwritable = match self.datastore(&active.session) {
            Ok(datastore) => self.write_refusal(&mut active.session, datastore, &port).await?,
            Err(reason) => Some(reason),
        };
        let fault = unwritable.or_else(|| proof::bond_member(&port)).or(missing);
        active.release();
        // `Faulty` would mean that the port can still be proven closed.
        Ok(fault
            .map(Finding::Absent)
            .or_else(|| proof::caveat(&port).map(Finding::Unprovable))
            .unwrap_or(Finding::Fine))
    }

    /// Asks the switch whether it would accept a change, with `test-only` (RFC 6241, 8.6). A switch that applied it anyway would only
    /// respell the token.
    async fn write_refusal(
        &self,
        session: &mut Session,
        datastore: Datastore,
        port: &Port,
    ) -> Result<Option<String>, Failure> {
        if !(session.has_test_only() && port.has_room_for_token(self.settings.description_max)) {
            return Ok(None);
        }
        let edit = format!(
            "<edit-config>{}<test-option>test-only</test-option>{}</edit-config>",
            datastore.target(),
            port.trial_edit()
        );
        let denied = session.command(&edit, None).await?.err().filter(|error| error.tag == "access-denied");
        Ok(denied
            .map(|error| format!("the account may not change it ({error}); let it configure interfaces")))
    }

    pub(super) async fn change(
        &self,
        name: &str,
        setting: &PortSetting,
        token: LogIndex,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let (mut active, port) = self.begin(name, deadline).await.map_err(Failure::unsent)?;
        let session = &mut active.session;
        let changed = async {
            let datastore = self.datastore(session).map_err(not_configured)?;
            if let PortSetting::Open(vlans) = setting {
                let missing = missing_vlan(session, &vlans.ids()).await.map_err(Failure::unsent)?;
                proof::bond_member(&port).or(missing).map_or(Ok(()), |reason| Err(not_configured(reason)))?;
            }
            session.lock(datastore, &self.login.user, permit).await.map_err(Failure::unsent)?;
            let edited = self.edit(session, datastore, name, setting, token, permit).await;
            if edited.is_ok() {
                self.save(session).await;
            }
            session.unlock(datastore).await;
            edited
        };
        let changed = changed.await;
        active.release();
        changed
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
        let port = read(session, name).await.map_err(Failure::unsent)?;
        if port.token > token {
            return Err(Failure::Refused(Refusal::TokenTooOld { ours: token, newest: port.token }));
        }
        let config =
            port.edit(setting, port.has_room_for_token(self.settings.description_max).then_some(token));
        let rolls_back = session.has("rollback-on-error");
        let option = if rolls_back { "<error-option>rollback-on-error</error-option>" } else { "" };
        let edit = format!("<edit-config>{}{option}{config}</edit-config>", datastore.target());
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

    /// Keeps a closed port closed when the switch restarts. The change holds until then even if this fails.
    async fn save(&self, session: &mut Session) {
        if !(self.settings.save && session.has("startup")) {
            return;
        }
        // Leave time to read the proof.
        session.deadline -= session.deadline.saturating_duration_since(Instant::now()) / 2;
        let copy = "<copy-config><target><startup/></target><source><running/></source></copy-config>";
        if let Err(error) =
            session.command(copy, None).await.and_then(|it| it.map_err(|error| error.refusal()))
        {
            tracing::warn!(switch = self.address(), %error, "a port change is not saved; save the switch's configuration");
        }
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

async fn read(session: &mut Session, name: &str) -> Result<Port, Failure> {
    let absent =
        || not_configured(format!("the switch has no port {}; check the node's `ports`", excerpt(name)));
    // XML cannot carry these.
    if name.contains(char::is_control) {
        return Err(absent());
    }
    let port = session.get(&openconfig::port_filter(name), |data| Port::read(data, name)).await?;
    let mut port = port.map_err(|error| error.refusal())?.ok_or_else(absent)?;
    if port.members.is_some() {
        let members = session.get(&openconfig::members_filter(), |data| port.read_members(data)).await?;
        members.map_err(|error| error.refusal())?;
    }
    Ok(port)
}

/// Says which of these VLANs the switch lacks. A switch without the model answers with an error or an empty list, and lacks none.
async fn missing_vlan(session: &mut Session, needed: &BTreeSet<u16>) -> Result<Option<String>, Failure> {
    if needed.is_empty() {
        return Ok(None);
    }
    let missing =
        session.get(openconfig::VLANS_FILTER, |data| openconfig::missing_vlan(data, needed)).await?;
    Ok(missing.ok().flatten().map(|vlan| format!("the switch has no active VLAN {vlan}; create it there")))
}
