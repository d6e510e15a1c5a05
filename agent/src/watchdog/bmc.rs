//! The watchdog of the BMC in this node, through the Linux IPMI driver's device (Documentation/driver-api/ipmi.rst).
//!
//! This watchdog switches the power *off*, which members can verify, and works even if the kernel hangs. Nothing else in the BMC is changed.
//!
//! The transport is `ipmi-rs`. It matches responses to requests by number, but a late response stays in the driver's queue and is mistaken
//! for the response to the next request. So the device is reopened after any failure, which empties the queue.

use ipmi_rs::connection::{CompletionErrorCode, IpmiCommand, IpmiConnection, Message, NetFn};
use ipmi_rs::{File, Ipmi, IpmiError};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, io};
use vocabulary::Millis;

/// Response timeout. A BMC takes milliseconds; a restarting one takes a minute, and the request is retried.
const RESPONSE_MAX: Duration = Duration::from_secs(1);
/// The timer counts in tenths of a second.
const TICK_MS: u64 = 100;

/// Timer use SMS/OS: the running system (IPMI 2.0 section 27.6). "Don't log" is clear, so an expiry goes into the event log, where
/// members find why the node died. "Don't stop" is clear, so setting the timer stops it until the next reset.
const USE_OS: u8 = 4;
/// Timeout action: power down.
const ACTION_OFF: u8 = 2;
/// The bit of the timer use field that shows that the timer is running.
const RUNS: u8 = 0x40;
/// The mask for the timer use and timeout action values. The other bits are ignored.
const LOW: u8 = 0x07;
/// Delay between two reads of a timer whose running bit is clear. It is longer than two ticks.
const REREAD_AFTER: Duration = Duration::from_millis(250);
/// Completion code of a reset if the timer was never set, which means that the BMC has restarted (section 27.5).
const NEVER_SET: u8 = 0x80;

/// A BMC's watchdog that counts down.
pub(super) struct BmcWatchdog {
    path: PathBuf,
    timeout: Millis,
    /// `None` after a failure.
    open: Option<Ipmi<File>>,
}

impl BmcWatchdog {
    pub(super) fn arm(path: &Path, timeout: Millis) -> io::Result<Self> {
        let mut open = open(path)?;
        arm(&mut open, timeout)?;
        Ok(BmcWatchdog { path: path.to_owned(), timeout, open: Some(open) })
    }

    pub(super) fn timeout(&self) -> Millis {
        self.timeout
    }

    /// Restarts the countdown. Arms the timer again if the BMC has lost its settings.
    pub(super) fn feed(&mut self) -> io::Result<()> {
        let mut ipmi = self.take()?;
        feed(&mut ipmi, self.timeout)?;
        self.open = Some(ipmi);
        Ok(())
    }

    pub(super) fn disarm(mut self) -> io::Result<()> {
        disarm(&mut self.take()?)
    }

    fn take(&mut self) -> io::Result<Ipmi<File>> {
        self.open.take().map_or_else(|| open(&self.path), Ok)
    }
}

fn open(path: &Path) -> io::Result<Ipmi<File>> {
    Ok(Ipmi::new(File::new(path, RESPONSE_MAX)?))
}

/// Sets the timer, starts it, and reads it back. On a mismatch it disarms the timer, so that it does not run unfed.
fn arm<C: IpmiConnection<Error = io::Error>>(ipmi: &mut Ipmi<C>, timeout: Millis) -> io::Result<()> {
    let ticks = u16::try_from(timeout.0 / TICK_MS).unwrap_or(u16::MAX);
    send(ipmi, SetTimer { action: ACTION_OFF, ticks })?;
    send(ipmi, ResetTimer)?;
    let timer = send(ipmi, GetTimer)?;
    let is_ours = (timer.timer_use & LOW, timer.action & LOW, timer.ticks) == (USE_OS, ACTION_OFF, ticks);
    if is_ours && (timer.timer_use & RUNS != 0 || counts(ipmi, &timer)?) {
        return Ok(());
    }
    disarm(ipmi)?;
    Err(io::Error::other(format!(
        "the timer was set to power off after {ticks} ticks, but the BMC reports {timer:?}"
    )))
}

/// Whether the countdown advances. Some BMCs, such as QEMU's, do not set the running bit.
fn counts<C: IpmiConnection<Error = io::Error>>(
    ipmi: &mut Ipmi<C>,
    earlier: &TimerState,
) -> io::Result<bool> {
    std::thread::sleep(REREAD_AFTER);
    Ok(send(ipmi, GetTimer)?.left < earlier.left)
}

fn feed<C: IpmiConnection<Error = io::Error>>(ipmi: &mut Ipmi<C>, timeout: Millis) -> io::Result<()> {
    match ipmi.send_recv(ResetTimer) {
        Err(IpmiError::Failed {
            completion_code: CompletionErrorCode::CommandSpecific(NEVER_SET), ..
        }) => arm(ipmi, timeout),
        done => done.map_err(|error| failed(ResetTimer::NAME, error)),
    }
}

fn disarm<C: IpmiConnection<Error = io::Error>>(ipmi: &mut Ipmi<C>) -> io::Result<()> {
    send(ipmi, SetTimer { action: 0, ticks: 0 })
}

fn send<C: IpmiConnection<Error = io::Error>, T: NamedCommand>(
    ipmi: &mut Ipmi<C>,
    command: T,
) -> io::Result<T::Output> {
    ipmi.send_recv(command).map_err(|error| failed(T::NAME, error))
}

fn failed<E: fmt::Debug>(name: &str, error: IpmiError<io::Error, E>) -> io::Error {
    match error {
        IpmiError::Connection(error) => io::Error::new(error.kind(), format!("{name}: {error}")),
        IpmiError::Failed { completion_code, .. } => io::Error::other(format!("{name}: {completion_code:?}")),
        error @ (IpmiError::NetFnIsResponse(_)
        | IpmiError::UnexpectedResponse { .. }
        | IpmiError::Command { .. }) => io::Error::other(format!("{name}: {error:?}")),
    }
}

trait NamedCommand: IpmiCommand<Error = ShortResponse> {
    const NAME: &'static str;
}

#[derive(Debug)]
struct ShortResponse;

/// Reset Watchdog Timer (section 27.5).
struct ResetTimer;

impl From<ResetTimer> for Message {
    fn from(_: ResetTimer) -> Message {
        Message::new_request(NetFn::App, 0x22, vec![])
    }
}

impl IpmiCommand for ResetTimer {
    type Output = ();
    type Error = ShortResponse;

    fn parse_success_response(_: &[u8]) -> Result<(), ShortResponse> {
        Ok(())
    }
}

impl NamedCommand for ResetTimer {
    const NAME: &'static str = "reset the timer";
}

/// Set Watchdog Timer (section 27.6). Stops the timer, disables the pre-timeout, and clears the expiration flag.
struct SetTimer {
    action: u8,
    ticks: u16,
}

impl From<SetTimer> for Message {
    fn from(set: SetTimer) -> Message {
        let [low, high] = set.ticks.to_le_bytes();
        Message::new_request(NetFn::App, 0x24, vec![USE_OS, set.action, 0, 1 << USE_OS, low, high])
    }
}

impl IpmiCommand for SetTimer {
    type Output = ();
    type Error = ShortResponse;

    fn parse_success_response(_: &[u8]) -> Result<(), ShortResponse> {
        Ok(())
    }
}

impl NamedCommand for SetTimer {
    const NAME: &'static str = "set the timer";
}

/// Get Watchdog Timer (section 27.7).
struct GetTimer;

#[derive(Debug, PartialEq, Eq)]
struct TimerState {
    timer_use: u8,
    action: u8,
    /// The initial countdown value.
    ticks: u16,
    /// The current countdown value.
    left: u16,
}

impl From<GetTimer> for Message {
    fn from(_: GetTimer) -> Message {
        Message::new_request(NetFn::App, 0x25, vec![])
    }
}

impl IpmiCommand for GetTimer {
    type Output = TimerState;
    type Error = ShortResponse;

    fn parse_success_response(data: &[u8]) -> Result<TimerState, ShortResponse> {
        let [timer_use, actions, _pre, _expired, i0, i1, l0, l1, ..] = data else {
            return Err(ShortResponse);
        };
        let [ticks, left] = [[*i0, *i1], [*l0, *l1]].map(u16::from_le_bytes);
        Ok(TimerState { timer_use: *timer_use, action: *actions, ticks, left })
    }
}

impl NamedCommand for GetTimer {
    const NAME: &'static str = "read the timer";
}

#[cfg(test)]
mod tests {
    use super::*;
    use ipmi_rs::connection::{Request, Response};

    /// A BMC that follows the specification and records its commands.
    #[derive(Default)]
    struct FakeBmc {
        set: Option<[u8; 6]>,
        runs: bool,
        /// Accepts the start command, but does not start.
        ignores_start: bool,
        hides_running_bit: bool,
        /// How many times the timer was read since it started.
        read: u8,
        asked: Vec<u8>,
        answer: Vec<u8>,
    }

    impl IpmiConnection for FakeBmc {
        type SendError = io::Error;
        type RecvError = io::Error;
        type Error = io::Error;

        fn send(&mut self, request: &mut Request) -> io::Result<()> {
            assert_eq!(request.netfn_raw(), 6);
            self.asked.push(request.cmd());
            self.answer = match (request.cmd(), request.data(), self.set) {
                (0x22, [], None) => vec![NEVER_SET],
                (0x22, [], Some(_)) => {
                    self.runs = !self.ignores_start;
                    vec![0]
                }
                (0x24, set, _) => {
                    self.set = Some(set.try_into().unwrap());
                    self.runs = false;
                    vec![0]
                }
                (0x25, [], Some([timer_use, action, pre, _, low, high])) => {
                    let timer_use = timer_use | if self.runs && !self.hides_running_bit { RUNS } else { 0 };
                    self.read += 1;
                    let counted = if self.runs { self.read } else { 0 };
                    vec![0, timer_use, action, pre, 0, low, high, low - counted, high]
                }
                other => panic!("{other:?}"),
            };
            Ok(())
        }

        fn recv(&mut self) -> io::Result<Response> {
            let cmd = *self.asked.last().unwrap();
            Ok(Response::new(Message::new_response(NetFn::App, cmd, self.answer.clone()), 0).unwrap())
        }

        fn send_recv(&mut self, request: &mut Request) -> io::Result<Response> {
            self.send(request)?;
            self.recv()
        }
    }

    const TIMEOUT: Millis = Millis::secs(60);

    #[test]
    fn it_is_set_to_power_off_started_and_read_back() {
        let mut ipmi = Ipmi::new(FakeBmc::default());
        arm(&mut ipmi, TIMEOUT).unwrap();
        feed(&mut ipmi, TIMEOUT).unwrap();
        let bmc = ipmi.inner_mut();
        // 600 ticks are 60 s; bit 4 of the fourth byte clears the flag "SMS/OS expired".
        assert_eq!((bmc.set, bmc.runs), (Some([4, 2, 0, 0x10, 0x58, 2]), true));
        assert_eq!(bmc.asked, [0x24, 0x22, 0x25, 0x22]);
        disarm(&mut ipmi).unwrap();
        let bmc = ipmi.inner_mut();
        assert_eq!((bmc.set, bmc.runs), (Some([4, 0, 0, 0x10, 0, 0]), false));
    }

    #[test]
    fn a_bmc_that_has_started_anew_is_armed_anew() {
        let mut ipmi = Ipmi::new(FakeBmc::default());
        feed(&mut ipmi, TIMEOUT).unwrap();
        assert!(ipmi.inner_mut().runs);
        assert_eq!(ipmi.inner_mut().asked, [0x22, 0x24, 0x22, 0x25]);
    }

    #[test]
    fn a_bmc_that_only_says_so_is_not_believed() {
        let mut ipmi = Ipmi::new(FakeBmc { ignores_start: true, ..FakeBmc::default() });
        let error = arm(&mut ipmi, TIMEOUT).unwrap_err().to_string();
        assert!(
            error.contains("the BMC reports TimerState { timer_use: 4, action: 2, ticks: 600, left: 600 }"),
            "{error}"
        );
        assert_eq!(ipmi.inner_mut().set, Some([4, 0, 0, 0x10, 0, 0]), "it may count all the same");
    }

    #[test]
    fn a_bmc_that_is_seen_to_count_is_believed() {
        let mut ipmi = Ipmi::new(FakeBmc { hides_running_bit: true, ..FakeBmc::default() });
        arm(&mut ipmi, TIMEOUT).unwrap();
        assert_eq!(ipmi.inner_mut().asked, [0x24, 0x22, 0x25, 0x25]);
    }

    #[test]
    fn no_device_is_an_error() {
        assert!(BmcWatchdog::arm(Path::new("/nowhere"), TIMEOUT).is_err());
    }
}
