//! One BMC: its settings, its request queue, and its warm (kept open) session.
//!
//! Why it exists: on the fence path a command must cost one round trip, so a session is opened once, kept alive and replaced when it is
//! lost. Requests are sent one at a time, which is all that most BMCs support.
//! What it never does: change the configured cipher suite, show the password, or send a state-changing command without checking the
//! permit right before the write.

mod access;
mod boot;
mod description;
mod discovery;
mod health;
mod idle;

pub(super) use discovery::learn;
pub(super) use idle::keep_alive;

use super::codec::{self, LanMessage};
use super::commands::{
    ChassisControl, GetChassisStatus, GetSelRecord, GetWatchdog, ReadCommand, SelRecord, WriteCommand,
};
use super::crypto::{Key, SECRET_MAX, Suite, USER_MAX, UserName};
use super::diagnosis::{self, DiagnosisLines, GAP_MAX, RECORDS_MAX};
use super::listen;
use super::live::{LiveSession, SessionError};
use super::open::{self, Login};
use super::port::Port;
use super::session::IpmiResponse;
use super::sol::ActivateSol;
use crate::backoff::{Backoff, Urgency};
use crate::check::DeviceAccess;
use crate::console::Console;
use crate::fence::millis;
use crate::health::{HealthReading, HealthWatch, Summary};
use crate::power::{Confidence, DriverError, PowerCommand, PowerDriver, PowerStatus, require_response};
use crate::transcript::{Messages, Transcript};
use discovery::SensorCache;
use health::FineSensors;
use ipmi_rs_core::app::GetDeviceId;
use ipmi_rs_core::connection::{CompletionErrorCode, IpmiCommand, Message};
use ipmi_rs_core::storage::sel::GetSelInfo;
use parking_lot::Mutex;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use std::{fmt, io};
use tokio::sync::Mutex as Queue;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use transport::resolver;
use vocabulary::{BootDevice, Identity, Millis, Permit};

/// Timeout for a power reading outside a fence. A log-in and the reading take six exchanges, of over a second each on a loaded BMC. The
/// timeout stays below the ten seconds between two polls.
const LOOK_MAX: Duration = Duration::from_secs(8);
/// Timeout for a command: up to three exchanges, queued behind one exchange of a poll. Higher: if a BMC executes the command without
/// replying, its power state is read later.
const ACT_MAX: Duration = Duration::from_secs(5);
/// How long a warm session may be silent before a new one is opened: enough for three transmissions. A request is delayed this long if the
/// BMC has dropped our session.
const SESSION_TIMEOUT: Duration = Duration::from_secs(1);
/// For slow BMCs, a warm session may be silent for this many times the response time.
const SESSION_TIMEOUT_FACTOR: u32 = 4;
/// Pause before a BMC that lost a half-open session is tried again.
const RESTART_PAUSE: Duration = Duration::from_millis(50);
/// Console lines included in a diagnosis.
const CONSOLE_LINES_MAX: usize = 15;
/// The completion code with which some BMCs refuse to power off a node that is off (IPMI 2.0 table 5-2).
const NOT_IN_THIS_STATE: u8 = 0xd5;
/// As a next-record id, marks the end of the log. In a request, selects the newest record (IPMI 2.0 §31.5).
const SEL_END: u16 = 0xffff;

/// Address and credentials of one BMC.
#[derive(Clone, Debug)]
pub struct Settings {
    address: String,
    login: Login,
    /// The boot device to set at each power-on.
    boot_device: Option<BootDevice>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadSettings {
    #[error("user: a BMC user name has at most {USER_MAX} bytes")]
    User,
    #[error("password: a BMC password has at most {SECRET_MAX} bytes")]
    Password,
    #[error("cipher_suite: {0} is not supported; use 17, or 3 for a BMC that lacks 17")]
    CipherSuite(u8),
    #[error("address: use host:port; the usual port is 623")]
    Address,
}

impl Settings {
    /// `address` is `host:port` or `host`.
    ///
    /// # Errors
    /// [`BadSettings`] naming the field.
    pub fn new(
        address: &str,
        user: &str,
        password: &[u8],
        cipher_suite: u8,
    ) -> Result<Settings, BadSettings> {
        if address.is_empty() || address.starts_with(':') {
            return Err(BadSettings::Address);
        }
        let login = Login {
            user: UserName::new(user.as_bytes()).ok_or(BadSettings::User)?,
            password: Key::from_secret(password).ok_or(BadSettings::Password)?,
            suite: Suite::from_number(cipher_suite).ok_or(BadSettings::CipherSuite(cipher_suite))?,
        };
        Ok(Settings { address: address.to_owned(), login, boot_device: None })
    }

    /// Sets the boot device for each power-on; `None` keeps the firmware's boot order.
    pub fn with_boot_device(self, boot_device: Option<BootDevice>) -> Settings {
        Settings { boot_device, ..self }
    }
}

/// One BMC. Cheap to clone; all clones share one session and one queue.
#[derive(Clone)]
pub struct Bmc(Arc<BmcInner>);

/// What the clones of one [`Bmc`] share.
pub(super) struct BmcInner {
    settings: Settings,
    backoff: Backoff,
    port: Arc<Port>,
    /// Whoever holds this lock may send. The lock is fair (FIFO).
    session: Queue<Option<LiveSession>>,
    /// The sensors that a diagnosis reads; `None`: not known yet.
    sensors: Mutex<Option<SensorCache>>,
    fine_sensors: Mutex<Option<FineSensors>>,
    health: HealthWatch,
    transcript: Transcript,
    /// The console output that this member has received. Most BMCs never need it.
    console: LazyLock<Arc<Console>>,
    /// The task that reads the console, while enabled.
    listening: Mutex<JoinSet<()>>,
}

impl fmt::Debug for Bmc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Bmc({})", self.0.settings.address)
    }
}

impl Bmc {
    /// Creates a handle. Nothing is sent until the first request.
    pub fn new(settings: Settings, port: &Arc<Port>) -> Bmc {
        let shared = Arc::new(BmcInner {
            settings,
            backoff: Backoff::default(),
            port: Arc::clone(port),
            session: Queue::new(None),
            sensors: Mutex::default(),
            fine_sensors: Mutex::default(),
            health: HealthWatch::default(),
            transcript: Transcript::default(),
            console: LazyLock::default(),
            listening: Mutex::default(),
        });
        port.register(Arc::downgrade(&shared));
        Bmc(shared)
    }

    /// Sends a read-only command.
    ///
    /// # Errors
    /// [`DriverError`]; at the latest at the deadline.
    pub async fn query<C: ReadCommand>(&self, command: C, deadline: Instant) -> Result<C::Output, DriverError>
    where
        C::Error: fmt::Debug,
    {
        let reply = self.0.run(&command.into(), None, true, deadline).await?;
        reply.read::<C>(&self.0.settings.address)
    }

    /// Sends a state-changing command, checking the permit before each write. `Ok` means that the BMC accepted it.
    ///
    /// # Errors
    /// [`DriverError`]; at the latest at the deadline.
    pub async fn execute<C: WriteCommand>(
        &self,
        command: C,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<C::Output, DriverError>
    where
        C::Error: fmt::Debug,
    {
        let repeatable = command.repeatable();
        let reply = self.0.run(&command.into(), Some(permit), repeatable, deadline).await?;
        reply.read::<C>(&self.0.settings.address)
    }

    /// Chassis status, the newest records of the event log, and the sensors.
    async fn read_diagnosis(&self, lines: &mut DiagnosisLines, deadline: Instant) -> Result<(), DriverError> {
        match require_response(self.query(GetChassisStatus, deadline).await)? {
            Ok(status) => {
                lines.add(diagnosis::chassis_now(&status));
                lines.add(diagnosis::chassis_before(&status));
            }
            Err(reason) => lines.add(format_args!("chassis: {reason}")),
        }
        let wanted = match require_response(self.query(GetSelInfo, deadline).await)? {
            Ok(log) => {
                lines.add(diagnosis::log_size(&log));
                usize::from(log.entries).min(RECORDS_MAX)
            }
            Err(reason) => {
                lines.add(format_args!("event log: {reason}"));
                0
            }
        };
        let found = if wanted == 0 { 0 } else { self.newest_events(lines, wanted, deadline).await? };
        if found < wanted {
            lines.add(format_args!("event log: only {found} of its newest {wanted} records were found"));
        }
        self.read_sensors(lines, deadline).await
    }

    /// Adds up to `wanted` records, newest first, and returns how many were found.
    async fn newest_events(
        &self,
        lines: &mut DiagnosisLines,
        wanted: usize,
        deadline: Instant,
    ) -> Result<usize, DriverError> {
        let Ok(newest) = require_response(self.query(GetSelRecord { id: SEL_END }, deadline).await)? else {
            return Ok(0);
        };
        lines.add(diagnosis::event(&newest));
        let (mut id, mut step) = (newest.id(), 1);
        for found in 1..wanted {
            let Some(record) = self.record_before(id, step, deadline).await? else { return Ok(found) };
            lines.add(diagnosis::event(&record));
            (id, step) = (record.id(), id - record.id());
        }
        Ok(wanted)
    }

    /// Finds the record before `id`. The log is linked forward only, so this tries decreasing ids. The first try is `id - step`, where
    /// `step` is the distance between the last two records found; that record is accepted only if it links to `id`.
    async fn record_before(
        &self,
        id: u16,
        step: u16,
        deadline: Instant,
    ) -> Result<Option<SelRecord>, DriverError> {
        let leap = (step > 1).then_some((step, true));
        let walk = (1..=GAP_MAX).map(|distance| (distance, false));
        for (distance, leaps) in leap.into_iter().chain(walk) {
            // Skip id 0, which selects the oldest record.
            let Some(tried @ 1..) = id.checked_sub(distance) else { continue };
            match require_response(self.query(GetSelRecord { id: tried }, deadline).await)? {
                Ok(record) if record.id() == tried && (!leaps || record.next == id) => {
                    return Ok(Some(record));
                }
                // Ignore a record other than the requested one, which could cause a loop.
                Ok(_) => {}
                Err(reason) => tracing::debug!(why = %reason, tried, "no such record"),
            }
        }
        Ok(None)
    }

    pub(crate) fn transcript(&self) -> &Transcript {
        &self.0.transcript
    }

    /// Ends the session, if there is one, so that the BMC frees its slot. The next request opens another.
    pub async fn close(&self) {
        *self.0.session.lock().await = None;
    }
}

impl PowerDriver for Bmc {
    async fn look(&self, deadline: Instant) -> Result<PowerStatus, DriverError> {
        let reply = self.0.run(&GetChassisStatus.into(), None, true, deadline).await?;
        let status = reply.read::<GetChassisStatus>(&self.0.settings.address)?;
        self.0
            .health
            .note_summary(Some(Summary { power: status.power, health: health::of_chassis(&status) }));

        Ok(PowerStatus { power: status.power, identity: reply.identity, confidence: Confidence::Stable })
    }

    fn look_max(&self) -> Duration {
        LOOK_MAX
    }

    fn act_max(&self) -> Duration {
        ACT_MAX
    }

    async fn act(
        &self,
        act: PowerCommand,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), DriverError> {
        let control = match act {
            PowerCommand::On => ChassisControl::On,
            PowerCommand::Off => ChassisControl::Off,
            PowerCommand::SoftOff => ChassisControl::Soft,
            PowerCommand::Interrupt => ChassisControl::Diagnostic,
        };
        if let (PowerCommand::On, Some(device)) = (act, self.0.settings.boot_device) {
            self.set_boot(device, permit, deadline).await.map_err(DriverError::before_power)?;
        }

        let repeatable = control.repeatable();
        let reply = self.0.run(&control.into(), Some(permit), repeatable, deadline).await?;
        let is_of_state = reply.response.completion == NOT_IN_THIS_STATE;

        let accepted = reply.read::<ChassisControl>(&self.0.settings.address);
        accepted.map_err(|error| if is_of_state { DriverError::WrongState(error.into()) } else { error })
    }

    async fn diagnose(&self, deadline: Instant) -> Result<Vec<String>, DriverError> {
        self.0.health.interrupt();

        let mut lines = DiagnosisLines::default();
        let read = self.read_diagnosis(&mut lines, deadline).await;
        // If the BMC failed together with its node, the console buffer is all that is left.
        let console_lines = self.0.console.last_lines(CONSOLE_LINES_MAX);
        match read {
            Err(error) if lines.is_empty() && console_lines.is_empty() => return Err(error),
            Err(error) => lines.add(format_args!("incomplete: {error}")),
            Ok(()) => {}
        }
        if !console_lines.is_empty() {
            lines.add(format_args!("console, {}, last lines:", self.0.console.connection_status()));
            console_lines.into_iter().for_each(|line| lines.add(line));
        }
        Ok(lines.into_inner())
    }

    async fn watchdog_age(&self, deadline: Instant) -> Result<Option<Millis>, DriverError> {
        Ok(self.query(GetWatchdog, deadline).await?.since_reset())
    }

    async fn access(&self, deadline: Instant) -> Result<DeviceAccess, DriverError> {
        // A second sample of the response time: the BMC may have been busy during the first.
        self.look(deadline.min(Instant::now() + LOOK_MAX)).await?;
        let mut access = self.0.access(deadline).await;
        self.check_boot(&mut access, deadline).await;
        Ok(access)
    }

    async fn health(&self, deadline: Instant) -> Option<HealthReading> {
        let Summary { power, mut health } = self.0.health.begin_reading()?;
        let is_complete = self.0.health.complete(self.add_sensor_faults(power, &mut health, deadline)).await;
        Some(HealthReading { health, is_complete })
    }

    fn interrupt_health(&self) {
        self.0.health.interrupt();
    }

    fn has_health_changed(&self) -> bool {
        self.0.health.take_outdated()
    }

    fn retry_login(&self, urgency: Urgency) {
        self.0.backoff.lift(urgency);
    }

    fn listen(&self, wanted: bool) {
        let mut listening = self.0.listening.lock();
        match (wanted, listening.is_empty()) {
            (true, true) => {
                listening.spawn(listen::listen(Arc::downgrade(&self.0), Arc::clone(&self.0.console)));
            }
            (false, false) => {
                *listening = JoinSet::new();
                self.0.console.closed("this member has closed the session".to_owned());
            }
            (true, false) | (false, true) => {}
        }
    }

    fn console(&self) -> Option<Arc<Console>> {
        Some(Arc::clone(&self.0.console))
    }
}

struct BmcReply {
    response: IpmiResponse,
    identity: Identity,
    /// How many datagrams carried the request.
    sent: u32,
}

impl BmcReply {
    /// Parses the response as the output of command `C`.
    fn read<C: IpmiCommand>(&self, address: &str) -> Result<C::Output, DriverError>
    where
        C::Error: fmt::Debug,
    {
        let IpmiResponse { completion, data } = &self.response;
        if let Ok(code) = CompletionErrorCode::try_from(*completion) {
            let text = format!("the BMC at {address} answered {code:?} (completion code {completion:#04x})");
            // After a retransmission the completion code may refer to the second datagram, and the first may have taken effect.
            return Err(if did_nothing(*completion) && self.sent <= 1 {
                DriverError::Refused(text)
            } else {
                DriverError::Unclear(text)
            });
        }
        C::parse_success_response(data).map_err(|error| {
            DriverError::Unclear(format!("the BMC at {address} sent an invalid response: {error:?}"))
        })
    }
}

/// True for the completion codes that certainly mean "not executed" (IPMI 2.0 table 5-2): invalid command, invalid for this LUN, wrong
/// length, too long, parameter out of range, invalid field, insufficient privilege, disabled. Others, such as a timeout inside the BMC
/// or "not in this state", are inconclusive.
fn did_nothing(completion: u8) -> bool {
    matches!(completion, 0xc1 | 0xc2 | 0xc7 | 0xc8 | 0xc9 | 0xcc | 0xd4 | 0xd6)
}

impl BmcInner {
    /// Sends one request and returns its response, opening new sessions as needed.
    async fn run(
        &self,
        message: &Message,
        permit: Option<&dyn Permit>,
        repeatable: bool,
        deadline: Instant,
    ) -> Result<BmcReply, DriverError> {
        let started = Instant::now();
        let mut request = LanMessage::request(message.netfn_raw(), message.cmd(), 0, message.data().to_vec());
        let Ok(mut slot) = timeout_at(deadline, self.session.lock()).await else {
            return Err(self.unreachable("queued behind earlier requests", started));
        };
        let (mut sent, mut attempt, mut doing) = (0, 0u32, "request failed");
        loop {
            let failed = match self.session(&mut slot, attempt, deadline).await {
                Ok((live, until)) => {
                    let until = if repeatable { until } else { deadline };
                    match live.exchange(&mut request, permit, repeatable, &mut sent, until).await {
                        Ok(response) => {
                            self.transcribe(message, &response, started);
                            return Ok(BmcReply { response, identity: live.identity().clone(), sent });
                        }
                        Err(failed) => failed,
                    }
                }
                Err(failed) => failed,
            };
            let may_have_happened = sent > 0 && permit.is_some();
            match failed {
                SessionError::Fatal(error) if !may_have_happened => return Err(error),
                SessionError::Fatal(_) => return Err(self.no_answer(started)),
                // One caller's short deadline does not show that the session is lost; continued silence does.
                SessionError::NoResponse
                    if slot.as_ref().is_some_and(|live| live.silent_for() < session_timeout(live)) => {}
                // The BMC may have forgotten the session, so the next attempt opens another.
                SessionError::NoResponse => *slot = None,
                SessionError::UserIgnored => doing = "login ignored, perhaps because the user name is wrong",
                SessionError::Restart => {
                    *slot = None;
                    sleep(RESTART_PAUSE).await;
                }
            }
            if Instant::now() >= deadline || (sent > 0 && !repeatable) {
                return Err(if may_have_happened {
                    self.no_answer(started)
                } else {
                    self.unreachable(doing, started)
                });
            }
            attempt = attempt.saturating_add(1);
        }
    }

    fn transcribe(&self, request: &Message, response: &IpmiResponse, started: Instant) {
        self.transcript.add(millis(started.elapsed()), || Messages::Ipmi {
            net_fn: request.netfn_raw(),
            command: request.cmd(),
            request: request.data().to_vec(),
            completion: response.completion,
            response: response.data.clone(),
        });
    }

    fn no_answer(&self, started: Instant) -> DriverError {
        let what = format!("command to the BMC at {}", self.settings.address);
        DriverError::NoAnswer { what, waited: millis(started.elapsed()) }
    }

    fn unreachable(&self, doing: &str, started: Instant) -> DriverError {
        let (address, waited) = (&self.settings.address, millis(started.elapsed()));
        let what = format!("{doing}: no answer from the BMC at {address} in {waited}");
        DriverError::Unreachable { what, source: None }
    }

    /// Returns the session, opening one if needed, and the deadline for the BMC's response on it.
    async fn session<'a>(
        &self,
        slot: &'a mut Option<LiveSession>,
        attempt: u32,
        deadline: Instant,
    ) -> Result<(&'a mut LiveSession, Instant), SessionError> {
        if let Some(live) = slot {
            let until = deadline.min(Instant::now() + session_timeout(live));
            return Ok((live, until));
        }
        let until = deadline.min(Instant::now() + open::STEP_WAIT_MAX * attempt.saturating_add(1));
        let to = timeout_at(until, self.resolve(attempt)).await.map_err(|_| SessionError::NoResponse)??;
        let channel = self.port.channel(to).map_err(|source| self.io_failure("open a socket for", source))?;
        // Boxed, so that the future of a request on a warm session does not include the login state.
        let live = Box::pin(self.log_in(channel, attempt, deadline)).await?;
        // The BMC has just responded, so silence now more likely means slowness than a lost session.
        let until = deadline.min(Instant::now() + session_timeout(&live).max(open::STEP_WAIT_MAX));
        Ok((slot.insert(live), until))
    }

    /// Opens a separate session and activates the node's console on it.
    pub(super) async fn open_console(&self, deadline: Instant) -> Result<LiveSession, String> {
        // Open the fencing session before the console session: the BMC may have only one slot left.
        self.run(&GetDeviceId.into(), None, true, deadline)
            .await
            .map_err(|error| vocabulary::causes(&error))?;
        let to = timeout_at(deadline, self.resolve(0))
            .await
            .map_err(|_| "the address lookup timed out".to_owned())?;
        let to = to.map_err(listen::failure_message)?;
        let channel = self.port.channel(to).map_err(|error| format!("cannot open a socket: {error}"))?;
        // This is not urgent, so use the longer timeouts of a second attempt.
        let mut live = self.log_in(channel, 1, deadline).await.map_err(listen::failure_message)?;
        let message: Message = ActivateSol.into();
        let mut request = LanMessage::request(message.netfn_raw(), message.cmd(), 0, message.data().to_vec());
        let response = live
            .exchange(&mut request, None, true, &mut 0, deadline)
            .await
            .map_err(listen::failure_message)?;
        if let Some(reason) = ActivateSol::error_message(response.completion) {
            return Err(reason);
        }
        let activated = ActivateSol::parse_success_response(&response.data);
        let activated =
            activated.map_err(|error| format!("invalid response to Activate Payload: {error:?}"))?;
        // Some BMCs report a wrong or byte-swapped console port, but still use the session's port (FreeIPMI,
        // `freeipmi-bugs-issues-and-workarounds.txt`, SOL issues 3 and 12).
        let (named, ours) = (activated.port, to.port());
        if named != ours && named.swap_bytes() != ours {
            let note = format!(
                "[the BMC reports console port {named}; if no output follows, set that port to {ours}]\r\n"
            );
            self.console.add(note.as_bytes());
        }
        Ok(live)
    }

    /// Resolves the address. If there are several, each attempt uses the next one.
    async fn resolve(&self, attempt: u32) -> Result<SocketAddr, SessionError> {
        let address = &self.settings.address;
        let has_port = address.contains(':') && address.parse::<IpAddr>().is_err();
        let found = match has_port {
            true => resolver::resolve_address(address).await,
            false => resolver::resolve(address, codec::PORT).await,
        };
        let found = found.map_err(|source| self.io_failure("look up the address of", source))?;
        let turn = usize::try_from(attempt).unwrap_or(0) % found.len().max(1);
        let none = || io::Error::new(io::ErrorKind::NotFound, "the name has no address");
        found.get(turn).copied().ok_or_else(|| self.io_failure("look up the address of", none()))
    }

    fn io_failure(&self, doing: &str, source: io::Error) -> SessionError {
        let what = format!("cannot {doing} the BMC at {}", self.settings.address);
        SessionError::Fatal(DriverError::Unreachable { what, source: Some(source) })
    }
}

/// How long this session may be silent.
fn session_timeout(live: &LiveSession) -> Duration {
    SESSION_TIMEOUT.max(live.response_time() * SESSION_TIMEOUT_FACTOR)
}
