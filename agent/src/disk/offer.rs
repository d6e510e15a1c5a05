//! Exports a quarantined node's old disk read-only to one host over NBD, until the leader ends the export (the "offer").

use super::client::LeaderClient;
use super::device::layout::{Disk, SECTOR};
use super::device::nbd;
use super::rules::DiskContent;
use crate::node::file::failed;
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;
use vocabulary::{DiskResponse, OFFER_PORT};

/// Interval between polls of the leader. A new client may wait this long.
const POLL_EVERY: Duration = Duration::from_secs(1);
/// Maximum number of clients; each may use 32 MiB. A further client evicts the oldest one, whose host may be gone.
const CLIENTS_MAX: usize = 4;

/// Serves the old disk until the leader ends the offer. Keeps serving while no leader responds.
pub(super) fn serve(leader: &mut LeaderClient, log: &mut impl FnMut(String)) -> io::Result<()> {
    let DiskResponse::Offers(to) = leader.request_orders(None)? else { return Ok(()) };
    let own =
        Disk::labelled().filter(|(_, it)| it.node == *leader.node() && it.content != DiskContent::Filling);
    let (disk, _) = own
        .max_by_key(|(_, label)| label.placed.as_ref().map(|(_, epoch)| *epoch))
        .ok_or_else(|| io::Error::other("found no old disk to offer; check that its driver is loaded"))?;
    let anywhere: IpAddr =
        if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let listener =
        TcpListener::bind((anywhere, OFFER_PORT)).map_err(failed(format!("listen on port {OFFER_PORT}")))?;
    let mut offer = Offer::new(listener, to, File::open(disk.node())?, disk.sectors()? * SECTOR)?;
    log(format!("offering {} read-only to {to} (NBD, port {OFFER_PORT})", disk.node().display()));
    while leader.request_orders(None).ok().is_none_or(|response| response == DiskResponse::Offers(to)) {
        if let Err(error) = offer.admit() {
            log(error.to_string());
        }
        thread::sleep(POLL_EVERY);
    }
    Ok(())
}

/// The NBD server for the old disk. Dropping it ends all connections.
struct Offer {
    listener: TcpListener,
    to: IpAddr,
    disk: Arc<File>,
    bytes: u64,
    clients: Vec<NbdClient>,
}

struct NbdClient(Arc<TcpStream>, JoinHandle<()>);

impl Drop for NbdClient {
    fn drop(&mut self) {
        // Fails if the connection is already closed.
        self.0.shutdown(Shutdown::Both).ok();
    }
}

impl Offer {
    fn new(listener: TcpListener, to: IpAddr, disk: File, bytes: u64) -> io::Result<Offer> {
        listener.set_nonblocking(true)?;
        Ok(Offer { listener, to, disk: Arc::new(disk), bytes, clients: vec![] })
    }

    /// Accepts pending connections. Those from other hosts are refused without delaying the permitted host; the last refusal is
    /// returned as the error.
    fn admit(&mut self) -> io::Result<()> {
        let mut result = Ok(());
        // Accept at most one listen backlog, so that the leader is polled again.
        for _ in 0..128 {
            match self.listener.accept() {
                Ok((stream, from)) if from.ip().to_canonical() == self.to => self.begin(stream)?,
                Ok((_, from)) => {
                    let reason = format!("refused {}: the disk is offered to {} only", from.ip(), self.to);
                    result = Err(io::Error::other(reason));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(failed("accept a connection")(error)),
            }
        }
        result
    }

    fn begin(&mut self, stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        self.clients.retain(|NbdClient(_, thread)| !thread.is_finished());
        self.clients.drain(..self.clients.len().saturating_sub(CLIENTS_MAX - 1));
        let stream = Arc::new(stream);
        let (client, disk, bytes) = (Arc::clone(&stream), Arc::clone(&self.disk), self.bytes);
        let serve = move || {
            // The client learns of any error from the closed connection.
            nbd::serve(&mut &*client, &mut &*client, &disk, bytes).ok();
            client.shutdown(Shutdown::Both).ok();
        };
        self.clients.push(NbdClient(stream, thread::Builder::new().name("nbd".into()).spawn(serve)?));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;

    /// Returns what a client on 127.0.0.1 receives at first, and what it receives after the offer has ended.
    fn received(to: [u8; 4]) -> (io::Result<()>, Vec<u8>, Vec<u8>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let mut offer = Offer::new(listener, to.into(), tempfile::tempfile().unwrap(), 0).unwrap();
        let (admitted, mut first, mut rest) = (offer.admit(), vec![], vec![]);
        client.by_ref().take(18).read_to_end(&mut first).unwrap();
        drop(offer);
        client.read_to_end(&mut rest).unwrap();
        (admitted, first, rest)
    }

    #[test]
    fn only_the_named_host_is_served_and_only_while_the_offer_lasts() {
        let (admitted, first, rest) = received([127, 0, 0, 1]);
        assert!(admitted.is_ok() && first.starts_with(b"NBDMAGIC") && rest.is_empty());
        let (admitted, first, _) = received([127, 0, 0, 2]);
        assert_eq!(
            admitted.unwrap_err().to_string(),
            "refused 127.0.0.1: the disk is offered to 127.0.0.2 only"
        );
        assert!(first.is_empty());
    }
}
