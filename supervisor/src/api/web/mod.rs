//! The web console's listener: the page's files, signing in, and the API in the name of a session.
//!
//! Why it exists: the API's listener asks for client certificates, which a browser would show to whoever causes a request.
//! What it never does: answer from the cluster by itself; rights are the API's business.

pub(super) mod door;
mod forward;
mod page;
pub(super) mod session;
pub(super) mod sign_in;

use super::{ApiState, Problem, limit_time, origin};
use crate::config::Home;
use crate::tls::{self, Credentials, TlsError};
use axum::Router;
use axum::extract::{DefaultBodyLimit, Request};
use axum::http::HeaderValue;
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::routing::get;
use forward::Forward;
use std::sync::Arc;

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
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

/// What the console's listener serves, and with which certificate. `api` is the API's router.
pub(crate) fn console(
    home: &Home,
    credentials: &Credentials,
    state: ApiState,
    api: Router,
) -> Result<(Arc<rustls::ServerConfig>, Router), WebError> {
    let to_leader = tls::token_client(&home.ca_cert()).map_err(WebError::Tls)?;
    let forward = Forward::new(state.clone(), to_leader).map_err(WebError::Client)?;
    let router = Router::new()
        .route("/v1/session", get(sign_in::welcome).post(sign_in::sign_in).delete(sign_in::sign_out))
        .route_layer(middleware::from_fn(same_origin))
        .route_layer(middleware::from_fn_with_state(state.clone(), limit_time))
        .route_layer(DefaultBodyLimit::max(forward::BODY_BYTES_MAX))
        .with_state(state)
        .merge(page::router().map_err(WebError::Files)?)
        .fallback_service(api.layer(middleware::from_fn_with_state(forward, forward::in_session)))
        .layer(middleware::map_response(guarded));
    Ok((credentials.console_server(home).map_err(WebError::Tls)?, router))
}

async fn same_origin(request: Request, next: Next) -> Result<Response, Problem> {
    origin::check(&request)?;
    Ok(next.run(request).await)
}

async fn guarded(mut response: Response) -> Response {
    for (name, value) in [
        ("content-security-policy", POLICY),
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
