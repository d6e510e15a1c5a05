//! The algorithm that changes a provider's state.
//!
//! What this is: read, change, read back, and report what was observed.
//! Why it exists: all providers share it, so none can mistake an acknowledgement for proof.
//! What it never does: send the change more than once; retrying is the planner's decision.

use crate::{ChangeStage, DesiredState, Provider, ProviderError, ProviderReading, no_answer, waited};
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};
use vocabulary::{Confirmation, Effect, LogIndex, Outcome, Permit, Refusal, UnknownReason};

/// Longest pause between two readings. A longer pause would noticeably delay the failover; a shorter pause only burdens a slow device.
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// Shortest pause between two readings: about one exchange with a fast device.
const PAUSE_MIN: Duration = Duration::from_millis(2);
/// If a change got no response and the provider is still idle after this long, the change is considered lost. It is then requested
/// again, so only changes that are harmless when late may report [`ChangeStage::Idle`]. Shorter: the provider may still be starting it.
/// Longer: a change lost in a service crash is retried that much later.
const LOST_AFTER: Duration = Duration::from_secs(5);

/// Whether the provider acknowledged a change.
enum ChangeAck {
    Accepted,
    Missing { since: Instant },
}

/// Carries out one effect at a provider. `known_as` is the provider's name for the effect's node.
///
/// Returns [`Outcome::Done`] only if the desired state was read back, [`Outcome::Refused`] only if the change certainly did not happen, and
/// otherwise [`Outcome::Unknown`]. Safe to start twice or late: an existing desired state is success, and the fencing token lets the device
/// refuse outdated commands.
pub async fn carry_out(
    provider: &impl Provider,
    effect: &Effect,
    known_as: Option<&str>,
    permit: &dyn Permit,
    deadline: Instant,
) -> Outcome {
    if let Err(refusal) = permit.check() {
        return Outcome::Refused(refusal);
    }
    let desired = match DesiredState::new(&effect.action, known_as) {
        Ok(desired) => desired,
        Err(refusal) => return Outcome::Refused(refusal),
    };
    match read_state(provider, &desired, effect.token, deadline).await {
        Ok(state) if state.stage == ChangeStage::Reached => {
            return Outcome::Done(Confirmation::ReadBack(state.reading));
        }
        // In every other stage, send the change. That also retries a change that failed earlier.
        Ok(_) => {}
        // Nothing was sent except a read, so nothing has changed.
        Err(error) => return Outcome::Refused(error.into_refusal()),
    }
    let sent = Instant::now();
    let acted = provider.act(&desired, effect.token, permit, deadline).await;
    match acted {
        Ok(()) => {
            poll_until_reached(provider, &desired, effect.token, sent, deadline, &ChangeAck::Accepted).await
        }
        Err(error @ (ProviderError::Refused { .. } | ProviderError::Unreachable { .. })) => {
            Outcome::Refused(error.into_refusal())
        }
        Err(error @ ProviderError::Configuration(_)) => Outcome::Refused(error.into_refusal()),
        Err(ProviderError::NoAnswer { .. } | ProviderError::Garbled { .. }) => {
            poll_until_reached(
                provider,
                &desired,
                effect.token,
                sent,
                deadline,
                &ChangeAck::Missing { since: Instant::now() },
            )
            .await
        }
    }
}

/// Reads the provider's state. The desired state counts as reached only once the device has our fencing token, because until then an older
/// command could still undo it (R8).
async fn read_state(
    provider: &impl Provider,
    desired: &DesiredState,
    token: LogIndex,
    deadline: Instant,
) -> Result<ProviderReading, ProviderError> {
    let state = provider.look(desired, deadline).await?;
    let is_unguarded =
        state.stage == ChangeStage::Reached && state.newest.is_some_and(|newest| newest < token);
    Ok(if is_unguarded { ProviderReading { stage: ChangeStage::NotYet, ..state } } else { state })
}

/// Polls until the desired state is reached, the deadline passes, or no further progress is possible.
async fn poll_until_reached(
    provider: &impl Provider,
    desired: &DesiredState,
    token: LogIndex,
    sent: Instant,
    deadline: Instant,
    ack: &ChangeAck,
) -> Outcome {
    let mut last = None;
    loop {
        match read_state(provider, desired, token, deadline).await {
            Ok(ProviderReading { stage: ChangeStage::Reached, reading, .. }) => {
                return Outcome::Done(Confirmation::ReadBack(reading));
            }
            Ok(ProviderReading { stage, reading, .. }) => match (stage, ack) {
                (ChangeStage::Unprovable, ChangeAck::Accepted) => {
                    return Outcome::Done(Confirmation::Asked(reading));
                }
                // Reading the provider's state cannot show whether the request arrived.
                (ChangeStage::Unprovable, ChangeAck::Missing { .. }) => return no_answer(sent),
                // Report a failure only if our change was acknowledged; otherwise the failure may belong to an earlier command.
                (ChangeStage::Failed, ChangeAck::Accepted) => {
                    return Outcome::Unknown(UnknownReason::Failed { waited: waited(sent), last: reading });
                }
                (ChangeStage::Idle, ChangeAck::Missing { since }) if since.elapsed() >= LOST_AFTER => {
                    return no_answer(sent);
                }
                (ChangeStage::Reached | ChangeStage::NotYet | ChangeStage::Idle | ChangeStage::Failed, _) => {
                    last = Some(reading);
                }
            },
            Err(ProviderError::Refused { reason: reason @ Refusal::HeldByOther(_), .. }) => {
                last = Some(reason.to_string());
            }
            // Ignore a failed reading; the next one may succeed.
            Err(_) => {}
        }
        let next = Instant::now() + provider.pause(sent.elapsed());
        if timeout_at(deadline, sleep_until(next)).await.is_err() {
            break;
        }
    }
    match (last, ack) {
        (Some(last), ChangeAck::Accepted) => {
            Outcome::Unknown(UnknownReason::NotSeen { waited: waited(sent), last })
        }
        (None, _) | (Some(_), ChangeAck::Missing { .. }) => no_answer(sent),
    }
}

/// The pause between two readings of a device that applies changes in milliseconds. The pause grows with the time already waited, and
/// lengthens the total wait by at most a sixteenth.
pub(crate) fn pause(waited: Duration) -> Duration {
    (waited / 16).clamp(PAUSE_MIN, PAUSE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_with_the_time_waited_and_are_bounded() {
        assert_eq!(pause(Duration::ZERO), PAUSE_MIN);
        assert_eq!(pause(Duration::from_millis(160)), Duration::from_millis(10));
        assert_eq!(pause(Duration::from_secs(60)), PAUSE_MAX);
    }
}
