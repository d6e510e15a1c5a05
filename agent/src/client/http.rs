//! The HTTP client for the members' boot service and for file servers.

use std::time::Duration;
use ureq::Agent;

/// How long a member may hold a long poll whose response has not changed. Members apply the same limit. Longer: a dead member is
/// noticed later.
pub(crate) const WAIT: Duration = Duration::from_secs(2);

/// Response timeout on top of `WAIT`.
const RESPONSE_MAX: Duration = Duration::from_secs(2);

/// Timeout for the whole body of a response.
const BODY_MAX: Duration = Duration::from_secs(10);

pub(crate) fn client() -> Agent {
    Agent::config_builder()
        .http_status_as_error(false)
        .max_redirects(0)
        .timeout_connect(Some(RESPONSE_MAX))
        .timeout_recv_response(Some(WAIT + RESPONSE_MAX))
        .timeout_recv_body(Some(BODY_MAX))
        .build()
        .into()
}
