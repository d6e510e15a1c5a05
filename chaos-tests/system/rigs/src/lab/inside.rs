//! Trials with members that run inside the instances, each with its expected result.
//!
//! Why it exists: `make test-lab-inside`. What it never does: help a member; it asks clients, volumes and the API.
//!
//! Member N runs in `web-N`. Each trial ends with three voters, and with no failover but the one that it is about.
//!
//! All machines start from one static iPXE script, and each becomes the instance whose volume admits it.
//! Unlike in the manual, scripts stand in for `ssh` and `systemctl`, the agents' keys are in the inventory,
//! and the spare is not drilled. Emulated members are slow, so all timeouts are longer; with a fifth of a
//! core for each guest, the members still lose each other.

pub(crate) mod guide;
pub(crate) mod setup;

use super::MACHINES;
use super::lab::{Lab, node};
use super::moves::PendingMove;
use super::phases::seconds;
use crate::trials::results::TrialResults;
use clap::ValueEnum;
use demo::harness::clock::now;
use demo::harness::error::HarnessError;
use demo::harness::wait::WaitStatus;
use demo::rack::Fault;
use ha_api::types::{ClusterStatus, MemberLine};
use policies::{Event, EventCode, EventKind, MemberId, causes};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Trial {
    /// All processors of the leader's node stand still
    LeaderHangs,
    /// An operator drains the leader's node
    LeaderDrained,
    /// Everything loses its power, and the three servers are switched on again
    PowerCut,
}

/// Runs these in a lab of [`Lab::build_inside`], a line for each; before each everything is made whole.
///
/// # Errors
/// [`HarnessError::DidNotHold`] if one of them did not hold; the lab itself stops the rest.
pub async fn test(lab: &mut Lab, trials: &[Trial], print: &dyn Fn(&str)) -> Result<(), HarnessError> {
    let mut results = TrialResults::new(print);
    for trial in trials {
        lab.repair().await?;
        match trial {
            Trial::LeaderHangs => results.run("leader-hangs", leader_hangs(lab)).await,
            Trial::LeaderDrained => results.run("leader-drained", leader_drained(lab)).await,
            Trial::PowerCut => results.run("power-cut", power_cut(lab)).await,
        }
        lab.check()?;
    }
    results.end(&lab.dir)
}

/// The other two elect a leader and move the instance; its member comes back with it.
async fn leader_hangs(lab: &Lab) -> Result<String, HarnessError> {
    let (leader, failovers) = (whole(lab).await?, lab.members.failovers().await?.len());
    let moving = PendingMove::begin(lab, leader).await?;
    lab.fault(moving.from, Fault::Hang).await?;
    let moved = moving.end(lab).await?;
    let next = whole(lab).await?;
    expect_failovers(lab, failovers + 1).await?;
    Ok(format!("{moved}; three voters, led by member {next}"))
}

/// Another member leads before the failover begins.
async fn leader_drained(lab: &Lab) -> Result<String, HarnessError> {
    let (leader, failovers) = (whole(lab).await?, lab.members.failovers().await?.len());
    let moving = PendingMove::begin(lab, leader).await?;
    let (name, events) = (node(moving.from)?.to_string(), lab.members.events());
    // With force, because it takes the only spare.
    let drain = ["node", "drain", &name, "--force", "--reason", "a trial", "--yes", &name, "--timeout", "1m"];
    lab.members.cluster.hactl(drain).await?;
    let moved = moving.end(lab).await?;
    whole(lab).await?;
    expect_failovers(lab, failovers + 1).await?;

    let failover = lab.members.newest_failover(&format!("web-{leader}")).await?.id;
    let events = lab.members.since(events);
    let began =
        events.iter().filter(|event| event.failover() == Some(failover)).map(|event| event.index).min();
    let is_before =
        |event: &&Event| event.code() == Some(EventCode::LeaderElected) && Some(event.index) < began;
    let last_election = events.iter().filter(is_before).max_by_key(|event| event.index);

    match last_election.and_then(Event::kind) {
        Some(EventKind::LeaderElected { member: MemberId(heir), .. }) if heir != u64::from(leader) => {
            Ok(format!("member {leader} handed over to member {heir} first; {moved}"))
        }
        Some(_) | None => {
            let texts: Vec<&str> = events.iter().map(|event| event.text.as_str()).collect();
            Err(HarnessError::Unexpected(format!("member {leader} did not hand over first: {texts:#?}")))
        }
    }
}

/// All machines and BMCs lose their supply. Then somebody presses the buttons of those that ran.
async fn power_cut(lab: &Lab) -> Result<String, HarnessError> {
    whole(lab).await?;
    let failovers = lab.members.failovers().await?.len();
    let all = [
        PendingMove::begin(lab, 1).await?,
        PendingMove::begin(lab, 2).await?,
        PendingMove::begin(lab, 3).await?,
    ];
    for fault in [Fault::PowerLoss, Fault::Heal] {
        for machine in 1..=MACHINES {
            lab.fault(machine, fault.clone()).await?;
        }
    }
    let began = now();
    for moving in &all {
        lab.fault(moving.from, Fault::PowerOn).await?;
    }
    let leader = whole(lab).await?;
    let took = seconds(now().since(began));
    let [first, second, third] = all.each_ref().map(|moving| moving.counts_on(lab));
    tokio::try_join!(first, second, third)?;
    lab.await_health().await?;
    expect_failovers(lab, failovers).await?;
    Ok(format!("three voters after {took} s, led by member {leader}; all count on, nobody was fenced"))
}

/// Waits until an armed leader hears three voters that judge. Returns the leader's number.
async fn whole(lab: &Lab) -> Result<u8, HarnessError> {
    lab.members
        .look("three voters", async || {
            let status =
                match lab.members.cluster.get::<ClusterStatus>("query the status", "/v1/status").await {
                    Ok(status) => status,
                    Err(error) => return Ok(WaitStatus::NotYet(causes(&error))),
                };
            let ClusterStatus { members, answered_by, not_acting, armed, .. } = status;
            let judges = |line: &&MemberLine| {
                line.voter && line.is_reachable_from(answered_by) && line.abstention.is_none()
            };
            let is_whole = members.iter().filter(judges).count() == 3 && not_acting.is_none() && armed.armed;
            Ok(match u8::try_from(answered_by.0) {
                Ok(leader) if is_whole => WaitStatus::There(leader),
                Ok(_) | Err(_) => WaitStatus::NotYet(format!("{armed:?}, {not_acting:?}, {members:?}")),
            })
        })
        .await
}

/// Every fence is part of a failover.
async fn expect_failovers(lab: &Lab, expected: usize) -> Result<(), HarnessError> {
    match lab.members.failovers().await? {
        lines if lines.len() == expected => Ok(()),
        lines => Err(HarnessError::Unexpected(format!("expected {expected} failovers in all: {lines:#?}"))),
    }
}
