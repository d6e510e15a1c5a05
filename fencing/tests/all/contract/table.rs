//! The contract test that every driver passes: a table of devices that work, misreport, hang or refuse, and the outcome that
//! `fence`, `shut_down` and `interrupt` must return for each.
//!
//! Why it exists: a driver is correct if its outcome is correct for any device behaviour. Each driver's tests supply a [`Rig`] that
//! simulates these behaviours; the table is shared.

use fencing::{PowerCommand, PowerDriver, carry_out};
use std::future::{Future, poll_fn};
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Poll;
use std::time::Duration;
use tokio::time::Instant;
use vocabulary::{Confirmation, Identity, Outcome, Permit, Refusal, UnknownReason};

/// The default identity that the devices of a [`Rig`] report: 32 hexadecimal digits.
pub(crate) const GUID: &str = "000102030405060708090a0b0c0d0e0f";

/// How a device behaves. It is on before the command unless stated otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeviceBehavior {
    AlreadyOff,
    /// Switches off at once.
    Obeys,
    /// Switches off 200 ms after the command.
    ObeysLate,
    /// Switches off, but never answers the command.
    ObeysWithoutReply,
    /// Reads off once, then on; switches off on command.
    OffOnce,
    /// After the command it reads off, on, off, off, off, ...
    FlapsOnce,
    /// After the command it reads off, on, off, on, ... for ever.
    FlapsForever,
    /// Accepts the command and stays on.
    Ignores,
    /// Accepts the command and then stops responding.
    StopsResponding,
    /// Never responds.
    Unresponsive,
    /// Refuses the command for lack of privilege.
    Refuses,
    /// Obeys, but does not support soft-off.
    OnlyHardOff,
    OtherIdentity,
    NoIdentity,
}

pub(crate) trait Rig {
    /// Creates a device with this behaviour that reports [`GUID`]. Returns a driver for it and a function that lists the commands
    /// received so far, including repetitions.
    fn device(
        &self,
        behavior: DeviceBehavior,
    ) -> impl Future<Output = (impl PowerDriver, impl Fn() -> Vec<PowerCommand>)>;

    /// Extra time allowed for each row, for devices that are always slow.
    fn extra_time(&self) -> Duration {
        Duration::ZERO
    }

    /// True if another system owns the power state. A reading counts only once that system has been told to keep the node off.
    fn has_owner(&self) -> bool {
        false
    }

    /// True for fence agents: they report no identity, support only on and off, and do not report how far a failed command got.
    fn runs_agents(&self) -> bool {
        false
    }
}

/// A permit that passes a fixed number of checks and then reports that the lease ended.
#[derive(Debug)]
pub(crate) struct CountingPermit {
    left: AtomicU32,
}

impl CountingPermit {
    pub(crate) fn of(checks: u32) -> CountingPermit {
        CountingPermit { left: AtomicU32::new(checks) }
    }

    pub(crate) fn endless() -> CountingPermit {
        CountingPermit::of(u32::MAX)
    }
}

impl Permit for CountingPermit {
    fn check(&self) -> Result<(), Refusal> {
        let left = self.left.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1));
        left.map(|_| ()).map_err(|_| Refusal::LeaseEnded)
    }

    fn token(&self) -> vocabulary::LogIndex {
        vocabulary::LogIndex(7)
    }
}

#[derive(Clone, Copy, Debug)]
enum ExpectedOutcome {
    AlreadyOff,
    Off,
    /// Only a device with a second witness can tell that the node was on.
    OffOrAlreadyOff,
    NotSeen,
    NoAnswer,
    Unreachable,
    DeviceRefused,
    WrongIdentity,
    LeaseEnded,
    Accepted,
    NotConfigured,
}

struct ContractCase {
    act: PowerCommand,
    behavior: DeviceBehavior,
    /// How many permit checks pass before the lease ends.
    checks: u32,
    want: ExpectedOutcome,
    /// Whether the command must reach the device (true) or must not (false). No other command may reach the device, and a soft-off or an
    /// interrupt may reach it at most once.
    commanded: bool,
}

const ENDLESS: u32 = u32::MAX;
/// The number of permit checks that the algorithm makes before it calls the driver: one at the start, one before the command. A permit that
/// passes exactly this many checks fails at the driver's own check, right before the write.
const CHECKS_OF_FENCE: u32 = 2;
/// Time limit for each case. Cases with an unknown outcome use all of it.
const CASE_TIME: Duration = Duration::from_millis(1500);

const fn case(behavior: DeviceBehavior, checks: u32, want: ExpectedOutcome, commanded: bool) -> ContractCase {
    ContractCase { act: PowerCommand::Off, behavior, checks, want, commanded }
}

const fn soft(behavior: DeviceBehavior, checks: u32, want: ExpectedOutcome, commanded: bool) -> ContractCase {
    ContractCase { act: PowerCommand::SoftOff, ..case(behavior, checks, want, commanded) }
}

const fn interrupt(
    behavior: DeviceBehavior,
    checks: u32,
    want: ExpectedOutcome,
    commanded: bool,
) -> ContractCase {
    ContractCase { act: PowerCommand::Interrupt, ..case(behavior, checks, want, commanded) }
}

const TABLE: [ContractCase; 45] = [
    case(DeviceBehavior::AlreadyOff, ENDLESS, ExpectedOutcome::AlreadyOff, true),
    case(DeviceBehavior::AlreadyOff, CHECKS_OF_FENCE, ExpectedOutcome::LeaseEnded, false),
    case(DeviceBehavior::Obeys, ENDLESS, ExpectedOutcome::Off, true),
    case(DeviceBehavior::ObeysLate, ENDLESS, ExpectedOutcome::Off, true),
    case(DeviceBehavior::ObeysWithoutReply, ENDLESS, ExpectedOutcome::Off, true),
    case(DeviceBehavior::OffOnce, ENDLESS, ExpectedOutcome::OffOrAlreadyOff, true),
    case(DeviceBehavior::FlapsOnce, ENDLESS, ExpectedOutcome::Off, true),
    case(DeviceBehavior::FlapsForever, ENDLESS, ExpectedOutcome::NotSeen, true),
    case(DeviceBehavior::Ignores, ENDLESS, ExpectedOutcome::NotSeen, true),
    case(DeviceBehavior::StopsResponding, ENDLESS, ExpectedOutcome::NoAnswer, true),
    case(DeviceBehavior::Unresponsive, ENDLESS, ExpectedOutcome::Unreachable, false),
    case(DeviceBehavior::Refuses, ENDLESS, ExpectedOutcome::DeviceRefused, true),
    case(DeviceBehavior::OtherIdentity, ENDLESS, ExpectedOutcome::WrongIdentity, false),
    case(DeviceBehavior::NoIdentity, ENDLESS, ExpectedOutcome::WrongIdentity, false),
    case(DeviceBehavior::Obeys, 0, ExpectedOutcome::LeaseEnded, false),
    case(DeviceBehavior::Obeys, 1, ExpectedOutcome::LeaseEnded, false),
    case(DeviceBehavior::Obeys, CHECKS_OF_FENCE, ExpectedOutcome::LeaseEnded, false),
    case(DeviceBehavior::OnlyHardOff, ENDLESS, ExpectedOutcome::Off, true),
    soft(DeviceBehavior::AlreadyOff, ENDLESS, ExpectedOutcome::AlreadyOff, false),
    soft(DeviceBehavior::Obeys, ENDLESS, ExpectedOutcome::Off, true),
    soft(DeviceBehavior::ObeysLate, ENDLESS, ExpectedOutcome::Off, true),
    soft(DeviceBehavior::ObeysWithoutReply, ENDLESS, ExpectedOutcome::Off, true),
    soft(DeviceBehavior::OffOnce, ENDLESS, ExpectedOutcome::Off, true),
    soft(DeviceBehavior::FlapsOnce, ENDLESS, ExpectedOutcome::Off, true),
    soft(DeviceBehavior::FlapsForever, ENDLESS, ExpectedOutcome::NotSeen, true),
    soft(DeviceBehavior::Ignores, ENDLESS, ExpectedOutcome::NotSeen, true),
    soft(DeviceBehavior::StopsResponding, ENDLESS, ExpectedOutcome::NoAnswer, true),
    soft(DeviceBehavior::Unresponsive, ENDLESS, ExpectedOutcome::Unreachable, false),
    soft(DeviceBehavior::Refuses, ENDLESS, ExpectedOutcome::DeviceRefused, true),
    soft(DeviceBehavior::OnlyHardOff, ENDLESS, ExpectedOutcome::DeviceRefused, true),
    soft(DeviceBehavior::OtherIdentity, ENDLESS, ExpectedOutcome::WrongIdentity, false),
    soft(DeviceBehavior::NoIdentity, ENDLESS, ExpectedOutcome::WrongIdentity, false),
    soft(DeviceBehavior::Obeys, 0, ExpectedOutcome::LeaseEnded, false),
    soft(DeviceBehavior::Obeys, 1, ExpectedOutcome::LeaseEnded, false),
    soft(DeviceBehavior::Obeys, CHECKS_OF_FENCE, ExpectedOutcome::LeaseEnded, false),
    interrupt(DeviceBehavior::AlreadyOff, ENDLESS, ExpectedOutcome::DeviceRefused, false),
    interrupt(DeviceBehavior::Obeys, ENDLESS, ExpectedOutcome::Accepted, true),
    // An ignored interrupt counts as accepted: there is no way to observe whether it arrived.
    interrupt(DeviceBehavior::Ignores, ENDLESS, ExpectedOutcome::Accepted, true),
    interrupt(DeviceBehavior::ObeysWithoutReply, ENDLESS, ExpectedOutcome::NoAnswer, true),
    interrupt(DeviceBehavior::Unresponsive, ENDLESS, ExpectedOutcome::Unreachable, false),
    interrupt(DeviceBehavior::Refuses, ENDLESS, ExpectedOutcome::DeviceRefused, true),
    interrupt(DeviceBehavior::OtherIdentity, ENDLESS, ExpectedOutcome::WrongIdentity, false),
    interrupt(DeviceBehavior::Obeys, 0, ExpectedOutcome::LeaseEnded, false),
    interrupt(DeviceBehavior::Obeys, 1, ExpectedOutcome::LeaseEnded, false),
    interrupt(DeviceBehavior::Obeys, CHECKS_OF_FENCE, ExpectedOutcome::LeaseEnded, false),
];

/// Runs the table. All rows run concurrently, because some of them wait until their deadline.
///
/// # Errors
/// One line for each row that failed.
pub(crate) async fn check(rig: &impl Rig) -> Result<(), String> {
    let mut rows: Vec<_> = TABLE.into_iter().map(|case| Box::pin(run_case(rig, case))).collect();
    let mut failures: Vec<String> = Vec::new();
    poll_fn(|context| {
        rows.retain_mut(|row| match row.as_mut().poll(context) {
            Poll::Ready(failure) => {
                failures.extend(failure);
                false
            }
            Poll::Pending => true,
        });
        if rows.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n")) }
}

/// Runs one row and describes its failure, if any.
async fn run_case(rig: &impl Rig, case: ContractCase) -> Option<String> {
    let ContractCase { act, behavior, checks, want, commanded } =
        if rig.runs_agents() { for_agents(case)? } else { case };
    let guid = (!rig.runs_agents()).then(|| GUID.to_owned());
    let expected = Identity { guid, ..Identity::default() };
    let (driver, commands) = rig.device(behavior).await;
    let want = match (act, want) {
        (PowerCommand::Off, ExpectedOutcome::AlreadyOff) if rig.has_owner() => ExpectedOutcome::Off,
        _ => want,
    };
    let (lease, deadline) = (CountingPermit::of(checks), Instant::now() + CASE_TIME + rig.extra_time());
    let outcome = carry_out(&driver, act, &expected, &lease, deadline).await;
    let commands = commands();
    let only_this = commands.iter().all(|command| *command == act);
    let once = matches!(act, PowerCommand::SoftOff | PowerCommand::Interrupt);
    let often_enough = commanded != commands.is_empty() && (!once || commands.len() <= 1);
    let passed = fits(want, &outcome) && only_this && often_enough;
    (!passed).then(|| {
        format!(
            "{act:?}, {behavior:?}, {checks} checks: want {want:?}, got {outcome:?}, commands {commands:?}"
        )
    })
}

/// Adapts the row to fence agents; `None` if it does not apply to them.
fn for_agents(case: ContractCase) -> Option<ContractCase> {
    match (case.act, case.behavior, case.checks) {
        (_, DeviceBehavior::OtherIdentity | DeviceBehavior::NoIdentity, _) => None,
        (PowerCommand::Off, DeviceBehavior::Refuses, _) => {
            Some(ContractCase { want: ExpectedOutcome::NotSeen, ..case })
        }
        (PowerCommand::On | PowerCommand::Off, _, _) => Some(case),
        (PowerCommand::SoftOff | PowerCommand::Interrupt, DeviceBehavior::Obeys, ENDLESS) => {
            Some(ContractCase { want: ExpectedOutcome::NotConfigured, commanded: false, ..case })
        }
        (PowerCommand::SoftOff | PowerCommand::Interrupt, _, _) => None,
    }
}

fn fits(want: ExpectedOutcome, outcome: &Outcome) -> bool {
    match want {
        ExpectedOutcome::AlreadyOff => {
            matches!(outcome, Outcome::Done(Confirmation::OffTwice { already: true, .. }))
        }
        ExpectedOutcome::Off => {
            matches!(outcome, Outcome::Done(Confirmation::OffTwice { already: false, .. }))
        }
        ExpectedOutcome::OffOrAlreadyOff => matches!(outcome, Outcome::Done(Confirmation::OffTwice { .. })),
        ExpectedOutcome::NotSeen => matches!(outcome, Outcome::Unknown(UnknownReason::NotSeen { .. })),
        ExpectedOutcome::NoAnswer => matches!(outcome, Outcome::Unknown(UnknownReason::NoAnswer { .. })),
        ExpectedOutcome::Unreachable => matches!(outcome, Outcome::Refused(Refusal::Unreachable(_))),
        ExpectedOutcome::DeviceRefused => matches!(outcome, Outcome::Refused(Refusal::DeviceRefused(_))),
        ExpectedOutcome::WrongIdentity => matches!(outcome, Outcome::Refused(Refusal::WrongIdentity { .. })),
        ExpectedOutcome::LeaseEnded => matches!(outcome, Outcome::Refused(Refusal::LeaseEnded)),
        ExpectedOutcome::NotConfigured => matches!(outcome, Outcome::Refused(Refusal::NotConfigured(_))),
        ExpectedOutcome::Accepted => *outcome == Outcome::Done(Confirmation::Accepted),
    }
}
