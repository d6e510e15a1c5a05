//! The files and the command of OpenIPMI's `ipmi_sim`, as one BMC with one administrator.
//!
//! Why it exists: the IPMI driver's tests and the emulated rack use the same BMC. What it never does: start or end it; each of them
//! has its own way to own a process.

use std::fs::{self, Permissions};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const CHASSIS_FILE: &str = "chassis";
const EMULATION_FILE: &str = "bmc.emu";
const LAN_FILE: &str = "lan.conf";

pub struct IpmiSim<'a> {
    pub name: &'a str,
    pub address: SocketAddr,
    /// As `ipmi_lan(5)` has it: 32 hexadecimal digits, or a text in double quotes.
    pub guid: &'a str,
    pub user: &'a str,
    pub password: &'a str,
    pub user_sessions_max: u8,
    /// Where the machine's serial port listens, for Serial over LAN.
    pub serial: Option<SocketAddr>,
    /// The script that `ipmi_sim` runs for each chassis command: `get power`, to which it answers `power:1`; `set power 0`;
    /// `set reset 1`; `set shutdown 1`; and so on (`ipmi_sim_chassis_control(8)`).
    pub chassis_script: &'a str,
    /// Commands that add sensors and events to the controller 0x20, each with a newline at its end (`ipmi_sim_cmd(5)`).
    pub sensors: &'a str,
    /// Whether the controller reads its sensors' data records from [`IpmiSim::data_records_file`].
    pub has_data_records: bool,
}

impl IpmiSim<'_> {
    /// Writes the files that [`command`] needs. `dir` must exist and be absolute.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn write_files(&self, dir: &Path) -> io::Result<()> {
        let chassis = dir.join(CHASSIS_FILE);
        fs::write(&chassis, self.chassis_script)?;
        fs::set_permissions(&chassis, Permissions::from_mode(0o700))?;

        fs::write(dir.join(EMULATION_FILE), self.emulation())?;

        // It holds the password.
        let lan = dir.join(LAN_FILE);
        fs::write(&lan, self.lan(&chassis))?;
        fs::set_permissions(&lan, Permissions::from_mode(0o600))
    }

    /// Where `ipmi_sim` keeps the controller's main repository of data records, in the format of `sdrcomp`.
    pub fn data_records_file(&self, dir: &Path) -> PathBuf {
        dir.join("ipmi_sim").join(self.name).join("sdr.20.main")
    }

    /// One management controller with a log of 1000 entries.
    fn emulation(&self) -> String {
        let sensors = self.sensors;
        let records = if self.has_data_records { " persist_sdr" } else { "" };
        format!(
            "mc_setbmc 0x20
mc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02{records}
sel_enable 0x20 1000 0x0a
{sensors}mc_enable 0x20
"
        )
    }

    fn lan(&self, chassis: &Path) -> String {
        let IpmiSim { name, guid, user, password, user_sessions_max, .. } = self;
        let (ip, port, chassis) = (self.address.ip(), self.address.port(), chassis.display());
        let sol = self.serial.map(|serial| format!("  sol \"tcp:{serial}\" 115200\n")).unwrap_or_default();
        format!(
            r#"name "{name}"
set_working_mc 0x20
  startlan 1
    addr {ip} {port}
    priv_limit admin
    allowed_auths_callback md5
    allowed_auths_user md5
    allowed_auths_operator md5
    allowed_auths_admin md5
    guid {guid}
  endlan
  chassis_control "{chassis}"
{sol}  user 1 false "" "" user 1 none
  user 2 true "{user}" "{password}" admin {user_sessions_max} md5
"#
        )
    }
}

/// The command that runs the BMC whose files are in `dir`. It keeps its state there too.
pub fn command(dir: &Path) -> Command {
    let mut command = Command::new("ipmi_sim");
    command.arg("-n").arg("-c").arg(dir.join(LAN_FILE)).arg("-f").arg(dir.join(EMULATION_FILE));
    command.arg("-s").arg(dir).stdin(Stdio::null()).stdout(Stdio::null());
    command
}
