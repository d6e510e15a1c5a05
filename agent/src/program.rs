//! The agent's process: parses the arguments, paces the heartbeats, and sends the down report.
//!
//! It is a small static binary that needs no other software on the node. Except in `join`, `hold`, `watchdog`, `disk`, `drbd` and `ocf`, it never forks. It acts
//! only on signals and the boot service, and writes only to standard error and its watchdogs.

use crate::cli::{DiskVerb, HELP, Invocation, WatchdogVerb};
use crate::config::{Allowance, Config, EpochSource, disk};
use crate::disk::guard::Guard;
use crate::disk::{enable, start};
use crate::heartbeat::sender::Beacon;
use crate::node::hardware::Hardware;
use crate::node::kexec;
use crate::node::watched::WatchedFiles;
use crate::ocf::{self, OcfVerb, ResourceName};
use crate::standby::{self, Standby, StandbyEvent};
use crate::watchdog::{self, Watchdog};
use crate::{hold, lease};
use agent_protocol::heartbeat::NodeTag;
use nix::sys::signal::{SigSet, Signal};
use std::env::consts::ARCH;
use std::error::Error;
use std::fmt;
use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};
use vocabulary::{DownReport, Epoch};

/// A down report is sent this many times, because a datagram may be lost and there is no later chance.
const DOWN_REPORTS: u32 = 3;
/// Pause between the down reports: long enough to outlast a brief burst of loss, too short to delay anything.
const DOWN_REPORT_PAUSE: Duration = Duration::from_millis(20);

pub fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let done = match Invocation::parse(&arguments) {
        Ok(Invocation::Help) => print(HELP),
        Ok(Invocation::Version) => print(concat!("ha-agent ", env!("CARGO_PKG_VERSION"), "\n")),
        Ok(Invocation::Join(install)) => install.run(&mut io::stdout()).map_err(Into::into),
        Ok(Invocation::Allow(allowance, file)) => allow(&allowance, &file),
        Ok(Invocation::Run(file)) => run(&file),
        Ok(Invocation::Hold(file)) => read(&file).and_then(|config| match hold::run(&file, config)? {}),
        Ok(Invocation::HasConnected(device)) => {
            return ExitCode::from(u8::from(!hold::storage::udev::has_connected(&device)));
        }
        Ok(Invocation::AwaitMove(run_dir)) => hold::await_move(&run_dir).map_err(Into::into),
        Ok(Invocation::ReadConfig(file)) => read(&file).map(drop),
        Ok(Invocation::Forget(file)) => read(&file).and_then(|config| print(&hold::forget(&config)?)),
        Ok(Invocation::Spare(file)) => spare(&file),
        Ok(Invocation::ReportDown(reason, file)) => read(&file).and_then(|config| {
            send_down_report(&mut Beacon::new(config)?, reason);
            Ok(())
        }),
        Ok(Invocation::Check(file)) => check(&file),
        Ok(Invocation::Inventory) => print(&Hardware::scan(Path::new("/"), ARCH).to_document()),
        Ok(Invocation::Disk(verb, file)) => disk(&verb, &file),
        Ok(Invocation::FencePeer(file)) => return ExitCode::from(hold::fence_peer(&file)),
        Ok(Invocation::Ocf(verb, name)) => ocf(verb, &name),
        Ok(Invocation::Watchdog(verb, file)) => watchdog_fence(&verb, &file),
        Err(wrong) => {
            log_line(format_args!("{wrong}\n\n{HELP}"));
            return ExitCode::from(2);
        }
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let source = error.source().map(|source| format!(": {source}")).unwrap_or_default();
            log_line(format_args!("{error}{source}"));
            ExitCode::FAILURE
        }
    }
}

fn read(file: &Path) -> Result<Config, Box<dyn Error>> {
    let config = Config::read(file)?;
    if let Some(warning) = agent_protocol::key::exposure(&config.key_file) {
        // A key inside the configuration needs different advice, because the service's own user must be able to read that file.
        let inline =
            if config.key_file == file { ", or under systemd move the key to a key_file" } else { "" };
        log_line(format_args!("warning: {warning}{inline}"));
    }
    Ok(config)
}

fn allow(allowance: &Allowance, file: &Path) -> Result<(), Box<dyn Error>> {
    print(&crate::join::allow::allow(allowance, file)?)
}

fn check(file: &Path) -> Result<(), Box<dyn Error>> {
    let config = read(file)?;
    let members: usize = config.paths.iter().map(|path| path.members.len()).sum();
    print(&format!(
        "node {} (tag {}), a heartbeat every {} over {} paths to {members} addresses\n",
        config.node,
        NodeTag::of(config.node.as_str()),
        config.interval,
        config.paths.len(),
    ))?;
    if let Some(allowed) = &config.hold {
        print(&hold::check_config(allowed)?)?;
    }
    let Some(config) = config.watchdog else { return Ok(()) };
    let caveats = watchdog::check(&config)?;
    print(&format!("{config}\n"))?;
    caveats.iter().try_for_each(|caveat| print(&format!("{caveat}\n")))
}

/// An event that interrupts the heartbeat loop.
enum AgentEvent {
    Signal(Signal),
    Standby(StandbyEvent),
    Watchdog(String),
}

fn run(file: &Path) -> Result<(), Box<dyn Error>> {
    let signals = block_signals()?;
    let (event_sender, events) = mpsc::channel();
    forward_signals(signals, event_sender.clone())?;

    let mut config = read(file)?;
    // The epoch marks the guard's heartbeats, so no configuration may lend it to these.
    if config.disk.is_some() && enable::is_enabled() {
        config.epoch = EpochSource::Fixed(Epoch(0));
    }
    run_heartbeats(config, &events, event_sender, drop)
}

fn disk(verb: &DiskVerb, file: &Path) -> Result<(), Box<dyn Error>> {
    match verb {
        DiskVerb::Enable { is_dry_run } => Ok(enable::enable(file, *is_dry_run, &mut io::stdout())?),
        DiskVerb::Disable => Ok(enable::disable(&mut io::stdout())?),
        DiskVerb::VoidCopy => Ok(enable::void_copy(&mut io::stdout())?),
        DiskVerb::Config => print(&disk::self_contained(file)?),
        DiskVerb::Identify => {
            start::identify()?.map_or(Ok(()), |args| print(&format!("spare {}\n", args.join(" "))))
        }
        DiskVerb::Start => Ok(start::start()?),
        DiskVerb::Guard => guard(),
        DiskVerb::Unguarded => Ok(enable::unguarded(file)?),
    }
}

fn ocf(verb: OcfVerb, name: &ResourceName) -> Result<(), Box<dyn Error>> {
    match verb {
        OcfVerb::Check => print(&ocf::check(name)?),
        OcfVerb::Run => Ok(ocf::run(name)?),
        OcfVerb::Finish => Ok(ocf::finish(name)?),
    }
}

fn watchdog_fence(verb: &WatchdogVerb, file: &Path) -> Result<(), Box<dyn Error>> {
    match verb {
        WatchdogVerb::Enable(choice) => print(&lease::enable(file, choice)?),
        WatchdogVerb::Disable => print(&lease::disable(file)?),
        WatchdogVerb::Run => Ok(lease::run(file)?),
    }
}

/// Guards the local disk, and sends the node's heartbeats: the system's own agent would stall together with that disk.
fn guard() -> Result<(), Box<dyn Error>> {
    let signals = block_signals()?;
    let settings = start::leave_ram_disk()?;
    let guard = Guard::assemble(&settings)?;
    let config = Config { epoch: EpochSource::Fixed(guard.epoch()), ..settings.config };
    let ((event_sender, events), (hand_over, watched)) =
        (mpsc::channel(), mpsc::channel::<Arc<WatchedFiles>>());
    forward_signals(signals, event_sender.clone())?;
    let beat = move || {
        if let Err(error) =
            run_heartbeats(config, &events, event_sender, |watched| drop(hand_over.send(watched)))
        {
            log_line(format_args!("heartbeats have stopped: {error}"));
        }
    };
    let heartbeats = std::thread::Builder::new().name("heartbeats".into()).spawn(beat)?;
    match guard.watch(&*watched.recv()?, || heartbeats.is_finished())? {}
}

/// Waits for an instance as a hot spare.
fn spare(file: &Path) -> Result<(), Box<dyn Error>> {
    if !standby::root_is_in_memory()? {
        return Err("the root file system is not in memory. A hot spare may boot another kernel or power off at any moment; \
                    start it from a RAM disk"
            .into());
    }
    let signals = block_signals()?;
    let mut config = read(file)?;
    if config.boot_services.is_empty() {
        let file = file.display();
        return Err(format!(
            "{file}: a hot spare needs the members' boot services; add boot_services = [...]"
        )
        .into());
    }
    config.epoch = EpochSource::Fixed(Epoch::STANDBY);
    let (event_sender, events) = mpsc::channel();
    forward_signals(signals, event_sender.clone())?;
    let standby_sender = event_sender.clone();
    let notify = move |event| standby_sender.send(AgentEvent::Standby(event)).is_ok();
    Standby::start(config.boot_services.clone(), config.node.clone(), file.to_owned(), notify)?;
    run_heartbeats(config, &events, event_sender, drop)
}

/// Blocks the signals before the first thread starts, so that only the thread that waits for signals receives them.
fn block_signals() -> Result<SigSet, Box<dyn Error>> {
    let signals = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP]);
    signals.thread_block()?;
    Ok(signals)
}

/// Sends heartbeats until an event ends the agent. Watchdog messages go through `event_sender`, so that the watchdog threads never
/// block on logging.
fn run_heartbeats(
    config: Config,
    events: &Receiver<AgentEvent>,
    event_sender: Sender<AgentEvent>,
    on_start: impl FnOnce(Arc<WatchedFiles>),
) -> Result<(), Box<dyn Error>> {
    let interval = Duration::from_millis(config.interval.0);
    log_line(format_args!("node {} {}: a heartbeat every {}", config.node, config.boot, config.interval));
    let scans = if config.inventory { Some(Hardware::spawn_scanner(ARCH)?) } else { None };
    let watchdog = config.watchdog.clone();
    let mut beacon = Beacon::new(config)?;
    on_start(beacon.watched());
    let mut watchdog = watchdog.map(|config| Watchdog::new(config, beacon.watched()));
    // Fails only if this thread has ended, and with it the process.
    let notify = move |line| drop(event_sender.send(AgentEvent::Watchdog(line)));
    watchdog.as_mut().map_or(Ok(()), |watchdog| watchdog.start(&notify))?;
    loop {
        match beat_until_event(&mut beacon, watchdog.as_ref(), interval, events, scans.as_ref())? {
            AgentEvent::Signal(signal @ Signal::SIGHUP) => {
                disarm(watchdog.as_mut());
                log_line(format_args!("{signal}: exiting without a shutdown notice"));
                return Ok(());
            }
            AgentEvent::Signal(signal) => {
                send_down_report(&mut beacon, DownReport::Shutdown);
                disarm(watchdog.as_mut());
                log_line(format_args!("{signal}: sent a shutdown notice, exiting"));
                return Ok(());
            }
            AgentEvent::Watchdog(what) | AgentEvent::Standby(StandbyEvent::Log(what)) => {
                log_line(format_args!("{what}"));
            }
            // Send a down report before booting: members accept a new boot of a node only after the old boot has ended.
            AgentEvent::Standby(StandbyEvent::Boot(booting)) => {
                log_line(format_args!("booting {booting}"));
                send_down_report(&mut beacon, DownReport::Shutdown);
                // Disarm the watchdogs, because nothing would feed them while the new kernel starts.
                disarm(watchdog.as_mut());
                log_line(format_args!("cannot boot {booting}: {}", kexec::execute()));
                watchdog.as_mut().map_or(Ok(()), |watchdog| watchdog.start(&notify))?;
            }
            AgentEvent::Standby(StandbyEvent::Halt(reason)) => {
                log_line(format_args!("powering off: {reason}"));
                send_down_report(&mut beacon, DownReport::Shutdown);
                disarm(watchdog.as_mut());
                log_line(format_args!("cannot power off: {}", kexec::power_off()));
                watchdog.as_mut().map_or(Ok(()), |watchdog| watchdog.start(&notify))?;
            }
        }
    }
}

fn disarm(watchdog: Option<&mut Watchdog>) {
    for line in watchdog.map(Watchdog::stop).unwrap_or_default() {
        log_line(format_args!("{line}"));
    }
}

/// Sends heartbeats on a fixed schedule, so that sending time causes no drift. Heartbeats missed during a stall are skipped, because
/// only the newest matters.
fn beat_until_event(
    beacon: &mut Beacon,
    watchdog: Option<&Watchdog>,
    interval: Duration,
    events: &Receiver<AgentEvent>,
    scans: Option<&Receiver<Hardware>>,
) -> Result<AgentEvent, Box<dyn Error>> {
    let mut due = Instant::now();
    let mut has_logged_error = false;
    loop {
        for notice in beacon.send(None) {
            log_line(format_args!("{notice}"));
        }
        let replies = beacon.receive();
        if let Some(watchdog) = watchdog {
            replies.into_iter().for_each(|(member, sent)| watchdog.record_reply(member, sent));
        }
        if let Some(line) = beacon.update_members() {
            log_line(format_args!("{line}"));
        }
        // Send the inventory after a heartbeat: members accept an inventory only for a boot that they already know.
        if let Some(hardware) = scans.and_then(|scans| scans.try_recv().ok()) {
            match beacon.send_inventory(&hardware.capabilities) {
                Ok(notices) => notices.iter().for_each(|notice| log_line(format_args!("{notice}"))),
                Err(error) if !has_logged_error => {
                    has_logged_error = true;
                    log_line(format_args!("{error}"));
                }
                Err(_) => {}
            }
        }
        due += interval;
        let now = Instant::now();
        if due < now {
            due = now;
        }
        match events.recv_timeout(due - now) {
            Ok(event) => return Ok(event),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => {
                return Err("the signal thread stopped unexpectedly; restart the agent".into());
            }
        }
    }
}

/// Starts a thread that forwards the first of these signals.
fn forward_signals(signals: SigSet, event_sender: Sender<AgentEvent>) -> io::Result<()> {
    let work = move || {
        if let Ok(signal) = signals.wait() {
            // Fails only if the main thread has ended, and with it the process.
            event_sender.send(AgentEvent::Signal(signal)).ok();
        }
    };
    std::thread::Builder::new().name("signals".into()).spawn(work)?;
    Ok(())
}

fn send_down_report(beacon: &mut Beacon, reason: DownReport) {
    for attempt in 0..DOWN_REPORTS {
        if attempt > 0 {
            std::thread::sleep(DOWN_REPORT_PAUSE);
        }
        for notice in beacon.send(Some(reason)) {
            log_line(format_args!("{notice}"));
        }
    }
}

/// Writes a line to the journal. Errors are ignored, so that logging cannot affect the heartbeats.
fn log_line(line: fmt::Arguments<'_>) {
    // Use a single write, because the kernel log makes a record of each write.
    io::stderr().write_all(format!("ha-agent: {line}\n").as_bytes()).ok();
}

fn print(text: &str) -> Result<(), Box<dyn Error>> {
    Ok(io::stdout().write_all(text.as_bytes())?)
}
