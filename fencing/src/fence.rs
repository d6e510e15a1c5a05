//! The algorithm that proves that a node is off after a forced or graceful power-off. It has variants for a power-on and for a diagnostic
//! interrupt; an interrupt cannot be verified.
//!
//! Why it exists: "accepted" is not "off". Every driver uses this algorithm, so the proof that a node is off means the same for all drivers.
//! What it never does: trust an acknowledgement, reset or power-cycle a node, or report `Refused` once the command may have reached the
//! device.

use crate::power::{Confidence, DriverError, LOOK_PAUSE_MAX, PowerCommand, PowerDriver, PowerStatus};
use std::time::Duration;
use tokio::time::Instant;
use vocabulary::{Confirmation, Identity, Millis, Outcome, Permit, Power, Refusal, UnknownReason};

/// Powers the node off and proves it: checks the identity, sends the power-off, and requires two "off" readings, the second from a fresh
/// exchange. A node that reads off gets the command too, because the reading may be wrong or a power cycle may be under way.
///
/// `Refused` means that the power-off command certainly had no effect; `Unknown` that it may have. Ends at the
/// deadline at the latest.
pub async fn fence(
    driver: &impl PowerDriver,
    expected: &Identity,
    permit: &dyn Permit,
    deadline: Instant,
) -> Outcome {
    let first = match initial_status(driver, PowerCommand::Off, expected, permit, deadline).await {
        Ok(status) => status,
        Err(refusal) => return Outcome::Refused(refusal),
    };

    let identity = &first.identity;
    match (first.power, first.confidence) {
        (Power::Off, Confidence::Stable | Confidence::Corroborated) => {
            keep_off(driver, identity, Readings::OffFromStart, permit, deadline).await
        }
        (Power::Off, Confidence::Unconfirmed | Confidence::Contradicted) => {
            keep_off(driver, identity, Readings::NotOff, permit, deadline).await
        }
        (Power::Off, Confidence::Cached | Confidence::Revertible) | (Power::On, _) => {
            switch(driver, identity, PowerTransition::Off, permit, deadline).await
        }
    }
}

/// Fences a node that reads off. Its readings cannot show that a command has arrived, so the device must answer it.
async fn keep_off(
    driver: &impl PowerDriver,
    identity: &Identity,
    readings: Readings,
    permit: &dyn Permit,
    deadline: Instant,
) -> Outcome {
    let started = Instant::now();

    match send(driver, PowerCommand::Off, permit, deadline).await {
        Ok(()) | Err(DriverError::WrongState(_)) => {
            poll_until(driver, identity, PowerTransition::Off, readings, started, deadline).await
        }
        Err(DriverError::NoAnswer { .. }) => {
            Outcome::Unknown(UnknownReason::NoAnswer { waited: millis(started.elapsed()) })
        }
        Err(error) if error.may_have_happened() => Outcome::Unknown(UnknownReason::Failed {
            waited: millis(started.elapsed()),
            last: format!("it reads off, but the power-off was not accepted: {error}"),
        }),
        Err(error) => Outcome::Refused(error.into()),
    }
}

/// Requests a shutdown from the node's operating system, once, and verifies as [`fence`] does that the node is off. A node that is already
/// off counts as success and gets no request, because a press of the power button could switch it on.
///
/// `Refused` means that no request was sent, or that the BMC does not support it. `Unknown` at the deadline is the usual result when
/// the operating system hangs or ignores the request; the node may still power off later. The deadline must cover the whole shutdown.
pub async fn shut_down(
    driver: &impl PowerDriver,
    expected: &Identity,
    permit: &dyn Permit,
    deadline: Instant,
) -> Outcome {
    let first = match initial_status(driver, PowerCommand::SoftOff, expected, permit, deadline).await {
        Ok(status) => status,
        Err(refusal) => return Outcome::Refused(refusal),
    };
    let is_off = |it: &PowerStatus| {
        it.power == Power::Off && it.confidence >= PowerTransition::SoftOff.confidence_min()
    };
    if is_off(&first) {
        match initial_status(driver, PowerCommand::SoftOff, &first.identity, permit, deadline).await {
            Ok(second) if is_off(&second) => {
                return Outcome::Done(Confirmation::OffTwice { already: true, took: Millis(0) });
            }
            Ok(_) => {}
            Err(refusal) => return Outcome::Refused(refusal),
        }
    }
    switch(driver, &first.identity, PowerTransition::SoftOff, permit, deadline).await
}

/// Checks the identity, powers the node on, and reads the power state back. A node that is already on counts as success.
///
/// `Refused` means that the power-on command certainly had no effect; `Unknown` that it may have. Ends at the
/// deadline at the latest.
pub async fn power_on(
    driver: &impl PowerDriver,
    expected: &Identity,
    permit: &dyn Permit,
    deadline: Instant,
) -> Outcome {
    let first = match initial_status(driver, PowerCommand::On, expected, permit, deadline).await {
        Ok(status) => status,
        Err(refusal) => return Outcome::Refused(refusal),
    };
    match first.power {
        Power::On if first.confidence > Confidence::Cached => Outcome::Done(Confirmation::On),
        Power::On | Power::Off => {
            switch(driver, &first.identity, PowerTransition::On, permit, deadline).await
        }
    }
}

/// Sends the node's kernel a diagnostic interrupt, once, after checking the identity and that the node is on. Delivery cannot be read
/// back, so the outcome is only the device's acknowledgement, which proves nothing.
///
/// `Refused` means that it was certainly not sent, or that the BMC does not support it; `Unknown` that it may have been sent.
pub async fn interrupt(
    driver: &impl PowerDriver,
    expected: &Identity,
    permit: &dyn Permit,
    deadline: Instant,
) -> Outcome {
    match initial_status(driver, PowerCommand::Interrupt, expected, permit, deadline).await {
        Err(refusal) => return Outcome::Refused(refusal),
        Ok(PowerStatus { power: Power::Off, .. }) => {
            let reason = "the node is off, so it cannot receive an NMI".to_owned();
            return Outcome::Refused(Refusal::DeviceRefused(reason));
        }
        Ok(PowerStatus { power: Power::On, .. }) => {}
    }
    let started = Instant::now();
    let acted = match permit.check() {
        Ok(()) => driver.act(PowerCommand::Interrupt, permit, deadline).await,
        Err(refusal) => Err(DriverError::NotPermitted(refusal)),
    };
    match acted {
        Ok(()) => Outcome::Done(Confirmation::Accepted),
        Err(error) if error.may_have_happened() => {
            tracing::debug!(%error, "interrupt");
            Outcome::Unknown(UnknownReason::NoAnswer { waited: millis(started.elapsed()) })
        }
        Err(error) => Outcome::Refused(error.into()),
    }
}

pub async fn carry_out(
    driver: &impl PowerDriver,
    act: PowerCommand,
    expected: &Identity,
    permit: &dyn Permit,
    deadline: Instant,
) -> Outcome {
    match act {
        PowerCommand::On => power_on(driver, expected, permit, deadline).await,
        PowerCommand::Off => fence(driver, expected, permit, deadline).await,
        PowerCommand::SoftOff => shut_down(driver, expected, permit, deadline).await,
        PowerCommand::Interrupt => interrupt(driver, expected, permit, deadline).await,
    }
}

/// Takes the power reading that precedes any command. Nothing has been sent yet, so every failure is a refusal.
async fn initial_status(
    driver: &impl PowerDriver,
    act: PowerCommand,
    expected: &Identity,
    permit: &dyn Permit,
    deadline: Instant,
) -> Result<PowerStatus, Refusal> {
    permit.check()?;
    driver.interrupt_health();

    let status = status_for(driver, act, deadline).await?;
    expected.verify(&status.identity)?;
    match (act, status.power, driver.unreliable_off_reason()) {
        (PowerCommand::Off | PowerCommand::SoftOff, Power::Off, Some(refusal)) => Err(refusal),
        (PowerCommand::On | PowerCommand::Off | PowerCommand::SoftOff | PowerCommand::Interrupt, _, _) => {
            Ok(status)
        }
    }
}

async fn status_for(
    driver: &impl PowerDriver,
    act: PowerCommand,
    deadline: Instant,
) -> Result<PowerStatus, DriverError> {
    match act {
        PowerCommand::On => driver.look_for_power_on(deadline).await,
        PowerCommand::Off | PowerCommand::SoftOff | PowerCommand::Interrupt => driver.look(deadline).await,
    }
}

/// The commands whose result can be read back as a power state.
#[derive(Clone, Copy)]
enum PowerTransition {
    On,
    Off,
    SoftOff,
}

impl PowerTransition {
    fn act(self) -> PowerCommand {
        match self {
            PowerTransition::On => PowerCommand::On,
            PowerTransition::Off => PowerCommand::Off,
            PowerTransition::SoftOff => PowerCommand::SoftOff,
        }
    }

    fn power(self) -> Power {
        match self {
            PowerTransition::On => Power::On,
            PowerTransition::Off | PowerTransition::SoftOff => Power::Off,
        }
    }

    /// The confidence that a power reading needs: only a fence requires a stable reading.
    fn confidence_min(self) -> Confidence {
        match self {
            PowerTransition::Off => Confidence::Stable,
            PowerTransition::On | PowerTransition::SoftOff => Confidence::Revertible,
        }
    }
}

/// What the latest readings of a poll have shown.
#[derive(Clone, Copy)]
enum Readings {
    NotOff,
    OffOnce,
    /// The only one so far was taken before the command.
    OffFromStart,
}

/// Gives the command at most half of the time: a device may execute it without replying, and polling needs the rest.
async fn send(
    driver: &impl PowerDriver,
    command: PowerCommand,
    permit: &dyn Permit,
    deadline: Instant,
) -> Result<(), DriverError> {
    let now = Instant::now();
    let half = deadline.saturating_duration_since(now) / 2;

    permit.check().map_err(DriverError::NotPermitted)?;
    driver.act(command, permit, now + half.min(driver.act_max())).await
}

/// Sends the command, then polls until the desired state is confirmed.
async fn switch(
    driver: &impl PowerDriver,
    identity: &Identity,
    transition: PowerTransition,
    permit: &dyn Permit,
    deadline: Instant,
) -> Outcome {
    let started = Instant::now();
    let mut unconfirmed = None;
    match send(driver, transition.act(), permit, deadline).await {
        Ok(()) => {}
        Err(error) if error.may_have_happened() => {
            tracing::debug!(%error, "power command not acknowledged; polling the power state");
            unconfirmed = Some(error);
        }
        Err(error) => return Outcome::Refused(error.into()),
    }
    match (poll_until(driver, identity, transition, Readings::NotOff, started, deadline).await, unconfirmed) {
        // Report `NoAnswer`: `NotSeen` implies that the device accepted the command, but the command may never have arrived.
        (Outcome::Unknown(UnknownReason::NotSeen { waited, .. }), Some(DriverError::NoAnswer { .. })) => {
            Outcome::Unknown(UnknownReason::NoAnswer { waited })
        }
        (Outcome::Unknown(UnknownReason::NotSeen { waited, last }), Some(act_error)) => {
            Outcome::Unknown(UnknownReason::NotSeen { waited, last: format!("{last} ({act_error})") })
        }
        (outcome, _) => outcome,
    }
}

/// Polls until the desired state is read twice in a row (off) or once (on), each time in a separate exchange. Failed readings are
/// ignored.
async fn poll_until(
    driver: &impl PowerDriver,
    identity: &Identity,
    transition: PowerTransition,
    mut readings: Readings,
    started: Instant,
    deadline: Instant,
) -> Outcome {
    let waited = || millis(started.elapsed());
    let mut last: Option<String> = None;
    loop {
        let read_started = Instant::now();
        match status_for(driver, transition.act(), deadline).await {
            Ok(status) if status.identity != *identity => {
                last = Some("another machine's BMC".to_owned());
                readings = Readings::NotOff;
            }
            Ok(status)
                if status.power == transition.power() && status.confidence >= transition.confidence_min() =>
            {
                let has_two_witnesses = status.confidence == Confidence::Corroborated;
                match (status.power, readings) {
                    (Power::On, _) => return Outcome::Done(Confirmation::On),
                    (Power::Off, Readings::OffFromStart) => {
                        return Outcome::Done(Confirmation::OffTwice { already: true, took: Millis(0) });
                    }
                    (Power::Off, Readings::NotOff) if !has_two_witnesses => {
                        last = Some("off once, not confirmed".to_owned());
                        readings = Readings::OffOnce;
                        // Take the confirming reading immediately.
                        if Instant::now() < deadline {
                            continue;
                        }
                    }
                    (Power::Off, Readings::NotOff | Readings::OffOnce) => {
                        return Outcome::Done(Confirmation::OffTwice { already: false, took: waited() });
                    }
                }
            }
            Ok(status) => {
                last = Some(describe(&status));
                readings = Readings::NotOff;
            }
            Err(error) => tracing::debug!(%error, "cannot read the power state; retrying"),
        }
        // Pause at least as long as the reading took, to spare a slow device.
        let pause = driver.pause(started.elapsed()).max(read_started.elapsed().min(LOOK_PAUSE_MAX));
        if Instant::now() + pause >= deadline {
            return Outcome::Unknown(match last {
                Some(last) => UnknownReason::NotSeen { waited: waited(), last },
                None => UnknownReason::NoAnswer { waited: waited() },
            });
        }
        tokio::time::sleep(pause).await;
    }
}

fn describe(status: &PowerStatus) -> String {
    let power = match status.power {
        Power::On => "on",
        Power::Off => "off",
    };
    match status.confidence {
        Confidence::Stable | Confidence::Corroborated => power.to_owned(),
        Confidence::Unconfirmed => format!("{power}, but its chassis cannot be read"),
        Confidence::Contradicted => format!("{power} by its chassis, although the system reads off"),
        Confidence::Revertible => format!("{power}, but Ironic may revert that"),
        Confidence::Cached => format!("{power} (cached, not a fresh reading)"),
    }
}

/// The duration in milliseconds, rounded up.
pub(crate) fn millis(length: Duration) -> Millis {
    Millis(u64::try_from(length.as_micros().div_ceil(1000)).unwrap_or(u64::MAX))
}
