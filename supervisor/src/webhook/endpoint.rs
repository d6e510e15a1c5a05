//! A webhook endpoint: a URL, its format and an optional bearer token.
//!
//! A chat webhook's URL is its password, so error messages contain neither the URL nor any part of the response except its status.

use crate::security::seal::{Seal, SealError, Secret};
use ha_api::base::files::FileError;
use ha_api::client::resolver::Resolver;
use policies::model::webhook::{SealedEndpoint, WebhookFormat};
use reqwest::{Client, StatusCode, Url};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use zeroize::Zeroizing;

pub const URL_BYTES_MAX: u64 = 4096;
const TOKEN_BYTES_MAX: usize = 4096;
const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);
const ALERTMANAGER_PATH: &str = "/api/v2/alerts";

#[derive(Debug, thiserror::Error)]
pub enum WebhookError {
    #[error(
        "no webhook is set on this member; run `ha-supervisord webhook set`, or `hactl webhook test` for the cluster's"
    )]
    NotSet,
    #[error(
        "the webhook must be one http:// or https:// URL of less than {URL_BYTES_MAX} bytes; set it again"
    )]
    Url,
    #[error("the webhook's token must be 1 to {TOKEN_BYTES_MAX} ASCII characters without spaces")]
    Token,
    #[error("the webhook has a token, and also a user in its URL; give only one of them")]
    TwoLogins,
    #[error("cannot access the webhook's URL")]
    File(#[source] FileError),
    #[error(transparent)]
    Seal(SealError),
    #[error("cannot reach the webhook; check its URL, the firewall and its certificate")]
    Send(#[source] reqwest::Error),
    #[error("the webhook answered {0}; check its URL, its format and the receiver's log")]
    Status(StatusCode),
    #[error("cannot set up the webhook's client")]
    Task(#[source] tokio::task::JoinError),
}

impl WebhookError {
    pub(crate) fn is_temporary(&self) -> bool {
        match self {
            Self::Send(_) => true,
            Self::Status(status) => status.is_server_error() || matches!(status.as_u16(), 408 | 429),
            Self::NotSet
            | Self::Url
            | Self::Token
            | Self::TwoLogins
            | Self::File(_)
            | Self::Seal(_)
            | Self::Task(_) => false,
        }
    }
}

pub struct Endpoint {
    pub(crate) format: WebhookFormat,
    pub(crate) url: Url,
    token: Option<Zeroizing<String>>,
}

impl Endpoint {
    /// Infers a missing format from the URL. An Alertmanager URL may omit the API path.
    pub fn new(
        url: &str,
        format: Option<WebhookFormat>,
        token: Option<&str>,
    ) -> Result<Endpoint, WebhookError> {
        let text = url.trim();
        let is_one_word = (text.len() as u64) < URL_BYTES_MAX && !text.contains(char::is_whitespace);
        let mut url = is_one_word.then(|| Url::parse(text).ok()).flatten().ok_or(WebhookError::Url)?;
        let format = format.unwrap_or_else(|| format_of(&url));
        if format == WebhookFormat::Alertmanager {
            let base = url.path().trim_end_matches('/').trim_end_matches(ALERTMANAGER_PATH).to_owned();
            url.set_path(&(base + ALERTMANAGER_PATH));
        }
        if !matches!(url.scheme(), "http" | "https") || url.as_str().len() as u64 >= URL_BYTES_MAX {
            return Err(WebhookError::Url);
        }
        let fits =
            |it: &str| (1..=TOKEN_BYTES_MAX).contains(&it.len()) && it.bytes().all(|b| b.is_ascii_graphic());
        match token.map(str::trim) {
            Some(token) if !fits(token) => Err(WebhookError::Token),
            Some(_) if !url.username().is_empty() || url.password().is_some() => Err(WebhookError::TwoLogins),
            token => Ok(Endpoint { format, url, token: token.map(|it| Zeroizing::new(it.to_owned())) }),
        }
    }

    pub(crate) fn seal(&self, seal: &Seal) -> Result<SealedEndpoint, SealError> {
        let url = seal.seal(Secret::WebhookUrl, self.url.as_str().as_bytes())?;
        let token =
            self.token.as_ref().map(|it| seal.seal(Secret::WebhookToken, it.as_bytes())).transpose()?;
        Ok(SealedEndpoint { format: self.format, url, token })
    }

    pub(crate) fn open(sealed: &SealedEndpoint, seal: &Seal) -> Result<Endpoint, WebhookError> {
        let open = |secret, sealed| {
            let plain = seal.open(secret, sealed).map_err(WebhookError::Seal)?;
            Ok(Zeroizing::new(String::from_utf8_lossy(&plain).into_owned()))
        };
        let token = sealed.token.as_ref().map(|it| open(Secret::WebhookToken, it)).transpose()?;
        let url = open(Secret::WebhookUrl, &sealed.url)?;
        Endpoint::new(&url, Some(sealed.format), token.as_ref().map(|it| it.as_str()))
    }

    /// Sends one request per body, and stops at the first failure.
    pub(crate) async fn post(&self, bodies: &[Value]) -> Result<(), WebhookError> {
        let is_plain = self.url.scheme() == "http";
        let client =
            tokio::task::spawn_blocking(move || client(is_plain)).await.map_err(WebhookError::Task)??;
        for body in bodies {
            let mut request = client.post(self.url.clone()).json(body);
            if let Some(token) = &self.token {
                request = request.bearer_auth(token.as_str());
            }
            let status = request.send().await.map_err(send_error)?.status();
            if !status.is_success() {
                return Err(WebhookError::Status(status));
            }
        }
        Ok(())
    }
}

fn format_of(url: &Url) -> WebhookFormat {
    let host = url.host_str().unwrap_or_default();
    match host {
        "hooks.slack.com" => WebhookFormat::Slack,
        "chat.googleapis.com" => WebhookFormat::GoogleChat,
        _ if host.ends_with(".logic.azure.com") || host.ends_with(".api.powerplatform.com") => {
            WebhookFormat::Teams
        }
        _ if url.path().trim_end_matches('/').ends_with(ALERTMANAGER_PATH) => WebhookFormat::Alertmanager,
        _ => WebhookFormat::Json,
    }
}

/// Blocks while it reads the system's CA certificates.
fn client(is_plain: bool) -> Result<Client, WebhookError> {
    // This fails only if a crypto provider is installed already.
    drop(Arc::unwrap_or_clone(transport::tls::provider()).install_default());
    let client = Client::builder().timeout(REQUEST_TIME_MAX).redirect(reqwest::redirect::Policy::none());
    // Plain HTTP is for on-site receivers: no proxy may see the URL, and no CA certificates are needed.
    let client = if is_plain { client.no_proxy().tls_certs_only([]) } else { client };
    client.dns_resolver(Resolver).user_agent("ha-supervisord").build().map_err(send_error)
}

fn send_error(error: reqwest::Error) -> WebhookError {
    WebhookError::Send(error.without_url())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_url_names_the_format() {
        for (url, format) in [
            ("https://hooks.slack.com/services/T/B/x", WebhookFormat::Slack),
            ("https://chat.googleapis.com/v1/spaces/A/messages?key=k&token=t", WebhookFormat::GoogleChat),
            ("https://prod-1.westus.logic.azure.com:443/workflows/1", WebhookFormat::Teams),
            (
                "https://a.1.environment.api.powerplatform.com:443/powerautomate/automations",
                WebhookFormat::Teams,
            ),
            ("http://am.example:9093/prefix/api/v2/alerts", WebhookFormat::Alertmanager),
            ("https://hooks.slack.com.example/hooks/x", WebhookFormat::Json),
        ] {
            assert_eq!(Endpoint::new(url, None, None).unwrap().format, format, "{url}");
        }
    }

    #[test]
    fn alertmanager_s_path_is_added_once() {
        for url in ["http://am.example/prefix", "http://am.example/prefix/api/v2/alerts/"] {
            let endpoint = Endpoint::new(url, Some(WebhookFormat::Alertmanager), None).unwrap();
            assert_eq!(endpoint.url.as_str(), "http://am.example/prefix/api/v2/alerts");
        }
    }

    #[test]
    fn a_token_fits_into_a_header_and_is_the_only_login() {
        let refused = |url, token| Endpoint::new(url, None, Some(token)).err().unwrap();
        assert!(matches!(refused("http://a.example/", "a\r\nb: c"), WebhookError::Token));
        assert!(matches!(refused("http://a.example/", ""), WebhookError::Token));
        assert!(matches!(refused("http://u:p@a.example/", "t"), WebhookError::TwoLogins));
    }

    proptest::proptest! {
        #[test]
        fn a_url_that_is_accepted_can_be_read_back(text in "(https?://|file:)?[a-z]{0,3}/?\\PC{0,20}") {
            if let Ok(endpoint) = Endpoint::new(&text, None, None) {
                let seal = Seal::new(&[7; 32], "c").unwrap();
                assert!(endpoint.url.has_host());
                assert_eq!(Endpoint::open(&endpoint.seal(&seal).unwrap(), &seal).unwrap().url, endpoint.url);
            }
        }
    }
}
