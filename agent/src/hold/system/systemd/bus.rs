//! The process's one connection to systemd. A thread receives the replies and signals, and connects again when systemd has re-executed.
//!
//! systemd sends its signals to every peer of the private socket, without a subscription. They are handled in order with the replies:
//! when a call returns, all signals that systemd sent before its reply are known.

use super::stop_log::{self, EndedJob};
use super::wire::{self, Body, Incoming, MANAGER_PATH};
use super::{ANSWER_MAX, JobResult, SystemdError, lock};
use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::io::{self, BufReader, ErrorKind, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::sync::{Condvar, Mutex, MutexGuard, Once, OnceLock, PoisonError};
use std::time::{Duration, Instant};
use zbus::Message;
use zbus::{DynamicType, OwnedObjectPath};

const SOCKET: &str = "/run/systemd/private";
pub(super) const MANAGER: &str = "org.freedesktop.systemd1.Manager";

const RECONNECT_PAUSE: Duration = Duration::from_millis(50);
/// Requests without a reply. Higher: they fill the socket of a stalled systemd, and sending blocks.
const UNANSWERED_MAX: usize = 64;
/// Finished jobs that are remembered. If more finish between two readings, all units are read again.
const FINISHED_MAX: usize = 1024;

static BUS: Mutex<Bus> = Mutex::new(Bus {
    link: Link::Connecting,
    requests: BTreeMap::new(),
    progress: Progress { generation: 0, jobs_finished: 0 },
    finished: VecDeque::new(),
});
static CHANGED: Condvar = Condvar::new();
static ON_SHUTDOWN: OnceLock<Box<dyn Fn() + Send + Sync>> = OnceLock::new();

struct Bus {
    link: Link,
    /// By serial number.
    requests: BTreeMap<u32, Request>,
    progress: Progress,
    /// The newest is last.
    finished: VecDeque<FinishedJob>,
}

enum Link {
    Connecting,
    Open(UnixStream),
    Failed(io::Error),
}

enum Request {
    Waiting,
    /// The caller has timed out.
    Abandoned,
    Answered(Body),
    Refused(Body),
}

/// How far the signals have been followed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Progress {
    pub(super) generation: u64,
    pub(super) jobs_finished: usize,
}

struct FinishedJob {
    path: OwnedObjectPath,
    unit: String,
    result: JobResult,
}

/// Rises with each reload and each lost connection. What was learned in another generation may be wrong.
pub(crate) fn generation() -> u64 {
    progress().generation
}

/// Calls `notify` when a shutdown of the node begins. Only the process's first call counts.
pub(crate) fn on_shutdown(notify: impl Fn() + Send + Sync + 'static) {
    ON_SHUTDOWN.get_or_init(|| Box::new(notify));
}

/// Fails at once while systemd owes the answer to a request that has timed out.
pub(crate) fn expect_responsive() -> Result<(), SystemdError> {
    let is_stalled = lock(&BUS).requests.values().any(|it| matches!(it, Request::Abandoned));
    if is_stalled { Err(SystemdError::NoAnswer { waited: ANSWER_MAX }) } else { Ok(()) }
}

pub(super) fn progress() -> Progress {
    lock(&BUS).progress
}

/// The units whose jobs have finished since `earlier`. `None` if some may have been missed.
pub(super) fn units_changed_since(earlier: Progress) -> (Progress, Option<Vec<String>>) {
    let bus = lock(&BUS);
    let count = bus.progress.jobs_finished - earlier.jobs_finished;
    let is_complete = bus.progress.generation == earlier.generation && count <= bus.finished.len();
    let units = bus.finished.iter().rev().take(count).map(|job| job.unit.clone());
    (bus.progress, is_complete.then(|| units.collect()))
}

/// Waits for the job's result. `None` at the deadline, and when `generation` has ended.
pub(super) fn job_result(job: &OwnedObjectPath, generation: u64, deadline: Instant) -> Option<JobResult> {
    let result = |bus: &Bus| bus.finished.iter().rfind(|it| it.path == *job).map(|it| it.result.clone());
    result(&wait_until(deadline, |bus| bus.progress.generation != generation || result(bus).is_some()))
}

pub(super) fn call_manager(
    method: &'static str,
    arguments: &(impl serde::Serialize + DynamicType),
    limit: Duration,
) -> Result<Body, SystemdError> {
    call(MANAGER_PATH, MANAGER, method, arguments, limit)
}

/// Calls a method. If the connection is lost meanwhile, the call is repeated on the next one.
pub(super) fn call(
    path: &str,
    interface: &str,
    method: &'static str,
    arguments: &(impl serde::Serialize + DynamicType),
    limit: Duration,
) -> Result<Body, SystemdError> {
    static RECEIVER: Once = Once::new();
    RECEIVER.call_once(|| crate::hold::spawn("systemd", stay_connected));

    let message = Message::method_call(path, method)
        .interface(interface)
        .build(arguments)
        .map_err(|error| SystemdError::malformed(method, &error))?;
    let serial = message.primary_header().serial_num().get();
    let deadline = Instant::now() + limit;

    while send(serial, &message, deadline)? {
        let mut bus =
            wait_until(deadline, |bus| !matches!(bus.requests.get(&serial), Some(Request::Waiting)));
        match bus.requests.remove(&serial) {
            Some(Request::Answered(body)) => return Ok(body),
            Some(Request::Refused(body)) => {
                let reason = body.decode::<String>(method)?.trim_end_matches('.').to_owned();
                return Err(SystemdError::Refused { request: method, reason });
            }
            Some(Request::Waiting | Request::Abandoned) => {
                bus.requests.insert(serial, Request::Abandoned);
                break;
            }
            // The connection was lost.
            None => {}
        }
    }
    Err(SystemdError::NoAnswer { waited: limit })
}

/// Returns false if the deadline came first.
fn send(serial: u32, message: &Message, deadline: Instant) -> Result<bool, SystemdError> {
    let mut bus = wait_until(deadline, |bus| match &bus.link {
        Link::Connecting => false,
        Link::Open(_) => bus.requests.len() < UNANSWERED_MAX,
        Link::Failed(error) => error.kind() == ErrorKind::PermissionDenied,
    });
    match &mut bus.link {
        Link::Failed(error) => Err(SystemdError::Unreachable { reason: format!("{SOCKET}: {error}") }),
        Link::Open(stream) if Instant::now() < deadline => {
            if stream.write_all(message.data()).is_err() {
                // Part of the message may be out. The receiver sees the end of the stream, and connects again.
                stream.shutdown(Shutdown::Both).ok();
            }
            bus.requests.insert(serial, Request::Waiting);
            Ok(true)
        }
        Link::Open(_) | Link::Connecting => Ok(false),
    }
}

fn wait_until(deadline: Instant, is_over: impl Fn(&Bus) -> bool) -> MutexGuard<'static, Bus> {
    let limit = deadline.saturating_duration_since(Instant::now());
    let waited = CHANGED.wait_timeout_while(lock(&BUS), limit, |bus| !is_over(bus));
    waited.unwrap_or_else(PoisonError::into_inner).0
}

fn change(change: impl FnOnce(&mut Bus)) {
    change(&mut lock(&BUS));
    CHANGED.notify_all();
}

fn stay_connected() {
    loop {
        let Err(error) = connect_and_receive();
        change(|bus| {
            bus.link = Link::Failed(error);
            bus.progress.generation += 1;
            bus.requests.retain(|_, it| matches!(it, Request::Answered(_) | Request::Refused(_)));
        });
        std::thread::sleep(RECONNECT_PAUSE);
    }
}

fn connect_and_receive() -> io::Result<Infallible> {
    let sender = UnixStream::connect(SOCKET)?;
    sender.set_write_timeout(Some(ANSWER_MAX))?;
    change(|bus| bus.link = Link::Connecting);

    let mut receiver = BufReader::new(sender.try_clone()?);
    wire::handshake(&mut receiver)?;
    change(|bus| bus.link = Link::Open(sender));

    loop {
        match wire::receive(&mut receiver)? {
            Incoming::Reply { serial, body } => change(|bus| bus.answer(serial, Request::Answered(body))),
            Incoming::Error { serial, body } => change(|bus| bus.answer(serial, Request::Refused(body))),
            Incoming::Signal { name, path, body } => {
                handle_signal(&name, path, body).map_err(io::Error::other)?;
            }
            Incoming::Other => {}
        }
    }
}

fn handle_signal(name: &str, object: String, body: Body) -> Result<(), SystemdError> {
    match name {
        "PropertiesChanged" => stop_log::note_change(object, body),
        "JobNew" => {
            let (id, _path, unit): (u32, OwnedObjectPath, String) = body.decode("JobNew")?;
            stop_log::note_new_job(id);

            if unit == "shutdown.target"
                && let Some(notify) = ON_SHUTDOWN.get()
            {
                notify();
            }
        }
        "JobRemoved" => {
            let (id, path, unit, result): (u32, _, String, String) = body.decode("JobRemoved")?;
            let result = JobResult::parse(result);
            let follows_cancellation = lock(&BUS).was_last_job_cancelled(&unit);
            stop_log::note_ended_job(&EndedJob { id, unit: &unit, result: &result, follows_cancellation });
            change(|bus| bus.finish(FinishedJob { path, unit, result }));
        }
        // The signal is sent again, with `false`, after the reload. systemd answers nothing in between.
        "Reloading" if body.decode::<bool>("Reloading")? => change(|bus| bus.progress.generation += 1),
        _ => {}
    }
    Ok(())
}

impl Bus {
    fn answer(&mut self, serial: u32, answer: Request) {
        if matches!(self.requests.remove(&serial), Some(Request::Waiting)) {
            self.requests.insert(serial, answer);
        }
    }

    fn was_last_job_cancelled(&self, unit: &str) -> bool {
        self.finished
            .iter()
            .rfind(|job| job.unit == unit)
            .is_some_and(|job| job.result == JobResult::Canceled)
    }

    fn finish(&mut self, job: FinishedJob) {
        if self.finished.len() == FINISHED_MAX {
            self.finished.pop_front();
        }
        self.finished.push_back(job);
        self.progress.jobs_finished += 1;
    }
}
