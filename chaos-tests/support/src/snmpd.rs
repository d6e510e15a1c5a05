//! Net-SNMP's `snmpd` as an APC rack PDU with outlets 1 and 2, and as a switch with ports `eth1` and `eth2`. All begin on.
//! The OIDs are those that `fence_apc_snmp` and `fence_ifmib` use.

use crate::own_address;
use crate::wait::comes_true_blocking;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

pub const READ_WRITE: &str = "rw-s3cret";
pub const READ_ONLY: &str = "ro-s3cret";
pub const OUTLET: &str = ".1.3.6.1.4.1.318.1.1.12.3.5.1.1.4";
pub const PORT: &str = ".1.3.6.1.2.1.2.2.1.7";
const OUTLET_CONTROL: &str = ".1.3.6.1.4.1.318.1.1.12.3.3.1.1.4";
const PORT_NAME: &str = ".1.3.6.1.2.1.2.2.1.2";

/// For `pass` (snmpd.conf(5)): each OID is a file with its type and value.
const PASS: &str = r#"cd "${0%/*}"; oid=$2
case $1 in
-s) printf '%s\n' "$3" "$4" > "$oid"; exit ;;
-n) if [ -e "$oid" ]; then oid=${oid%.*}.$((${oid##*.} + 1)); else oid=$oid.1; fi ;;
esac
if [ -e "$oid" ]; then echo "$oid"; cat "$oid"; fi
"#;

pub struct Snmpd {
    child: Child,
    directory: TempDir,
    address: SocketAddr,
}

impl Snmpd {
    pub fn start() -> Snmpd {
        let (directory, address) = (TempDir::new().unwrap(), own_address());
        let (path, at) = (directory.path(), directory.path().display());
        let config = format!(
            "rwcommunity {READ_WRITE} 127.0.0.0/8\nrocommunity {READ_ONLY} 127.0.0.0/8\n\
             sysobjectid .1.3.6.1.4.1.318.1.3.4.5\n\
             pass .1.3.6.1.4.1.318 /bin/sh {at}/pass\npass .1.3.6.1.2.1.2 /bin/sh {at}/pass\n"
        );
        std::fs::write(path.join("config"), config).unwrap();
        std::fs::write(path.join("pass"), PASS).unwrap();
        let child = Command::new("/usr/sbin/snmpd")
            .args(["-f", "-C", "-I", "pass,system_mib,vacm_conf", "-c", &format!("{at}/config")])
            .args(["-Lf", &format!("{at}/log"), &format!("udp:{address}")])
            .env("MIBS", "")
            .env("SNMP_PERSISTENT_DIR", path)
            .stdin(Stdio::null())
            .spawn()
            .expect("start snmpd, which `.ci/tools` installs");
        let log = path.join("log");
        let snmpd = Snmpd { child, directory, address };
        for number in [1, 2] {
            snmpd.set(OUTLET, number, true);
            snmpd.set(PORT, number, true);
            std::os::unix::fs::symlink(snmpd.file(OUTLET, number), snmpd.file(OUTLET_CONTROL, number))
                .unwrap();
            std::fs::write(snmpd.file(PORT_NAME, number), format!("string\neth{number}\n")).unwrap();
        }
        let has_started = || std::fs::read_to_string(&log).is_ok_and(|log| log.contains("NET-SNMP version"));
        assert!(
            comes_true_blocking(Duration::from_secs(60), has_started),
            "{:?}",
            std::fs::read_to_string(&log)
        );
        snmpd
    }

    fn file(&self, table: &str, number: u8) -> PathBuf {
        self.directory.path().join(format!("{table}.{number}"))
    }

    pub fn set(&self, table: &str, number: u8, on: bool) {
        std::fs::write(self.file(table, number), if on { "integer\n1\n" } else { "integer\n2\n" }).unwrap();
    }

    pub fn are_on(&self, table: &str) -> [bool; 2] {
        [1, 2].map(|number| std::fs::read_to_string(self.file(table, number)).unwrap() != "integer\n2\n")
    }

    /// The parameters that reach it, as the inside of a TOML table.
    pub fn parameters(&self) -> String {
        format!("ip = '{}', ipport = '{}', snmp_version = '2c'", self.address.ip(), self.address.port())
    }
}

impl Drop for Snmpd {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}
