//! The production transport between members: mutual TLS over TCP.
//!
//! Why it exists: every peer must present a certificate for its own name from the cluster's CA.
//! What it never does: inspect the data on the stream.

use crate::base::config::MemberTls;
use crate::base::environment::{BoxFuture, Dialer, IdentityCheck, Incoming, Listener, PeerStream};
use rustls::pki_types::ServerName;
use socket2::SockRef;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::server::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// A connection ends when its data has gone unacknowledged for this long. Messages get no answer, so nothing else would notice, and after
/// an outage they would wait up to two minutes for TCP's next attempt. Lower: a congested link loses its connections.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(5);

pub(crate) struct TlsDialer(TlsConnector);

impl TlsDialer {
    pub(crate) fn new(tls: &MemberTls) -> TlsDialer {
        TlsDialer(Arc::clone(&tls.client).into())
    }
}

pub(crate) struct TlsListener {
    listener: Arc<TcpListener>,
    acceptor: TlsAcceptor,
}

impl TlsListener {
    pub(crate) fn new(listener: TcpListener, tls: &MemberTls) -> TlsListener {
        TlsListener { listener: Arc::new(listener), acceptor: Arc::clone(&tls.server).into() }
    }
}

impl Dialer for TlsDialer {
    fn dial(&self, member: u64, address: &str) -> BoxFuture<io::Result<Box<dyn PeerStream>>> {
        let (connector, address) = (self.0.clone(), address.to_owned());
        Box::pin(async move {
            let tcp = transport::tcp::connect(&address).await?;
            SockRef::from(&tcp).set_tcp_user_timeout(Some(UNACKNOWLEDGED_MAX))?;

            let name = server_name(member).map_err(io::Error::other)?;
            Ok(Box::new(connector.connect(name, tcp).await?) as Box<dyn PeerStream>)
        })
    }
}

impl Listener for TlsListener {
    fn accept(&self) -> BoxFuture<io::Result<Incoming>> {
        let (listener, acceptor) = (Arc::clone(&self.listener), self.acceptor.clone());
        Box::pin(async move {
            let (tcp, address) = listener.accept().await?;
            let authenticated = async move {
                tcp.set_nodelay(true)?;
                let stream = acceptor.accept(tcp).await?;
                let is_member = identity_check(&stream);
                Ok((Box::new(stream) as Box<dyn PeerStream>, is_member))
            };
            Ok(Incoming { from: address.to_string(), authenticated: Box::pin(authenticated) })
        })
    }
}

/// The name that a member's certificate must carry.
fn server_name(member: u64) -> Result<ServerName<'static>, rustls::pki_types::InvalidDnsNameError> {
    ServerName::try_from(format!("member-{member}"))
}

/// Returns a check of whether the peer's certificate, which rustls has verified, carries a given member's name.
fn identity_check(stream: &TlsStream<TcpStream>) -> IdentityCheck {
    let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let certificate = certificates.first().map(|certificate| certificate.clone().into_owned());
    Box::new(move |member| {
        let Some(certificate) = &certificate else { return false };
        let Ok(parsed) = rustls::server::ParsedCertificate::try_from(certificate) else { return false };
        server_name(member).is_ok_and(|name| rustls::client::verify_server_name(&parsed, &name).is_ok())
    })
}
