//! Copying a switch's running configuration to its startup configuration.
//!
//! Why it exists: a switch that restarts with an unsaved configuration opens a fenced node's port, and shuts the service's.
//! What it never does: hold a failover up for a slow save, or call a configuration saved unless the switch has said so.

use super::failure::{Failure, excerpt};
use super::session::Session;
use super::ssh::Login;
use super::xml;
use parking_lot::Mutex;
use roxmltree::Node;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// Longest time for one save. Lower: a large chassis never confirms one. Higher: a save that hangs is reported later.
const SAVE_MAX: Duration = Duration::from_secs(120);
/// Pause between two repetitions of a failed save. Lower: more writes to the switch's flash. Higher: a repair is noticed later.
const REPEAT_EVERY: Duration = Duration::from_secs(30);
/// Pause before a save is repeated that the switch has refused because somebody has its lock.
const BUSY_PAUSE: Duration = Duration::from_millis(500);
/// How often that is repeated. A trial holds the lock for seconds at most.
const BUSY_REPEATS_MAX: u32 = 10;
/// The `result` with which IOS XE reports success. The model allows any text there, so all other texts count as failures.
const IOS_XE_SAVED: &str = "Save running-config successful";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SaveCall {
    /// RFC 6241, 8.7. Arista EOS takes it without announcing `:startup` (aristanetworks/openmgmt, "NETCONF over SSH").
    CopyConfig,
    /// From the model `Cisco-NX-OS-device`.
    NxOs,
    /// From the model `cisco-ia`.
    IosXe,
}

impl SaveCall {
    /// The call that the switch's hello stands for.
    fn announced(session: &Session) -> Option<SaveCall> {
        if session.has("startup") || session.has_model("http://arista.com/yang/") {
            Some(SaveCall::CopyConfig)
        } else if session.has_model("http://cisco.com/ns/yang/cisco-nx-os-device") {
            Some(SaveCall::NxOs)
        } else if session.has_model("http://cisco.com/yang/cisco-ia") {
            Some(SaveCall::IosXe)
        } else {
            None
        }
    }

    fn xml(self) -> &'static str {
        match self {
            SaveCall::CopyConfig => {
                "<copy-config><target><startup/></target><source><running/></source></copy-config>"
            }
            SaveCall::NxOs => {
                "<copy_running_config_src xmlns=\"http://cisco.com/ns/yang/cisco-nx-os-device\">\
                 <startup-config/></copy_running_config_src>"
            }
            SaveCall::IosXe => "<save-config xmlns=\"http://cisco.com/yang/cisco-ia\"/>",
        }
    }
}

/// The saves of one switch. Only this member knows of them, and only until it restarts.
pub(super) struct Saves {
    login: Arc<Login>,
    state: Arc<Mutex<SaveState>>,
    /// Saves take turns, so the latest result is that of the newest save.
    turn: Arc<tokio::sync::Mutex<()>>,
    tasks: Mutex<JoinSet<()>>,
}

#[derive(Default)]
struct SaveState {
    /// Whether a change may have been made since the latest save began.
    is_due: bool,
    unfinished: usize,
    latest: Option<Result<(), String>>,
    repeated: Option<Instant>,
}

impl SaveState {
    fn failure(&self) -> Option<String> {
        let error = self.latest.as_ref()?.as_ref().err()?;
        Some(format!("the configuration is not saved, so a restart of the switch undoes changes: {error}"))
    }
}

/// How far the save of the latest change has come.
pub(super) enum SaveProgress {
    Done,
    Pending,
    Failed(String),
}

impl Saves {
    pub(super) fn new(login: Arc<Login>) -> Saves {
        Saves { login, state: Arc::default(), turn: Arc::default(), tasks: Mutex::default() }
    }

    /// Records whether there may be a change to save, and returns the previous answer.
    pub(super) fn set_due(&self, is_due: bool) -> bool {
        std::mem::replace(&mut self.state.lock().is_due, is_due)
    }

    /// Makes a first save due. An earlier leader, or the provider before it was edited, may have left a change unsaved.
    pub(super) fn note_earlier_change(&self) {
        let mut state = self.state.lock();
        if state.latest.is_none() && state.unfinished == 0 {
            state.is_due = true;
        }
    }

    /// Saves, and returns the session if that ends within `wait`. A slower save goes on, and keeps the session.
    pub(super) async fn save(&self, session: Session, wait: Duration) -> Option<Session> {
        let (login, state, turn) = (Arc::clone(&self.login), Arc::clone(&self.state), Arc::clone(&self.turn));
        let session = Some(session).filter(|it| it.is_usable);
        let (sender, receiver) = oneshot::channel();
        state.lock().unfinished += 1;

        let task = async move {
            let _turn = turn.lock().await;
            state.lock().is_due = false;
            let saved = save_once(&login, session).await;
            let result = saved.as_ref().map(drop).map_err(String::clone);
            if let Err(error) = &result {
                tracing::warn!(
                    switch = login.address,
                    error,
                    "a port change is not saved; save the switch's configuration"
                );
            }

            let mut state = state.lock();
            state.latest = Some(result);
            state.unfinished -= 1;
            // If the caller no longer waits, this ends the session.
            drop(sender.send(saved.ok()));
        };
        self.spawn(task);

        timeout(wait, receiver).await.ok()?.ok()?
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks.lock();
        while let Some(ended) = tasks.try_join_next() {
            if let Err(error) = ended {
                tracing::error!(switch = self.login.address, %error, "a save was cut short; save the switch's configuration");
            }
        }
        tasks.spawn(task);
    }

    /// Whether to repeat a save that has failed or was never begun. A yes begins the pause before the next repetition.
    pub(super) fn take_repetition(&self, session: &Session) -> bool {
        let mut state = self.state.lock();
        let may_succeed_now = matches!(state.latest, Some(Err(_))) && SaveCall::announced(session).is_some();
        let has_paused = state.repeated.is_none_or(|at| at.elapsed() >= REPEAT_EVERY);
        let repeats = (state.is_due || may_succeed_now) && state.unfinished == 0 && has_paused;
        if repeats {
            state.repeated = Some(Instant::now());
        }
        repeats
    }

    /// A save copies the whole configuration, so an earlier error does not count while a newer save runs.
    pub(super) fn progress(&self) -> SaveProgress {
        let state = self.state.lock();
        if state.unfinished > 0 {
            return SaveProgress::Pending;
        }

        match state.failure() {
            Some(failure) => SaveProgress::Failed(failure),
            None if state.is_due => SaveProgress::Pending,
            None => SaveProgress::Done,
        }
    }

    /// The error of the last save that has ended, even while a newer one runs. Checks repeat a failed save, so they would otherwise
    /// never report a switch whose saves all time out.
    pub(super) fn failure(&self) -> Option<String> {
        self.state.lock().failure()
    }

    /// Why the next change could not be saved, as far as the hello shows.
    pub(super) fn lack(&self, session: &Session) -> Option<String> {
        let has_saved = self.state.lock().latest == Some(Ok(()));
        (SaveCall::announced(session).is_none() && !has_saved).then(|| {
            "changes cannot be saved, because the switch announces no call for that; \
             if it keeps them over a restart by itself, set `save = false`"
                .to_owned()
        })
    }
}

async fn save_once(login: &Login, session: Option<Session>) -> Result<Session, String> {
    let deadline = Instant::now() + SAVE_MAX;
    let text = |failure: Failure| failure.to_string();
    let mut session = match session {
        Some(session) => session,
        None => Session::open(login, deadline).await.map_err(text)?,
    };
    session.deadline = deadline;

    // Other switches, too, may take the standard call without announcing it.
    let call = SaveCall::announced(&session).unwrap_or(SaveCall::CopyConfig);
    let mut repeats = 0;
    loop {
        match session.rpc(call.xml(), None, |reply| Some(confirmation(reply))).await.map_err(text)? {
            Ok(confirmed) => return confirmed.map(|()| session),
            Err(error) if error.is_busy() && repeats < BUSY_REPEATS_MAX => repeats += 1,
            Err(error) => return Err(text(error.refusal())),
        }
        sleep(BUSY_PAUSE).await;
    }
}

/// Reads a reply that has no `rpc-error`, or only warnings.
fn confirmation(reply: Node) -> Result<(), String> {
    let results = reply.children().filter(|it| it.tag_name().name() != "rpc-error");
    let texts = results.flat_map(|it| it.descendants()).filter(Node::is_text).filter_map(|it| it.text());
    let texts = Vec::from_iter(texts.map(str::trim).filter(|it| !it.is_empty()));
    match texts.as_slice() {
        [] if xml::all(reply, "ok").is_empty() => {
            Err("the switch did not confirm it; see its log".to_owned())
        }
        [] | [IOS_XE_SAVED] => Ok(()),
        _ => Err(format!("the switch answered \"{}\"; see its log", excerpt(&texts.join(" ")))),
    }
}
