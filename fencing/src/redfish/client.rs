//! Requests to a BMC, and what their responses and timeouts mean.
//!
//! A command whose response is lost may have been executed, while a refused one certainly was not. The fencing algorithm depends on this
//! distinction. Commands always carry the password, so that they depend on no session.

use super::connection::{Connection, Connector, unreachable};
use super::model;
use super::settings::{BadSettings, Settings};
use crate::fence::millis;
use crate::power::DriverError;
use crate::transcript::{Messages, Transcript};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use hyper::header::{self, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::Instant;
use url::{Position, Url};
use vocabulary::{FenceFault, Permit};
use zeroize::Zeroizing;

pub(super) const TOKEN_HEADER: &str = "X-Auth-Token";

/// How a request shows who sends it.
#[derive(Clone, Copy)]
pub(super) enum Login<'a> {
    Password,
    Session(&'a HeaderValue),
    /// Only the request that opens a session needs none.
    Anonymous,
}

/// A BMC's response, of any status.
pub(super) struct Answer {
    /// The request, for errors.
    what: String,
    response: Response<Vec<u8>>,
}

impl Answer {
    pub(super) fn status(&self) -> StatusCode {
        self.response.status()
    }

    pub(super) fn header(&self, name: impl header::AsHeaderName) -> Option<&HeaderValue> {
        self.response.headers().get(name)
    }

    /// True if the status says nothing of whether the document exists.
    pub(super) fn is_temporary_failure(&self) -> bool {
        match self.status() {
            StatusCode::UNAUTHORIZED | StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS => true,
            StatusCode::NOT_IMPLEMENTED => false,
            status => status.is_server_error(),
        }
    }

    /// The document that a read has returned.
    pub(super) fn parse<T: DeserializeOwned>(&self) -> Result<T, DriverError> {
        if self.status() != StatusCode::OK {
            return Err(self.refusal());
        }

        serde_json::from_slice(self.response.body()).map_err(|error| {
            DriverError::Unclear(format!("{}: invalid Redfish response: {error}", self.what))
        })
    }

    /// Fails unless the BMC has accepted a change.
    pub(super) fn check_accepted(&self) -> Result<(), DriverError> {
        match self.status() {
            status if status.is_success() => Ok(()),
            status if status.is_server_error() => Err(DriverError::Unclear(self.error_message())),
            _ => Err(self.refusal()),
        }
    }

    /// The error for a response that certainly changed nothing.
    fn refusal(&self) -> DriverError {
        match self.status() {
            StatusCode::UNAUTHORIZED => DriverError::NotAdmitted(FenceFault::Password, self.error_message()),
            StatusCode::FORBIDDEN => DriverError::Forbidden(self.error_message()),
            _ => DriverError::Refused(self.error_message()),
        }
    }

    fn error_message(&self) -> String {
        let (what, status) = (&self.what, self.status());
        match model::message(self.response.body()) {
            Some(message) => format!("{what}: {status}: {message}"),
            None => format!("{what}: {status}"),
        }
    }
}

/// A request that changes the machine.
#[derive(Clone, Copy)]
pub(super) struct Change<'a> {
    /// What it does, for errors.
    pub(super) doing: &'a str,
    pub(super) path: &'a str,
    pub(super) body: &'a Value,
    pub(super) permit: &'a dyn Permit,
}

pub(super) struct Client {
    connector: Connector,
    base: Url,
    user: String,
    password: Zeroizing<String>,
    pub(super) transcript: Transcript,
}

impl Client {
    pub(super) fn new(settings: &Settings) -> Result<Client, BadSettings> {
        let connector = Connector::new(&settings.base, &settings.trust).map_err(BadSettings::Tls)?;
        let (base, user, password) =
            (settings.base.clone(), settings.user.clone(), settings.password.clone());
        Ok(Client { connector, base, user, password, transcript: Transcript::default() })
    }

    pub(super) async fn read<T: DeserializeOwned>(
        &self,
        path: &str,
        deadline: Instant,
    ) -> Result<T, DriverError> {
        self.get(path, Login::Password, deadline).await?.parse()
    }

    pub(super) async fn get(
        &self,
        path: &str,
        login: Login<'_>,
        deadline: Instant,
    ) -> Result<Answer, DriverError> {
        let request = self.request(Method::GET, path, login, String::new())?;
        self.ask(format!("read {}", self.place(path)), request, deadline).await
    }

    pub(super) async fn open_session(&self, path: &str, deadline: Instant) -> Result<Answer, DriverError> {
        let body = json!({ "UserName": self.user, "Password": self.password.as_str() });
        let request = self.request(Method::POST, path, Login::Anonymous, body.to_string())?;
        self.ask(format!("open a session at {}", self.place(path)), request, deadline).await
    }

    pub(super) async fn close_session(
        &self,
        path: &str,
        token: &HeaderValue,
        deadline: Instant,
    ) -> Result<Answer, DriverError> {
        let request = self.request(Method::DELETE, path, Login::Session(token), String::new())?;

        // Some BMCs name a session by its token, so the error does not show the path.
        self.ask(format!("close a session at {}", self.place("")), request, deadline).await
    }

    pub(super) async fn post(&self, change: Change<'_>, deadline: Instant) -> Result<Answer, DriverError> {
        let request = self.request(Method::POST, change.path, Login::Password, change.body.to_string())?;
        self.command(change, request, deadline).await
    }

    /// Some BMCs require `If-Match`. Most accept any version there, and the others get the resource's own.
    pub(super) async fn patch(&self, change: Change<'_>, deadline: Instant) -> Result<Answer, DriverError> {
        let answer = self.patch_version(change, HeaderValue::from_static("*"), deadline).await?;
        if answer.status() != StatusCode::PRECONDITION_FAILED {
            return Ok(answer);
        }

        match self.get(change.path, Login::Password, deadline).await?.header(header::ETAG) {
            Some(version) => self.patch_version(change, version.clone(), deadline).await,
            None => Ok(answer),
        }
    }

    async fn patch_version(
        &self,
        change: Change<'_>,
        version: HeaderValue,
        deadline: Instant,
    ) -> Result<Answer, DriverError> {
        let mut request =
            self.request(Method::PATCH, change.path, Login::Password, change.body.to_string())?;
        request.headers_mut().insert(header::IF_MATCH, version);
        self.command(change, request, deadline).await
    }

    /// Sends a request that leaves the machine as it is, so a missing response just means unreachable.
    async fn ask(
        &self,
        what: String,
        request: Request<String>,
        deadline: Instant,
    ) -> Result<Answer, DriverError> {
        let begun = Instant::now();
        let connection = self.connector.connect(&what, deadline).await?;

        match self.exchange(connection, request, begun, deadline).await {
            Ok(response) => Ok(Answer { what, response }),
            Err(reason) => Err(unreachable(&what, &format!("{reason}, waited {}", millis(begun.elapsed())))),
        }
    }

    async fn command(
        &self,
        Change { doing, path, permit, .. }: Change<'_>,
        request: Request<String>,
        deadline: Instant,
    ) -> Result<Answer, DriverError> {
        let what = format!("{doing} at {}", self.place(path));
        let begun = Instant::now();
        let connection = self.connector.connect(&what, deadline).await?;

        // Check the permit after the handshake, which may take seconds. There is no await between here and the write, so the lease still
        // holds when the request is sent (R5).
        permit.check().map_err(DriverError::NotPermitted)?;

        match self.exchange(connection, request, begun, deadline).await {
            Ok(response) => Ok(Answer { what, response }),
            Err(reason) => Err(DriverError::NoAnswer {
                what: format!("{what} ({reason})"),
                waited: millis(begun.elapsed()),
            }),
        }
    }

    async fn exchange(
        &self,
        connection: Connection,
        request: Request<String>,
        begun: Instant,
        deadline: Instant,
    ) -> Result<Response<Vec<u8>>, String> {
        if !self.transcript.is_started() {
            return connection.exchange(request, deadline).await;
        }

        // What is not JSON counts as no document.
        let document = |body: &[u8]| serde_json::from_slice(body).unwrap_or_default();
        let (method, path) = (request.method().to_string(), request.uri().path().to_owned());
        let sent = document(request.body().as_bytes());

        let response = connection.exchange(request, deadline).await?;
        let version = response.headers().get(header::ETAG).and_then(|it| it.to_str().ok());
        self.transcript.add(millis(begun.elapsed()), || Messages::Redfish {
            method,
            path,
            request: sent,
            status: response.status().as_u16(),
            headers: version.map(|it| (header::ETAG.to_string(), it.to_owned())).into_iter().collect(),
            response: document(response.body()),
        });
        Ok(response)
    }

    fn request(
        &self,
        method: Method,
        path: &str,
        login: Login,
        body: String,
    ) -> Result<Request<String>, DriverError> {
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, &self.base[Position::BeforeHost..Position::AfterPort])
            .header(header::ACCEPT, "application/json")
            .header(header::CONNECTION, "close")
            .header("OData-Version", "4.0");

        request = match login {
            Login::Password => {
                let pair = Zeroizing::new(format!("{}:{}", self.user, self.password.as_str()));
                request.header(
                    header::AUTHORIZATION,
                    format!("Basic {}", BASE64_STANDARD.encode(pair.as_bytes())),
                )
            }
            Login::Session(token) => request.header(TOKEN_HEADER, token),
            Login::Anonymous => request,
        };
        if !body.is_empty() {
            request = request.header(header::CONTENT_TYPE, "application/json");
        }

        request.body(body).map_err(|error| DriverError::Refused(format!("{path}: {error}")))
    }

    fn place(&self, path: &str) -> String {
        format!("{}{path}", self.base.as_str().trim_end_matches('/'))
    }
}
