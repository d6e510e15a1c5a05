//! Compresses responses for clients that accept gzip. Streams are never buffered or compressed.

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::middleware::Next;
use axum::response::Response;
use flate2::Compression;
use flate2::write::GzEncoder;
use ha_api::Problem;
use std::io::{self, Write};

/// Minimum size for compression. Smaller responses, such as a page of search results, take one round trip whether compressed or not.
const BYTES_MIN: u64 = 16 << 10;

pub(crate) fn is_accepted(request: &HeaderMap) -> bool {
    let lines = request.get_all(header::ACCEPT_ENCODING).iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, "q=1"));
        let weight = weight.trim().strip_prefix("q=").and_then(|weight| weight.parse::<f32>().ok());
        name.trim().eq_ignore_ascii_case("gzip") && weight.is_some_and(|weight| weight > 0.0)
    })
}

pub(crate) fn compressed(bytes: &[u8], level: Compression) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), level);
    encoder.write_all(bytes)?;
    encoder.finish()
}

pub(crate) async fn compress_large_responses(request: Request, next: Next) -> Result<Response, Problem> {
    let is_accepted = is_accepted(request.headers());
    let response = next.run(request).await;
    if !is_accepted || response.body().size_hint().exact().is_none_or(|bytes| bytes < BYTES_MIN) {
        return Ok(response);
    }
    let failed =
        |error: &dyn std::fmt::Display| Problem::internal(format!("cannot compress the answer: {error}"));
    let (mut head, body) = response.into_parts();
    let bytes = axum::body::to_bytes(body, usize::MAX).await.map_err(|error| failed(&error))?;
    let packed = tokio::task::spawn_blocking(move || compressed(&bytes, Compression::fast())).await;
    let packed = packed.map_err(|error| failed(&error))?.map_err(|error| failed(&error))?;
    head.headers.remove(header::CONTENT_LENGTH);
    head.headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    head.headers.insert(header::VARY, HeaderValue::from_static("accept-encoding"));
    Ok(Response::from_parts(head, Body::from(packed)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gzip_must_be_named_and_not_be_refused() {
        let accepts = |line| {
            is_accepted(&HeaderMap::from_iter([(header::ACCEPT_ENCODING, HeaderValue::from_static(line))]))
        };
        assert!(["gzip", "br, GZIP", "gzip; q=0.5, zstd"].into_iter().all(accepts));
        assert!(!["", "identity", "gzip;q=0", "br, gzip; q=0.0"].into_iter().any(accepts));
    }
}
