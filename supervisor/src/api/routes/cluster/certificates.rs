//! Lists the validity of this member's certificates, and renews callers' certificates.

use crate::api::http::credential::{ClientCredential, PresentedCredential};
use crate::api::http::request::{Call, JsonBody};
use crate::api::http::table::prelude::*;
use crate::api::{ApiPeer, ApiState};
use crate::security::auth::member_named;
use crate::security::expiry::Validity;
use crate::security::tls;
use axum::extract::State;
use axum::{Extension, Json};
use ha_api::base::address::host_port;
use ha_api::base::time;
use ha_api::types::{ConsoleCertificate, ConsoleCertificateRequest, RenewedCertificates};
use ha_api::{ErrorCode, Problem};
use policies::MemberId;

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(list), Reader, Closed, AnyMember);
    table.add(routes!(renew), Operator, Closed, AnyMember);
    table.add(routes!(issue_for_console), Operator, Closed, AnyMember);
}

/// Lists the dates of the certificates that the responding member uses.
#[utoipa::path(get, path = "/v1/certificates", operation_id = "certificates", responses((status = 200, body = Vec<Validity>)))]
async fn list(State(state): State<ApiState>) -> Json<Vec<Validity>> {
    Json(state.certificates.of(state.config.me()))
}

/// Renews the caller's CA-issued certificate. Only a member that has ca.key can renew it; other members answer 404.
#[utoipa::path(post, path = "/v1/certificates", responses((status = 200, body = RenewedCertificates), (status = 404, body = Problem)))]
async fn renew(
    Call(state, caller): Call,
    Extension(presented): Extension<PresentedCredential>,
    Extension(peer): Extension<ApiPeer>,
) -> Result<Json<RenewedCertificates>, Problem> {
    let (ClientCredential::Certificate(_), None, Some(old)) =
        (&presented.credential, &presented.session, &peer.certificate)
    else {
        let hint = "users' certificates and tokens need no renewal";
        return Err(Problem::bad_request("only a certificate from the cluster's CA can be renewed", hint));
    };
    let renewed =
        state.certificates.sign(old).map_err(|error| Problem::internal(policies::causes(&error)))?;
    let renewed = renewed.ok_or_else(no_ca_key)?;
    tracing::info!(of = caller.name, "renewed a certificate");
    Ok(Json(renewed))
}

fn no_ca_key() -> Problem {
    Problem::new(ErrorCode::NotThere, "this member has no ca.key", "ask the member that has it")
}

/// Issues a certificate for the calling member's web console. Only a member that has ca.key can issue it; other members answer 404.
#[utoipa::path(post, path = "/v1/certificates/console", request_body = ConsoleCertificateRequest, responses((status = 200, body = ConsoleCertificate), (status = 404, body = Problem)))]
async fn issue_for_console(
    Call(state, caller): Call,
    Extension(peer): Extension<ApiPeer>,
    JsonBody(ConsoleCertificateRequest { host }): JsonBody<ConsoleCertificateRequest>,
) -> Result<Json<ConsoleCertificate>, Problem> {
    let Some(own) = peer.certificate.filter(|_| member_named(&caller.name).is_some()) else {
        let error = "only a member can get a certificate for its console";
        return Err(Problem::new(ErrorCode::NotAllowed, error, "members do this by themselves"));
    };
    // Refuse another member's name: a certificate for it would let the caller impersonate that member, even after the caller is removed.
    let name = host.trim_end_matches('.').to_ascii_lowercase();
    let is_at =
        |address: &String| host_port(address).is_some_and(|(other, _)| other.eq_ignore_ascii_case(&name));
    let is_member_host = member_named(&name).is_some()
        || state.store.members().iter().any(|it| is_at(&it.api) || is_at(&it.address));
    if rustls::pki_types::ServerName::try_from(host.as_str()).is_err()
        || is_member_host && !tls::is_for(&own, &host)
    {
        let error = "key host: it is invalid, or another member's";
        return Err(Problem::bad_request(error, "set `console.url` to this member's own name"));
    }
    let issued = state
        .certificates
        .sign_console(&own, &host)
        .map_err(|error| Problem::internal(policies::causes(&error)))?;
    let certificate = issued.ok_or_else(no_ca_key)?;
    tracing::info!(of = caller.name, host, "issued a certificate for a web console");
    Ok(Json(ConsoleCertificate { certificate }))
}

/// Returns a warning and the next step for each member that has a certificate about to expire.
pub(crate) fn expiry_warnings(state: &ApiState) -> impl Iterator<Item = (MemberId, (String, String))> {
    state.store.members().into_iter().filter_map(|member| {
        let all = state.certificates.of(member.id);
        let warnings = all.iter().filter_map(|it| Some((it.until, it.fault(time::system_now())?)));
        let (_, warning) = warnings.min_by_key(|(until, _)| *until)?;
        Some((member.id, warning))
    })
}
