//! Member invitations: what an invitee may do before it joins, and how invitations are recorded, withdrawn and expired.
//!
//! `invite` works without a running member, so the invitee's certificate itself names the inviter and the expiry time.

use crate::api::http::commit::propose;
use crate::api::http::credential::{ClientCredential, PresentedCredential};
use crate::api::http::request::{Call, JsonBody};
use crate::api::http::table::prelude::*;
use crate::api::{ApiPeer, ApiState, to_leader};
use crate::base::clock;
use crate::base::config::Home;
use crate::security::auth::{self, Caller, Role, Scope};
use crate::security::invitation_terms::InvitationTerms;
use crate::setup::invitation;
use axum::Json;
use axum::extract::Request;
use axum::http::Method;
use axum::response::{IntoResponse, Response};
use ha_api::base::address::host_port;
use ha_api::base::time;
use ha_api::types::{Committed, InvitationLine, MemberList, NewInvitation};
use ha_api::{ErrorCode, Problem};
use policies::model::access::AccessChange;
use policies::{Actor, Command, Level, LevelRule, MemberId, Wall, causes};
use std::time::Duration;

pub(super) fn register(table: &mut RouteTable) {
    table.add(routes!(record), Admin, Closed, Leader);
}

pub(crate) const WITHDRAWAL_REASON: &str = "its bundle no longer works";
const RECONCILE_INTERVAL: Duration = Duration::from_secs(1);
pub(crate) const INVITE_AGAIN: &str =
    "run `ha-supervisord invite` with a new --id, and join with an empty directory";

/// Returns the member id in the presented certificate, unless it belongs to a current or removed member.
pub(crate) fn invitee(state: &ApiState, presented: &PresentedCredential) -> Option<MemberId> {
    let (ClientCredential::Certificate(name), None) = (&presented.credential, &presented.session) else {
        return None;
    };
    auth::member_named(name).filter(|id| !is_known(state, *id) && !state.store.is_removed(*id))
}

/// Whether `id` is a member. A member that has not joined yet knows only itself.
pub(crate) fn is_known(state: &ApiState, id: MemberId) -> bool {
    id == state.config.me() || state.store.members().iter().any(|member| member.id == id)
}

/// Admits a request from an invitee only if it adds the invitee to the cluster, as `join --start` does. For any other request, `Err` is the
/// response to send.
pub(crate) fn admit(
    state: &ApiState,
    id: MemberId,
    peer: &ApiPeer,
    request: &Request,
) -> Result<Caller, Box<Response>> {
    let response = match (request.method(), request.uri().path()) {
        // `hactl member add` calls this first. The response reveals only the responding member's id.
        (&Method::GET, "/v1/members") => {
            Json(MemberList { answered_by: state.config.me(), members: vec![], invitations: vec![] })
                .into_response()
        }
        // Redirect to the leader: a follower may not know about a new member yet.
        _ if !state.store.is_leader() => to_leader(state, request.uri()),
        (&Method::POST, "/v1/members") => match may_add_itself(state, id, peer) {
            Ok(()) => {
                return Ok(Caller {
                    name: crate::security::pki::member_name(id),
                    role: Role::Operator,
                    scope: Scope::Cluster,
                });
            }
            Err(problem) => problem.into_response(),
        },
        _ => not_a_member(id).into_response(),
    };
    Err(Box::new(response))
}

pub(crate) fn not_a_member(id: MemberId) -> Problem {
    let error = format!("{id} is not a member of the cluster, so its certificate is not accepted");
    Problem::new(ErrorCode::NotAllowed, error, "use hactl on a current member, or an operator's credentials")
}

fn may_add_itself(state: &ApiState, id: MemberId, peer: &ApiPeer) -> Result<(), Problem> {
    // Inviting an id again extends all its invitation bundles. So use the later expiry: the recorded one or the certificate's.
    let recorded = state.store.read(|committed| committed.access.invitations.get(&id).map(|it| it.until));
    let reason = match peer.certificate.as_deref().and_then(InvitationTerms::of) {
        Some(InvitationTerms { until, .. }) if Some(clock::wall()) >= recorded.max(Some(until)) => {
            format!("expired on {}", time::utc(until))
        }
        Some(InvitationTerms { by, .. }) if state.store.is_removed(by) => {
            format!("ended when {by} was removed")
        }
        // Bundles from earlier software releases have no invitation terms, and are accepted.
        Some(_) | None => return Ok(()),
    };
    Err(Problem::new(ErrorCode::NotAllowed, format!("the invitation of {id} {reason}"), INVITE_AGAIN))
}

/// Refuses to add a member whose invitation has expired or was withdrawn, regardless of the caller.
pub(crate) fn require_not_ended(state: &ApiState, id: MemberId) -> Result<(), Problem> {
    let has_ended = state.store.read(|committed| {
        let access = &committed.access;
        access.withdrawn.contains(&id)
            || access.invitations.get(&id).is_some_and(|it| clock::wall() >= it.until)
    });
    if has_ended && !is_known(state, id) {
        let error = format!("the invitation of {id} has expired or was withdrawn; nothing was changed");
        return Err(Problem::new(ErrorCode::Rejected, error, INVITE_AGAIN));
    }
    Ok(())
}

pub(crate) fn lines(state: &ApiState) -> Vec<InvitationLine> {
    let access = state.store.read(|committed| committed.access.clone());
    let unused = access.invitations.iter().filter(|(id, _)| !is_known(state, **id));
    unused
        .map(|(id, it)| InvitationLine {
            id: *id,
            address: it.address.clone(),
            by: it.by.to_string(),
            until: it.until,
        })
        .collect()
}

pub(crate) fn is_listed(state: &ApiState, id: MemberId) -> bool {
    state.store.read(|committed| committed.access.invitations.contains_key(&id))
}

/// Records an invitation. `ha-supervisord invite` calls this route, and does not send the bundle itself.
#[utoipa::path(post, path = "/v1/invitations", request_body = NewInvitation, responses((status = 200, body = Committed), (status = 409, body = Problem)))]
async fn record(
    Call(state, caller): Call,
    JsonBody(NewInvitation { id, member_addr, until }): JsonBody<NewInvitation>,
) -> Result<Json<Committed>, Problem> {
    if host_port(&member_addr).is_none() {
        return Err(Problem::bad_request(
            "invalid member_addr; nothing was changed",
            "write it as HOST:PORT",
        ));
    }
    if is_known(&state, id) {
        let error = format!("{id} is already a member, and ids are never used twice");
        return Err(Problem::new(ErrorCode::Rejected, error, "choose another id"));
    }
    if !records_invitations(&state) {
        let error = format!("invitations are recorded from cluster level {} on", Level::SERVICES);
        return Err(Problem::new(ErrorCode::NotYet, error, "upgrade all members"));
    }
    let invite = AccessChange::Invite { member: id, address: member_addr, until };
    let committed = propose(&state, &caller, Command::Access(invite)).await?;
    salt_sessions(&state, &caller).await?;
    Ok(committed)
}

fn records_invitations(state: &ApiState) -> bool {
    state.store.read(|committed| committed.level.has(LevelRule::IssuedCredentials))
}

/// Withdraws an invitation, even one that is not listed: the cluster has no record of bundles from earlier software releases.
pub(crate) async fn withdraw(
    state: &ApiState,
    caller: &Caller,
    member: MemberId,
    reason: &str,
) -> Result<Json<Committed>, Problem> {
    let withdraw = AccessChange::Withdraw { member, reason: reason.to_owned() };
    let committed = propose(state, caller, Command::Access(withdraw)).await?;
    salt_sessions(state, caller).await?;
    Ok(committed)
}

pub(crate) async fn joined(state: &ApiState, caller: &Caller, member: MemberId) -> Result<(), Problem> {
    if is_listed(state, member) {
        drop(propose(state, caller, Command::Access(AccessChange::Joined { member })).await?);
    }
    Ok(())
}

/// Sets a salt for web sessions if there is none yet. An invitation bundle contains the sealing key, which is enough to forge an unsalted
/// session.
async fn salt_sessions(state: &ApiState, caller: &Caller) -> Result<(), Problem> {
    if state.store.read(|committed| committed.access.session_salt.is_empty()) {
        let change = AccessChange::EndSessions { salt: crate::security::seal::generate_salt() };
        drop(propose(state, caller, Command::Access(change)).await?);
    }
    Ok(())
}

/// Records invitations that the cluster could not record when they were created, and withdraws expired ones. Runs until it is dropped.
pub(crate) async fn reconcile(home: Home, state: ApiState) {
    let mut last_error = None;
    loop {
        tokio::time::sleep(RECONCILE_INTERVAL).await;
        if !records_invitations(&state) || state.store.leader().is_none() {
            continue;
        }
        let recorded = invitation::record_pending(&home, &state.config).await.map_err(|error| causes(&error));
        let expired = expire(&state, clock::wall()).await.map_err(|problem| problem.error);
        let error = recorded.and(expired).err();
        if let Some(error) = error.as_ref().filter(|_| error != last_error) {
            tracing::warn!(error, "cannot update the invitations yet");
        }
        last_error = error;
    }
}

async fn expire(state: &ApiState, now: Wall) -> Result<(), Problem> {
    let expired = || {
        let access = state.store.read(|committed| committed.access.clone());
        access.invitations.iter().find(|(_, it)| now >= it.until).map(|(id, _)| *id)
    };
    if !state.store.is_leader() || expired().is_none() {
        return Ok(());
    }
    state.store.barrier().await.map_err(|_| Problem::no_quorum())?;
    let cluster = Caller { name: Actor::Cluster.to_string(), role: Role::Admin, scope: Scope::Cluster };
    match expired() {
        Some(id) if is_known(state, id) => joined(state, &cluster, id).await,
        Some(id) => withdraw(state, &cluster, id, "it has expired").await.map(drop),
        None => Ok(()),
    }
}
