//! Opening a session: Open Session, RAKP 1 to 4, privilege level, identity (IPMI 2.0 §13.14-13.24).
//!
//! Why it exists: the BMC must prove that it knows the password before we send it a command, and each way it can reject a login needs a
//! clear message.
//! What it never does: offer a suite other than the configured one, continue after a mismatched response, or send a setup message twice. A
//! repeated RAKP 1 makes OpenBMC draw a new random number and then reject our RAKP 3 as a wrong password (phosphor-net-ipmid,
//! `command/rakp12.cpp`). A repeated Open Session takes a second slot. So after a timeout the caller starts over.

use super::codec::{self, Datagram, LanMessage, Payload};
use super::commands::GetSystemGuid;
use super::crypto::{Handshake, Key, Suite, UserName};
use super::live::{LiveSession, SessionError};
use super::port::BmcChannel;
use super::rakp::{OpenRequest, OpenResponse, Rakp1, Rakp2, Rakp3, Rakp4, RmcpStatus, SessionGrant};
use super::session::IpmiSession;
use crate::power::DriverError;
use ipmi_rs_core::connection::{IpmiCommand, Message};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use vocabulary::{FenceFault, Identity};

/// Wait for the answer to a set-up message. OpenBMC needs over a second for RAKP 1 under load (openbmc-test-automation,
/// issue 2111). Higher: a lost datagram costs more.
const STEP_WAIT: Duration = Duration::from_secs(2);
/// The longer wait for an answer, used for RAKP messages once an attempt has failed, and for a new session's first commands.
pub(super) const STEP_WAIT_MAX: Duration = Duration::from_secs(4);
/// Bit of the role byte: look the user up by name only (IPMI 2.0 table 13-11).
const BY_NAME_ONLY: u8 = 0x10;
/// The privilege level of every session (IPMI 2.0 table 13-9). It is enough for power, boot device and watchdog (appendix G).
const OPERATOR: u8 = 3;

#[derive(Clone, Debug)]
pub(super) struct Login {
    pub(super) user: UserName,
    pub(super) password: Key,
    pub(super) suite: Suite,
}

/// Opens a session on the channel. `attempt` is the number of earlier failures. Returns by the deadline.
///
/// # Errors
/// All but [`SessionError::Fatal`] may be retried on a new channel.
pub(super) async fn open(
    mut channel: BmcChannel,
    login: &Login,
    attempt: u32,
    deadline: Instant,
) -> Result<LiveSession, SessionError> {
    let within = |wait| deadline.min(Instant::now() + wait);
    let rakp_wait = if attempt == 0 { STEP_WAIT } else { STEP_WAIT_MAX };
    let opened = open_session(&mut channel, login, within(STEP_WAIT)).await?;
    let handshake = rakp12(&mut channel, login, &opened, within(rakp_wait)).await?;
    let keys = handshake.session_keys(&login.password, None);
    let check = keys.rakp4_check(&handshake);
    let request = Rakp3 {
        tag: tag(&channel, 2),
        bmc_session: handshake.bmc_session,
        result: Ok(handshake.rakp3_code(&login.password)),
    };
    let mut session = IpmiSession::new(keys, channel.id(), handshake.bmc_session);
    let response = exchange(&mut channel, Payload::Rakp3, &request.encode(), within(rakp_wait), |bytes| {
        Rakp4::decode(bytes).ok().filter(|response| response.tag == request.tag)
    })
    .await
    .inspect_err(|_| {
        // Send both a close and an abort to free the BMC's slot: the session is active if RAKP 4 was lost, and half open if RAKP 3 was lost.
        if let Some(close) = session.pack_close() {
            channel.send_best_effort(&close);
        }
        abandon(&channel, &opened, RmcpStatus::NO_RESOURCES);
    })?;
    let proof = response.result.map_err(setup_error)?;
    if proof != check {
        return Err(not_admitted(
            FenceFault::Login,
            "the session keys do not match; clear the encryption key (K_g) on the BMC",
        ));
    }
    let mut live = LiveSession::new(channel, session);
    set_privilege(&mut live, within(STEP_WAIT_MAX)).await?;
    let identity = read_identity(&mut live, &handshake, within(STEP_WAIT_MAX)).await?;
    live.set_identity(identity);
    Ok(live)
}

async fn open_session(
    channel: &mut BmcChannel,
    login: &Login,
    deadline: Instant,
) -> Result<SessionGrant, SessionError> {
    let request = OpenRequest {
        tag: tag(channel, 0),
        privilege: OPERATOR,
        console_session: channel.id(),
        algorithms: login.suite.algorithms(),
    };
    let response = exchange(channel, Payload::OpenRequest, &request.encode(), deadline, |bytes| {
        OpenResponse::decode(bytes).ok().filter(|response| response.tag == request.tag)
    })
    .await?;
    let opened = response.result.map_err(|status| opening_error(status, login.suite))?;
    if opened.algorithms != login.suite.algorithms() || opened.bmc_session == 0 {
        return Err(not_admitted(
            FenceFault::Login,
            "it chose a different cipher suite; check `cipher_suite`",
        ));
    }
    Ok(opened)
}

/// RAKP 1 and 2. The BMC proves here that it knows the password.
async fn rakp12(
    channel: &mut BmcChannel,
    login: &Login,
    opened: &SessionGrant,
    deadline: Instant,
) -> Result<Handshake, SessionError> {
    let request = Rakp1 {
        tag: tag(channel, 1),
        bmc_session: opened.bmc_session,
        console_random: rand::random(),
        role: BY_NAME_ONLY | OPERATOR,
        user: login.user.clone(),
    };
    let response = exchange(channel, Payload::Rakp1, &request.encode(), deadline, |bytes| {
        Rakp2::decode(bytes).ok().filter(|response| response.tag == request.tag)
    })
    .await
    .inspect_err(|_| abandon(channel, opened, RmcpStatus::NO_RESOURCES))
    .map_err(|error| if let SessionError::NoResponse = error { SessionError::UserIgnored } else { error })?;
    let part = response.result.map_err(setup_error)?;
    let handshake = Handshake {
        suite: login.suite,
        console_session: channel.id(),
        bmc_session: opened.bmc_session,
        console_random: request.console_random,
        bmc_random: part.random,
        bmc_guid: part.guid,
        role: request.role,
        user: request.user,
    };
    if handshake.rakp2_code(&login.password) == part.code {
        return Ok(handshake);
    }
    abandon(channel, opened, RmcpStatus::INVALID_CHECK);
    Err(not_admitted(FenceFault::Password, "wrong password or unknown user name"))
}

/// Tells the BMC to free the slot of a half-open session at once (IPMI 2.0 §13.22).
fn abandon(channel: &BmcChannel, opened: &SessionGrant, reason: RmcpStatus) {
    let abort = Rakp3 { tag: tag(channel, 2), bmc_session: opened.bmc_session, result: Err(reason) };
    channel.send_best_effort(&codec::setup(Payload::Rakp3, &abort.encode()));
}

/// The message tag of a setup step. It differs between sessions, because an error response may carry nothing else that identifies its
/// session.
fn tag(channel: &BmcChannel, step: u8) -> u8 {
    let [low, ..] = channel.id().to_le_bytes();
    low.wrapping_add(step)
}

/// One setup step: sends once and waits for a matching response.
async fn exchange<T>(
    channel: &mut BmcChannel,
    payload: Payload,
    bytes: &[u8],
    deadline: Instant,
    read: impl Fn(&[u8]) -> Option<T>,
) -> Result<T, SessionError> {
    let datagram = codec::setup(payload, bytes);
    channel
        .send(&datagram, None)
        .await
        .map_err(|not_sent| SessionError::from_not_sent(channel.to(), not_sent))?;
    while let Ok(datagram) = timeout_at(deadline, channel.receive()).await {
        if let Ok(Datagram::Setup { payload: got, bytes }) = codec::decode(&datagram)
            && is_response_to(payload, got)
            && let Some(response) = read(bytes)
        {
            return Ok(response);
        }
    }
    Err(SessionError::NoResponse)
}

fn is_response_to(request: Payload, got: Payload) -> bool {
    match request {
        Payload::OpenRequest => got == Payload::OpenResponse,
        Payload::Rakp1 => got == Payload::Rakp2,
        Payload::Rakp3 => got == Payload::Rakp4,
        Payload::Ipmi | Payload::OpenResponse | Payload::Rakp2 | Payload::Rakp4 => false,
    }
}

/// No user has been named at this step. BMCs refuse a cipher suite with any status, even with those for a full session table and for a
/// missing privilege (FreeIPMI, `freeipmi-bugs-issues-and-workarounds.txt`, LAN authentication issues 19, 20 and 28).
fn opening_error(status: RmcpStatus, suite: Suite) -> SessionError {
    let (number, RmcpStatus(code)) = (suite.number(), status);
    let refusal = format!("it does not accept cipher suite {number}");

    match status {
        RmcpStatus::INVALID_SESSION | RmcpStatus::INACTIVE_SESSION => SessionError::Restart,
        RmcpStatus::NO_RESOURCES | RmcpStatus::NO_RESOURCES_FOR_ROLE => not_admitted(
            FenceFault::SessionsFull,
            &format!("all its sessions are taken, or {refusal} (RMCP+ status {code:#04x})"),
        ),
        RmcpStatus(_) => not_admitted(FenceFault::Login, &format!("{refusal} (RMCP+ status {code:#04x})")),
    }
}

/// Converts a setup status to an error. If the BMC has lost the half-open session, the login is retried.
fn setup_error(status: RmcpStatus) -> SessionError {
    let fault = match status {
        RmcpStatus::INVALID_SESSION | RmcpStatus::INACTIVE_SESSION => return SessionError::Restart,
        RmcpStatus::NO_RESOURCES | RmcpStatus::NO_RESOURCES_FOR_ROLE => {
            let reason = format!("all its sessions are taken, or it does not know the user ({status})");
            return not_admitted(FenceFault::SessionsFull, &reason);
        }
        RmcpStatus::UNAUTHORIZED_NAME | RmcpStatus::INVALID_CHECK => FenceFault::Password,
        RmcpStatus::UNAUTHORIZED_ROLE => FenceFault::Permission,
        RmcpStatus(_) => FenceFault::Login,
    };
    not_admitted(fault, &status.to_string())
}

fn not_admitted(fault: FenceFault, reason: &str) -> SessionError {
    SessionError::Fatal(DriverError::NotAdmitted(fault, format!("cannot log in to the BMC: {reason}")))
}

/// Raises the privilege level: a new session has USER level, whatever RAKP 1 requested (IPMI 2.0 §22.18).
async fn set_privilege(live: &mut LiveSession, deadline: Instant) -> Result<(), SessionError> {
    let mut request = LanMessage::request(0x06, 0x3b, 0, vec![OPERATOR]);
    let response = live.exchange(&mut request, None, true, &mut 0, deadline).await?;
    match (response.completion, response.data.first()) {
        (0, Some(granted)) if granted & 0x0f >= OPERATOR => Ok(()),
        (0, _) => Err(not_admitted(
            FenceFault::Permission,
            "it granted a lower privilege level than the configured one",
        )),
        (0x80 | 0x81, _) => Err(not_admitted(
            FenceFault::Permission,
            "the user is not allowed the configured privilege level",
        )),
        (code, _) => Err(not_admitted(
            FenceFault::Login,
            &format!("Set Session Privilege Level failed with completion code {code:#04x}"),
        )),
    }
}

/// Reads the machine's GUID. If the BMC lacks Get System GUID, uses the GUID from RAKP 2, which is the same value (IPMI 2.0 table 13-12).
async fn read_identity(
    live: &mut LiveSession,
    handshake: &Handshake,
    deadline: Instant,
) -> Result<Identity, SessionError> {
    let message: Message = GetSystemGuid.into();
    let mut request = LanMessage::request(message.netfn_raw(), message.cmd(), 0, message.data().to_vec());
    let response = live.exchange(&mut request, None, true, &mut 0, deadline).await?;
    let read =
        GetSystemGuid::parse_success_response(&response.data).ok().filter(|_| response.completion == 0);
    let guid = read.unwrap_or(handshake.bmc_guid);
    let known = guid.iter().any(|byte| *byte != 0);
    Ok(Identity {
        guid: known.then(|| guid.iter().map(|byte| format!("{byte:02x}")).collect()),
        ..Identity::default()
    })
}
