//! The web console's static files, embedded in the binary from `supervisor/console`.
//!
//! Browsers revalidate them on every load, so an upgraded member never pairs an old page with a new API.

use super::CSP;
use crate::api::http::gzip;
use axum::Router;
use axum::body::Bytes;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use flate2::Compression;
use std::io;

macro_rules! files {
    ($($name:literal)*) => { &[$(($name, include_bytes!(concat!("../../../console/", $name)))),*] };
}

const FILES: &[(&str, &[u8])] = files![
    "index.html" "style.css" "icon.svg" "app.js" "api.js" "dom.js" "words.js" "live.js" "orders.js" "parts.js"
    "sign-in.js" "overview.js" "map.js" "lists.js" "failovers.js" "waterfall.js" "instance.js" "node.js"
    "events.js" "policies.js" "members.js" "providers.js" "users.js" "terminal/index.html"
    "terminal/terminal.js" "terminal/xterm.mjs" "terminal/xterm.css" "terminal/LICENSE"
];

pub(super) fn router() -> io::Result<Router> {
    FILES.iter().try_fold(Router::new(), |router, &(name, bytes)| {
        let kind = match name.rsplit_once('.').map(|(_, ending)| ending) {
            Some("html") => "text/html; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            Some("js" | "mjs") => "text/javascript; charset=utf-8",
            Some("svg") => "image/svg+xml",
            Some(_) | None => "text/plain; charset=utf-8",
        };
        // xterm.js creates style elements, so it runs in a separate page with a looser content security policy.
        let policy = match name {
            "terminal/index.html" => CSP.replace("style-src 'self'", "style-src 'self' 'unsafe-inline'"),
            _ => CSP.to_owned(),
        };
        // The ETag is weak because the plain and the gzip encoding share it.
        let tag = format!("W/\"{}\"", blake3::hash(bytes));
        let packed = Bytes::from(gzip::compressed(bytes, Compression::default())?);
        let headers = [
            (header::CONTENT_TYPE, kind.to_owned()),
            (header::CONTENT_SECURITY_POLICY, policy),
            (header::CACHE_CONTROL, "no-cache".to_owned()),
            (header::VARY, "accept-encoding".to_owned()),
            (header::ETAG, tag.clone()),
        ];
        let handler = move |request_headers: HeaderMap| async move {
            match request_headers.get(header::IF_NONE_MATCH).is_some_and(|known| *known == *tag) {
                true => (StatusCode::NOT_MODIFIED, headers).into_response(),
                false if gzip::is_accepted(&request_headers) => {
                    (headers, [(header::CONTENT_ENCODING, "gzip")], packed).into_response()
                }
                false => (headers, bytes).into_response(),
            }
        };
        Ok(router.route(&format!("/{}", name.trim_end_matches("index.html")), get(handler)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_without_the_terminal_is_under_170_kb() {
        let page = FILES.iter().filter(|(name, _)| !name.starts_with("terminal/"));
        let bytes: usize = page.map(|(_, bytes)| bytes.len()).sum();
        assert!(bytes < 170_000, "{bytes}");
    }
}
