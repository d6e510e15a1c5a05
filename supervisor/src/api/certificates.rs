//! The dates of this member's certificates, and the renewal of its callers'.

use super::proof::{Proof, Shown};
use super::{ApiState, Code, Peer, Problem};
use crate::auth::Caller;
use crate::clock;
use crate::expiry::Validity;
use axum::extract::State;
use axum::{Extension, Json};
use policies::MemberId;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Certificates in PEM, for the same keys as the old ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub(crate) struct Renewed {
    /// The caller's.
    pub certificate: String,
    pub ca: String,
}

/// Lists the dates of the certificates that the responding member uses.
#[utoipa::path(get, path = "/v1/certificates", operation_id = "certificates", responses((status = 200, body = Vec<Validity>)))]
pub(super) async fn list(State(state): State<ApiState>) -> Json<Vec<Validity>> {
    Json(state.certificates.of(state.config.me()))
}

/// Renews the caller's certificate from the CA. Only a member that has ca.key can; the others answer 404.
#[utoipa::path(post, path = "/v1/certificates", responses((status = 200, body = Renewed), (status = 404, body = Problem)))]
pub(super) async fn renew(
    State(state): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Extension(shown): Extension<Shown>,
    Extension(peer): Extension<Peer>,
) -> Result<Json<Renewed>, Problem> {
    let (Proof::Certificate(_), None, Some(old)) = (&shown.proof, shown.session_ends, &peer.certificate)
    else {
        let hint = "users' certificates and tokens need no renewal";
        return Err(Problem::bad_request("only a certificate from the cluster's CA can be renewed", hint));
    };
    let renewed = state.certificates.sign(old).map_err(|error| Problem::broken(policies::causes(&error)))?;
    let renewed = renewed.ok_or_else(|| {
        Problem::new(Code::NotThere, "this member has no ca.key", "ask the member that has it")
    })?;
    tracing::info!(of = caller.name, "renewed a certificate");
    Ok(Json(renewed))
}

/// The members' certificates that are about to end, and the next step.
pub(super) fn concerns(state: &ApiState) -> impl Iterator<Item = (MemberId, (String, String))> {
    state.store.members().into_iter().filter_map(|member| {
        let first_to_end = state.certificates.of(member.id).into_iter().min_by_key(|it| it.until)?;
        let warning = first_to_end.warning(clock::system())?;
        let (what, next) = warning.split_once("; ")?;
        Some((member.id, (what.to_owned(), next.to_owned())))
    })
}
