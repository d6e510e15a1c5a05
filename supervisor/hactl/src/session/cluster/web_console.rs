//! `hactl console`: creates a link that signs a browser in as the current user.

use crate::session::follow::wait::is_refused_as;
use crate::session::{CliError, CliResult, Exit, Session};
use ha_api::ErrorCode;
use ha_api::client::{Client, ClientError};
use ha_api::types::ConsoleLink;
use reqwest::Method;
use std::process::{Command, Stdio};
use std::time::Duration;

/// Timeout for asking each other member for a link, if the first member serves no web console.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);

impl Session {
    pub(crate) async fn web_console(&self, only_print: bool) -> CliResult {
        let link = self.console_link().await?;
        self.print(&link, |link| format!("{}\nThis link works once, for {} s.\n", link.url, link.valid_s))?;
        let has_desktop = ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| std::env::var_os(name).is_some());
        if has_desktop && !only_print && self.printer.is_human_readable() {
            let opened =
                Command::new("xdg-open").arg(&link.url).stdin(Stdio::null()).stdout(Stdio::null()).spawn();
            opened.map_err(|error| CliError::local("start xdg-open (open the link yourself)", &error))?;
        }
        Ok(Exit::Success)
    }

    async fn console_link(&self) -> Result<ConsoleLink, ClientError> {
        let request_link = async |client: &Client| client.order(Method::POST, "/v1/console-link", &()).await;
        let first = request_link(&self.client).await;
        if first.as_ref().is_err_and(|error| is_refused_as(error, ErrorCode::NotThere)) {
            for member in self.client.each(MEMBER_TIMEOUT) {
                if let Ok(link) = request_link(&member).await {
                    return Ok(link);
                }
            }
        }
        first
    }
}
