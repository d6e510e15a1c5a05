//! Arguments of `hactl webhook`.

use clap::{Subcommand, ValueEnum};
use policies::model::webhook::WebhookFormat;

#[derive(Clone, Copy, Debug, Subcommand)]
pub(crate) enum WebhookVerb {
    /// Set or replace the webhook. Asks for the URL, or reads it from standard input, because it is a secret.
    #[command(
        after_help = "Example:\n  hactl webhook set\n  hactl webhook set --format alertmanager --token"
    )]
    Set {
        /// What the receiver expects (default: detected from the URL, otherwise json).
        #[arg(long, value_enum)]
        format: Option<FormatName>,
        /// Also read a bearer token, after the URL.
        #[arg(long)]
        token: bool,
    },
    /// Show the format and who set it, and which members have a webhook of their own. Never shows a URL.
    #[command(after_help = "Example:\n  hactl webhook show")]
    Show,
    /// Send a test notice from every member. Exits with 1 if one is not accepted.
    #[command(after_help = "Example:\n  hactl webhook test")]
    Test,
    /// Remove the webhook. Members keep their own.
    #[command(after_help = "Example:\n  hactl webhook remove")]
    Remove,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum FormatName {
    /// For programs, and for chats that display the key `text`, such as Mattermost.
    Json,
    /// A Slack incoming webhook.
    Slack,
    /// A Microsoft Teams workflow.
    Teams,
    /// A Google Chat space.
    GoogleChat,
    /// Prometheus Alertmanager, API v2.
    Alertmanager,
}

impl From<FormatName> for WebhookFormat {
    fn from(name: FormatName) -> WebhookFormat {
        match name {
            FormatName::Json => WebhookFormat::Json,
            FormatName::Slack => WebhookFormat::Slack,
            FormatName::Teams => WebhookFormat::Teams,
            FormatName::GoogleChat => WebhookFormat::GoogleChat,
            FormatName::Alertmanager => WebhookFormat::Alertmanager,
        }
    }
}
