//! A leader that keeps running but cannot do its job. A node hangs at the same moment.

use crate::field::inject::disk_model::DiskFaults;
use crate::field::inject::net::Host;
use crate::field::rig::ScenarioRig;
use demo::harness::error::HarnessError;
use demo::harness::wait::WaitStatus;
use demo::rack::Fault;
use ha_api::base::variant::variant_name;
use ha_api::types::{ClusterStatus, ProblemLine};
use policies::MemberId;
use policies::query::problems::ProblemCode;
use std::time::Duration;

/// The longest time without a write to the instance's volume.
const REPLACED_WITHIN: Duration = Duration::from_secs(15);
/// Afterwards the leadership must stay where it is for so long.
const STEADY_FOR: Duration = Duration::from_secs(10);

/// What the status must say about the broken member.
#[derive(Clone, Copy, Debug)]
struct Diagnosis {
    code: ProblemCode,
    /// Several faults share a code. These words tell the operator which one it is.
    words: &'static str,
}

impl Diagnosis {
    fn matches(self, member: MemberId, problem: &ProblemLine) -> bool {
        problem.code == variant_name(&self.code)
            && problem.line.about == format!("member/{member}")
            && problem.line.what.contains(self.words)
    }
}

pub(crate) async fn port_closed(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let leader = rig.leader().await?;
    let port = member_port(rig, leader).await?;
    rig.net.block(Host::Member(leader), &format!("tcp dport {port}"))?;
    fail_over(rig, leader, Some(Diagnosis { code: ProblemCode::MemberCutOff, words: "takes no connections" }))
        .await
}

pub(crate) async fn cannot_connect(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let leader = rig.leader().await?;
    for other in rig.others(leader) {
        let rule = format!(
            "ip saddr {} tcp dport {}",
            Host::Member(leader).address(),
            member_port(rig, other).await?
        );
        rig.net.block(Host::Member(other), &rule)?;
    }
    fail_over(
        rig,
        leader,
        Some(Diagnosis { code: ProblemCode::MemberCutOff, words: "cannot connect to any other member" }),
    )
    .await
}

/// Followers get its heartbeats, but not the entries of a failover.
pub(crate) async fn loses_large_packets(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let leader = rig.leader().await?;
    for other in rig.others(leader) {
        let rule = format!("ip saddr {} ip length > 1000", Host::Member(leader).address());
        rig.net.block(Host::Member(other), &rule)?;
    }
    fail_over(rig, leader, None).await
}

pub(crate) async fn without_bmcs(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let leader = rig.leader().await?;
    rig.net.block(Host::Rack, &format!("ip saddr {} meta l4proto udp", Host::Member(leader).address()))?;
    fail_over(
        rig,
        leader,
        Some(Diagnosis { code: ProblemCode::MemberCutOff, words: "no contact with the fence device" }),
    )
    .await
}

pub(crate) async fn without_providers(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let leader = rig.leader().await?;
    rig.net.block(Host::Rack, &format!("ip saddr {} meta l4proto tcp", Host::Member(leader).address()))?;
    fail_over(
        rig,
        leader,
        Some(Diagnosis { code: ProblemCode::MemberCutOff, words: "no contact with provider" }),
    )
    .await
}

pub(crate) async fn disk_hangs(rig: &mut ScenarioRig<'_>) -> Result<String, HarnessError> {
    let leader = rig.leader().await?;
    let disk = rig.disk(leader)?;
    disk.set(DiskFaults { fsync_hangs: true, ..DiskFaults::default() });
    let result =
        fail_over(rig, leader, Some(Diagnosis { code: ProblemCode::MemberFault, words: "its disk hangs" }))
            .await;
    disk.set(DiskFaults::default());
    result
}

async fn member_port(rig: &ScenarioRig<'_>, member: MemberId) -> Result<String, HarnessError> {
    let line = rig.status().await?.members.into_iter().find(|it| it.id == member);
    let port = line.and_then(|it| Some(it.address.rsplit_once(':')?.1.to_owned()));
    port.ok_or_else(|| HarnessError::Unexpected(format!("{member} has no address")))
}

/// Lets a node hang, and returns how long its instance was down.
pub(super) async fn replace_hung_node(rig: &mut ScenarioRig<'_>) -> Result<Duration, HarnessError> {
    let (victim, _) = rig.victim()?;
    rig.strike(&victim, Fault::Hang).await?;
    let pause = rig.await_failover().await?;
    if pause > REPLACED_WITHIN {
        return Err(HarnessError::Unexpected(format!("the failover took {pause:.1?}")));
    }
    Ok(pause)
}

async fn fail_over(
    rig: &mut ScenarioRig<'_>,
    broken: MemberId,
    diagnosis: Option<Diagnosis>,
) -> Result<String, HarnessError> {
    let pause = replace_hung_node(rig).await?;
    let next = rig.other_leader(broken).await?;
    if let Some(diagnosis) = diagnosis {
        // Only a problem in `attention` makes `hactl status` fail.
        let has_diagnosis = |status: &ClusterStatus| {
            let mut problems = status.problems.iter().flatten();
            problems.any(|it| diagnosis.matches(broken, it) && status.attention.contains(&it.line))
        };
        let is_named = async || match rig.status().await {
            Ok(status) if has_diagnosis(&status) => WaitStatus::There(()),
            other => WaitStatus::NotYet(format!("{:?}", other.map(|status| status.problems))),
        };
        rig.look_for(&format!("the status to show {diagnosis:?}"), is_named).await?;
    }
    let stays = async || match rig.leader().await {
        Ok(leader) if leader == next => Ok(()),
        other => Err(format!("{next} has not stayed leader: {other:?}")),
    };
    rig.look_on(STEADY_FOR, stays).await?;
    rig.net.heal()?;
    Ok(format!("{next} took over from {broken}; the failover took {pause:.1?}"))
}
