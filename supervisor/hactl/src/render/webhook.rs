//! `hactl webhook show` and `test`.

use super::Screen;
use ha_api::base::time;
use ha_api::types::{TestWebhookResponse, WebhookLine, WebhookList};
use policies::model::webhook::WebhookFormat;

pub(crate) fn webhooks(webhooks: &WebhookList, screen: &Screen) -> String {
    let cluster = match &webhooks.cluster {
        None => "The cluster has no webhook; set one with `hactl webhook set`.\n".to_owned(),
        Some(WebhookLine { format, has_token, by, at }) => {
            let (token, at) =
                (if *has_token { "(secret)" } else { "none" }, time::at(*at, screen.now, &screen.zone));
            format!("Format:  {format}\nURL:     (secret)\nToken:   {token}\nSet:     {at} by {by}\n")
        }
    };
    match Vec::from_iter(webhooks.members.iter().map(ToString::to_string)).join(", ") {
        members if members.is_empty() => cluster,
        members => format!("{cluster}Members with a webhook of their own: {members}\n"),
    }
}

pub(crate) fn webhook_tests(tests: &[TestWebhookResponse], format: WebhookFormat) -> String {
    let line = |it: &TestWebhookResponse| {
        format!("{}: {}\n", it.member, it.error.as_deref().unwrap_or("the webhook accepted a test notice"))
    };
    let note = "Look at the channel: a Teams workflow accepts a request before it runs.\n";
    tests.iter().map(line).chain((format == WebhookFormat::Teams).then(|| note.to_owned())).collect()
}
