//! `--start` of `ha-supervisord init` and `join`: runs the commands that an operator would otherwise type next.

use crate::config::Home;
use std::process::{Command, Stdio};

/// The directory that the systemd unit runs.
pub const SERVICE_DIR: &str = "/var/lib/ha";
pub const START: &str = "systemctl enable --now ha-supervisord";

#[derive(Debug, thiserror::Error)]
#[error(
    "`{command}` failed: {why}\nThe member's files are in place. Fix the cause (`journalctl -u ha-supervisord`), then run:\n  {left}"
)]
pub struct NotStarted {
    command: String,
    why: String,
    left: String,
}

pub fn is_service(home: &Home) -> bool {
    *home == Home::new(SERVICE_DIR)
}

pub fn member_add(id: u64, member_addr: &str, api_addr: &str) -> String {
    format!("hactl member add {id} --member-addr {member_addr} --api-addr {api_addr}")
}

/// Starts the unit, then runs `add`: a new member adds itself with [`member_add`], so it votes only once it has caught up.
pub fn start(add: Option<&str>) -> Result<(), NotStarted> {
    let commands: Vec<&str> = [START].into_iter().chain(add).collect();
    for command in &commands {
        let mut words = command.split(' ');
        let mut program = Command::new(words.next().unwrap_or_default());
        let why = match program.args(words).env_remove("HACTL_CLUSTER").stdin(Stdio::null()).status() {
            Ok(status) if status.success() => continue,
            Ok(status) => status.to_string(),
            Err(error) => error.to_string(),
        };
        return Err(NotStarted { command: (*command).to_owned(), why, left: commands.join("\n  ") });
    }
    Ok(())
}
