//! Renews a member's certificates before they expire, and tracks the expiry dates of all members.
//!
//! Keys never change, so old and new certificates work together. The CA's key is never moved: the member that has it signs for the
//! others.

mod console;

use crate::api::ApiState;
use crate::base::config::{Config, Home};
use crate::security::certificates::{Certificates, RenewalError, sign};
use crate::security::expiry::Validity;
use crate::security::{ca_rotation, pki};
use ha_api::base::files::{self, Access};
use ha_api::base::time;
use ha_api::client::context::Context;
use ha_api::client::{Client, ClientError};
use ha_api::security::client_tls;
use ha_api::types::MemberList;
use policies::{Millis, causes};
use raft_store::Member;
use reqwest::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::path::Path;
use std::time::Duration;

/// How long before expiry certificates are renewed: enough time to distribute the new ca.pem to every client.
const RENEW_BEFORE: Millis = Millis(365 * 86_400_000);
/// Seconds between checks of the files and the other members.
const CHECK_EVERY_S: u32 = 60;
/// Time limit for a request to another member.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const ROUTE: &str = "/v1/certificates";

/// Runs until it is dropped. It blocks on files, so it must not run on the main runtime.
pub(crate) async fn run(member: ApiState) {
    let mut last_error = None;
    loop {
        let others = other_members(&member);
        let apis = Vec::from_iter(others.iter().map(|it| it.api.clone()));

        let error = refresh(&member, &apis).await.err().map(|error| causes(&error));
        if error != last_error
            && let Some(error) = &error
        {
            tracing::warn!(error, "cannot renew this member's certificates yet");
        }
        last_error = error;

        for other in &others {
            read_dates(&member, other).await;
        }

        // Wake early if the member list changes: a member can obtain its console's certificate only once it has joined.
        for _ in (0..CHECK_EVERY_S).take_while(|_| other_members(&member).len() == others.len()) {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}

fn other_members(member: &ApiState) -> Vec<Member> {
    member.store.members().into_iter().filter(|it| it.id != member.store.me()).collect()
}

async fn read_dates(member: &ApiState, other: &Member) {
    let dates = async { client(&member.certificates.home, &other.api)?.get_once(ROUTE).await };
    match dates.await {
        Ok(dates) => drop(member.certificates.dates().insert(other.id, dates)),
        // A member that is down or runs the first release is reported elsewhere.
        Err(error) => {
            tracing::debug!(member = %other.id, %error, "cannot read a member's certificate dates");
        }
    }
}

async fn refresh(member: &ApiState, others: &[String]) -> Result<(), RenewalError> {
    let Certificates { home, credentials, .. } = &*member.certificates;
    let is_due =
        Validity::of_member(home)?.iter().any(|it| it.until.since(time::system_now()) < RENEW_BEFORE);
    let renewed = if is_due { renew(home, others).await } else { Ok(()) };
    // `ha-supervisord renew` may have changed the files too.
    member.certificates.reload()?;

    let can_issue = home.ca_key().exists() || !member.store.members().is_empty();
    let issued = if can_issue { console::renew_if_due(home, &member.config, others).await } else { Ok(()) };
    let console_reloaded = member.config.console.listen.map_or(Ok(()), |_| credentials.reload_console(home));

    let dates = Validity::watched(home)?;
    member.metrics.health.certificates(&dates);
    let old = member.certificates.dates().insert(member.store.me(), dates.clone()).unwrap_or_default();
    if dates.iter().any(|it| it.name == "ca" && !old.contains(it)) {
        tracing::info!("using renewed certificates; copy ca.pem to Prometheus and other clients");
    }
    renewed.and(issued).and(console_reloaded.map_err(RenewalError::from))
}

/// Renews the certificates of a member that may be running, whether they are due or not.
pub async fn renew_now(home: &Home, config: &Config) -> Result<(), RenewalError> {
    if home.ca_key().exists() {
        renew(home, &[]).await?;
        return console::renew_if_due(home, config, &[]).await;
    }
    let members = async { client(home, &config.member.api_addr)?.get_once("/v1/members").await };
    let MemberList { members, .. } = members.await.map_err(|error| RenewalError::Members(error.into()))?;
    let apis = Vec::from_iter(members.into_iter().map(|it| it.api));
    renew(home, &apis).await?;
    console::renew_if_due(home, config, &apis).await
}

async fn renew(home: &Home, others: &[String]) -> Result<(), RenewalError> {
    if ca_rotation::is_unfinished(home)? {
        return Err(RenewalError::Rotating);
    }
    let renewed = match pki::ca_in(home)? {
        Some(ca) => {
            if home.admin_cert().exists() {
                let admin = sign(home, &ca, &client_tls::read_cert(&home.admin_cert())?)?;
                install(&home.admin_cert(), &admin.certificate)?;
            }
            sign(home, &ca, &client_tls::read_cert(&home.member_cert())?)?
        }
        None => request_from_signer(home, others, ROUTE, &()).await?,
    };
    install(&home.member_cert(), &renewed.certificate)?;
    install(&home.ca_cert(), &renewed.ca)
}

async fn request_from_signer<A: DeserializeOwned>(
    home: &Home,
    others: &[String],
    route: &str,
    body: &impl Serialize,
) -> Result<A, RenewalError> {
    let mut errors = vec![];
    for api in others {
        match async { client(home, api)?.order(Method::POST, route, body).await }.await {
            Ok(renewed) => return Ok(renewed),
            Err(error) => errors.push(format!("{api}: {error}")),
        }
    }
    Err(RenewalError::NoSigner(errors))
}

/// Installs a renewed certificate, unless the signer's clock is so far behind that the new certificate would expire before the old one.
fn install(path: &Path, new: &str) -> Result<(), RenewalError> {
    if pki::is_renewal(&client_tls::read_cert(path)?, new)? {
        files::replace(path, new.as_bytes(), Access::Public)?;
    }
    Ok(())
}

/// Returns a client for another member's API, authenticated as this member.
pub(crate) fn client(home: &Home, api: &str) -> Result<Client, ClientError> {
    Client::of(
        &Context::with_certificate("member", vec![format!("https://{api}")]),
        &home.hactl(),
        REQUEST_TIMEOUT,
    )
}
