//! tgt's control program.
//!
//! Why it exists: `tgtadm` is the only documented way to configure tgt. What it never does: wait without a limit, or show a
//! secret in an error. (tgtadm takes CHAP secrets on its command line only: `docs/devices/iscsi.md`, limits.)

use super::config::{BackingType, Config, VolumeConfig};
use super::show::{self, ShowError, TgtTarget};
use std::path::PathBuf;
use std::time::Duration;
use tokio::process::Command;
use tokio::time::Instant;
use transport::program;

/// Timeout for one call. Calls take milliseconds; a hung tgtd must not block us.
const CALL_MAX: Duration = Duration::from_secs(5);
/// Characters of standard error that go into a message.
const STDERR_MAX: usize = 300;
/// The only logical unit of a target; tgt's own controller is 0.
pub(super) const LUN: u64 = 1;

/// A client for one tgtd.
#[derive(Clone, Debug)]
pub struct Tgt {
    program: PathBuf,
    socket: Option<PathBuf>,
    control_port: u16,
}

#[derive(Debug, thiserror::Error)]
pub enum TgtError {
    #[error("{doing}: cannot run {}", program.display())]
    Run { doing: String, program: PathBuf, source: Box<program::Error> },
    #[error("{doing}: tgtd did not answer within {CALL_MAX:?}")]
    TimedOut { doing: String },
    /// tgtadm reported an error, or tgtd is not running.
    #[error("{doing}: {stderr}")]
    Failed { doing: String, stderr: String },
    #[error("{doing}")]
    Unreadable { doing: String, source: ShowError },
}

impl Tgt {
    /// The tgtd that the configuration names.
    pub fn new(config: &Config) -> Tgt {
        let (program, socket) = (config.tgtadm.clone(), config.socket.clone());
        Tgt { program, socket, control_port: config.control_port }
    }

    /// All targets, as they are now.
    ///
    /// # Errors
    /// [`TgtError`] if they cannot be read.
    pub async fn targets(&self) -> Result<Vec<TgtTarget>, TgtError> {
        let doing = "read targets";
        let text = self.call(doing, &["--mode", "target", "--op", "show"]).await?;
        show::targets(&text).map_err(|source| TgtError::Unreadable { doing: doing.to_owned(), source })
    }

    /// Creates a target without access rights or a logical unit.
    pub(super) async fn make_target(&self, tid: u32, volume: &VolumeConfig) -> Result<(), TgtError> {
        let doing = format!("create target {tid}");
        let tid = tid.to_string();
        self.execute(&doing, &["--mode", "target", "--op", "new", "--tid", &tid, "-T", &volume.target]).await
    }

    pub(super) async fn make_lun(&self, tid: u32, volume: &VolumeConfig) -> Result<(), TgtError> {
        let path = volume.backing.to_string_lossy();
        let doing = format!("create the logical unit of target {tid} from {path} (does it exist?)");
        let (tid, lun) = (tid.to_string(), LUN.to_string());
        let store: &[&str] = match volume.backing_type {
            BackingType::Direct if volume.is_synchronous => {
                &["--bstype", "rdwr", "--bsoflags", "direct:sync"]
            }
            BackingType::Direct => &["--bstype", "rdwr", "--bsoflags", "direct"],
            BackingType::Cached => &["--bstype", "rdwr"],
            BackingType::Aio => &["--bstype", "aio"],
        };
        let mut args = vec!["--mode", "logicalunit", "--op", "new", "--tid", &tid, "--lun", &lun];
        args.extend_from_slice(store);
        args.extend(["-b", &path]);
        self.execute(&doing, &args).await
    }

    /// Sets the volume's name as the SCSI id and serial number. tgt's defaults derive from its target numbers, so nodes would see a
    /// different disk after each restart.
    pub(super) async fn name_lun(&self, tid: u32, volume: &VolumeConfig) -> Result<(), TgtError> {
        let doing = format!("set the SCSI id of target {tid}");
        let (tid, lun) = (tid.to_string(), LUN.to_string());
        let ids = format!("scsi_id={0},scsi_sn={0}", volume.name);
        let args =
            ["--mode", "logicalunit", "--op", "update", "--tid", &tid, "--lun", &lun, "--params", &ids];
        self.execute(&doing, &args).await
    }

    /// Deletes the target. Fails while an initiator is logged in.
    pub(super) async fn delete_target(&self, tid: u32) -> Result<(), TgtError> {
        let doing = format!("delete target {tid}");
        self.execute(&doing, &["--mode", "target", "--op", "delete", "--tid", &tid.to_string()]).await
    }

    pub(super) async fn accounts(&self) -> Result<Vec<String>, TgtError> {
        let doing = "read accounts";
        let text = self.call(doing, &["--mode", "account", "--op", "show"]).await?;
        show::accounts(&text).map_err(|source| TgtError::Unreadable { doing: doing.to_owned(), source })
    }

    pub(super) async fn make_account(&self, user: &str, secret: &str) -> Result<(), TgtError> {
        let args = ["--mode", "account", "--op", "new", "--user", user, "--password", secret];
        self.execute(&format!("create account {user}"), &args).await
    }

    pub(super) async fn bind_account(&self, tid: u32, user: &str) -> Result<(), TgtError> {
        let args = ["--mode", "account", "--op", "bind", "--tid", &tid.to_string(), "--user", user];
        self.execute(&format!("bind account {user} to target {tid}"), &args).await
    }

    pub(super) async fn unbind_account(&self, tid: u32, user: &str) -> Result<(), TgtError> {
        let args = ["--mode", "account", "--op", "unbind", "--tid", &tid.to_string(), "--user", user];
        self.execute(&format!("unbind account {user} from target {tid}"), &args).await
    }

    pub(super) async fn bind(&self, tid: u32, initiator: &str) -> Result<(), TgtError> {
        let doing = format!("grant {initiator} access to target {tid}");
        let tid = tid.to_string();
        let args = ["--mode", "target", "--op", "bind", "--tid", &tid, "--initiator-name", initiator];
        self.execute(&doing, &args).await
    }

    /// Removes a rule from the access list: an initiator name, or an address that somebody else added.
    pub(super) async fn unbind(&self, tid: u32, rule: &str) -> Result<(), TgtError> {
        let doing = format!("revoke access to target {tid} from {rule}");
        let tid = tid.to_string();
        let unbind =
            |kind: &'static str| ["--mode", "target", "--op", "unbind", "--tid", tid.as_str(), kind, rule];
        match self.execute(&doing, &unbind("--initiator-name")).await {
            Err(TgtError::Failed { .. }) => self.execute(&doing, &unbind("--initiator-address")).await,
            done => done,
        }
    }

    pub(super) async fn end_connection(&self, tid: u32, sid: u64, cid: u32) -> Result<(), TgtError> {
        let doing = format!("close connection {cid} of session {sid} with target {tid}");
        let (tid, sid, cid) = (tid.to_string(), sid.to_string(), cid.to_string());
        let args = ["--mode", "conn", "--op", "delete", "--tid", &tid, "--sid", &sid, "--cid", &cid];
        self.execute(&doing, &args).await
    }

    async fn execute(&self, doing: &str, args: &[&str]) -> Result<(), TgtError> {
        self.call(doing, args).await.map(drop)
    }

    /// Runs tgtadm once and returns its standard output.
    async fn call(&self, doing: &str, args: &[&str]) -> Result<String, TgtError> {
        let mut command = Command::new(&self.program);
        command.args(["--control-port", &self.control_port.to_string(), "--lld", "iscsi"]).args(args);
        if let Some(socket) = &self.socket {
            command.env("TGT_IPC_SOCKET", socket);
        }
        let ended = program::run(command, &[], show::TEXT_MAX, None, Instant::now() + CALL_MAX).await;
        let ended = ended.map_err(|source| match source {
            program::Error::TimedOut(_) => TgtError::TimedOut { doing: doing.to_owned() },
            source => TgtError::Run {
                doing: doing.to_owned(),
                program: self.program.clone(),
                source: source.into(),
            },
        })?;
        if !ended.status.success() {
            let stderr = ended.stderr.chars().take(STDERR_MAX).collect();
            return Err(TgtError::Failed { doing: doing.to_owned(), stderr });
        }
        String::from_utf8(ended.stdout).map_err(|_| TgtError::Unreadable {
            doing: doing.to_owned(),
            source: ShowError::Invalid("is not valid UTF-8"),
        })
    }
}
