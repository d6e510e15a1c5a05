//! `rotate-ca`: gives a running cluster a new CA and a new sealing key, and each member a new key. Afterwards nothing is accepted that the
//! old keys sign.
//!
//! It needs neither the old CA's key nor a restart. The new key is in memory until all members trust nothing else, and is then written to
//! this member's directory alone. An interrupted rotation is not resumed: the next one replaces its CA too.

use crate::base::config::{Config, Home};
use crate::security::ca_rotation::{NextKey, RotationStep};
use crate::security::pki;
use ha_api::base::files::{self, Access, FileError};
use ha_api::client::context::Context;
use ha_api::client::{Client, ClientError};
use ha_api::security::certificate::{IssuedCert, PkiError};
use ha_api::security::secrets::generate_key;
use ha_api::types::{Committed, MemberLine, MemberList};
use jiff::Timestamp;
use policies::MemberId;
use reqwest::Method;
use std::time::Duration;

/// Time limit for one request. It outlasts an election, and a few writes to a slow disk.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub enum RotationError {
    #[error(
        "{0} is not ready, and the CA is unchanged. Every member must run this release: start or upgrade it, or run `hactl member remove {n}`",
        n = .0.0
    )]
    NotReady(MemberId, #[source] Box<ClientError>),
    #[error(
        "the rotation has stopped at {0}, and the old keys may still be accepted. The cluster goes on working; repeat this command"
    )]
    Interrupted(MemberId, #[source] Box<ClientError>),
    #[error(
        "the members have changed, or do not agree on who they are, and the old keys may still be accepted; repeat this command"
    )]
    MembersChanged,
    #[error(
        "the keys are replaced, but sessions of the web console have not ended; repeat this command once the cluster has a leader"
    )]
    NotRecorded(#[source] Box<ClientError>),
    #[error("cannot store the new CA's key; repeat this command")]
    StoreKey(#[source] FileError),
    #[error("cannot get random bytes for the sealing key; repeat this command")]
    Random(#[source] rand::rngs::SysError),
    #[error(transparent)]
    Pki(#[from] PkiError),
}

/// Rotates the CA of the cluster that the running member in `home` belongs to. Returns the number of members.
pub async fn rotate_ca(home: &Home, config: &Config) -> Result<usize, RotationError> {
    let own_api = &config.member.api_addr;
    let members = members_at(home, own_api).await;
    let members = members.map_err(|error| RotationError::NotReady(config.me(), error.into()))?;
    if !members.iter().any(|it| it.id == config.me()) {
        return Err(RotationError::MembersChanged);
    }

    let ca = pki::make_ca(&config.cluster.name, Timestamp::now())?;
    let mut certificates = vec![];
    for member in &members {
        certificates.push(issue_next(home, &ca, member).await?);
    }

    for member in &members {
        send(home, member, RotationStep::Trust { ca: ca.cert.clone() }).await?;
    }
    require_same_members(home, &members).await?;
    for (member, certificate) in members.iter().zip(certificates) {
        send(home, member, RotationStep::Switch { ca: ca.cert.clone(), certificate }).await?;
    }
    require_same_members(home, &members).await?;
    for member in &members {
        send(home, member, RotationStep::Finish { ca: ca.cert.clone() }).await?;
    }

    rotate_seal_key(home, &members).await?;

    // Only now, so that no invitation carries the new CA and the old sealing key.
    files::replace(&home.ca_key(), ca.key.as_bytes(), Access::Member).map_err(RotationError::StoreKey)?;
    let path = "/v1/certificates/rotation/record";
    let recorded = async { client(home, own_api)?.order::<Committed>(Method::POST, path, &()).await };
    recorded.await.map_err(|error| RotationError::NotRecorded(error.into()))?;
    Ok(members.len())
}

/// Runs once the old CA is no longer trusted, so that nobody else can receive the new key.
async fn rotate_seal_key(home: &Home, members: &[MemberLine]) -> Result<(), RotationError> {
    let key = generate_key().map_err(RotationError::Random)?;
    for member in members {
        send(home, member, RotationStep::AddSealKey { key: key.to_string() }).await?;
    }
    for member in members {
        send(home, member, RotationStep::UseSealKey { key: key.to_string() }).await?;
    }
    Ok(())
}

/// Has the member generate its next key, and issues the certificate for that.
async fn issue_next(home: &Home, ca: &IssuedCert, member: &MemberLine) -> Result<String, RotationError> {
    let path = "/v1/certificates/rotation/key";
    let next = async { client(home, &member.api)?.order::<NextKey>(Method::POST, path, &()).await };
    let next = next.await.map_err(|error| RotationError::NotReady(member.id, error.into()))?;

    // An address may have passed from one member to another.
    let present = pki::from_pem(&next.certificate)?;
    if crate::security::tls::common_name(&present) != Some(pki::member_name(member.id)) {
        return Err(RotationError::MembersChanged);
    }
    Ok(pki::reissue(ca, &present, &next.public_key, Timestamp::now())?)
}

async fn send(home: &Home, member: &MemberLine, step: RotationStep) -> Result<(), RotationError> {
    let path = "/v1/certificates/rotation";
    let sent = async { client(home, &member.api)?.order_no_content(Method::POST, path, &step).await };
    sent.await.map_err(|error| RotationError::Interrupted(member.id, error.into()))
}

/// A member that this one has not heard of would be cut off by the next step.
async fn require_same_members(home: &Home, members: &[MemberLine]) -> Result<(), RotationError> {
    for member in members {
        let theirs = members_at(home, &member.api).await;
        let theirs = theirs.map_err(|error| RotationError::Interrupted(member.id, error.into()))?;

        if theirs.iter().any(|other| members.iter().all(|it| it.id != other.id)) {
            return Err(RotationError::MembersChanged);
        }
    }
    Ok(())
}

/// Sorted by id, so that two rotations meet at the same member first.
async fn members_at(home: &Home, api: &str) -> Result<Vec<MemberLine>, ClientError> {
    let MemberList { mut members, .. } = client(home, api)?.get_once("/v1/members").await?;
    members.sort_by_key(|it| it.id);
    Ok(members)
}

/// Reads the files anew for each request, because the steps change them.
fn client(home: &Home, api: &str) -> Result<Client, ClientError> {
    let context = Context::with_certificate("member", vec![format!("https://{api}")]);
    Client::of(&context, &home.hactl(), REQUEST_TIMEOUT)
}
