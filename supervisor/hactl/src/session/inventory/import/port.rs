//! Decides whether a column's port is the one that the BMC's driver connects to.
//!
//! Other tools mean other things by it: `idrac_port` of Dell's Ansible modules is the HTTPS port, and `bmcport` of xCAT is the number
//! of a network socket on the board.

use super::columns::normalize_header;

pub(super) const IPMI_PORT: u16 = 623;
const WEB_PORTS: [u16; 5] = [80, 443, 8000, 8080, 8443];
/// Lower ports are assigned to other protocols.
const UNASSIGNED_FROM: u16 = 1024;

/// What the header of a column says about the port in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PortColumn {
    Ipmi,
    /// Redfish, or a vendor's web interface.
    Web,
    Unspecific,
}

impl PortColumn {
    pub(super) fn of(header: &str) -> PortColumn {
        let header = normalize_header(header);
        if header.contains("ipmi") {
            PortColumn::Ipmi
        } else if ["bmc", "oob", "outofband"].iter().any(|it| header.contains(it)) || header == "port" {
            PortColumn::Unspecific
        } else {
            PortColumn::Web
        }
    }

    pub(super) fn is_foreign(self, port: u16, is_redfish: bool) -> bool {
        match (self, is_redfish) {
            (PortColumn::Ipmi, true) | (PortColumn::Web, false) => port != IPMI_PORT,
            (PortColumn::Ipmi, false) | (PortColumn::Web, true) => false,
            (PortColumn::Unspecific, true) => {
                port < UNASSIGNED_FROM && port != IPMI_PORT && !WEB_PORTS.contains(&port)
            }
            (PortColumn::Unspecific, false) => is_unlikely_for_ipmi(port),
        }
    }
}

pub(super) fn is_unlikely_for_ipmi(port: u16) -> bool {
    (port < UNASSIGNED_FROM && port != IPMI_PORT) || WEB_PORTS.contains(&port)
}
