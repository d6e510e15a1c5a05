//! The API client: finds a member that can respond, and reports whether a request may have taken effect.
//!
//! It never resends a change that may have arrived, never follows a redirect away from TLS, never trusts a certificate from another CA, and
//! never sends two kinds of token at once.

pub mod context;
mod quorum_check;
pub mod resolver;

pub use quorum_check::QUORUM_CHECK_AFTER;

use crate::base::document::{self, DocumentError};
use crate::base::files::{self, FileError};
use crate::client::context::Context;
use crate::security::client_tls::{self, TlsError};
use crate::{ErrorCode, Problem};
use openstack::{CallError, Cloud, Settings};
use reqwest::header::HeaderValue;
use reqwest::{Method, RequestBuilder, Response, Url};
use rustls::AlertDescription as Alert;
use rustls::CertificateError::{BadSignature, UnknownIssuer};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::path::Path;
use std::time::{Duration, Instant};
use zeroize::Zeroizing;

/// Header in which a cloud user sends a Keystone token, as for any OpenStack service.
pub const TENANT_TOKEN: &str = "x-auth-token";

/// Header that names the cloud that issued the Keystone token, if there are several clouds.
pub const TENANT_PROVIDER: &str = "x-ha-provider";

/// Timeout of one connection attempt. A member in the same site responds within milliseconds, and a dead one must not delay trying the
/// next.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(2);
/// Maximum number of redirects in one attempt. One is normal; a second happens when the leader changes meanwhile.
const REDIRECTS_MAX: usize = 4;
/// Delay before retrying all members while there is no leader.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Maximum response size in bytes. A list of 10,000 nodes is about 6 MB.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("{0}")]
    Context(String),
    #[error("cannot read the context")]
    File(#[source] FileError),
    #[error("cannot read the context")]
    Document(#[source] DocumentError),
    #[error("cannot use the context's certificates")]
    Tls(#[source] TlsError),
    /// Keystone did not issue a token; no request was sent to a member.
    #[error("cannot log in to OpenStack")]
    Keystone(#[source] CallError),
    /// No member could be reached; nothing was changed.
    #[error("no member can be reached: {}", .0.join("; "))]
    Unreachable(Vec<String>),
    #[error("{}", .0.error)]
    Refused(Problem),
    #[error("invalid response from {endpoint}: {why}")]
    BadResponse { endpoint: String, why: String },
}

#[derive(Clone, Debug)]
pub struct Client {
    http: reqwest::Client,
    endpoints: Vec<Url>,
    identity: ClientAuth,
    timeout: Duration,
    fails_fast: bool,
}

/// How a tenant obtains its token.
pub enum TenantLogin {
    Keystone(Settings),
    /// An existing token.
    Token(Zeroizing<String>),
}

impl std::fmt::Debug for TenantLogin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            TenantLogin::Keystone(settings) => write!(f, "Keystone({settings:?})"),
            TenantLogin::Token(_) => f.write_str("Token(..)"),
        }
    }
}

#[derive(Clone, Debug)]
enum ClientAuth {
    /// With its client certificate, or not at all.
    Certificate,
    /// With a token issued by the cluster.
    Token(Zeroizing<String>),
    /// With a Keystone token, and optionally the name of the provider that represents the cloud.
    Tenant { by: TokenSource, provider: Option<String> },
}

#[derive(Clone)]
enum TokenSource {
    /// Fetched from Keystone and renewed as needed.
    Keystone(Cloud),
    Given(Zeroizing<String>),
}

impl std::fmt::Debug for TokenSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            TokenSource::Keystone(cloud) => write!(f, "{cloud:?}"),
            TokenSource::Given(_) => f.write_str("Given(..)"),
        }
    }
}

enum AuthHeaders {
    Nothing,
    Bearer(HeaderValue),
    Tenant(HeaderValue, Option<String>),
}

impl AuthHeaders {
    fn add_to(&self, request: RequestBuilder) -> RequestBuilder {
        match self {
            AuthHeaders::Nothing => request,
            AuthHeaders::Bearer(token) => request.header("authorization", token),
            AuthHeaders::Tenant(token, provider) => {
                let request = request.header(TENANT_TOKEN, token);
                match provider {
                    Some(provider) => request.header(TENANT_PROVIDER, provider),
                    None => request,
                }
            }
        }
    }
}

/// A header that is never logged. Invalid text is sent as an empty value.
fn sensitive_header(text: &str) -> HeaderValue {
    let mut value = HeaderValue::from_str(text).unwrap_or(HeaderValue::from_static(""));
    value.set_sensitive(true);
    value
}

impl ClientAuth {
    async fn headers(&self, timeout: Duration) -> Result<AuthHeaders, ClientError> {
        Ok(match self {
            ClientAuth::Certificate => AuthHeaders::Nothing,
            ClientAuth::Token(token) => {
                AuthHeaders::Bearer(sensitive_header(&Zeroizing::new(format!("Bearer {}", token.as_str()))))
            }
            ClientAuth::Tenant { by: TokenSource::Given(token), provider } => {
                AuthHeaders::Tenant(sensitive_header(token), provider.clone())
            }
            ClientAuth::Tenant { by: TokenSource::Keystone(cloud), provider } => {
                let token = cloud.own_token(tokio::time::Instant::now() + timeout).await;
                AuthHeaders::Tenant(
                    sensitive_header(&token.map_err(ClientError::Keystone)?),
                    provider.clone(),
                )
            }
        })
    }
}

enum AttemptOutcome {
    Responded(Response),
    /// The request certainly did not arrive.
    NotSent(String),
    /// The request did not arrive, because one side rejected the other's certificate.
    Untrusted(String),
    /// The request may have arrived.
    NoResponse(String),
}

impl Client {
    /// Creates a client from a cluster's context file. `timeout` limits the search for a member that can respond.
    pub fn open(file: &Path, timeout: Duration) -> Result<Client, ClientError> {
        let text = files::read_text(file).map_err(ClientError::File)?;
        let context = document::read(&file.display().to_string(), &text).map_err(ClientError::Document)?;
        Client::of(&context, file, timeout)
    }

    /// Like [`Client::open`], for a context that was already read from `file`.
    pub fn of(context: &Context, file: &Path, timeout: Duration) -> Result<Client, ClientError> {
        let dir = dir_of(file);
        let ca = dir.join(&context.ca);
        let tls = match (&context.cert, &context.key) {
            (Some(cert), Some(key)) => client_tls::certificate_client(&ca, &dir.join(cert), &dir.join(key)),
            (None, None) => client_tls::token_client(&ca),
            (Some(_), None) | (None, Some(_)) => {
                let reason = format!("{}: set both `cert` and `key`, or neither", file.display());
                return Err(ClientError::Context(reason));
            }
        };
        let identity = match &context.token_file {
            Some(token) => {
                let text = Zeroizing::new(files::read_text(&dir.join(token)).map_err(ClientError::File)?);
                ClientAuth::Token(Zeroizing::new(text.trim().to_owned()))
            }
            None => ClientAuth::Certificate,
        };
        Client::new(tls.map_err(ClientError::Tls)?, endpoints_of(file, context)?, identity, timeout)
    }

    /// Like [`Client::of`], for a tenant. Uses only the context's endpoints and CA. `provider` selects the cloud if the cluster has
    /// several.
    pub fn of_tenant(
        context: &Context,
        file: &Path,
        login: TenantLogin,
        provider: Option<String>,
        timeout: Duration,
    ) -> Result<Client, ClientError> {
        let tls = client_tls::token_client(&dir_of(file).join(&context.ca)).map_err(ClientError::Tls)?;
        let by = match login {
            TenantLogin::Token(token) => TokenSource::Given(token),
            TenantLogin::Keystone(settings) => {
                TokenSource::Keystone(Cloud::new(settings).map_err(ClientError::Keystone)?)
            }
        };
        let identity = ClientAuth::Tenant { by, provider };
        Client::new(tls, endpoints_of(file, context)?, identity, timeout)
    }

    fn new(
        tls: rustls::ClientConfig,
        endpoints: Vec<Url>,
        identity: ClientAuth,
        timeout: Duration,
    ) -> Result<Client, ClientError> {
        if endpoints.is_empty() {
            return Err(ClientError::Context(
                "the context has no `endpoints`; add the members' API addresses".to_owned(),
            ));
        }
        let http = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy()
            .dns_resolver(resolver::Resolver)
            .connect_timeout(CONNECT_TIME_MAX.min(timeout))
            .build()
            .map_err(|error| {
                ClientError::Context(format!("cannot set up HTTPS: {}", policies::causes(&error)))
            })?;
        Ok(Client { http, endpoints, identity, timeout, fails_fast: false })
    }

    /// Sends a GET request. Retries on all members until one responds or the timeout expires.
    pub async fn get<A: DeserializeOwned>(&self, path: &str) -> Result<A, ClientError> {
        let response = self.send(Method::GET, path, None).await?;
        read_response(response).await
    }

    pub async fn get_text(&self, path: &str) -> Result<String, ClientError> {
        let response = self.send(Method::GET, path, None).await?;
        let endpoint = authority(response.url());
        let body =
            read_body(response).await.and_then(|body| String::from_utf8(body).map_err(|e| e.to_string()));
        body.map_err(|reason| ClientError::BadResponse { endpoint, why: reason })
    }

    /// Returns a client for the single member whose API is at `host:port`.
    ///
    /// # Errors
    /// [`ClientError::Context`] if the address is invalid.
    pub fn at(&self, api: &str, timeout: Duration) -> Result<Client, ClientError> {
        let endpoints = vec![endpoint_url(Path::new("member list"), &format!("https://{api}"))?];
        Ok(Client { endpoints, timeout, ..self.clone() })
    }

    #[must_use]
    pub fn with_extra_timeout(&self, by: Duration) -> Client {
        Client { timeout: self.timeout + by, ..self.clone() }
    }

    /// The secrets to redact, except tokens fetched from Keystone.
    pub fn secrets(&self) -> Vec<Zeroizing<String>> {
        match &self.identity {
            ClientAuth::Token(token) | ClientAuth::Tenant { by: TokenSource::Given(token), .. } => {
                vec![token.clone()]
            }
            ClientAuth::Certificate | ClientAuth::Tenant { by: TokenSource::Keystone(_), .. } => vec![],
        }
    }

    /// Sends a request that changes state. Retries only while it is certain that the request did not arrive.
    ///
    /// # Errors
    /// [`ClientError`]; [`ErrorCode::OutcomeUnknown`] if the change may have taken effect.
    pub async fn order<A: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: &impl Serialize,
    ) -> Result<A, ClientError> {
        let response = self.order_raw(method, path, body).await?;
        read_response(response).await
    }

    /// Like [`Client::order`], for requests whose response has no body.
    pub async fn order_no_content(
        &self,
        method: Method,
        path: &str,
        body: &impl Serialize,
    ) -> Result<(), ClientError> {
        self.order_raw(method, path, body).await.map(drop)
    }

    async fn order_raw(
        &self,
        method: Method,
        path: &str,
        body: &impl Serialize,
    ) -> Result<Response, ClientError> {
        let body = serde_json::to_vec(body)
            .map_err(|error| ClientError::Context(format!("cannot encode the request: {error}")))?;
        self.send(method, path, Some(body)).await
    }

    pub async fn stream(&self, path: &str) -> Result<Response, ClientError> {
        self.send(Method::GET, path, None).await
    }

    /// Opens a stream from one member (`host:port` of its API), without retrying.
    pub async fn stream_from(&self, api: &str, path: &str) -> Result<Response, ClientError> {
        let endpoint = endpoint_url(Path::new("member list"), &format!("https://{api}"))?;
        self.request_once(&endpoint, path).await
    }

    /// One client for each member in the context.
    pub fn each(&self, timeout: Duration) -> Vec<Client> {
        let one = |endpoint: &Url| {
            let endpoints = vec![endpoint.clone()];
            Client { endpoints, timeout, ..self.clone() }
        };
        self.endpoints.iter().map(one).collect()
    }

    /// Sends a GET request to the first member only, without retrying.
    pub async fn get_once<A: DeserializeOwned>(&self, path: &str) -> Result<A, ClientError> {
        let endpoint = self.endpoints.first().ok_or(ClientError::Unreachable(vec![]))?;
        read_response(self.request_once(endpoint, path).await?).await
    }

    async fn request_once(&self, endpoint: &Url, path: &str) -> Result<Response, ClientError> {
        let auth = self.identity.headers(self.timeout).await?;
        match self.attempt(endpoint, &auth, &Method::GET, path, None, self.timeout).await {
            AttemptOutcome::Responded(response) if response.status().is_success() => Ok(response),
            AttemptOutcome::Responded(response) => Err(ClientError::Refused(read_problem(response).await?)),
            AttemptOutcome::NotSent(reason)
            | AttemptOutcome::Untrusted(reason)
            | AttemptOutcome::NoResponse(reason) => {
                Err(ClientError::Unreachable(vec![format!("{}: {reason}", authority(endpoint))]))
            }
        }
    }

    async fn send(&self, method: Method, path: &str, body: Option<Vec<u8>>) -> Result<Response, ClientError> {
        let began = Instant::now();
        let auth = self.identity.headers(self.timeout).await?;
        let mut surveyed = began;
        loop {
            let (mut failures, mut untrusted) = (vec![], vec![]);
            let mut refused = None;
            for endpoint in &self.endpoints {
                let left =
                    self.timeout.saturating_sub(began.elapsed()).max(CONNECT_TIME_MAX.min(self.timeout));
                match self.attempt(endpoint, &auth, &method, path, body.as_deref(), left).await {
                    AttemptOutcome::Responded(response) if response.status().is_success() => {
                        return Ok(response);
                    }
                    AttemptOutcome::Responded(response) => {
                        let problem = read_problem(response).await?;
                        match problem.code {
                            // Keep the leader's `NotYet` error: it says more than `NoQuorum` from a member that sees no leader.
                            ErrorCode::NoQuorum
                                if matches!(refused, Some(Problem { code: ErrorCode::NotYet, .. })) => {}
                            ErrorCode::NoQuorum | ErrorCode::NotYet | ErrorCode::Broken => {
                                refused = Some(problem);
                            }
                            ErrorCode::BadRequest
                            | ErrorCode::NotAuthenticated
                            | ErrorCode::NotAllowed
                            | ErrorCode::NotThere
                            | ErrorCode::Rejected
                            | ErrorCode::BreaksCoverage
                            | ErrorCode::MemberUnreachable
                            | ErrorCode::TooLarge
                            | ErrorCode::OutcomeUnknown => return Err(ClientError::Refused(problem)),
                        }
                    }
                    AttemptOutcome::Untrusted(reason) => {
                        untrusted.push(format!("{}: {reason}", authority(endpoint)));
                    }
                    AttemptOutcome::NotSent(reason) => {
                        failures.push(format!("{}: {reason}", authority(endpoint)));
                    }
                    AttemptOutcome::NoResponse(reason) if method == Method::GET => {
                        failures.push(format!("{}: {reason}", authority(endpoint)));
                    }
                    AttemptOutcome::NoResponse(_) => {
                        return Err(ClientError::Refused(Problem::outcome_unknown()));
                    }
                }
            }
            // Report an authentication error only if more endpoints are untrusted than unreachable. A few untrusted endpoints may just be
            // stale addresses that another cluster now uses.
            let is_foreign = refused.is_none() && untrusted.len() > failures.len();
            if let Some(reason) = untrusted.first().filter(|_| is_foreign) {
                let error = format!("cannot authenticate with {reason}");
                let hint = "check the endpoints and certificates in `hactl context show`, or choose another --context";
                return Err(ClientError::Refused(Problem::new(ErrorCode::NotAuthenticated, error, hint)));
            }
            if began.elapsed() + RETRY_DELAY >= self.timeout {
                return Err(match refused {
                    Some(problem) => ClientError::Refused(problem),
                    None => ClientError::Unreachable([untrusted, failures].concat()),
                });
            }
            let no_quorum = refused.is_some_and(|problem| problem.code == ErrorCode::NoQuorum);
            // Check the quorum between attempts, so that no change is in flight when we give up.
            if self.fails_fast && no_quorum && surveyed.elapsed() >= QUORUM_CHECK_AFTER {
                self.check_quorum().await?;
                surveyed = Instant::now();
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Sends the request to one member and follows its redirects.
    async fn attempt(
        &self,
        endpoint: &Url,
        auth: &AuthHeaders,
        method: &Method,
        path: &str,
        body: Option<&[u8]>,
        left: Duration,
    ) -> AttemptOutcome {
        let Ok(mut url) = endpoint.join(path) else {
            return AttemptOutcome::NotSent(format!("invalid request path {path:?}"));
        };
        for redirects in 0..REDIRECTS_MAX {
            let mut request = auth.add_to(self.http.request(method.clone(), url.clone()));
            if let Some(body) = body {
                request = request.header("content-type", "application/json").body(body.to_vec());
            }
            // The timeout covers only the response headers, because an event stream never ends.
            let response = match tokio::time::timeout(left, request.send()).await {
                Ok(Ok(response)) => response,
                Ok(Err(error)) if error.is_connect() || certainly_unread(&error) => {
                    return match certificate_error(innermost(&error)) {
                        Some(reason) if redirects == 0 => AttemptOutcome::Untrusted(reason.to_owned()),
                        Some(_) | None => AttemptOutcome::NotSent(root_cause(&error)),
                    };
                }
                Ok(Err(error)) => return AttemptOutcome::NoResponse(root_cause(&error)),
                Err(_) => return AttemptOutcome::NoResponse(format!("no answer within {left:?}")),
            };
            if response.status() != reqwest::StatusCode::TEMPORARY_REDIRECT {
                return AttemptOutcome::Responded(response);
            }
            let location = response.headers().get("location").and_then(|value| value.to_str().ok());
            match location.and_then(|location| url.join(location).ok()) {
                Some(next) if next.scheme() == "https" => url = next,
                Some(_) | None => {
                    return AttemptOutcome::NotSent("redirect without a valid HTTPS address".to_owned());
                }
            }
        }
        AttemptOutcome::NotSent("too many redirects; the leader is changing, so try again".to_owned())
    }
}

/// Returns the directory that the paths in a context file are relative to.
pub fn dir_of(file: &Path) -> &Path {
    file.parent().unwrap_or(Path::new("."))
}

fn endpoints_of(file: &Path, context: &Context) -> Result<Vec<Url>, ClientError> {
    context.endpoints.iter().map(|endpoint| endpoint_url(file, endpoint)).collect()
}

fn endpoint_url(file: &Path, endpoint: &str) -> Result<Url, ClientError> {
    let url = Url::parse(endpoint).ok().filter(|url| url.scheme() == "https" && url.has_host());
    url.ok_or_else(|| {
        ClientError::Context(format!(
            "{}: invalid endpoint {endpoint:?}; use https://HOST:PORT",
            file.display()
        ))
    })
}

fn authority(endpoint: &Url) -> String {
    format!("{}:{}", endpoint.host_str().unwrap_or("?"), endpoint.port_or_known_default().unwrap_or(443))
}

fn root_cause(error: &reqwest::Error) -> String {
    let reason = innermost(error);
    certificate_error(reason).map_or_else(|| reason.to_string(), str::to_owned)
}

/// Returns the innermost error; the outer ones only repeat the address.
fn innermost(error: &reqwest::Error) -> &(dyn std::error::Error + 'static) {
    let mut reason: &(dyn std::error::Error + 'static) = error;
    while let Some(source) = reason.source() {
        reason = source;
    }
    // An `io::Error` does not name the error inside it as its source.
    while let Some(inner) = reason.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref) {
        reason = inner;
    }
    reason
}

/// Explains a certificate error that retrying cannot fix.
fn certificate_error(reason: &(dyn std::error::Error + 'static)) -> Option<&'static str> {
    match reason.downcast_ref()? {
        rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature) => {
            Some("this member belongs to another cluster (its CA differs from the context's)")
        }
        // A foreign CA with the same name fails the signature check, which is `decrypt_error` (RFC 8446 §6.2).
        rustls::Error::AlertReceived(Alert::UnknownCA | Alert::DecryptError) => {
            Some("your client certificate belongs to another cluster, or its user was removed")
        }
        rustls::Error::AlertReceived(Alert::CertificateExpired) => {
            Some("your client certificate has expired, or the member's clock is wrong")
        }
        _ => None,
    }
}

/// Whether the server certainly did not read the request. With TLS 1.3 a client learns that its certificate was rejected only after
/// finishing its side of the handshake, and a server that sends such an alert has read no request (RFC 8446 §4.4.2.4, §6.2). If the
/// alert arrives before the request is started, hyper cancels the request without sending it.
fn certainly_unread(error: &reqwest::Error) -> bool {
    let mut reason: Option<&(dyn std::error::Error + 'static)> = Some(error);
    while let Some(error) = reason {
        let inner = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
        let tls =
            inner.and_then(|inner| inner.downcast_ref::<rustls::Error>()).or_else(|| error.downcast_ref());
        let unsent = error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_canceled);
        if unsent || matches!(tls, Some(rustls::Error::AlertReceived(_))) {
            return true;
        }
        reason = error.source();
    }
    false
}

async fn read_response<A: DeserializeOwned>(response: Response) -> Result<A, ClientError> {
    let endpoint = authority(response.url());
    let bad = |reason: String| ClientError::BadResponse { endpoint: endpoint.clone(), why: reason };
    let body = read_body(response).await.map_err(bad)?;
    serde_json::from_slice(&body)
        .map_err(|error| bad(format!("{error}; check that hactl and the member run the same version")))
}

async fn read_problem(response: Response) -> Result<Problem, ClientError> {
    let (endpoint, status) = (authority(response.url()), response.status());
    let bad = |reason: String| ClientError::BadResponse { endpoint: endpoint.clone(), why: reason };
    let body = read_body(response).await.map_err(bad)?;
    serde_json::from_slice(&body)
        .map_err(|_| bad(format!("HTTP {status} without an error message; check the context's `endpoints`")))
}

async fn read_body(mut response: Response) -> Result<Vec<u8>, String> {
    let mut body = vec![];
    while let Some(chunk) = response.chunk().await.map_err(|error| root_cause(&error))? {
        if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
            return Err(format!("more than {RESPONSE_BYTES_MAX} bytes"));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}
