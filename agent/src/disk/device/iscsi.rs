//! The iSCSI session to the volume that holds the disk's copy. It uses a private `iscsid`, because the system's `iscsid` would stall
//! together with the system disk.

use super::layout::Disk;
use crate::config::disk::DiskConfig;
use crate::config::is_word;
use crate::disk::{put, run};
use crate::node::file::{failed, text};
use crate::node::iscsi::{IscsiSession, sessions};
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use vocabulary::{Chap, VolumeLogin, VolumeUrl};

/// The session's timeouts. Requests to a lost volume fail after about 4 s; the mirror's multipath device then queues them.
const TIMES: &str = "\
node.session.timeo.replacement_timeout = 1
node.conn[0].timeo.noop_out_interval = 1
node.conn[0].timeo.noop_out_timeout = 2
node.conn[0].timeo.login_timeout = 3
node.session.initial_login_retry_max = 1
node.session.reopen_max = 0
node.session.err_timeo.abort_timeout = 3
node.session.err_timeo.lu_reset_timeout = 3
node.session.err_timeo.tgt_reset_timeout = 3
";

pub(crate) const MODULES: [&str; 2] = ["iscsi_tcp", "sd_mod"];

/// Portal, target and LUN of `iscsi://PORTAL/TARGET/LUN`. They become arguments of `iscsiadm`.
fn parts(address: &str) -> io::Result<(String, String, u32)> {
    let read = || {
        let VolumeUrl::Iscsi { host, port, target, lun } = address.parse().ok()? else { return None };
        // Accept only an IP address: resolving a host name may need the disk, which is waiting for this volume.
        Some((std::net::SocketAddr::new(host.parse().ok()?, port).to_string(), target, lun))
    };
    read().ok_or_else(|| io::Error::other(format!("{address:?} is not the address of an iSCSI volume")))
}

/// The `ID_PATH` that udev gives the volume (`handle_scsi_iscsi` in systemd's udev-builtin-path_id.c).
pub(crate) fn udev_path(address: &str) -> io::Result<String> {
    let (portal, target, lun) = parts(address)?;
    let lun =
        if lun < 256 { lun.to_string() } else { format!("0x{:04x}{:04x}00000000", lun & 0xffff, lun >> 16) };
    Ok(format!("ip-{}-iscsi-{target}-lun-{lun}", portal.replace(['[', ']'], "")))
}

fn session(target: &str) -> Option<IscsiSession> {
    sessions().find(|session| session.target == target)
}

/// Returns the volume's device if the session is up. Never blocks.
pub(crate) fn device(address: &str) -> Option<Disk> {
    let (_, target, lun) = parts(address).ok()?;
    let session = session(&target).filter(IscsiSession::is_logged_in)?;
    let found = session.disks().find(|disk| disk.lun == lun)?;

    let is_running = text(found.scsi_device.join("state")).ok()? == "running";
    let disk = Disk(found.block_device);
    (is_running && disk.node().exists() && disk.sectors().ok()? > 0).then_some(disk)
}

/// Returns the content of `iscsid.conf`.
fn settings(chap: Option<&Chap>) -> io::Result<String> {
    let key = "node.session.auth";
    match chap {
        None => Ok(TIMES.to_owned()),
        Some(Chap { user, secret }) if is_word(user) && is_word(secret) => Ok(format!(
            "{TIMES}{key}.authmethod = CHAP\n{key}.username = {user}\n{key}.password = {secret}\n"
        )),
        Some(_) => Err(io::Error::other("the volume's CHAP name or secret has spaces or control characters")),
    }
}

/// Keeps `iscsid` running, and logs in whenever there is no session.
pub(crate) struct Initiator {
    daemon: Option<Child>,
    login: Option<Child>,
    /// The CHAP credentials from the node's configuration.
    chap: Option<Chap>,
    pub(crate) address: Option<String>,
    /// Why the last login failed.
    pub(crate) refusal: Option<String>,
}

impl Initiator {
    /// Overwrites open-iscsi's configuration, so call it only while the root directory is in memory.
    pub(crate) fn configure(config: &DiskConfig) -> io::Result<Initiator> {
        let chap =
            config.chap_user.clone().zip(config.chap_secret()?).map(|(user, secret)| Chap { user, secret });
        put("/etc/iscsi/initiatorname.iscsi", format!("InitiatorName={}\n", config.initiator))?;
        // iscsid only accepts requests from a user named root.
        if !std::fs::exists("/etc/passwd")? {
            put("/etc/passwd", "root:x:0:0::/:/bin/sh\n")?;
        }
        ["/run/lock/iscsi", "/var/lib/iscsi"].into_iter().try_for_each(std::fs::create_dir_all)?;
        Ok(Initiator { daemon: None, login: None, chap, address: None, refusal: None })
    }

    /// Sets the address and credentials for the next login.
    pub(crate) fn set_target(&mut self, VolumeLogin { address, chap }: VolumeLogin) -> io::Result<()> {
        parts(&address)?;
        put("/etc/iscsi/iscsid.conf", settings(chap.as_ref().or(self.chap.as_ref()))?)?;
        (self.address, self.refusal) = (Some(address), None);
        Ok(())
    }

    /// Returns the volume if it is reachable. Never blocks on the storage.
    pub(crate) fn reach(&mut self) -> io::Result<Option<Disk>> {
        let Some(address) = &self.address else { return Ok(None) };
        let (portal, target, _) = parts(address)?;
        if self.daemon.as_mut().map_or(Ok(true), |daemon| daemon.try_wait().map(|ended| ended.is_some()))? {
            // systemd spares processes whose name begins with @, also at shutdown (its ROOT_STORAGE_DAEMONS.md).
            let mut daemon = Command::new("iscsid");
            daemon
                .arg0("@iscsid")
                .arg("--foreground")
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::null());
            self.daemon = Some(daemon.spawn().map_err(failed("start iscsid"))?);
            return Ok(None);
        }
        if let Some(login) = self.login.take_if(|login| !matches!(login.try_wait(), Ok(None))) {
            let output = login.wait_with_output()?;
            let stderr = String::from_utf8_lossy(&output.stderr);
            let reason = stderr.lines().find(|line| line.contains("error")).or_else(|| stderr.lines().next());
            self.refusal = reason.filter(|_| !output.status.success()).map(str::to_owned);
        } else if self.login.is_none() && session(&target).is_none() {
            let node = |more: &[&str]| {
                let mut command = Command::new("iscsiadm");
                command.args(["--mode", "node", "--targetname", &target, "--portal", &portal]).args(more);
                command
            };
            run(&mut node(&["--op", "new"]))?;
            let login =
                node(&["--login"]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn();
            self.login = Some(login.map_err(failed("run iscsiadm"))?);
        }
        Ok(device(address))
    }

    /// Returns the error message for an unreachable volume.
    pub(crate) fn unreachable_reason(&self) -> String {
        let reason = self.refusal.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
        format!("the volume does not answer{reason}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_cannot_become_an_option() {
        assert_eq!(
            parts("iscsi://[fd00::1]:3260/iqn.2026-01.x:a-1/1").unwrap(),
            ("[fd00::1]:3260".to_owned(), "iqn.2026-01.x:a-1".to_owned(), 1)
        );
        for bad in ["", "iscsi://10.0.0.1:3260/--op/1", "iscsi://-h/iqn.x/1", "iscsi://10.0.0.1:1/iqn.x/../1"]
        {
            assert!(parts(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_secret_cannot_become_a_setting() {
        let with = |secret: &str| settings(Some(&Chap { user: "n1".to_owned(), secret: secret.to_owned() }));
        assert!(
            with("s3cret").unwrap().ends_with("auth.username = n1\nnode.session.auth.password = s3cret\n")
        );
        assert!(!with("s3cret\niscsid.startup=/bin/sh").unwrap_err().to_string().contains("s3cret"));
    }
}
