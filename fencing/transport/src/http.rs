//! An HTTP/1.1 client for providers and clouds.
//!
//! Why it exists: a change must not be sent without the lease or delivered late (R5). That requires control of the socket ([`DeviceStream`])
//! and a permit check between connecting and writing, and reqwest allows neither. What it never does: write from a background task, retry a
//! change, follow a redirect or use a proxy.

use crate::tcp::{DeviceStream, RETRANSMIT_MAX};
use bytes::Bytes;
use futures::FutureExt;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1;
use hyper::header::{ACCEPT, HOST, HeaderMap, HeaderValue};
use hyper::{Method, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use parking_lot::{Mutex, MutexGuard};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::TlsConnector;
use vocabulary::{Permit, Refusal};

/// Timeout of a TLS handshake, which normally takes milliseconds. A longer timeout would leave a failover no time to retry.
const HANDSHAKE_MAX: Duration = Duration::from_secs(2);
/// Maximum number of idle connections pooled for later reads.
const IDLE_MAX: usize = 32;
/// Maximum idle time of a pooled connection; well below the idle timeout of firewalls.
const IDLE_TIME_MAX: Duration = Duration::from_secs(30);

/// A built request, or its build error, which is returned when the request is sent.
pub type Request = hyper::http::Result<hyper::Request<Bytes>>;

/// Starts building a request. Call `body` to finish it.
pub fn request(method: Method, url: &str) -> hyper::http::request::Builder {
    hyper::Request::builder().method(method).uri(url)
}

/// Parses the PEM certificates of a `ca` setting. Without the setting, no CA is trusted.
///
/// # Errors
/// If it contains no certificate, or an invalid one.
pub fn roots(ca: Option<&str>) -> Result<RootCertStore, Box<dyn std::error::Error + Send + Sync>> {
    let mut roots = RootCertStore::empty();
    for root in CertificateDer::pem_slice_iter(ca.unwrap_or_default().as_bytes()) {
        roots.add(root?)?;
    }
    if ca.is_some() && roots.is_empty() {
        return Err("`ca` contains no certificate in PEM format".into());
    }
    Ok(roots)
}

#[derive(Debug)]
pub struct Response {
    pub status: StatusCode,
    pub headers: HeaderMap,
    /// `None` if the body is longer than the client's limit.
    pub body: Option<Vec<u8>>,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Nothing was sent.
    #[error("cannot connect")]
    Unreachable(#[source] io::Error),
    /// Nothing was sent.
    #[error("not sent: {0}")]
    NotPermitted(Refusal),
    /// The server may have received the request. The source is `None` if the deadline passed.
    #[error("no answer")]
    NoResponse(#[source] Option<hyper::Error>),
}

/// Clones share their connections.
#[derive(Clone)]
pub struct Client {
    tls: TlsConnector,
    body_max: usize,
    idle: Arc<Mutex<Vec<(Connection, Instant)>>>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}

impl Client {
    /// Creates a client that trusts only these CAs and reads response bodies of up to `body_max` bytes.
    ///
    /// # Errors
    /// If TLS cannot be set up.
    pub fn new(roots: RootCertStore, body_max: usize) -> Result<Client, rustls::Error> {
        let provider = crate::tls::provider();
        let tls = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Client { tls: Arc::new(tls).into(), body_max, idle: Arc::default() })
    }

    /// Creates a client for `http://` only: it trusts no CA.
    ///
    /// # Errors
    /// As [`Client::new`].
    pub fn plain(body_max: usize) -> Result<Client, rustls::Error> {
        Client::new(RootCertStore::empty(), body_max)
    }

    /// Sends a request and reads the response. A request with a permit is a change: it is sent once, on a new connection, because a
    /// pooled one may be dead. A request without a permit must be safe to retry.
    ///
    /// # Errors
    /// [`Error`], no later than the deadline.
    pub async fn send(
        &self,
        request: Request,
        permit: Option<&dyn Permit>,
        deadline: Instant,
    ) -> Result<Response, Error> {
        let (origin, request) = prepare(request).map_err(Error::Unreachable)?;
        if let Some(pooled) = permit.is_none().then(|| self.take_idle(&origin)).flatten() {
            let began = Instant::now();
            match self.exchange(pooled, request.clone(), deadline).await {
                // Retry if the server had just closed the connection. A slower error is a network failure and would recur.
                Err(Error::NoResponse(Some(_))) if began.elapsed() < RETRANSMIT_MAX / 2 => {}
                result => return result,
            }
        }
        let connection = match timeout_at(deadline, self.connect(origin)).await {
            Ok(Ok(connection)) if Instant::now() < deadline => connection,
            Ok(Err(error)) => return Err(Error::Unreachable(error)),
            Ok(Ok(_)) | Err(_) => return Err(Error::Unreachable(timed_out("connection"))),
        };
        permit.map_or(Ok(()), Permit::check).map_err(Error::NotPermitted)?;
        self.exchange(connection, request, deadline).await
    }

    async fn connect(&self, origin: Origin) -> io::Result<Connection> {
        let tcp = DeviceStream::connect(&format!("{}:{}", origin.host, origin.port)).await?;
        let stream: Box<dyn Stream> = if origin.is_tls {
            let name = ServerName::try_from(origin.host.trim_matches(['[', ']']).to_owned());
            let handshake = self.tls.connect(name.map_err(io::Error::other)?, tcp);
            Box::new(timeout(HANDSHAKE_MAX, handshake).await.map_err(|_| timed_out("TLS handshake"))??)
        } else {
            Box::new(tcp)
        };
        // Despite its name this does no I/O.
        let (sender, io) = http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        Ok(Connection { origin, sender, io: Box::new(io) })
    }

    /// Writes the request when the future is first polled.
    async fn exchange(
        &self,
        Connection { origin, mut sender, mut io }: Connection,
        request: hyper::Request<Full<Bytes>>,
        deadline: Instant,
    ) -> Result<Response, Error> {
        let mut reading = pin!(read(sender.send_request(request), self.body_max));
        let exchange = async {
            let result = tokio::select! {
                biased;
                result = &mut io => result,
                response = &mut reading => return response.map(|response| (response, Some(io))),
            };
            drop(io);
            reading.await.map(|response| (response, None)).map_err(|error| result.err().unwrap_or(error))
        };
        let result = timeout_at(deadline, exchange).await.map_err(|_| Error::NoResponse(None))?;
        let (response, io) = result.map_err(|error| Error::NoResponse(Some(error)))?;
        let mut idle = self.idle();
        if let Some(io) = io.filter(|_| response.body.is_some() && idle.len() < IDLE_MAX) {
            idle.push((Connection { origin, sender, io }, Instant::now()));
        }
        Ok(response)
    }

    fn take_idle(&self, origin: &Origin) -> Option<Connection> {
        let mut idle = self.idle();
        idle.retain_mut(|(it, since)| {
            since.elapsed() < IDLE_TIME_MAX && (&mut it.io).now_or_never().is_none()
        });
        let at = idle.iter().rposition(|(it, _)| it.origin == *origin && it.sender.is_ready())?;
        Some(idle.remove(at).0)
    }

    fn idle(&self) -> MutexGuard<'_, Vec<(Connection, Instant)>> {
        self.idle.lock()
    }
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

type Io = http1::Connection<TokioIo<Box<dyn Stream>>, Full<Bytes>>;

struct Connection {
    origin: Origin,
    sender: http1::SendRequest<Full<Bytes>>,
    /// Reads and writes only while it is polled.
    io: Box<Io>,
}

#[derive(PartialEq, Eq)]
struct Origin {
    is_tls: bool,
    host: String,
    port: u16,
}

/// Moves the server's address from the URI to the `Host` header (RFC 9112, 3.2.1).
fn prepare(request: Request) -> io::Result<(Origin, hyper::Request<Full<Bytes>>)> {
    let mut request = request.map_err(io::Error::other)?.map(Full::new);
    let uri = std::mem::take(request.uri_mut());
    let (Some(scheme @ ("http" | "https")), Some(host)) = (uri.scheme_str(), uri.host()) else {
        return Err(io::Error::other("the URL must begin with http:// or https://"));
    };
    let authority = uri.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
    request.headers_mut().insert(HOST, HeaderValue::try_from(authority).map_err(io::Error::other)?);
    request.headers_mut().entry(ACCEPT).or_insert(HeaderValue::from_static("*/*"));
    *request.uri_mut() = uri.path_and_query().cloned().map(Uri::from).unwrap_or_default();
    let is_tls = scheme == "https";
    let port = uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
    Ok((Origin { is_tls, host: host.to_owned(), port }, request))
}

async fn read(
    response: impl Future<Output = hyper::Result<hyper::Response<hyper::body::Incoming>>>,
    body_max: usize,
) -> hyper::Result<Response> {
    let (head, mut frames) = response.await?.into_parts();
    let mut body = vec![];
    while let Some(frame) = frames.frame().await {
        let data = frame?.into_data().unwrap_or_default();
        if body.len() + data.len() > body_max {
            return Ok(Response { status: head.status, headers: head.headers, body: None });
        }
        body.extend_from_slice(&data);
    }
    Ok(Response { status: head.status, headers: head.headers, body: Some(body) })
}

fn timed_out(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("{what} timed out"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    struct Lease(Result<(), Refusal>);

    impl Permit for Lease {
        fn check(&self) -> Result<(), Refusal> {
            self.0.clone()
        }

        fn token(&self) -> vocabulary::LogIndex {
            vocabulary::LogIndex(7)
        }
    }

    /// Responds to two requests per connection with the connection's number, and closes it on the third.
    async fn serve() -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        tokio::spawn(async move {
            for number in 1..10 {
                let (mut stream, _) = listener.accept().await.unwrap();
                tokio::spawn(async move {
                    for turn in 0..3 {
                        if stream.read(&mut [0; 4096]).await.unwrap_or(0) > 0 && turn < 2 {
                            let reading = format!("HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n{number}");
                            stream.write_all(reading.as_bytes()).await.unwrap();
                        }
                    }
                });
            }
        });
        url
    }

    async fn fetch(client: &Client, url: &str, permit: Option<&dyn Permit>) -> Result<Option<String>, Error> {
        let deadline = Instant::now() + Duration::from_secs(60);
        let response = client.send(request(Method::GET, url).body(Bytes::new()), permit, deadline).await?;
        Ok(response.body.map(|body| String::from_utf8(body).unwrap()))
    }

    #[tokio::test]
    async fn readings_share_connections_and_outlast_their_end_and_a_change_gets_a_new_one() {
        let (client, url) = (Client::plain(1).unwrap(), serve().await);
        for connection in ["1", "1", "2"] {
            assert_eq!(fetch(&client, &url, None).await.unwrap().unwrap(), connection);
        }
        assert_eq!(fetch(&client, &url, Some(&Lease(Ok(())))).await.unwrap().unwrap(), "3");
    }

    #[tokio::test]
    async fn the_permit_is_checked_after_connecting_and_before_writing() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let client = Client::plain(1).unwrap();
        let refused = fetch(&client, &url, Some(&Lease(Err(Refusal::LeaseEnded)))).await;
        assert!(matches!(refused, Err(Error::NotPermitted(Refusal::LeaseEnded))), "{refused:?}");
        let (mut stream, _) = timeout(Duration::from_secs(60), listener.accept()).await.unwrap().unwrap();
        assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
    }

    #[tokio::test]
    async fn a_long_answer_is_not_kept() {
        let client = Client::plain(0).unwrap();
        assert_eq!(fetch(&client, &serve().await, None).await.unwrap(), None);
    }
}
