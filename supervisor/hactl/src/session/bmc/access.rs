//! How a user names a BMC and logs in to it, in `bmc test` and in `node add`.

use crate::output::eprint_line;
use crate::session::confirm::prompt_line;
use crate::session::inventory::read_secret;
use crate::session::{CliError, read_input};
use clap::Args;
use policies::{BootDevice, FenceDevice, FenceFault, Sealed};
use std::io::IsTerminal;
use std::net::Ipv6Addr;
use std::path::PathBuf;

/// Where IPMI over LAN listens (IPMI 2.0 §13.1.2).
const RMCP_PORT: u16 = 623;

#[derive(Debug, Args)]
pub(crate) struct BmcAccess {
    /// BMC user name.
    #[arg(long)]
    pub(crate) user: String,
    /// File with the BMC password on its first line; `-` is standard input (default: prompt).
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// IPMI cipher suite: 17 or 3 (default: the strongest that the BMC accepts).
    #[arg(long, value_name = "NUMBER")]
    pub(crate) cipher_suite: Option<u8>,
    /// SHA-256 of a Redfish BMC's certificate (default: show it and ask).
    #[arg(long, value_name = "HASH")]
    pub(crate) fingerprint: Option<String>,
    /// The system's id, if a Redfish BMC has several.
    #[arg(long, value_name = "ID")]
    pub(crate) system: Option<String>,
    /// Boot device to set at each power-on: pxe, pxe-uefi, disk, disk-uefi.
    #[arg(long, value_name = "DEVICE")]
    pub(crate) boot_device: Option<BootDevice>,
}

/// Where the two interfaces of a BMC may be. A URL means Redfish alone, and a port IPMI alone.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct BmcAddress {
    pub(crate) ipmi: Option<String>,
    pub(crate) redfish: Option<String>,
}

impl BmcAddress {
    pub(crate) fn parse(typed: &str) -> BmcAddress {
        if typed.contains("://") {
            let url = typed.trim_end_matches('/').trim_end_matches("/redfish/v1");
            return BmcAddress { ipmi: None, redfish: Some(url.to_owned()) };
        }

        let host = typed.parse::<Ipv6Addr>().map_or_else(|_| typed.to_owned(), |it| format!("[{it}]"));
        let has_port = host.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        if has_port {
            return BmcAddress { ipmi: Some(host), redfish: None };
        }

        BmcAddress { ipmi: Some(format!("{host}:{RMCP_PORT}")), redfish: Some(format!("https://{host}")) }
    }
}

impl BmcAccess {
    pub(crate) fn read_password(&self, of: &str) -> Result<String, CliError> {
        let (source, text) = match &self.password_file {
            Some(file) => read_input(file)?,
            None => ("standard input".to_owned(), read_secret(&format!("BMC password of {of}: "))?),
        };

        match text.lines().next().unwrap_or_default() {
            "" => Err(CliError::Usage(format!(
                "{source}: no password in its first line; enter it at the prompt, or give --password-file"
            ))),
            password => Ok(password.to_owned()),
        }
    }

    pub(crate) fn ipmi(&self, address: &str, password: &str, cipher_suite: u8) -> FenceDevice {
        FenceDevice::Ipmi {
            address: address.to_owned(),
            user: self.user.clone(),
            password: Sealed(password.to_owned()),
            cipher_suite,
            boot_device: self.boot_device,
            console: false,
        }
    }

    pub(crate) fn redfish(&self, url: &str, password: &str, fingerprint: Option<String>) -> FenceDevice {
        FenceDevice::Redfish {
            url: url.to_owned(),
            user: self.user.clone(),
            password: Sealed(password.to_owned()),
            ca: None,
            fingerprint,
            system: self.system.clone(),
            boot_device: self.boot_device,
            ignore_chassis: false,
        }
    }

    /// The command that adds a server with this BMC.
    pub(super) fn add_command(&self, device: &FenceDevice) -> String {
        let mut options = match device {
            FenceDevice::Ipmi { address, .. } => vec![
                ("--bmc", Some(address.clone())),
                ("--cipher-suite", self.cipher_suite.map(|it| it.to_string())),
            ],
            FenceDevice::Redfish { url, fingerprint, system, .. } => {
                vec![
                    ("--bmc", Some(url.clone())),
                    ("--fingerprint", fingerprint.clone()),
                    ("--system", system.clone()),
                ]
            }
            FenceDevice::Ironic { .. } | FenceDevice::Agent { .. } => vec![],
        };
        options.push(("--user", Some(self.user.clone())));
        options.push(("--boot-device", self.boot_device.map(|it| it.to_string())));

        let mut command = "hactl node add NAME --address IP".to_owned();
        for (option, value) in options.into_iter().filter_map(|(option, value)| Some((option, value?))) {
            // Quoting fails only for a NUL byte, which no argument holds.
            command.push_str(&format!(" {option} {}", shlex::try_quote(&value).unwrap_or_default()));
        }
        command
    }
}

/// What to do about a fault, for somebody who has given options, and not a document.
pub(crate) fn fix_with_options(fault: FenceFault) -> &'static str {
    let fixes = [
        (FenceFault::Settings, "correct the option of that name"),
        (
            FenceFault::Unreachable,
            "check the address, the route and the firewall, and that the BMC has this protocol enabled",
        ),
        (FenceFault::Certificate, "compare the fingerprint with the one in the BMC's web interface"),
        (FenceFault::Password, "check --user and the password"),
        (
            FenceFault::Login,
            "on the BMC, enable cipher suite 17 or 3, allow the user IPMI over LAN, and clear the key K_g",
        ),
        (FenceFault::Unreadable, "if the BMC has several systems, give --system; otherwise reset the BMC"),
        (FenceFault::Identity, "check --bmc and --guid"),
        (FenceFault::BootOverride, "set the boot order in the firmware, and leave out --boot-device"),
    ];
    fixes.iter().find(|(it, _)| *it == fault).map_or(fault.fix(), |(_, fix)| fix)
}

/// Asks as SSH does for a new host. Without a terminal the answer is no.
pub(crate) fn ask_to_trust(url: &str, fingerprint: &str) -> Result<bool, CliError> {
    if !std::io::stdin().is_terminal() {
        return Ok(false);
    }

    eprint_line(&format!("The certificate of {url} is not known. Its SHA-256 fingerprint is"))?;
    eprint_line(&format!("  {fingerprint}"))?;
    let answer = prompt_line("Trust it, and send the password (yes/no/[fingerprint])? ")?;

    let digits = |text: &str| text.replace(':', "").to_ascii_lowercase();
    Ok(answer.eq_ignore_ascii_case("yes") || digits(&answer) == digits(fingerprint))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_means_both_interfaces_and_a_port_or_a_url_one() {
        for (typed, ipmi, redfish) in [
            ("10.1.0.9", Some("10.1.0.9:623"), Some("https://10.1.0.9")),
            ("bmc-9.lan", Some("bmc-9.lan:623"), Some("https://bmc-9.lan")),
            ("fd00::9", Some("[fd00::9]:623"), Some("https://[fd00::9]")),
            ("[fd00::9]", Some("[fd00::9]:623"), Some("https://[fd00::9]")),
            ("10.1.0.9:7623", Some("10.1.0.9:7623"), None),
            ("[fd00::9]:7623", Some("[fd00::9]:7623"), None),
            ("https://10.1.0.9:8443/", None, Some("https://10.1.0.9:8443")),
            ("https://10.1.0.9/redfish/v1/", None, Some("https://10.1.0.9")),
        ] {
            let address = BmcAddress::parse(typed);
            assert_eq!((address.ipmi.as_deref(), address.redfish.as_deref()), (ipmi, redfish), "{typed}");
        }
    }
}
