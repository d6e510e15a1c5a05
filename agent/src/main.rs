//! The agent's process: reads its arguments, paces the heartbeats, says farewell.
//!
//! Why it exists: a small static binary that a node can run with nothing else installed.
//! What it never does: `join`, `hold` and `disk` aside, it does not fork, obey anybody but its signals and its boot service, or write anything but
//! lines on its standard error, and food for its watchdogs.

use ha_agent::ask::{Ask, DiskVerb, HELP};
use ha_agent::beacon::Beacon;
use ha_agent::config::{Config, EpochSource};
use ha_agent::disk::{enable, guard::Guard, settings, start};
use ha_agent::hardware::Hardware;
use ha_agent::standby::{self, News, Standby};
use ha_agent::watchdog::{self, Watchdog};
use ha_agent::watched::Watched;
use ha_agent::wire::NodeTag;
use ha_agent::{hold, kexec};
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
use vocabulary::{Epoch, LastGasp};

/// A farewell is sent this often, for there is no second chance and a datagram may be lost.
const GASPS: u32 = 3;
/// Between the farewells: more than the gap of one lost burst frame, less than anyone waits for.
const GASP_PAUSE: Duration = Duration::from_millis(20);

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let done = match Ask::parse(&arguments) {
        Ok(Ask::Help) => print(HELP),
        Ok(Ask::Version) => print(concat!("ha-agent ", env!("CARGO_PKG_VERSION"), "\n")),
        Ok(Ask::Join(install)) => install.run(&mut io::stdout()).map_err(Into::into),
        Ok(Ask::Run(file)) => run(&file),
        Ok(Ask::Hold(file)) => read(&file).and_then(|config| match hold::run(&file, config)? {}),
        Ok(Ask::Spare(file)) => spare(&file),
        Ok(Ask::Gasp(why, file)) => read(&file).and_then(|config| {
            farewell(&mut Beacon::new(config)?, why);
            Ok(())
        }),
        Ok(Ask::Check(file)) => check(&file),
        Ok(Ask::Inventory) => print(&Hardware::look(Path::new("/"), ARCH).to_document()),
        Ok(Ask::Disk(verb, file)) => disk(&verb, &file),
        Err(wrong) => {
            say(format_args!("{wrong}\n\n{HELP}"));
            return ExitCode::from(2);
        }
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let source = error.source().map(|source| format!(": {source}")).unwrap_or_default();
            say(format_args!("{error}{source}"));
            ExitCode::FAILURE
        }
    }
}

fn read(file: &Path) -> Result<Config, Box<dyn Error>> {
    let config = Config::read(file)?;
    if let Some(warning) = ha_agent::key::exposure(&config.key_file) {
        // The service's own user must be able to read the configuration.
        let inline =
            if config.key_file == file { ", or under systemd move the key to a key_file" } else { "" };
        say(format_args!("warning: {warning}{inline}"));
    }
    Ok(config)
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

/// What ends the even beat.
enum Event {
    Signal(Signal),
    Standby(News),
    Watchdog(String),
}

fn run(file: &Path) -> Result<(), Box<dyn Error>> {
    let signals = block()?;
    let (pass_on, events) = mpsc::channel();
    pass_on_signals(signals, pass_on.clone())?;
    live(read(file)?, &events, pass_on, drop)
}

fn disk(verb: &DiskVerb, file: &Path) -> Result<(), Box<dyn Error>> {
    match verb {
        DiskVerb::Enable { is_dry_run } => Ok(enable::enable(file, *is_dry_run, &mut io::stdout())?),
        DiskVerb::Disable => Ok(enable::disable(&mut io::stdout())?),
        DiskVerb::VoidCopy => Ok(enable::void_copy(&mut io::stdout())?),
        DiskVerb::Config => print(&settings::self_contained(file)?),
        DiskVerb::Identify => {
            start::identify()?.map_or(Ok(()), |words| print(&format!("spare {}\n", words.join(" "))))
        }
        DiskVerb::Start => Ok(start::start()?),
        DiskVerb::Guard => guard(),
        DiskVerb::Unguarded => Ok(enable::unguarded(file)?),
    }
}

/// Guards the local disk, and sends the node's heartbeats: the system's own agent would stand still with that disk.
fn guard() -> Result<(), Box<dyn Error>> {
    let signals = block()?;
    let settled = start::settle()?;
    let guard = Guard::assemble(&settled)?;
    let config = Config { epoch: EpochSource::Fixed(guard.epoch()), ..settled.config };
    let ((pass_on, events), (hand_over, watched)) = (mpsc::channel(), mpsc::channel::<Arc<Watched>>());
    pass_on_signals(signals, pass_on.clone())?;
    let beat = move || {
        if let Err(error) = live(config, &events, pass_on, |watched| drop(hand_over.send(watched))) {
            say(format_args!("heartbeats have stopped: {error}"));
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
    let signals = block()?;
    let mut config = read(file)?;
    if config.boot_services.is_empty() {
        let file = file.display();
        return Err(format!(
            "{file}: a hot spare needs the members' boot services; add boot_services = [...]"
        )
        .into());
    }
    config.epoch = EpochSource::Fixed(Epoch::STANDBY);
    let (pass_on, events) = mpsc::channel();
    pass_on_signals(signals, pass_on.clone())?;
    let told = pass_on.clone();
    let tell = move |news| told.send(Event::Standby(news)).is_ok();
    Standby::start(config.boot_services.clone(), config.node.clone(), file.to_owned(), tell)?;
    live(config, &events, pass_on, drop)
}

/// Blocks the signals before the first thread starts, so that all threads leave them to the one that waits for them.
fn block() -> Result<SigSet, Box<dyn Error>> {
    let signals = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP]);
    signals.thread_block()?;
    Ok(signals)
}

/// Beats until something ends it. What the watchdogs say goes through `pass_on`, so that they never wait for a line to be
/// taken.
fn live(
    config: Config,
    events: &Receiver<Event>,
    pass_on: Sender<Event>,
    begun: impl FnOnce(Arc<Watched>),
) -> Result<(), Box<dyn Error>> {
    let interval = Duration::from_millis(config.interval.0);
    say(format_args!("node {} {}: a heartbeat every {}", config.node, config.boot, config.interval));
    let looks = if config.inventory { Some(Hardware::keep_looking(ARCH)?) } else { None };
    let watchdog = config.watchdog.clone();
    let mut beacon = Beacon::new(config)?;
    begun(beacon.watched());
    let mut watchdog = watchdog.map(|config| Watchdog::new(config, beacon.watched()));
    // Fails only if this thread has ended, and with it the process.
    let tell = move |line| drop(pass_on.send(Event::Watchdog(line)));
    watchdog.as_mut().map_or(Ok(()), |watchdog| watchdog.start(&tell))?;
    loop {
        match beat_until_event(&mut beacon, watchdog.as_ref(), interval, events, looks.as_ref())? {
            Event::Signal(signal @ Signal::SIGHUP) => {
                let_go(watchdog.as_mut());
                say(format_args!("{signal}: exiting without a shutdown notice"));
                return Ok(());
            }
            Event::Signal(signal) => {
                farewell(&mut beacon, LastGasp::Shutdown);
                let_go(watchdog.as_mut());
                say(format_args!("{signal}: sent a shutdown notice, exiting"));
                return Ok(());
            }
            Event::Watchdog(what) | Event::Standby(News::Said(what)) => say(format_args!("{what}")),
            // Members take a new life of a node only after the old one has ended.
            Event::Standby(News::GoOn(booting)) => {
                say(format_args!("booting {booting}"));
                farewell(&mut beacon, LastGasp::Shutdown);
                // Nobody would feed them while the other kernel starts.
                let_go(watchdog.as_mut());
                say(format_args!("cannot boot {booting}: {}", kexec::go()));
                watchdog.as_mut().map_or(Ok(()), |watchdog| watchdog.start(&tell))?;
            }
            Event::Standby(News::Halt(why)) => {
                say(format_args!("powering off: {why}"));
                farewell(&mut beacon, LastGasp::Shutdown);
                let_go(watchdog.as_mut());
                say(format_args!("cannot power off: {}", kexec::power_off()));
                watchdog.as_mut().map_or(Ok(()), |watchdog| watchdog.start(&tell))?;
            }
        }
    }
}

fn let_go(watchdog: Option<&mut Watchdog>) {
    for line in watchdog.map(Watchdog::stop).unwrap_or_default() {
        say(format_args!("{line}"));
    }
}

/// Keeps the beat on a grid, so that the time of sending adds up to nothing; beats that a stall has made late are
/// left out, for only the newest says anything.
fn beat_until_event(
    beacon: &mut Beacon,
    watchdog: Option<&Watchdog>,
    interval: Duration,
    events: &Receiver<Event>,
    looks: Option<&Receiver<Hardware>>,
) -> Result<Event, Box<dyn Error>> {
    let mut due = Instant::now();
    let mut untold = false;
    loop {
        for notice in beacon.send(None) {
            say(format_args!("{notice}"));
        }
        let answers = beacon.hear();
        if let Some(watchdog) = watchdog {
            answers.into_iter().for_each(|(member, sent)| watchdog.heard(member, sent));
        }
        if let Some(line) = beacon.learn() {
            say(format_args!("{line}"));
        }
        // After a heartbeat: members believe only a life that they hear.
        if let Some(hardware) = looks.and_then(|looks| looks.try_recv().ok()) {
            match beacon.tell(&hardware.capabilities) {
                Ok(notices) => notices.iter().for_each(|notice| say(format_args!("{notice}"))),
                Err(error) if !untold => {
                    untold = true;
                    say(format_args!("{error}"));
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

/// Starts a thread that passes on the first of the signals.
fn pass_on_signals(signals: SigSet, pass_on: Sender<Event>) -> io::Result<()> {
    let work = move || {
        if let Ok(signal) = signals.wait() {
            // Fails only if the main thread has ended, and with it the process.
            pass_on.send(Event::Signal(signal)).ok();
        }
    };
    std::thread::Builder::new().name("signals".into()).spawn(work)?;
    Ok(())
}

fn farewell(beacon: &mut Beacon, why: LastGasp) {
    for gasp in 0..GASPS {
        if gasp > 0 {
            std::thread::sleep(GASP_PAUSE);
        }
        for notice in beacon.send(Some(why)) {
            say(format_args!("{notice}"));
        }
    }
}

/// A line for the journal. If nobody takes it, heartbeats matter more.
fn say(line: fmt::Arguments<'_>) {
    // In one piece, for the kernel's log makes a record of each.
    io::stderr().write_all(format!("ha-agent: {line}\n").as_bytes()).ok();
}

fn print(text: &str) -> Result<(), Box<dyn Error>> {
    Ok(io::stdout().write_all(text.as_bytes())?)
}
