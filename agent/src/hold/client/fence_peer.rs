//! `ha-agent drbd fence-peer`: DRBD's handler for a node that has no connection to its peer (`docs/devices/drbd.md`).
//!
//! The kernel calls it before a promotion, and when a primary loses its peer. A primary's writes wait meanwhile, and stay suspended if the
//! handler fails, because the kernel does not call it again. So there it asks until it has the permission, or until the peer is back. The
//! leader answers only a boot whose holder it has heard from, but the holder need not run at that moment.
//!
//! The holder also calls it for a trial (`probes/replicas/handler_trials.rs`).

use super::{LOGIN_MAX, MemberAddresses, MemberClient, ask_leader};
use crate::config::Config;
use crate::hold::log_line;
use crate::node::drbd;
use crate::node::kernel_log::KernelLog;
use agent_protocol::sealed::RequestNumber;
use serde::de::DeserializeOwned;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use vocabulary::{
    DrbdResource, HolderRequest, LoginResponse, Volume, WriteAloneRequest, WriteAloneResponse, causes,
};

/// Set in the environment of a trial.
pub(in crate::hold) const TRIAL_VARIABLE: &str = "HA_AGENT_TRIAL";

/// `P_OUTDATED` in `drbd.h`: the peer will not be promoted, so this node may write alone.
const PEER_IS_OUTDATED: u8 = 4;
/// A code that DRBD does not know. It then refuses the promotion, or keeps the writes suspended.
const NO_PERMISSION: u8 = 1;
/// DRBD does not know this code either.
const TRIAL_PASSED: u8 = 0;
/// Response timeout. Lower: a busy leader never responds in time. Higher: writes wait longer behind a dead leader.
const RESPONSE_MAX: Duration = Duration::from_millis(1_500);
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(250);

enum Attempt {
    Permitted,
    /// DRBD no longer needs an answer.
    Obsolete,
    /// `can_wait` is false for a promotion, which its caller repeats.
    Failed {
        why: String,
        can_wait: bool,
    },
}

/// Returns the handler's exit code. Nobody reads its output, so it writes to the kernel's log, beside DRBD's own lines.
pub fn fence_peer(config_file: &Path) -> u8 {
    if std::env::var_os(TRIAL_VARIABLE).is_some() {
        let result = trial(config_file).inspect_err(|why| log_line(format_args!("the trial fails: {why}")));
        return if result.is_ok() { TRIAL_PASSED } else { NO_PERMISSION };
    }

    let mut log = KernelLog::default();
    let Some(resource) = std::env::var("DRBD_RESOURCE").ok().and_then(|it| it.parse::<DrbdResource>().ok())
    else {
        let usage = "`drbd fence-peer` needs a resource's name in DRBD_RESOURCE; it is for DRBD's `handlers`";
        log_line(format_args!("{usage}"));
        log.print(usage);
        return NO_PERMISSION;
    };

    loop {
        match attempt(config_file, &resource) {
            Attempt::Permitted => {
                log.print(format_args!(
                    "{resource} may write without its peer, whose copy now counts as behind"
                ));
                return PEER_IS_OUTDATED;
            }
            Attempt::Obsolete => return NO_PERMISSION,
            Attempt::Failed { why, can_wait: false } => {
                log.print(format_args!("{resource} is not promoted: {why}"));
                return NO_PERMISSION;
            }
            Attempt::Failed { why, can_wait: true } => {
                log.print(format_args!("writes to {resource} wait: {why}"));
            }
        }
        std::thread::sleep(ASK_AGAIN_AFTER);
    }
}

fn attempt(config_file: &Path, name: &DrbdResource) -> Attempt {
    let status = match drbd::status() {
        Ok(status) => status,
        Err(why) => return Attempt::Failed { why, can_wait: true },
    };
    let Some(resource) = status.resource(name).filter(|it| !it.is_connected()) else {
        return Attempt::Obsolete;
    };

    let request = WriteAloneRequest {
        resource: name.clone(),
        is_primary: resource.is_primary,
        disk: resource.worst_disk(),
    };
    let config = Config::read(config_file).map_err(|error| causes(&error));
    let request = HolderRequest::WriteAlone(request);
    let response =
        config.and_then(|config| ask_members::<WriteAloneResponse>(&config, &request, RESPONSE_MAX));

    match response.flatten() {
        Ok(()) => Attempt::Permitted,
        Err(why) => Attempt::Failed { why, can_wait: resource.is_suspended },
    }
}

/// Takes the steps of an attempt, but asks for a volume's login. That changes nothing, and the leader's refusal is a response too.
pub(in crate::hold) fn trial(config_file: &Path) -> Result<(), String> {
    drbd::status()?;
    let config = Config::read(config_file).map_err(|error| causes(&error))?;

    let name = "handler-trial";
    let (provider, volume) =
        name.parse().ok().zip(name.parse().ok()).ok_or("the trial's volume has an invalid name")?;
    ask_members::<LoginResponse>(&config, &HolderRequest::Login(Volume { provider, volume }), LOGIN_MAX)
        .map(drop)
}

/// Asks the members that the holder would ask.
fn ask_members<Response: DeserializeOwned + Send + 'static>(
    config: &Config,
    request: &HolderRequest,
    limit: Duration,
) -> Result<Response, String> {
    let number = RequestNumber { boot: config.boot, sequence: holder::sequence_at(crate::hold::now()) };
    let addresses = MemberAddresses::of(config).read(&config.key).into_iter();
    let members = addresses.map(|address| Arc::new(MemberClient::new(address, &config.node, &config.key)));
    ask_leader(members, request, number, limit)
}
