//! `hactl console`: a link that signs a browser in as whoever runs it.

use crate::run::{Done, Failure, Session};
use crate::wait::is_refused_as;
use reqwest::Method;
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;
use supervisor::api::{Code, ConsoleLink};
use supervisor::client::{Client, ClientError};

/// For each further member, when the first that answers serves no console.
const PATIENCE: Duration = Duration::from_secs(2);

impl Session {
    pub(crate) async fn web_console(&self, only_print: bool) -> Done {
        let link = self.console_link().await?;
        self.print(&link, |link| format!("{}\nThis link works once, for {} s.\n", link.url, link.valid_s))?;
        let has_desktop = ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| std::env::var_os(name).is_some());
        if has_desktop && !only_print && self.printer.is_for_people() {
            let opened =
                Command::new("xdg-open").arg(&link.url).stdin(Stdio::null()).stdout(Stdio::null()).spawn();
            opened.map_err(|error| Failure::local("start xdg-open (open the link yourself)", &error))?;
        }
        Ok(ExitCode::SUCCESS)
    }

    async fn console_link(&self) -> Result<ConsoleLink, ClientError> {
        let ask = async |client: &Client| client.order(Method::POST, "/v1/console-link", &()).await;
        let first = ask(&self.client).await;
        if first.as_ref().is_err_and(|error| is_refused_as(error, Code::NotThere)) {
            for member in self.client.each(PATIENCE) {
                if let Ok(link) = ask(&member).await {
                    return Ok(link);
                }
            }
        }
        first
    }
}
