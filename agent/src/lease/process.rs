//! The feeder's loop. It may be killed at any moment: the watchdog then stays armed, and the next process goes on with the saved lease.

use super::device::{ArmedDevice, SHUTDOWN_TIMEOUT};
use super::grants::{GrantClient, Members};
use super::settings::{self, WatchdogSettings};
use super::shared_file::{SharedFile, armed_file, state_file, task_file};
use crate::config::Config;
use crate::node::clock::now;
use atomic_file::Attributes;
use nix::sys::mman::{MlockAllFlags, mlockall};
use nix::sys::signal::{SigSet, Signal};
use node_lease::{ASK_EVERY, DrillRecord, Drills, Feeder, FeederState, FeederTask};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender, SyncSender};
use std::time::Duration;
use vocabulary::{BootId, Millis, WatchdogDevice, causes};

/// Interval between rounds. Higher: each take-over begins later, and a drill measures less exactly.
const TICK: Duration = Duration::from_millis(100);
/// Interval between feeds, and between writes of a state that has not changed. It is a quarter of the shortest timeout.
const FEED_EVERY: Millis = Millis(500);
const READ_CONFIG_EVERY: Duration = Duration::from_secs(1);
/// Lines that may wait for the journal. Further ones are dropped.
const LINES_MAX: usize = 64;
const DRILL_FILE: &str = "/var/lib/ha-agent-watchdog/drill.json";
const NOT_ENABLED: &str = "it is not enabled";

enum Event {
    Members(Members),
    /// The watchdog that the operator has chosen, or why there is none.
    Settings(Result<WatchdogSettings, String>),
    Signal,
}

/// Runs until a signal ends the process.
///
/// # Errors
/// It cannot start.
pub fn run(config_file: &Path) -> Result<(), String> {
    let signals = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP]);
    signals.thread_block().map_err(|error| format!("cannot block signals: {error}"))?;

    let (sender, events) = mpsc::channel();
    let mut process = Process::new(config_file, Journal::start()?)?;
    if let Err(error) = mlockall(MlockAllFlags::MCL_CURRENT | MlockAllFlags::MCL_FUTURE) {
        process
            .journal
            .say("memory", format!("cannot lock the memory, so swapping may reset this node: {error}"));
    }

    let (to_main, file) = (sender.clone(), config_file.to_owned());
    spawn("settings", move || follow_config(&file, &to_main))?;
    spawn("signals", move || {
        if signals.wait().is_ok() {
            // Fails only if the process is ending.
            sender.send(Event::Signal).ok();
        }
    })?;

    process.run(&events)
}

/// A configuration that has become unreadable changes nothing. The holder reports it.
fn follow_config(file: &Path, events: &Sender<Event>) {
    let mut known = None;
    loop {
        let members =
            Config::read(file).ok().map(|it| Members::of(&it)).filter(|it| known.as_ref() != Some(it));
        known = members.clone().or(known);

        let mut news =
            members.map(Event::Members).into_iter().chain([Event::Settings(chosen_watchdog(file))]);
        if news.any(|event| events.send(event).is_err()) {
            return;
        }
        std::thread::sleep(READ_CONFIG_EVERY);
    }
}

fn chosen_watchdog(config_file: &Path) -> Result<WatchdogSettings, String> {
    WatchdogSettings::read(&settings::file_beside(config_file))?.ok_or_else(|| NOT_ENABLED.to_owned())
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<(), String> {
    let spawned = std::thread::Builder::new().name(name.to_owned()).spawn(work);
    spawned.map(drop).map_err(|error| format!("cannot start a thread: {error}"))
}

struct Process {
    feeder: Feeder,
    drills: Drills,
    /// `None` while no configuration could be read. A lease then runs out.
    client: Option<GrantClient>,
    boot: BootId,
    asked_at: Millis,
    chosen: Result<WatchdogSettings, String>,
    armed: Option<ArmedDevice>,
    /// The watchdog that the last process had open. It may still be running, whatever is chosen now.
    inherited: Option<WatchdogSettings>,
    started_at: Millis,
    armed_file: SharedFile<Option<WatchdogSettings>>,
    /// Why the watchdog is not armed, or was not fed.
    fault: Option<String>,
    task_file: SharedFile<FeederTask>,
    state_file: SharedFile<FeederState>,
    written: Option<FeederState>,
    saved_drill: Option<DrillRecord>,
    journal: Journal,
}

impl Process {
    fn new(config_file: &Path, mut journal: Journal) -> Result<Process, String> {
        let (boot, run_dir) = match Config::read(config_file) {
            Ok(config) => (config.boot, config.hold.unwrap_or_default().run_dir().to_owned()),
            Err(error) => without_config().ok_or_else(|| causes(&error))?,
        };

        let created = DirBuilder::new().recursive(true).mode(0o755).create(&run_dir);
        created.map_err(|error| format!("cannot create {}: {error}; run this as root", run_dir.display()))?;

        let state_file = state_file(&run_dir, boot);
        let lease = state_file.read()?.and_then(|it| it.lease);

        // A lease names its own watchdog, which must be fed even if this file is unreadable.
        let armed_file = armed_file(&run_dir, boot);
        let inherited = armed_file.read().unwrap_or_else(|error| {
            journal.say("armed", error);
            None
        });
        let saved_drill = fs::read(DRILL_FILE).ok().and_then(|it| serde_json::from_slice(&it).ok());

        Ok(Process {
            feeder: Feeder::new(lease),
            drills: Drills::new(boot, saved_drill.clone()),
            client: None,
            boot,
            asked_at: Millis(0),
            chosen: chosen_watchdog(config_file),
            armed: None,
            inherited: inherited.flatten(),
            started_at: now(),
            armed_file,
            fault: None,
            task_file: task_file(&run_dir, boot),
            state_file,
            written: None,
            saved_drill,
            journal,
        })
    }

    fn run(mut self, events: &Receiver<Event>) -> Result<(), String> {
        loop {
            self.run_round();

            match events.recv_timeout(TICK) {
                Ok(Event::Members(members)) => self.client = Some(GrantClient::new(members, self.boot)),
                Ok(Event::Settings(chosen)) => self.chosen = chosen,
                Ok(Event::Signal) | Err(RecvTimeoutError::Disconnected) => return self.end(),
                Err(RecvTimeoutError::Timeout) => {}
            }
        }
    }

    /// Under a lease the watchdog stays armed, and resets the node unless another process follows.
    fn end(mut self) -> Result<(), String> {
        self.drills.interrupt();
        self.run_round();

        match self.armed {
            Some(armed) if self.feeder.lease().is_none() => armed.disarm(),
            Some(_) | None => Ok(()),
        }
    }

    fn run_round(&mut self) {
        let task = self.task_file.read().unwrap_or_else(|error| {
            self.journal.say("task", error);
            None
        });

        self.exchange_with_members(task.as_ref());
        self.feeder.follow(task.as_ref(), self.device().ok().as_ref(), now());

        self.fault = self.arm_and_feed().err();
        self.drill(task.as_ref());
        self.write_state(task.as_ref());
    }

    /// A spare asks too, so that it has its grants when it is to take a service.
    fn exchange_with_members(&mut self, task: Option<&FeederTask>) {
        let Some(client) = &mut self.client else { return };
        for (member, sent) in client.receive() {
            self.feeder.note_grant(member, sent, now());
        }

        let has_terms = self.feeder.lease().is_some() || task.is_some_and(|it| it.order.terms.is_some());
        if has_terms && has_passed(ASK_EVERY, self.asked_at) {
            self.asked_at = now();
            self.feeder.note_request(self.asked_at);

            let sent = client.ask(self.asked_at).map_err(|error| format!("cannot ask for a lease: {error}"));
            self.journal.say("request", sent.err().unwrap_or_default());
        }
    }

    /// The watchdog under which a lease may begin. One that the operator has given up only enforces the lease that it has.
    fn device(&self) -> Result<WatchdogDevice, String> {
        let chosen = self.chosen.as_ref()?;
        let is_chosen = |armed: &&ArmedDevice| armed.settings == *chosen;

        match (&self.fault, self.armed.as_ref().filter(is_chosen)) {
            (Some(fault), _) => Err(fault.clone()),
            (None, Some(armed)) => Ok(armed.device.clone()),
            (None, None) => {
                Err("its settings have changed, and apply once the lease is suspended".to_owned())
            }
        }
    }

    fn arm_and_feed(&mut self) -> Result<(), String> {
        if self.drills.is_running() {
            return Ok(());
        }
        self.disarm_if_given_up()?;

        let wanted = self.wanted_settings();
        let now = now();
        if !self.feeder.may_feed(now) {
            return Ok(());
        }

        match (&mut self.armed, wanted) {
            (Some(armed), _) if has_passed(FEED_EVERY, armed.fed_at) => armed.feed(now)?,
            (None, Some(wanted)) => {
                self.armed = Some(ArmedDevice::arm(&wanted, now)?);
                self.inherited = None;
            }
            (Some(_), _) | (None, None) => {}
        }
        Ok(())
    }

    /// A lease keeps the watchdog of its terms.
    fn wanted_settings(&self) -> Option<WatchdogSettings> {
        let of_lease = self.feeder.lease().map(|it| WatchdogSettings::of(&it.terms.device));
        of_lease.or_else(|| self.running_inherited()).or_else(|| self.chosen.clone().ok())
    }

    /// The inherited watchdog, while it may be running. One that cannot be disarmed may have been left with the long timeout of a shutdown.
    fn running_inherited(&self) -> Option<WatchdogSettings> {
        self.inherited.clone().filter(|it| !has_passed(it.timeout.max(SHUTDOWN_TIMEOUT), self.started_at))
    }

    fn disarm_if_given_up(&mut self) -> Result<(), String> {
        let (chosen, is_free) = (self.chosen.as_ref().ok(), self.feeder.lease().is_none());
        let is_given_up = |armed: &mut ArmedDevice| {
            let is_opened_again = chosen.is_some_and(|it| it.device == armed.settings.device);
            is_free && chosen != Some(&armed.settings) && (is_opened_again || armed.can_disarm())
        };

        self.armed.take_if(is_given_up).map_or(Ok(()), ArmedDevice::disarm)
    }

    fn drill(&mut self, task: Option<&FeederTask>) {
        let is_armed = self.device().is_ok();
        if let Some(task) = task.filter(|it| is_armed && self.drills.is_due(it))
            && let Some(armed) = &self.armed
        {
            self.journal
                .say("drill", format!("drill: {} is no longer fed, and will reset this node", armed.device));
            self.drills.begin(task, &armed.device, armed.fed_at);
        }
        self.drills.note_time(now());

        if let Some(record) = self.drills.record().filter(|it| self.saved_drill.as_ref() != Some(it)) {
            if let Err(error) = save_drill(record) {
                self.journal.say("drill", format!("cannot write {DRILL_FILE}: {error}"));
            }
            self.saved_drill = Some(record.clone());
        }
    }

    fn write_state(&mut self, task: Option<&FeederTask>) {
        let terms = task.and_then(|it| it.order.terms.as_ref());
        let state = FeederState {
            written_at: now(),
            device: self.device(),
            lease: self.feeder.lease().cloned(),
            lacks_grants: terms.is_some_and(|it| self.feeder.lacks_grants(it, now())),
            drill: self.drills.report().cloned(),
        };
        self.log_state(&state);

        let is_written = self.written.as_ref().is_some_and(|it| {
            !has_passed(FEED_EVERY, it.written_at)
                && *it == FeederState { written_at: it.written_at, ..state.clone() }
        });
        if !is_written {
            self.journal.say("state", self.state_file.write(&state).err().unwrap_or_default());
            self.written = Some(state);

            let armed = self.armed.as_ref().map(|it| it.settings.clone());
            let running = armed.or_else(|| self.running_inherited());
            self.journal.say("armed", self.armed_file.write(&running).err().unwrap_or_default());
        }
    }

    fn log_state(&mut self, state: &FeederState) {
        let device = match &state.device {
            Ok(device) => format!("{device} is armed"),
            Err(why) => format!("the watchdog is no fence: {why}"),
        };
        self.journal.say("device", device);

        let lease = match &state.lease {
            None => "this node has no lease, and needs none",
            Some(lease) if lease.is_overdue(state.written_at) => {
                "this node has not let go in time, so its watchdog is no longer fed"
            }
            Some(lease) if lease.until <= state.written_at => "the lease has ended; this node must let go",
            Some(_) => "this node holds its service under a lease",
        };
        self.journal.say("lease", lease.to_owned());
    }
}

/// A mistake in `agent.toml` must not keep a restarted process from feeding the watchdog of a lease.
fn without_config() -> Option<(BootId, PathBuf)> {
    let boot = crate::config::kernel_boot().ok()?;
    Some((boot, crate::config::HoldConfig::default().run_dir().to_owned()))
}

fn has_passed(time: Millis, since: Millis) -> bool {
    now().0.saturating_sub(since.0) >= time.0
}

fn save_drill(record: &DrillRecord) -> io::Result<()> {
    let file = Path::new(DRILL_FILE);
    atomic_file::replace(
        file,
        &file.with_extension("new"),
        &serde_json::to_vec(record)?,
        Attributes::DEFAULT,
    )?;
    atomic_file::sync_directory_of(file)
}

/// Writes a line when it differs from the last of its topic. It never blocks.
struct Journal {
    lines: SyncSender<String>,
    last: BTreeMap<&'static str, String>,
}

impl Journal {
    fn start() -> Result<Journal, String> {
        let (lines, queue) = mpsc::sync_channel::<String>(LINES_MAX);
        spawn("journal", move || {
            for line in queue {
                // Logging must not affect the watchdog.
                io::stderr().write_all(format!("ha-agent: {line}\n").as_bytes()).ok();
            }
        })?;
        Ok(Journal { lines, last: BTreeMap::new() })
    }

    /// An empty line ends the topic's last one.
    fn say(&mut self, topic: &'static str, line: String) {
        if self.last.insert(topic, line.clone()).as_ref() != Some(&line) && !line.is_empty() {
            self.lines.try_send(line).ok();
        }
    }
}
