//! Ends a streamed response when its caller loses access. This applies to every API route, so handlers need no check of their own.

use super::credential::PresentedCredential;
use crate::api::ApiState;
use crate::security::auth::Caller;
use axum::body::{Body, HttpBody};
use axum::response::Response;
use futures::stream::{self, StreamExt};
use std::time::Duration;

/// How often an idle stream rechecks its caller's access.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Response extension that marks a finite stream. If the caller loses access, such a stream is aborted with an error, so that a partial
/// download is not mistaken for a complete one.
#[derive(Clone, Copy)]
pub(crate) struct Download;

pub(crate) fn while_authorized(
    response: Response,
    state: ApiState,
    caller: Caller,
    presented: PresentedCredential,
) -> Response {
    if response.body().size_hint().exact().is_some() {
        return response;
    }
    let is_download = response.extensions().get::<Download>().is_some();
    let (head, body) = response.into_parts();
    let open = Some((body.into_data_stream(), state, caller, presented));
    let chunks = stream::unfold(open, move |open| async move {
        let (mut chunks, state, caller, presented) = open?;
        loop {
            // Read the chunk before checking access, so that only data produced while the caller had access is sent.
            let next = tokio::time::timeout(CHECK_EVERY, chunks.next()).await;
            if !presented.still_resolves_to(&state, &caller).await {
                return is_download.then(|| (Err(axum::Error::new("the caller's rights have ended")), None));
            }
            if let Ok(chunk) = next {
                return Some((chunk?, Some((chunks, state, caller, presented))));
            }
        }
    });
    Response::from_parts(head, Body::from_stream(chunks))
}
