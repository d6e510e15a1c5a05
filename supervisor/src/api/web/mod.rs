//! The web console's listener: static files, sign-in, and API access with a session.
//!
//! The API's listener requests client certificates, which a browser would also present for cross-site requests. The console therefore has a
//! separate listener, which serves no cluster data itself and leaves authorization to the API.

mod forward;
mod page;
pub(super) mod session;
pub(super) mod sign_in;
pub(super) mod sign_in_tracker;

use super::http::origin;
use super::{ApiState, limit_time};
use crate::base::config::Home;
use crate::security::tls::Credentials;
use axum::Router;
use axum::extract::{DefaultBodyLimit, Request};
use axum::http::HeaderValue;
use axum::middleware::{self, Next};
use axum::response::Response;
use forward::LeaderProxy;
use ha_api::Problem;
use ha_api::security::client_tls::TlsError;
use std::sync::Arc;

const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

#[derive(Debug, thiserror::Error)]
pub enum WebError {
    #[error(transparent)]
    Tls(TlsError),
    #[error("cannot set up the client that asks the leader")]
    Client(#[source] reqwest::Error),
    #[error("cannot compress the page's files")]
    Files(#[source] std::io::Error),
}

/// Returns the TLS configuration and the router of the console's listener. `api` is the API's router.
pub(crate) fn console(
    home: &Home,
    credentials: &Credentials,
    state: ApiState,
    api: Router,
) -> Result<(Arc<rustls::ServerConfig>, Router), WebError> {
    let to_leader = credentials.anonymous_client().map_err(WebError::Tls)?;
    let forward = LeaderProxy::new(state.clone(), to_leader).map_err(WebError::Client)?;
    let router = Router::from(sign_in::session_routes())
        .route_layer(middleware::from_fn(same_origin))
        .route_layer(middleware::from_fn_with_state(state.clone(), limit_time))
        .route_layer(DefaultBodyLimit::max(forward::BODY_BYTES_MAX))
        .with_state(state)
        .merge(page::router().map_err(WebError::Files)?)
        .fallback_service(api.layer(middleware::from_fn_with_state(forward, forward::in_session)))
        .layer(middleware::map_response(add_security_headers));
    Ok((credentials.console_server(home).map_err(WebError::Tls)?, router))
}

async fn same_origin(request: Request, next: Next) -> Result<Response, Problem> {
    origin::check(&request)?;
    Ok(next.run(request).await)
}

async fn add_security_headers(mut response: Response) -> Response {
    for (name, value) in [
        ("content-security-policy", CSP),
        ("cache-control", "no-store"),
        ("x-content-type-options", "nosniff"),
        ("referrer-policy", "no-referrer"),
        ("cross-origin-opener-policy", "same-origin"),
        ("cross-origin-resource-policy", "same-origin"),
    ] {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}
