//! Tests whether a volume's storage accepts a TCP connection. Sends nothing on it.

use super::portal::{ADDRESSES_MAX, CONNECT_MAX};
use super::session::RemoteVolume;
use super::{StorageTarget, VolumeAccess};
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc;

/// Of several addresses that fail, the error that comes first here counts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(crate) enum PortalError {
    #[error("cannot test the storage: {0}")]
    NotTested(String),
    #[error("{0} does not answer")]
    Silent(SocketAddr),
    #[error("cannot connect to {0}: {1}")]
    Refused(SocketAddr, String),
}

/// `None` if the volume has no portal. Does not wait for a name server that is down.
pub(crate) fn probe_portal(target: &StorageTarget) -> Option<Result<(), PortalError>> {
    let portal = match target.access().ok()? {
        VolumeAccess::Session(RemoteVolume { portal, .. }) | VolumeAccess::Nfs(portal, _) => portal,
        VolumeAccess::Rbd(image) => return Some(connect_to_any(image.monitors())),
        VolumeAccess::Attached(_) | VolumeAccess::Drbd(_) => return None,
    };

    Some(match portal.known_addresses() {
        Ok(ips) => {
            let addresses = ips.into_iter().take(ADDRESSES_MAX).map(|ip| SocketAddr::new(ip, portal.port));
            connect_to_any(&Vec::from_iter(addresses))
        }
        Err(error) => Err(PortalError::NotTested(error.to_string())),
    })
}

/// Tries all addresses at once, so that dead ones cost one timeout together.
pub(super) fn connect_to_any(addresses: &[SocketAddr]) -> Result<(), PortalError> {
    let (done, results) = mpsc::channel();
    for &address in addresses {
        let done = done.clone();
        crate::hold::spawn("connect", move || {
            let connected = TcpStream::connect_timeout(&address, CONNECT_MAX).map(drop);
            // Sending fails once another address has answered.
            done.send(connected.map_err(|error| classify(address, &error))).ok();
        });
    }
    drop(done);

    let mut errors = Vec::new();
    for result in results {
        match result {
            Ok(()) => return Ok(()),
            Err(error) => errors.push(error),
        }
    }
    Err(errors.into_iter().min().unwrap_or_else(|| PortalError::NotTested("it has no address".to_owned())))
}

fn classify(address: SocketAddr, error: &io::Error) -> PortalError {
    match error.kind() {
        // A host that does not answer ARP is "unreachable" after 3 s, so the two alternate.
        ErrorKind::TimedOut | ErrorKind::HostUnreachable => PortalError::Silent(address),
        ErrorKind::ConnectionRefused
        | ErrorKind::ConnectionReset
        | ErrorKind::NetworkUnreachable
        | ErrorKind::NetworkDown => PortalError::Refused(address, error.to_string()),
        _ => PortalError::NotTested(format!("{address}: {error}")),
    }
}
