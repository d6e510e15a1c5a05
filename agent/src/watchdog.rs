//! Self-fencing: the agent feeds the node's watchdogs only while the node is allowed to run.
//!
//! A node that is unreachable, even through its BMC, must stop by itself within a known time. So its watchdogs are fed only while a
//! quorum of the members acknowledges its heartbeats, and its disk accepts writes.
//! Nothing is armed until these conditions are first met, so a node can boot while the members are down. A watchdog is disarmed only on a
//! clean exit, and only if the conditions are met. Each watchdog has its own thread, so a slow device never delays heartbeats.
//!
//! The time bound: a reply counts from when its heartbeat was *sent*. So a feed is allowed until `heard_within` after the last heartbeat
//! that a quorum acknowledged. The process may be paused between reading the clock and feeding. That pause lasts at most `timeout`, or else
//! the watchdog has already fired. The watchdog fires `timeout` after the last feed. So [`bound`] is `heard_within` plus twice `timeout`.
//! Without a pause, the watchdog fires one `timeout` sooner.
//!
//! A quorum is needed because a minority could keep the node alive while the others give its instance to a
//! spare. The bound proves no fence; [`crate::lease`] has the watchdog that does.

mod bmc;
pub(crate) mod kernel;
pub(crate) mod support;

use crate::config::{FeedRules, WatchdogConfig, bound};
use crate::node::watched::WatchedFiles;
use bmc::BmcWatchdog;
use kernel::KernelWatchdog;
use std::collections::BTreeMap;
use std::mem::{Discriminant, discriminant};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{fmt, io};
use support::Caveat;
use vocabulary::{MemberId, Millis, Mono};

/// Minimum number of feeds per timeout, so that a briefly busy device does no harm.
const FEEDS: u32 = 4;
/// Maximum feed interval: members read a BMC's watchdog as a sign of life (`probe.bmc_watchdog`), and judge after two seconds.
const FEED_EVERY_MAX: Duration = Duration::from_secs(1);
/// Interval between attempts to arm a watchdog. Higher: the node is unprotected for longer.
const ARM_RETRY_EVERY: Duration = Duration::from_secs(1);
/// How long a clean exit waits for a device to disarm. A BMC that takes longer stays armed and fires, as if the agent had been killed. Twice
/// this time fits into the unit's `TimeoutStopSec`.
const DISARM_MAX: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FeedBlocker {
    TooFewReplies {
        replied: usize,
        quorum: usize,
        within: Millis,
    },
    /// The disk does not accept writes.
    OldWrite {
        age: Millis,
        /// The maximum allowed age.
        within: Millis,
    },
}

impl fmt::Display for FeedBlocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FeedBlocker::TooFewReplies { replied, quorum, within } => {
                write!(f, "{replied} members have answered in the last {within}, {quorum} required")
            }
            FeedBlocker::OldWrite { age, within } => {
                write!(f, "the last acknowledged disk write is {age} old (limit {within})")
            }
        }
    }
}

/// Checks whether the watchdogs may be fed. `replied` has the send time of the newest heartbeat that each member replied to.
///
/// # Errors
/// The first rule that does not hold.
pub fn may_feed(
    rules: &FeedRules,
    replied: &BTreeMap<MemberId, Mono>,
    write_age: Option<Millis>,
    now: Mono,
) -> Result<(), FeedBlocker> {
    let FeedRules { quorum, reply_within, write_within } = *rules;
    let replied = replied.values().filter(|sent| now.since(**sent) <= reply_within).count();
    if replied < quorum {
        return Err(FeedBlocker::TooFewReplies { replied, quorum, within: reply_within });
    }
    match (write_age, write_within) {
        (Some(age), Some(within)) if age > within => Err(FeedBlocker::OldWrite { age, within }),
        (Some(_) | None, Some(_) | None) => Ok(()),
    }
}

/// Inspects the configured devices without starting them. Returns one line per caveat.
///
/// # Errors
/// A device is missing, is not a watchdog, or would never reset the machine.
pub fn check(config: &WatchdogConfig) -> Result<Vec<String>, String> {
    let line = |device: WatchdogDevice| match device.inspect() {
        Ok(caveat) => caveat.map(|caveat| Ok(format!("{device}: {caveat}"))),
        Err(error) => Some(Err(format!("{device}: {error}"))),
    };
    WatchdogDevice::all(config).filter_map(line).collect()
}

/// The inputs of the feeding decision, shared by all threads.
#[derive(Debug)]
struct FeedState {
    rules: FeedRules,
    replied: Mutex<BTreeMap<MemberId, Mono>>,
    watched: Arc<WatchedFiles>,
}

impl FeedState {
    fn record_reply(&self, member: MemberId, sent: Mono) {
        let mut replied = self.replied.lock().unwrap_or_else(PoisonError::into_inner);
        let newest = replied.entry(member).or_insert(sent);
        *newest = sent.max(*newest);
    }

    fn may_feed(&self) -> Result<(), FeedBlocker> {
        let (_, write_age) = self.watched.latest();
        let replied = self.replied.lock().unwrap_or_else(PoisonError::into_inner);
        may_feed(&self.rules, &replied, write_age, crate::heartbeat::sender::now())
    }
}

#[derive(Debug, Clone)]
enum WatchdogDevice {
    Kernel(PathBuf),
    Bmc(PathBuf),
}

impl WatchdogDevice {
    fn all(config: &WatchdogConfig) -> impl Iterator<Item = WatchdogDevice> + use<> {
        config
            .device
            .clone()
            .map(WatchdogDevice::Kernel)
            .into_iter()
            .chain(config.bmc.clone().map(WatchdogDevice::Bmc))
    }

    fn inspect(&self) -> io::Result<Caveat> {
        match self {
            WatchdogDevice::Kernel(file) => support::inspect(Path::new("/sys"), support::number(file)?),
            WatchdogDevice::Bmc(file) => support::number(file).map(|_| None),
        }
    }

    fn arm(&self, timeout: Millis) -> io::Result<ArmedWatchdog> {
        match self {
            WatchdogDevice::Kernel(file) => KernelWatchdog::arm(file, timeout).map(ArmedWatchdog::Kernel),
            WatchdogDevice::Bmc(file) => BmcWatchdog::arm(file, timeout).map(ArmedWatchdog::Bmc),
        }
    }
}

impl fmt::Display for WatchdogDevice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WatchdogDevice::Kernel(file) => write!(f, "watchdog {}", file.display()),
            WatchdogDevice::Bmc(file) => write!(f, "BMC watchdog {}", file.display()),
        }
    }
}

/// A running watchdog. It keeps running when dropped, unless its caveat says otherwise.
enum ArmedWatchdog {
    Kernel(KernelWatchdog),
    Bmc(BmcWatchdog),
}

impl ArmedWatchdog {
    fn caveat(&self) -> Caveat {
        match self {
            ArmedWatchdog::Kernel(kernel) => kernel.caveat,
            ArmedWatchdog::Bmc(_) => None,
        }
    }

    fn timeout(&self) -> Millis {
        match self {
            ArmedWatchdog::Kernel(kernel) => kernel.timeout(),
            ArmedWatchdog::Bmc(bmc) => bmc.timeout(),
        }
    }

    fn feed(&mut self) -> io::Result<()> {
        match self {
            ArmedWatchdog::Kernel(kernel) => kernel.feed(),
            ArmedWatchdog::Bmc(bmc) => bmc.feed(),
        }
    }

    fn disarm(self) -> io::Result<()> {
        match self {
            ArmedWatchdog::Kernel(kernel) => kernel.disarm(),
            ArmedWatchdog::Bmc(bmc) => bmc.disarm(),
        }
    }
}

/// The status of one watchdog. Each change is logged.
#[derive(Debug)]
enum WatchdogStatus {
    Unarmed(FeedBlocker),
    Fed {
        /// The device's effective timeout.
        timeout: Millis,
    },
    /// It is armed and not fed, so it is about to fire.
    Unfed(FeedBlocker),
    /// Arming or feeding has failed.
    Failed(io::Error),
}

impl WatchdogStatus {
    fn kind(&self) -> (Discriminant<WatchdogStatus>, Option<Discriminant<FeedBlocker>>) {
        let reason = match self {
            WatchdogStatus::Unarmed(reason) | WatchdogStatus::Unfed(reason) => Some(discriminant(reason)),
            WatchdogStatus::Fed { .. } | WatchdogStatus::Failed(_) => None,
        };
        (discriminant(self), reason)
    }
}

#[derive(Debug)]
struct Feeder {
    /// A message makes the thread disarm the watchdog and exit. If this sender is dropped, the thread exits and the watchdog fires.
    end: Sender<()>,
    /// Receives the thread's final log line if a watchdog was armed. Disconnects when the thread ends.
    ended: Receiver<String>,
}

#[derive(Debug)]
pub struct Watchdog {
    config: WatchdogConfig,
    state: Arc<FeedState>,
    feeders: Vec<Feeder>,
}

impl Watchdog {
    /// Creates the watchdogs from the configuration, without opening any device.
    pub fn new(config: WatchdogConfig, watched: Arc<WatchedFiles>) -> Self {
        let state = FeedState { rules: config.rules, replied: Mutex::default(), watched };
        Watchdog { config, state: Arc::new(state), feeders: vec![] }
    }

    /// Starts one thread per watchdog, which arms and feeds it once the conditions hold. Status lines go to `log`, which must not
    /// block.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub fn start<S: Fn(String) + Clone + Send + 'static>(&mut self, log: &S) -> io::Result<()> {
        for device in WatchdogDevice::all(&self.config) {
            let (end, ends) = channel();
            let (ending, ended) = channel();
            let (state, timeout, log) = (self.state.clone(), self.config.timeout, log.clone());
            let work = move || {
                if let Some(last) = run_feeder(&device, timeout, &state, &ends, &log) {
                    // Fails only if nobody waits for the log line any more.
                    ending.send(last).ok();
                }
            };
            std::thread::Builder::new().name("watchdog".into()).spawn(work)?;
            self.feeders.push(Feeder { end, ended });
        }
        Ok(())
    }

    /// Records that a member replied to the heartbeat sent at `sent`.
    pub fn record_reply(&self, member: MemberId, sent: Mono) {
        self.state.record_reply(member, sent);
    }

    /// Disarms the watchdogs if the conditions hold, and returns a log line for each that was armed. Waits for slow devices, but not
    /// for dead ones.
    pub fn stop(&mut self) -> Vec<String> {
        for feeder in &self.feeders {
            // Fails only if the thread has ended.
            feeder.end.send(()).ok();
        }
        let last = |feeder: Feeder| match feeder.ended.recv_timeout(DISARM_MAX) {
            Ok(last) => Some(last),
            Err(RecvTimeoutError::Disconnected) => None,
            Err(RecvTimeoutError::Timeout) => {
                Some("timed out disarming a watchdog; it may still fire".to_owned())
            }
        };
        self.feeders.drain(..).filter_map(last).collect()
    }
}

/// The loop of one feeder thread. Returns its final log line if the watchdog was armed.
fn run_feeder(
    device: &WatchdogDevice,
    timeout: Millis,
    state: &FeedState,
    end: &Receiver<()>,
    log: &impl Fn(String),
) -> Option<String> {
    // Log a device error at once: arming waits for a majority, which may take long.
    if let Err(error) = device.inspect() {
        log(format!("{device}: {error}"));
    }
    let mut armed = None;
    let mut last_logged = None;
    loop {
        let status = step(device, timeout, state, &mut armed);
        if last_logged.replace(status.kind()) != Some(status.kind()) {
            log(format_status(device, &state.rules, &status));
            if let Some(caveat) = armed.as_ref().and_then(ArmedWatchdog::caveat) {
                log(format!("{device}: {caveat}"));
            }
        }
        let pause =
            |armed: &ArmedWatchdog| FEED_EVERY_MAX.min(Duration::from_millis(armed.timeout().0) / FEEDS);
        match end.recv_timeout(armed.as_ref().map_or(ARM_RETRY_EVERY, pause)) {
            Err(RecvTimeoutError::Timeout) => {}
            // The agent has failed. An armed watchdog keeps counting.
            Err(RecvTimeoutError::Disconnected) => return None,
            Ok(()) => return armed.map(|armed| try_disarm(device, state, armed)),
        }
    }
}

/// Feeds or arms the watchdog if the conditions hold, immediately after reading the clock.
fn step(
    device: &WatchdogDevice,
    timeout: Millis,
    state: &FeedState,
    armed: &mut Option<ArmedWatchdog>,
) -> WatchdogStatus {
    let done = match (state.may_feed(), armed.as_mut()) {
        (Err(reason), None) => return WatchdogStatus::Unarmed(reason),
        (Err(reason), Some(_)) => return WatchdogStatus::Unfed(reason),
        (Ok(()), Some(armed)) => armed.feed().map(|()| armed.timeout()),
        (Ok(()), None) => device.arm(timeout).map(|new| armed.insert(new).timeout()),
    };
    match done {
        Ok(timeout) => WatchdogStatus::Fed { timeout },
        Err(error) => WatchdogStatus::Failed(error),
    }
}

/// Disarms the watchdog only if the feeding conditions hold: a clean exit must not reset a healthy node, nor keep alive a node that must be
/// fenced.
fn try_disarm(device: &WatchdogDevice, state: &FeedState, armed: ArmedWatchdog) -> String {
    match state.may_feed().map(|()| armed.disarm()) {
        Ok(Ok(())) => format!("{device}: disarmed"),
        Ok(Err(error)) => format!("{device}: cannot disarm: {error}; it may still fire"),
        Err(reason) => format!("{device}: left armed: {reason}"),
    }
}

fn format_status(device: &WatchdogDevice, rules: &FeedRules, status: &WatchdogStatus) -> String {
    match status {
        WatchdogStatus::Unarmed(reason) => format!("{device}: not armed yet: {reason}"),
        WatchdogStatus::Fed { timeout } => format!(
            "{device}: fed, timeout {timeout}; it fires within {} of the last heartbeat that {} \
             members answered",
            bound(rules.reply_within, *timeout),
            rules.quorum
        ),
        WatchdogStatus::Unfed(reason) => format!("{device}: no longer fed: {reason}"),
        WatchdogStatus::Failed(error) => format!("{device}: {error}; retrying"),
    }
}

#[cfg(test)]
mod tests;
