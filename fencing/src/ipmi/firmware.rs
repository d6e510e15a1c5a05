//! Quirks of real IPMI firmware, by vendor and release.
//!
//! Why it exists: the driver's test BMC and the emulated rack simulate the same list, and the contract table runs against every entry.
//! The quirks are taken from the cited reports, not measured on hardware.

use super::codec::{self, Datagram, LanMessage, Payload};
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Firmware {
    /// Follows the specification and answers at once.
    #[default]
    Plain,
    /// Takes 600 ms for RAKP 1 (openbmc-test-automation, issue 2111) and draws a new random number for each one
    /// (phosphor-net-ipmid, `command/rakp12.cpp`).
    Openbmc,
    /// OpenBMC under load, where RAKP 1 takes over a second.
    OpenbmcLoaded,
    /// Sends wrong LAN checksums (FreeIPMI, `freeipmi-bugs-issues-and-workarounds.txt`, LAN session issue 7).
    SupermicroX9,
    /// Takes 300 ms for each command, one after the other, so repeated requests pile up.
    Weak,
}

impl Firmware {
    pub const ALL: [Firmware; 5] =
        [Firmware::Plain, Firmware::Openbmc, Firmware::OpenbmcLoaded, Firmware::SupermicroX9, Firmware::Weak];

    pub fn name(self) -> &'static str {
        match self {
            Firmware::Plain => "plain",
            Firmware::Openbmc => "openbmc",
            Firmware::OpenbmcLoaded => "openbmc-loaded",
            Firmware::SupermicroX9 => "supermicro-x9",
            Firmware::Weak => "weak",
        }
    }

    pub fn rakp1_time(self) -> Duration {
        Duration::from_millis(match self {
            Firmware::Openbmc => 600,
            Firmware::OpenbmcLoaded => 1200,
            Firmware::Plain | Firmware::SupermicroX9 | Firmware::Weak => 0,
        })
    }

    pub fn command_time(self) -> Duration {
        Duration::from_millis(if self == Firmware::Weak { 300 } else { 0 })
    }

    /// How long the firmware is busy with this datagram.
    pub fn time_for(self, datagram: &[u8]) -> Duration {
        match codec::decode(datagram) {
            Ok(Datagram::Setup { payload: Payload::Rakp1, .. }) => self.rakp1_time(),
            Ok(Datagram::Protected(_)) => self.command_time(),
            Ok(_) | Err(_) => Duration::ZERO,
        }
    }

    /// True if a repeated RAKP 1 invalidates the firmware's answer to the first RAKP 1.
    pub fn redraws_random(self) -> bool {
        matches!(self, Firmware::Openbmc | Firmware::OpenbmcLoaded)
    }

    /// The manufacturer id as Get Device ID sends it.
    pub fn manufacturer(self) -> [u8; 3] {
        if self == Firmware::SupermicroX9 { [0x7c, 0x2a, 0] } else { [0; 3] }
    }

    /// Encodes an in-session response as this firmware does.
    pub fn encode(self, response: &LanMessage) -> Vec<u8> {
        let mut bytes = response.encode();
        if let (Firmware::SupermicroX9, Some(checksum)) = (self, bytes.last_mut()) {
            *checksum = checksum.wrapping_add(1);
        }
        bytes
    }
}
