//! The session with one cloud: logs in and makes calls.
//!
//! All calls share the handling of Keystone tokens, versions, limits, retries and lost responses. What the session never does: repeat a
//! change that may have happened, follow a redirect, or use plain HTTP once a CA is configured.

pub(crate) mod identity;

use crate::auth::{Credentials, Domain, Reference, Token, TokenScope};
use crate::catalog::Service;
use crate::error::{CallError, RefusalKind};
use crate::exchange::{
    CHANGE_MAX, ExchangeError, READ_MAX, RetryBackoff, SuccessResponse, as_not_sent, check_scheme, client,
    exchange, exchange_about_secret, parse, secret, with_retries,
};
use crate::ids::ProjectId;
use crate::version::{self, Microversion};
use crate::{Baremetal, Network, Volumes};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use reqwest::{Method, StatusCode, Url, header};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use transport::http::{self, Client, Request};
use vocabulary::{CloudAccess, CloudInterface, CloudUser, Millis, Permit};
use zeroize::Zeroizing;

/// How long a call waits for a new token while the old one is still valid: a slow Keystone must not delay a fence.
const RENEW_MAX: Duration = Duration::from_secs(1);
/// After a renewal that failed, the old token is used for this long without another try.
const RENEW_PAUSE: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub struct Settings {
    /// Keystone's address, with or without `/v3`.
    pub keystone: String,
    /// The CA of all services' certificates (PEM); if set, only HTTPS is used. If absent, plain HTTP is used, for a trusted network.
    pub ca: Option<String>,
    /// Which region of the catalog; may be absent if there is only one.
    pub region: Option<String>,
    /// Which of the services' endpoints to use.
    pub interface: CloudInterface,
    pub credentials: Credentials,
}

impl Settings {
    /// Builds the settings from the inventory. `secret` is the decrypted secret.
    ///
    /// # Errors
    /// [`CallError::Unusable`] if the secret is not UTF-8.
    pub fn new(cloud: &CloudAccess, secret: &[u8]) -> Result<Settings, CallError> {
        let CloudAccess { keystone, ca, region, interface, user } = cloud.clone();
        let secret = std::str::from_utf8(secret).map_err(|_| CallError::Unusable {
            doing: format!("cannot use the cloud at {keystone}"),
            reason: "its secret must be valid UTF-8".to_owned(),
        })?;
        let secret = Zeroizing::new(secret.to_owned());
        let credentials = match user {
            CloudUser::ApplicationCredential { id } => Credentials::Application { id, secret },
            CloudUser::Password { name: user, domain, project, project_domain } => {
                let named = |name, domain| Reference::Name { name, domain: Domain::Id(domain) };
                let scope = TokenScope::Project(named(project, project_domain));
                Credentials::Password { user: named(user, domain), password: secret, scope }
            }
        };
        Ok(Settings { keystone, ca, region, interface, credentials })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenGrant {
    /// The token's project; absent if it is for the whole system.
    pub project: Option<ProjectId>,
    /// Names of the roles, implied ones included.
    pub roles: BTreeSet<String>,
}

/// Client of one cloud. Cheap to clone; clones share token and connections, so build one per cloud and keep it.
#[derive(Clone)]
pub struct Cloud(Arc<CloudInner>);

struct CloudInner {
    http: Client,
    settings: Settings,
    tokens_url: Url,
    /// Locked only briefly.
    cache: Mutex<SessionCache>,
    /// Held while a token is requested, so that concurrent calls do not all query Keystone.
    login_lock: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct SessionCache {
    token: Option<Arc<Token>>,
    /// The token is not renewed before this time.
    renew_after: Option<Instant>,
    versions: BTreeMap<Service, Microversion>,
}

impl fmt::Debug for Cloud {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Cloud({} as {:?})", self.0.tokens_url, self.0.settings.credentials)
    }
}

/// One API call, before its endpoint is resolved.
pub(crate) struct ApiCall {
    service: Service,
    method: Method,
    path: Vec<String>,
    query: Vec<(&'static str, String)>,
    body: Option<Value>,
    if_match: Option<String>,
    as_service: bool,
    doing: String,
}

impl ApiCall {
    /// `doing` says what the call is for: "attach VIF ... to node ...".
    pub(crate) fn new(service: Service, method: Method, path: &[&str], doing: String) -> ApiCall {
        let path = path.iter().map(|&part| part.to_owned()).collect();
        let (query, body, if_match) = (vec![], None, None);
        ApiCall { service, method, path, query, body, if_match, as_service: false, doing }
    }

    pub(crate) fn doing(&self) -> &str {
        &self.doing
    }

    pub(crate) fn query(mut self, key: &'static str, value: impl fmt::Display) -> ApiCall {
        self.query.push((key, value.to_string()));
        self
    }

    pub(crate) fn body(self, body: Value) -> ApiCall {
        ApiCall { body: Some(body), ..self }
    }

    /// Makes the call conditional on the object being unchanged since `condition` was read (RFC 9110, If-Match).
    pub(crate) fn if_match(self, condition: String) -> ApiCall {
        ApiCall { if_match: Some(condition), ..self }
    }

    /// Adds a service token, as in calls between services. Only such calls may detach a volume without going through Nova (OSSA-2023-003).
    pub(crate) fn with_service_token(self) -> ApiCall {
        ApiCall { as_service: true, ..self }
    }
}

impl Cloud {
    /// Creates a client of the cloud, without connecting.
    ///
    /// # Errors
    /// [`CallError::Unusable`] naming the setting.
    pub fn new(settings: Settings) -> Result<Cloud, CallError> {
        let unusable = |reason: String| CallError::Unusable {
            doing: format!("cannot use the cloud at {}", settings.keystone),
            reason,
        };
        let mut tokens_url =
            Url::parse(&settings.keystone).map_err(|error| unusable(format!("keystone: {error}")))?;
        let is_http = matches!(tokens_url.scheme(), "http" | "https");
        if !is_http
            || !tokens_url.has_host()
            || !tokens_url.username().is_empty()
            || tokens_url.query().is_some()
        {
            return Err(unusable("keystone: use https://host:port/v3".to_owned()));
        }
        check_scheme(&tokens_url, settings.ca.is_some()).map_err(unusable)?;
        let has_version = tokens_url.path_segments().is_some_and(|mut parts| parts.any(|part| part == "v3"));
        if let Ok(mut segments) = tokens_url.path_segments_mut() {
            segments.pop_if_empty();
            if !has_version {
                segments.push("v3");
            }
            segments.extend(["auth", "tokens"]);
        }
        let http =
            client(settings.ca.as_deref()).map_err(|error| unusable(vocabulary::causes(error.as_ref())))?;
        let (cache, login_lock) = (Mutex::default(), tokio::sync::Mutex::new(()));
        Ok(Cloud(Arc::new(CloudInner { http, settings, tokens_url, cache, login_lock })))
    }

    pub fn baremetal(&self) -> Baremetal<'_> {
        Baremetal::new(self)
    }

    pub fn network(&self) -> Network<'_> {
        Network::new(self)
    }

    pub fn volumes(&self) -> Volumes<'_> {
        Volumes::new(self)
    }

    /// Logs in if needed, and returns the token's project and roles.
    ///
    /// # Errors
    /// [`CallError`]; nothing has been changed.
    pub async fn grant(&self, deadline: Instant) -> Result<TokenGrant, CallError> {
        let token = self.token(deadline).await?;
        Ok(TokenGrant { project: token.project.clone(), roles: token.roles.clone() })
    }

    /// Returns the token itself, renewed if due, for callers that authenticate to another service with it.
    ///
    /// # Errors
    /// [`CallError`]; nothing has been changed.
    pub async fn own_token(&self, deadline: Instant) -> Result<Zeroizing<String>, CallError> {
        Ok(self.token(deadline).await?.secret.clone())
    }

    /// Returns Keystone's response about someone else's token, without the catalog.
    pub(crate) async fn validate_token(
        &self,
        doing: &str,
        presented: &Zeroizing<String>,
        deadline: Instant,
    ) -> Result<Vec<u8>, CallError> {
        let mut url = self.0.tokens_url.clone();
        url.set_query(Some("nocatalog"));
        let call = async |ours: &Token| {
            let request = http::request(Method::GET, url.as_str()).header(header::ACCEPT, "application/json");
            let request = request.header("x-auth-token", secret(&ours.secret));
            let request = request.header("x-subject-token", secret(presented)).body(Bytes::new());
            exchange_about_secret(&self.0.http, doing, request, deadline.min(Instant::now() + READ_MAX)).await
        };
        let once = async || {
            let ours = self.token(deadline).await?;
            match call(&ours).await {
                // 401 means that our own token was rejected.
                Err(ExchangeError { status: Some(StatusCode::UNAUTHORIZED), .. }) => {
                    self.forget(&ours);
                    call(&*self.token(deadline).await?).await
                }
                end => end,
            }
        };
        with_retries(deadline, once).await.map(|response| response.body).map_err(|failed| failed.error)
    }

    /// Returns the negotiated API version of a service; `None` if it has no microversions. The result is cached.
    ///
    /// # Errors
    /// [`CallError::Unusable`], naming both ranges, if there is no common version.
    pub async fn version(
        &self,
        service: Service,
        deadline: Instant,
    ) -> Result<Option<Microversion>, CallError> {
        let token = self.token(deadline).await?;
        self.version_with(&token, service, deadline).await.map_err(|failed| failed.error)
    }

    async fn version_with(
        &self,
        token: &Token,
        service: Service,
        deadline: Instant,
    ) -> Result<Option<Microversion>, ExchangeError> {
        let Some(ours) = service.versions() else { return Ok(None) };
        if let Some(cache) = self.cache().versions.get(&service) {
            return Ok(Some(*cache));
        }
        let base = self.base(service, token)?;
        let url = service.version_document(&base);
        let doing = format!("query the API versions of the {service} ({url})");
        let requested = with_retries(deadline, || {
            let request =
                http::request(Method::GET, url.as_str()).header("x-auth-token", secret(&token.secret));
            exchange(
                &self.0.http,
                &doing,
                request.body(Bytes::new()),
                None,
                deadline.min(Instant::now() + READ_MAX),
            )
        });
        let body = requested.await.map_err(as_not_sent)?.body;
        let Some(theirs) = version::supported(&body) else {
            return Err(CallError::Unusable {
                doing,
                reason: "the response lists no versions; check the endpoint in the catalog".to_owned(),
            }
            .into());
        };
        let Some(newest) = ours.newest_common(theirs) else {
            let reason = format!("it supports {theirs}, but one of {ours} is required");
            return Err(CallError::Unusable { doing, reason }.into());
        };
        self.cache().versions.insert(service, newest);
        Ok(Some(newest))
    }

    /// Sends a read, and retries transient failures.
    pub(crate) async fn read<T: DeserializeOwned>(
        &self,
        call: ApiCall,
        deadline: Instant,
    ) -> Result<T, CallError> {
        let response = with_retries(deadline, || self.once(&call, None, deadline)).await;
        parse(call.doing, &response.map_err(|failed| failed.error)?.body)
    }

    /// Sends a change. The change is retried in only two cases: while another operation holds the node's lock, and once after our Keystone
    /// token was rejected. The permit is checked right before each attempt (R5).
    pub(crate) async fn change(
        &self,
        call: ApiCall,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), CallError> {
        self.send_change(&call, permit, deadline).await.map(drop)
    }

    /// Like `change`, and parses the response.
    pub(crate) async fn change_for<T: DeserializeOwned>(
        &self,
        call: ApiCall,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<T, CallError> {
        let body = self.send_change(&call, permit, deadline).await?;
        parse(call.doing, &body)
    }

    async fn send_change(
        &self,
        call: &ApiCall,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<Vec<u8>, CallError> {
        let (begun, mut pauses) = (Instant::now(), RetryBackoff::until(deadline));
        loop {
            let sent = Instant::now();
            let reason = match self.once(call, Some(permit), deadline).await.map_err(|failed| failed.error) {
                Ok(response) => return Ok(response.body),
                Err(CallError::Refused { kind: RefusalKind::Conflict, reason: why, .. })
                    if is_locked(call.service, &why) =>
                {
                    why
                }
                Err(error) => return Err(error),
            };
            // Ironic itself waits for the lock before it refuses, so an attempt takes time. Skip an attempt that the deadline would cut
            // short: its outcome would be unknown.
            if !pauses.wait_and_leave(sent.elapsed()).await {
                let waited = Millis(u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX));
                return Err(CallError::Locked { doing: call.doing.clone(), waited, reason });
            }
        }
    }

    /// Makes one exchange, and a second with a new token if the first was unauthorized.
    async fn once(
        &self,
        call: &ApiCall,
        permit: Option<&dyn Permit>,
        deadline: Instant,
    ) -> Result<SuccessResponse, ExchangeError> {
        let token = self.token(deadline).await?;
        match self.send(call, &token, permit, deadline).await {
            Err(ExchangeError { status: Some(StatusCode::UNAUTHORIZED), .. }) => {
                self.forget(&token);
                let token = self.token(deadline).await?;
                self.send(call, &token, permit, deadline).await
            }
            end => end,
        }
    }

    async fn send(
        &self,
        call: &ApiCall,
        token: &Token,
        permit: Option<&dyn Permit>,
        deadline: Instant,
    ) -> Result<SuccessResponse, ExchangeError> {
        let version = self.version_with(token, call.service, deadline).await?;
        let url = self.url(call, token)?;
        let doing =
            format!("{} ({} {}{})", call.doing, call.method, url.origin().ascii_serialization(), url.path());
        let request = Self::request(call, &url, token, version);
        let limit = if permit.is_some() { CHANGE_MAX } else { READ_MAX };
        let end = exchange(&self.0.http, &doing, request, permit, deadline.min(Instant::now() + limit)).await;
        if let Err(ExchangeError { status: Some(StatusCode::NOT_ACCEPTABLE), .. }) = &end {
            // The service was downgraded meanwhile, so the next call negotiates the version again.
            self.cache().versions.remove(&call.service);
        }
        end
    }

    fn request(call: &ApiCall, url: &Url, token: &Token, version: Option<Microversion>) -> Request {
        let mut request =
            http::request(call.method.clone(), url.as_str()).header(header::ACCEPT, "application/json");
        request = request.header("x-auth-token", secret(&token.secret));
        if call.as_service {
            request = request.header("x-service-token", secret(&token.secret));
        }
        if let Some(version) = version {
            let (name, value) = call.service.version_header(version);
            request = request.header(name, value);
        }
        if let Some(condition) = &call.if_match {
            request = request.header(header::IF_MATCH, condition);
        }
        match &call.body {
            Some(body) => {
                request.header(header::CONTENT_TYPE, "application/json").body(body.to_string().into())
            }
            None => request.body(Bytes::new()),
        }
    }

    fn url(&self, call: &ApiCall, token: &Token) -> Result<Url, CallError> {
        let mut url = self.base(call.service, token)?;
        if let Ok(mut segments) = url.path_segments_mut() {
            segments.extend(&call.path);
        }
        if !call.query.is_empty() {
            url.query_pairs_mut().extend_pairs(&call.query);
        }
        Ok(url)
    }

    fn base(&self, service: Service, token: &Token) -> Result<Url, CallError> {
        let Settings { region, interface, ca, .. } = &self.0.settings;
        let found = token.catalog.find(service, region.as_deref(), *interface).and_then(|url| {
            check_scheme(&url, ca.is_some())?;
            Ok(service.base(url))
        });
        found.map_err(|reason| CallError::Unusable { doing: format!("find the {service}"), reason })
    }

    // ---- the token

    /// Returns a valid token, and obtains or renews it if needed.
    async fn token(&self, deadline: Instant) -> Result<Arc<Token>, CallError> {
        if let Some(token) = self.cached_token() {
            if Instant::now() < token.renew
                || self.cache().renew_after.is_some_and(|time| Instant::now() < time)
            {
                return Ok(token);
            }
            // Use the old token while another call renews it, or if the renewal fails.
            let Ok(_login_guard) = self.0.login_lock.try_lock() else { return Ok(token) };
            return match self.log_in(deadline.min(Instant::now() + RENEW_MAX)).await {
                Ok(new) => Ok(new),
                Err(_) => {
                    self.cache().renew_after = Some(Instant::now() + RENEW_PAUSE);
                    Ok(token)
                }
            };
        }
        let waiting = timeout_at(deadline, self.0.login_lock.lock()).await;
        let Ok(_login_guard) = waiting else {
            let source = "another request is still waiting for a token".into();
            return Err(CallError::Unreachable { doing: self.login_description(), source });
        };
        match self.cached_token() {
            Some(token) => Ok(token),
            None => self.log_in(deadline).await,
        }
    }

    fn cached_token(&self) -> Option<Arc<Token>> {
        let token = self.cache().token.clone();
        token.filter(|token| Instant::now() < token.end)
    }

    /// Drops a token that a service has rejected, unless another call has already replaced it.
    fn forget(&self, refused: &Arc<Token>) {
        let mut cache = self.cache();
        if cache.token.as_ref().is_some_and(|token| Arc::ptr_eq(token, refused)) {
            cache.token = None;
        }
    }

    async fn log_in(&self, deadline: Instant) -> Result<Arc<Token>, CallError> {
        let got = with_retries(deadline, || self.request_token(deadline)).await;
        let token = Arc::new(got.map_err(|failed| as_not_sent(failed).error)?);
        let mut cache = self.cache();
        cache.token = Some(Arc::clone(&token));
        cache.renew_after = None;
        Ok(token)
    }

    async fn request_token(&self, deadline: Instant) -> Result<Token, ExchangeError> {
        let doing = self.login_description();
        let (requested, body) = (Instant::now(), Bytes::from_owner(self.0.settings.credentials.body()));
        let request = http::request(Method::POST, self.0.tokens_url.as_str())
            .header(header::ACCEPT, "application/json");
        let request = request.header(header::CONTENT_TYPE, "application/json").body(body);
        let response =
            exchange(&self.0.http, &doing, request, None, deadline.min(requested + READ_MAX)).await?;
        let unclear = |reason: &str| CallError::Unclear { doing: doing.clone(), reason: reason.to_owned() };
        let secret = response.headers.get("x-subject-token").and_then(|value| value.to_str().ok());
        let secret = Zeroizing::new(secret.ok_or_else(|| unclear("the response has no token"))?.to_owned());
        Ok(Token::read(secret, &response.body, requested).map_err(|reason| unclear(&reason))?)
    }

    fn login_description(&self) -> String {
        format!("log in to Keystone ({})", self.0.tokens_url)
    }

    fn cache(&self) -> MutexGuard<'_, SessionCache> {
        self.0.cache.lock()
    }
}

/// Whether the node is locked. Checks the message, because Ironic also sends 409 for other conflicts (`NodeLocked` in
/// ironic/common/exception.py).
fn is_locked(service: Service, reason: &str) -> bool {
    service == Service::Baremetal && reason.contains("is locked by host")
}
