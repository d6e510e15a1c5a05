//! One connection to a BMC, for one request.
//!
//! Why it exists: connecting and sending are separate steps, so the caller can check its lease between them, and knows that nothing was sent
//! if connecting fails. What it never does: reuse a connection. BMCs close connections without notice, and a command written to a closed one
//! is lost (sushy, `connector.py`; DMTF/python-redfish-library, issue 64).

use super::tls::{Tls, Trust};
use crate::check::tls_cause;
use crate::power::DriverError;
use hyper::body::Body as _;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use rustls::AlertDescription::{HandshakeFailure, InsufficientSecurity, ProtocolVersion};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;
use transport::tcp::DeviceStream;
use url::Url;
use vocabulary::causes;

/// Longest wait for a handshake, and for an answer, whatever the deadline. As in sushy, `connector.py`.
pub(super) const REQUEST_MAX: Duration = Duration::from_secs(60);
/// Maximum response size, in bytes. The system document of a large server is 20 KiB.
const RESPONSE_MAX: usize = 1 << 20;

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

pub(super) struct Connector {
    host: String,
    port: u16,
    tls: Option<Tls>,
}

pub(super) struct Connection(Box<dyn Stream>);

impl Connector {
    pub(super) fn new(base: &Url, trust: &Trust) -> Result<Connector, String> {
        let (host, port) = base.host_str().zip(base.port_or_known_default()).ok_or("the url has no host")?;
        let tls = Tls::new(trust).map_err(|error| causes(&error))?;
        Ok(Connector { host: host.trim_matches(['[', ']']).to_owned(), port, tls })
    }

    /// Connects and completes the handshake. `what` names the request in errors.
    pub(super) async fn connect(&self, what: &str, deadline: Instant) -> Result<Connection, DriverError> {
        let connecting = async {
            let Some(tls) = &self.tls else { return Ok(Connection(Box::new(self.tcp().await?))) };
            let tried = tls.config();
            match self.handshake(Arc::clone(&tried)).await {
                Err(_) if !Arc::ptr_eq(&tried, &tls.config()) => self.handshake(tls.config()).await,
                connected => connected,
            }
        };
        match timeout_at(deadline.min(Instant::now() + REQUEST_MAX), connecting).await {
            Ok(Ok(connection)) if Instant::now() < deadline => Ok(connection),
            Ok(Err(error)) => Err(explain(what, &error)),
            Ok(Ok(_)) | Err(_) => Err(unreachable(what, "connection timed out")),
        }
    }

    /// The hash of a certificate that the BMC has shown in place of the pinned one.
    pub(super) fn refused_certificate(&self) -> Option<[u8; 32]> {
        self.tls.as_ref()?.refused.get().copied()
    }

    async fn tcp(&self) -> io::Result<DeviceStream> {
        DeviceStream::connect(&format!("{}:{}", self.host, self.port)).await
    }

    async fn handshake(&self, config: Arc<ClientConfig>) -> io::Result<Connection> {
        let name = ServerName::try_from(self.host.clone()).map_err(io::Error::other)?;
        let stream = TlsConnector::from(config).connect(name, self.tcp().await?).await?;
        Ok(Connection(Box::new(stream)))
    }
}

pub(super) fn unreachable(what: &str, reason: &str) -> DriverError {
    DriverError::Unreachable { what: format!("{what}: {reason}"), source: None }
}

fn explain(what: &str, error: &io::Error) -> DriverError {
    let reason = format!("cannot connect: {}", causes(error));
    let Some((fault, tls)) = tls_cause(error) else { return unreachable(what, &reason) };
    let advice = if let rustls::Error::AlertReceived(
        HandshakeFailure | InsufficientSecurity | ProtocolVersion,
    )
    | rustls::Error::PeerIncompatible(_) = tls
    {
        "; a BMC with only RSA key exchange, CBC ciphers or TLS below 1.2 is not supported: enable ECDHE with AES-GCM"
    } else if let rustls::Error::InvalidCertificate(_) = tls {
        "; renew the BMC's certificate, or pin it with `fingerprint` in place of `ca`"
    } else {
        ""
    };
    DriverError::Handshake(fault, format!("{what}: {reason}{advice}"))
}

impl Connection {
    /// Writes the request when the future is first polled, and reads the response. After an error, the BMC may have received the request.
    pub(super) async fn exchange(
        self,
        request: Request<String>,
        deadline: Instant,
    ) -> Result<Response<Vec<u8>>, String> {
        match timeout_at(deadline.min(Instant::now() + REQUEST_MAX), self.send(request)).await {
            Ok(answered) => answered.map_err(|error| causes(&error)),
            Err(_) => Err("no answer by the deadline".to_owned()),
        }
    }

    async fn send(self, request: Request<String>) -> hyper::Result<Response<Vec<u8>>> {
        // Despite its name this does no I/O.
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(self.0)).await?;
        let response = sender.send_request(request);
        let mut reply = pin!(async {
            let (head, mut frames) = response.await?.into_parts();
            let mut body = vec![];
            while let Some(frame) = poll_fn(|context| Pin::new(&mut frames).poll_frame(context)).await {
                match frame.map(|frame| frame.into_data().unwrap_or_default()) {
                    Ok(data) if body.len() + data.len() <= RESPONSE_MAX => body.extend_from_slice(&data),
                    Ok(_) => break,
                    // A body may end with the connection, without a TLS close_notify. A truncated body fails JSON parsing.
                    Err(error) => {
                        tracing::debug!(%error, "cannot read the end of the BMC's response");
                        break;
                    }
                }
            }
            Ok(Response::from_parts(head, body))
        });
        // Drive the connection here: a separate task could still write after the caller has given up.
        let ended = tokio::select! {
            biased;
            ended = connection => ended,
            reply = &mut reply => return reply,
        };
        reply.await.map_err(|unanswered| ended.err().unwrap_or(unanswered))
    }
}
