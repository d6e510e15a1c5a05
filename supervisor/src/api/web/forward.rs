//! Passes a browser's request to the API, and proxies it to the leader if the API would redirect.
//!
//! A redirect would not work, because a browser does not send its cookie to another origin. The proxy never presents this member's
//! certificate, so the leader grants only the session's rights (none, if its software predates sessions). A request that changes state is
//! never sent twice.

use super::session::{self, WebSession};
use crate::api::ApiState;
use crate::base::clock;
use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use ha_api::client::TENANT_TOKEN;
use ha_api::client::resolver::Resolver;
use ha_api::types::CONSOLE_STATUS;
use ha_api::{ErrorCode, Problem};
use std::time::Duration;

/// Maximum request body size. The web console sends only reasons and policy keys; inventories go to the API's own listener.
pub(super) const BODY_BYTES_MAX: usize = 64 << 10;
/// Timeout for connecting to the leader. Members are in one site, or a few milliseconds apart.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(2);
/// How long an idle connection to the leader is kept. Well below the leader's own timeout, `api.header_time_max`.
const IDLE_MAX: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(super) struct LeaderProxy {
    state: ApiState,
    http: reqwest::Client,
}

impl LeaderProxy {
    pub(super) fn new(state: ApiState, tls: rustls::ClientConfig) -> Result<LeaderProxy, reqwest::Error> {
        let http = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy()
            .dns_resolver(Resolver)
            .connect_timeout(CONNECT_TIME_MAX)
            .pool_idle_timeout(IDLE_MAX)
            .build()?;
        Ok(LeaderProxy { state, http })
    }

    async fn send_to_leader(
        &self,
        method: Method,
        url: &str,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<Response, Problem> {
        let later =
            |error| Problem::new(ErrorCode::NotYet, format!("{error}; nothing was changed"), "try again");
        let reads = method.is_safe();
        let sent = self.http.request(method, url).headers(headers).body(body).send();
        let limit = Duration::from_millis(self.state.config.api.request_time_max.0);
        let response = match tokio::time::timeout(limit, sent).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) if error.is_connect() => return Err(later("the leader cannot be reached")),
            Ok(Err(_)) | Err(_) if reads => return Err(later("the leader did not answer")),
            Ok(Err(_)) | Err(_) => return Err(Problem::outcome_unknown()),
        };
        match response.status() {
            StatusCode::TEMPORARY_REDIRECT => Err(later("the leader is changing")),
            StatusCode::UNAUTHORIZED => Err(Problem::new(
                ErrorCode::NotAllowed,
                "this member accepts your session, but the leader does not; nothing was changed",
                "use a token from `hactl user add`, and check that all members run this version",
            )),
            status => {
                let copied =
                    [header::CONTENT_TYPE, header::CONTENT_ENCODING, header::CACHE_CONTROL, CONSOLE_STATUS];
                let headers = copied
                    .into_iter()
                    .filter_map(|it| Some((it.clone(), response.headers().get(it)?.clone())));
                let headers: HeaderMap = headers.collect();
                Ok((status, headers, Body::from_stream(response.bytes_stream())).into_response())
            }
        }
    }
}

pub(super) async fn in_session(
    State(proxy): State<LeaderProxy>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let (seal, now) = (&WebSession::seal(&proxy.state), clock::wall());
    let (mut head, body) = request.into_parts();
    let sealed = session::sealed_in(&head.headers).ok_or_else(WebSession::expired_error)?;
    let session = WebSession::open(seal, sealed, now).ok_or_else(WebSession::expired_error)?;
    let mut authorization = HeaderValue::try_from(format!("{} {sealed}", WebSession::SCHEME))
        .map_err(|_| WebSession::expired_error())?;
    authorization.set_sensitive(true);
    head.headers.remove(TENANT_TOKEN);
    head.headers.insert(header::AUTHORIZATION, authorization.clone());
    let limit = Duration::from_millis(proxy.state.config.api.request_time_max.0);
    let Ok(Ok(body)) = tokio::time::timeout(limit, axum::body::to_bytes(body, BODY_BYTES_MAX)).await else {
        let error = "the request is too large or too slow for the web console; nothing was changed";
        return Err(Problem::new(ErrorCode::TooLarge, error, "use hactl"));
    };
    let method = head.method.clone();
    let mut passed_on = HeaderMap::from_iter([(header::AUTHORIZATION, authorization)]);
    passed_on
        .extend(head.headers.get(header::ACCEPT_ENCODING).map(|it| (header::ACCEPT_ENCODING, it.clone())));
    let mut response = next.run(Request::from_parts(head, Body::from(body.clone()))).await;
    if response.status() == StatusCode::TEMPORARY_REDIRECT
        && let Some(url) = response.headers().get(header::LOCATION).and_then(|url| url.to_str().ok())
    {
        let url = url.to_owned();
        response = proxy.send_to_leader(method, &url, passed_on, body).await?;
    }
    if let Some(session) = session.renewed(now).filter(|_| response.status().is_success()) {
        response.headers_mut().insert(header::SET_COOKIE, session.cookie(seal)?);
    }
    Ok(response)
}
