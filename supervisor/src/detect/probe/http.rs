//! One plain HTTP probe of a node's service.
//!
//! A health URL tests the service, not just the kernel. The probe reads only the response head, follows no redirects and does not support
//! TLS.

use policies::HttpUrl;
use std::pin::pin;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

/// Maximum size of a response head, in bytes; hyper's minimum is 8192. A health response has a few hundred.
const HEAD_BYTES_MAX: usize = 8192;
const HEADERS_MAX: usize = 64;

/// Any status below 500 counts as healthy, including "not found", "unauthorized" and redirects: a mistyped path must not get a node
/// fenced. A failure after connecting is attributed to the node.
pub(super) async fn is_healthy(url: &HttpUrl, stream: TcpStream, deadline: Instant) -> bool {
    matches!(timeout_at(deadline, exchange(url, stream)).await, Ok(Ok(0..500)))
}

async fn exchange(url: &HttpUrl, stream: TcpStream) -> Result<u16, Box<dyn std::error::Error + Send + Sync>> {
    let request = hyper::Request::get(url.target())
        .header(hyper::header::HOST, url.authority())
        .header(hyper::header::USER_AGENT, "ha-supervisor")
        .header(hyper::header::CONNECTION, "close")
        .body(String::new())?;
    let mut builder = hyper::client::conn::http1::Builder::new();
    builder.max_buf_size(HEAD_BYTES_MAX).max_headers(HEADERS_MAX);
    let (mut sender, connection) = builder.handshake(hyper_util::rt::TokioIo::new(stream)).await?;
    let (mut response, connection) = (pin!(sender.send_request(request)), pin!(connection));
    let response = tokio::select! {
        biased;
        response = &mut response => response,
        // The connection may have ended because the response is complete.
        _ = connection => response.await,
    };
    Ok(response?.status().as_u16())
}
