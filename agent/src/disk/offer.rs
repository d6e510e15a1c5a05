//! A quarantined node lets one host read its old disk, for as long as the leader says so.

use super::layout::{Disk, SECTOR};
use super::rules::Content;
use super::talk::Leader;
use super::{failed, nbd};
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;
use vocabulary::{DiskAnswer, OFFER_PORT};

/// Between two questions to the leader. A new client waits as long.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// Each may hold 32 MiB. One more displaces the oldest, whose host may be gone.
const CLIENTS_MAX: usize = 4;

/// Returns when the offer has ended. It goes on while no leader answers.
pub(super) fn serve(leader: &mut Leader, say: &mut impl FnMut(String)) -> io::Result<()> {
    let DiskAnswer::Offers(to) = leader.ask(None)? else { return Ok(()) };
    let own = Disk::labelled().filter(|(_, it)| it.node == *leader.node() && it.content != Content::Filling);
    let (disk, _) = own
        .max_by_key(|(_, label)| label.placed.as_ref().map(|(_, epoch)| *epoch))
        .ok_or_else(|| io::Error::other("found no old disk to offer; check that its driver is loaded"))?;
    let anywhere: IpAddr =
        if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let listener =
        TcpListener::bind((anywhere, OFFER_PORT)).map_err(failed(format!("listen on port {OFFER_PORT}")))?;
    let mut offer = Offer::new(listener, to, File::open(disk.node())?, disk.sectors()? * SECTOR)?;
    say(format!("offering {} read-only to {to} (NBD, port {OFFER_PORT})", disk.node().display()));
    while leader.ask(None).ok().is_none_or(|answer| answer == DiskAnswer::Offers(to)) {
        if let Err(error) = offer.admit() {
            say(error.to_string());
        }
        thread::sleep(ASK_EVERY);
    }
    Ok(())
}

/// Dropping it ends all connections.
struct Offer {
    listener: TcpListener,
    to: IpAddr,
    disk: Arc<File>,
    bytes: u64,
    clients: Vec<Client>,
}

struct Client(Arc<TcpStream>, JoinHandle<()>);

impl Drop for Client {
    fn drop(&mut self) {
        // Fails if it has gone already.
        self.0.shutdown(Shutdown::Both).ok();
    }
}

impl Offer {
    fn new(listener: TcpListener, to: IpAddr, disk: File, bytes: u64) -> io::Result<Offer> {
        listener.set_nonblocking(true)?;
        Ok(Offer { listener, to, disk: Arc::new(disk), bytes, clients: vec![] })
    }

    /// Takes the connections that wait. Strangers do not keep the host waiting, and the last of them is the error.
    fn admit(&mut self) -> io::Result<()> {
        let mut result = Ok(());
        // No more than the kernel's queue holds, so that the leader is asked again.
        for _ in 0..128 {
            match self.listener.accept() {
                Ok((stream, from)) if from.ip().to_canonical() == self.to => self.begin(stream)?,
                Ok((_, from)) => {
                    let why = format!("refused {}: the disk is offered to {} only", from.ip(), self.to);
                    result = Err(io::Error::other(why));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(failed("accept a connection")(error)),
            }
        }
        result
    }

    fn begin(&mut self, stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        self.clients.retain(|Client(_, thread)| !thread.is_finished());
        self.clients.drain(..self.clients.len().saturating_sub(CLIENTS_MAX - 1));
        let stream = Arc::new(stream);
        let (client, disk, bytes) = (Arc::clone(&stream), Arc::clone(&self.disk), self.bytes);
        let serve = move || {
            // Whatever went wrong, the client learns it from the end of its connection.
            nbd::serve(&mut &*client, &mut &*client, &disk, bytes).ok();
            client.shutdown(Shutdown::Both).ok();
        };
        self.clients.push(Client(stream, thread::Builder::new().name("nbd".into()).spawn(serve)?));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;

    /// What a client on 127.0.0.1 hears first, and what after the offer has ended.
    fn heard(to: [u8; 4]) -> (io::Result<()>, Vec<u8>, Vec<u8>) {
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
        let (admitted, first, rest) = heard([127, 0, 0, 1]);
        assert!(admitted.is_ok() && first.starts_with(b"NBDMAGIC") && rest.is_empty());
        let (admitted, first, _) = heard([127, 0, 0, 2]);
        assert_eq!(
            admitted.unwrap_err().to_string(),
            "refused 127.0.0.1: the disk is offered to 127.0.0.2 only"
        );
        assert!(first.is_empty());
    }
}
