//! `ha-agent drbd fence-peer`: DRBD's handler for a node that has no connection to its peer (`docs/devices/drbd.md`).
//!
//! The kernel calls it before a promotion, and when a primary loses its peer. A primary's writes wait meanwhile, and stay suspended if the
//! handler fails, because the kernel does not call it again. So there it asks until it has the permission, or until the peer is back. The
//! leader answers only a boot whose holder it has heard from, but the holder need not run at that moment.

use super::{MemberAddresses, MemberClient};
use crate::config::Config;
use crate::hold::{log_line, spawn};
use crate::node::drbd;
use crate::node::kernel_log::KernelLog;
use agent_protocol::sealed::RequestNumber;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;
use vocabulary::{DrbdResource, HolderRequest, WriteAloneRequest, WriteAloneResponse, causes};

/// `P_OUTDATED` in `drbd.h`: the peer will not be promoted, so this node may write alone.
const PEER_IS_OUTDATED: u8 = 4;
/// A code that DRBD does not know. It then refuses the promotion, or keeps the writes suspended.
const NO_PERMISSION: u8 = 1;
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
    match config.and_then(|config| ask_members(&config, request)) {
        Ok(()) => Attempt::Permitted,
        Err(why) => Attempt::Failed { why, can_wait: resource.is_suspended },
    }
}

/// Asks all members at once. Only the leader responds.
fn ask_members(config: &Config, request: WriteAloneRequest) -> WriteAloneResponse {
    let (responded, responses) = mpsc::channel();
    let (request, number) = (
        HolderRequest::WriteAlone(request),
        RequestNumber { boot: config.boot, sequence: holder::sequence_at(crate::hold::now()) },
    );

    for address in MemberAddresses::of(config).read(&config.key) {
        let member = MemberClient::new(address, &config.node, &config.key);
        let (responded, request) = (responded.clone(), request.clone());
        // Sending fails once another member has responded.
        spawn("request", move || drop(responded.send(member.send(&request, number, RESPONSE_MAX))));
    }
    drop(responded);

    let response = responses.into_iter().find_map(Result::ok);
    response.unwrap_or_else(|| Err("no leader answers; check `hactl status`".to_owned()))
}
