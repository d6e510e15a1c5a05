//! The member as a systemd service: its user, the wait for its addresses at boot, and `--start` of `init` and `join`,
//! which runs the commands that an operator would otherwise type next.

use crate::base::config::{Config, Home};
use crate::setup::ownership::FileOwner;
use nix::unistd::{User, getegid, geteuid};
use std::io::ErrorKind;
use std::net::{IpAddr, UdpSocket};
use std::process::{Command, Stdio};
use std::time::Duration;

/// The member directory that the systemd unit uses.
pub const SERVICE_DIR: &str = "/var/lib/ha";
pub const START: &str = "systemctl enable --now ha-supervisord";
/// The user that the systemd unit runs as.
pub const SERVICE_USER: &str = "ha";

/// How long one start of the member waits for its listen address. The unit gives up after five starts within 60 s, a limit that is meant for
/// a broken store. With a wait shorter than 12 s, a late address would reach that limit.
pub const ADDRESS_WAIT: Duration = Duration::from_secs(15);

#[derive(Debug, thiserror::Error)]
#[error("cannot look up the user {name}; check `getent passwd {name}`")]
pub struct UserError {
    name: String,
    source: nix::Error,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "`{command}` failed: {reason}\nThe member's files are in place. Fix the cause (`journalctl -u ha-supervisord`), then run:\n  {left}"
)]
pub struct ServiceStartError {
    command: String,
    reason: String,
    left: String,
}

pub fn is_service(home: &Home) -> bool {
    *home == Home::new(SERVICE_DIR)
}

pub fn user(name: &str) -> Result<Option<FileOwner>, UserError> {
    let user = User::from_name(name).map_err(|source| UserError { name: name.to_owned(), source })?;
    Ok(user.map(|user| FileOwner { uid: user.uid.as_raw(), gid: user.gid.as_raw() }))
}

/// The user that runs the member, if this is the unit's directory. A non-root caller is assumed to be that user.
pub fn owner_of(home: &Home) -> Result<Option<FileOwner>, UserError> {
    match (is_service(home), geteuid().is_root()) {
        (false, _) => Ok(None),
        (true, true) => user(SERVICE_USER),
        (true, false) => Ok(Some(FileOwner { uid: geteuid().as_raw(), gid: getegid().as_raw() })),
    }
}

/// Returns a listen address that this machine does not have yet. Other faults are reported when the member starts.
pub fn missing_address(config: &Config) -> Option<IpAddr> {
    let member = &config.member;
    let sockets = [member.member_socket().ok(), member.api_socket().ok(), member.heartbeat_socket().ok()];
    let mut sockets = sockets.into_iter().chain([member.boot_listen, config.console.listen]).flatten();
    let missing = sockets.find(|socket| {
        let mut any_port = *socket;
        any_port.set_port(0);
        UdpSocket::bind(any_port).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
    });
    missing.map(|socket| socket.ip())
}

pub fn member_add(id: u64, member_addr: &str, api_addr: &str) -> String {
    format!("hactl member add {id} --member-addr {member_addr} --api-addr {api_addr}")
}

/// Starts the unit, then runs the command `add`, if any. A new member passes [`member_add`] to add itself, so that it votes only once it has
/// caught up.
pub fn start(add: Option<&str>) -> Result<(), ServiceStartError> {
    let commands: Vec<&str> = [START].into_iter().chain(add).collect();
    for command in &commands {
        let mut args = command.split(' ');
        let mut program = Command::new(args.next().unwrap_or_default());
        let reason = match program.args(args).env_remove("HACTL_CLUSTER").stdin(Stdio::null()).status() {
            Ok(status) if status.success() => continue,
            Ok(status) => status.to_string(),
            Err(error) => error.to_string(),
        };
        return Err(ServiceStartError {
            command: (*command).to_owned(),
            reason,
            left: commands.join("\n  "),
        });
    }
    Ok(())
}
