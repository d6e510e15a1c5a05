//! Accepts HTTPS or plain HTTP connections and passes their requests to a router.
//!
//! `axum::serve` supports neither TLS nor limits. Here each connection takes one of `connections_max` slots and has a timeout for its
//! handshake and for each request's headers. Its client certificate is attached to every request. A connection that does not authenticate is
//! closed after a timeout, or earlier if another connection needs its slot. A slow connection never blocks another.
//!
//! Without TLS anybody can repeat a request, so a request says nothing about its connection. Such a connection serves one request of
//! HTTP/1, under one deadline.

use crate::base::config::Api;
use axum::Router;
use axum::response::Response;
use hyper::Request;
use hyper::body::Incoming;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use raft_store::{ConnectionLimiter, Slot, SlotPermit};
use rustls::pki_types::CertificateDer;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

/// The default of 128 overflows in a large cluster, and a spare whose connection is dropped tries again only after a second.
const BACKLOG: u32 = 1024;

/// What the accept loop adds to every request.
#[derive(Clone, Debug)]
pub struct ApiPeer {
    /// The client certificate, if the handshake accepted one.
    pub certificate: Option<Arc<CertificateDer<'static>>>,
    pub address: SocketAddr,
    pub(crate) slot: Slot,
}

/// Time that a connection gets to authenticate while others wait for its slot. A lower value disconnects slow clients that use a bearer
/// token. A higher value makes operators wait longer behind unauthenticated peers.
const AUTH_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// Time that in-flight requests get to finish at shutdown.
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// What a connection without TLS buffers of its request's head, or of its body.
const PLAIN_BUFFER_BYTES: usize = 16 << 10;

/// The least time for a response without TLS. A login waits for the storage, whatever `api.request_time_max` says.
const PLAIN_RESPONSE_TIME_MIN: Duration = Duration::from_secs(10);

/// The listener belongs to the runtime in which this is called.
pub(crate) fn listen(address: SocketAddr) -> std::io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Serves HTTPS, or plain HTTP without `tls`, until `stop` becomes true or its sender is dropped. Then lets in-flight requests finish.
pub async fn serve(
    listener: TcpListener,
    tls: Option<Arc<rustls::ServerConfig>>,
    limits: Api,
    router: Router,
    mut stop: watch::Receiver<bool>,
) {
    let acceptor = tls.map(TlsAcceptor::from);
    let mut limiter = ConnectionLimiter::new(limits.connections_max, AUTH_GRACE_PERIOD);
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = accept(&listener, &mut limiter) => accepted,
            Some(ended) = connections.join_next() => {
                report(ended);
                continue;
            }
            () = wait_for_stop(&mut stop) => break,
        };
        // A task's memory is freed only when it is joined.
        std::iter::from_fn(|| connections.try_join_next()).for_each(report);
        let Some((stream, address, vacancy)) = accepted else { continue };
        let (acceptor, router, stop) = (acceptor.clone(), router.clone(), stop.clone());
        connections.spawn(limiter.admit(vacancy, move |slot| {
            let peer = ApiPeer { certificate: None, address, slot };
            // Boxed, because the future is large and each enclosing one would hold a copy.
            Box::pin(connection(stream, peer, acceptor, limits, router, stop))
        }));
    }
    let all_ended = async {
        while let Some(ended) = connections.join_next().await {
            report(ended);
        }
    };
    if tokio::time::timeout(SHUTDOWN_GRACE_PERIOD, all_ended).await.is_err() {
        tracing::info!(open = connections.len(), "closing API connections that are still open at shutdown");
    }
}

/// Waits for a free slot, then accepts a connection. Until then, connections wait in the kernel's backlog.
async fn accept(
    listener: &TcpListener,
    limiter: &mut ConnectionLimiter,
) -> Option<(TcpStream, SocketAddr, SlotPermit)> {
    let vacancy = limiter.acquire().await?;
    match listener.accept().await {
        Ok((stream, address)) => Some((stream, address, vacancy)),
        Err(error) => {
            // The usual cause is a lack of file descriptors. Pause, or this loop would spin.
            tracing::warn!(%error, "cannot accept an API connection");
            tokio::time::sleep(Duration::from_millis(50)).await;
            None
        }
    }
}

async fn connection(
    stream: TcpStream,
    peer: ApiPeer,
    acceptor: Option<TlsAcceptor>,
    limits: Api,
    router: Router,
    stop: watch::Receiver<bool>,
) {
    let (address, header_time) = (peer.address, Duration::from_millis(limits.header_time_max.0));
    // Disable Nagle's algorithm, which delays small responses. A failure only costs latency.
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%address, %error, "cannot set TCP_NODELAY");
    }
    let Some(acceptor) = acceptor else {
        return serve_plain(stream, peer, limits, router, stop).await;
    };
    // Boxed, so that a plain connection does not carry the state of TLS.
    Box::pin(serve_tls(stream, peer, acceptor, header_time, router, stop)).await;
}

async fn serve_plain(
    stream: TcpStream,
    peer: ApiPeer,
    limits: Api,
    router: Router,
    mut stop: watch::Receiver<bool>,
) {
    let (address, header_time) = (peer.address, Duration::from_millis(limits.header_time_max.0));
    let response_time = Duration::from_millis(limits.request_time_max.0).max(PLAIN_RESPONSE_TIME_MIN);

    let mut server = auto::Builder::new(TokioExecutor::new()).http1_only();
    server
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(header_time)
        .keep_alive(false)
        .max_buf_size(PLAIN_BUFFER_BYTES);
    let serving = server.serve_connection(TokioIo::new(stream), service(peer, router));
    tokio::pin!(serving);

    let until_ended = async {
        tokio::select! {
            ended = serving.as_mut() => ended,
            () = wait_for_stop(&mut stop) => {
                serving.as_mut().graceful_shutdown();
                serving.await
            }
        }
    };
    match tokio::time::timeout(header_time + response_time, until_ended).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::debug!(%address, %error, "connection failed"),
        Err(_) => tracing::debug!(%address, "connection timed out"),
    }
}

/// Attaches the peer to each request. `Router::layer` would copy every route for each connection.
fn service(
    peer: ApiPeer,
    router: Router,
) -> impl Service<Request<Incoming>, Response = Response, Error = Infallible, Future: Send + 'static> {
    let router = TowerToHyperService::new(router);
    service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(peer.clone());
        router.call(request)
    })
}

async fn serve_tls(
    stream: TcpStream,
    mut peer: ApiPeer,
    acceptor: TlsAcceptor,
    header_time: Duration,
    router: Router,
    stop: watch::Receiver<bool>,
) {
    let address = peer.address;
    let handshake = acceptor.accept(stream).into_fallible();
    let stream = match tokio::time::timeout(header_time, handshake).await {
        Ok(Ok(stream)) => stream,
        Ok(Err((error, stream))) => {
            tracing::debug!(%address, %error, "TLS handshake failed");
            return drain_after_alert(stream, header_time).await;
        }
        Err(_) => return tracing::debug!(%address, "TLS handshake timed out"),
    };
    let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    peer.certificate = certificate.cloned().map(Arc::new);
    serve_requests(stream, peer, header_time, router, stop).await;
}

/// Serves one connection until it closes. At shutdown, finishes only the in-flight requests.
async fn serve_requests(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    peer: ApiPeer,
    header_time: Duration,
    router: Router,
    mut stop: watch::Receiver<bool>,
) {
    let (address, slot) = (peer.address, peer.slot.clone());
    let auth_timeout = async {
        tokio::time::sleep(header_time).await;
        if slot.is_authenticated() {
            std::future::pending::<()>().await;
        }
    };
    let mut server = auto::Builder::new(TokioExecutor::new());
    server.http1().timer(TokioTimer::new()).header_read_timeout(header_time);
    server
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(Duration::from_secs(20))
        .max_concurrent_streams(64);
    let serving = server.serve_connection(TokioIo::new(stream), service(peer, router));
    tokio::pin!(serving);
    let ended = tokio::select! {
        ended = serving.as_mut() => ended,
        () = async { tokio::select! { () = wait_for_stop(&mut stop) => {}, () = auth_timeout => {} } } => {
            serving.as_mut().graceful_shutdown();
            serving.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%address, %error, "API connection failed");
    }
}

/// Reads from a rejected client until it disconnects. Closing with unread bytes resets the connection, and the reset can overtake the TLS
/// alert (RFC 1122 §4.2.2.13). The client then could not distinguish a bad certificate from a request whose outcome is unknown.
async fn drain_after_alert(mut stream: TcpStream, header_time: Duration) {
    let mut sink = tokio::io::sink();
    let until_closed = tokio::io::copy(&mut stream, &mut sink);
    // The result does not matter: the connection is closed either way.
    drop(tokio::time::timeout(header_time, until_closed).await);
}

/// Waits until `stop` becomes true or its sender is dropped.
async fn wait_for_stop(stop: &mut watch::Receiver<bool>) {
    drop(stop.wait_for(|stop| *stop).await);
}

/// Logs a panic in a connection task. It ends only that connection, but it is a bug and must be visible.
fn report(ended: Result<(), tokio::task::JoinError>) {
    if let Err(error) = ended {
        tracing::error!(%error, "API connection task failed");
    }
}
