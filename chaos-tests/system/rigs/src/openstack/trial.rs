//! Trials with faults of a cloud node or of the cloud itself, each with its expected result.
//!
//! Why it exists: `openstack test`. What it never does: look into the product; it asks the services, the BMCs, the storage and the API.
//!
//! After each the instance is in a newer epoch on another node of its pool, which alone has its port and volume; the old node can
//! reach neither, is off if its power could be proven, and Ironic keeps it in maintenance.

use super::machine::BootRecord;
use super::phases::Phases;
use super::site::Site;
use super::testbed::{Cleaning, unexpected};
use super::{Pool, TestbedNode};
use crate::field::inject::control;
use crate::trials::results::TrialResults;
use clap::ValueEnum;
use demo::harness::clock::now;
use demo::harness::error::HarnessError;
use demo::harness::moment::{Moment, StepKind};
use demo::harness::wait::WaitStatus;
use ha_api::types::NodeDetail;
use nix::sys::signal::Signal;
use openstack::{FixedIp, ProvisionState};
use policies::{
    Check, CheckResult, Epoch, Finding, NodeId, NodeState, Plan, PlanId, ProofMethod, Wall, causes,
};
use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Trial {
    /// A node started from virtual media hangs
    Hang,
    /// A node with a volume hangs
    HangVolume,
    /// It hangs, and its BMC answers nothing any more
    BmcHangs,
    /// It hangs, and its BMC refuses connections
    BmcRefuses,
    /// It hangs, and its BMC answers every request with an error
    BmcFails,
    /// A node with a volume hangs, and its BMC is frozen
    BmcFrozen,
    /// A node with a volume hangs; at each step of its failover Ironic is killed, and started again
    IronicDies,
    /// The same with Keystone
    KeystoneDies,
    /// The same with Neutron
    NeutronDies,
    /// The same with Cinder
    CinderDies,
    /// It hangs while Keystone does not answer
    KeystoneAway,
    /// It hangs while Neutron does not answer
    NeutronAway,
    /// A node with a volume hangs while Cinder does not answer
    CinderAway,
    /// It hangs, and the leader dies when it has begun to fence
    LeaderDiesFencing,
    /// It hangs, and the leader dies when it has told Ironic to deploy
    LeaderDiesDeploying,
    /// It hangs, and the leader stands still when it is giving the spare its volume; another one ends the failover, and it goes on
    LeaderDeposed,
    /// It hangs, and every token of the members becomes invalid when they have begun to fence
    TokenRevoked,
    /// A node with a volume hangs, of which Cinder says that it is being detached
    VolumeDetaching,
    /// It hangs, and the BMC of the spare dies when that is to be deployed
    SpareFails,
    /// A node of each kind hangs
    TwoAtOnce,
    /// A node with a volume hangs, and is fenced; somebody ends its maintenance and switches it on
    OnAgain,
    /// A node with a volume hangs, and somebody else has taken the next spare in Ironic
    SpareClaimed,
    /// A node with a volume hangs, and is released; Ironic fails to clean it, and cleans it when it is released again
    CleaningFails,
    /// A node whose local disk has a copy in Cinder hangs; then the instance is restored from a backup
    LocalDisk,
}

/// A failover's steps, in their order.
const STEPS: [StepKind; 5] =
    [StepKind::PowerOff, StepKind::Revoke, StepKind::Attach, StepKind::AttachVif, StepKind::SetBoot];

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&demo::harness::command::word(self))
    }
}

/// Runs these at a site that is up, a line for each; between them everything is made whole.
///
/// # Errors
/// [`HarnessError::DidNotHold`] if one of them did not hold; the site itself stops the rest.
pub async fn test(
    site: &mut Site,
    trials: &[Trial],
    dir: &Path,
    print: &dyn Fn(&str),
) -> Result<(), HarnessError> {
    let mut results = TrialResults::new(print);
    for trial in trials {
        results.run(trial, trial.run(site, dir)).await;
        site.repair().await?;
        site.check()?;
    }
    results.end(dir)
}

impl Trial {
    /// Whose node it befalls.
    fn pool(self) -> Pool {
        match self {
            Trial::HangVolume
            | Trial::BmcFrozen
            | Trial::IronicDies
            | Trial::KeystoneDies
            | Trial::NeutronDies
            | Trial::CinderDies
            | Trial::CinderAway
            | Trial::LeaderDeposed
            | Trial::VolumeDetaching
            | Trial::SpareFails
            | Trial::OnAgain
            | Trial::SpareClaimed
            | Trial::CleaningFails => Pool::Pxe,
            Trial::Hang
            | Trial::BmcHangs
            | Trial::BmcRefuses
            | Trial::BmcFails
            | Trial::KeystoneAway
            | Trial::NeutronAway
            | Trial::LeaderDiesFencing
            | Trial::LeaderDiesDeploying
            | Trial::TokenRevoked
            | Trial::LocalDisk
            | Trial::TwoAtOnce => Pool::Redfish,
        }
    }

    async fn run(self, site: &mut Site, dir: &Path) -> Result<String, HarnessError> {
        if self == Trial::LocalDisk {
            return super::local_disk::run(site, dir).await;
        }
        let moving = PendingMove::begin(site, self.pool()).await?;
        if self == Trial::TwoAtOnce {
            let other = PendingMove::begin(site, Pool::Pxe).await?;
            site.machines.hang(&moving.from)?;
            site.machines.hang(&other.from)?;
            return Ok(format!("{}; {}", moving.end(site).await?, other.end(site).await?));
        }
        if self == Trial::SpareClaimed {
            return spare_claimed(site, moving).await;
        }
        if self == Trial::LeaderDeposed {
            return leader_deposed(site, moving).await;
        }
        let from = moving.from.clone();
        self.strike(site, &from).await?;
        let said = moving.end(site).await?;
        if self == Trial::OnAgain {
            on_again(site, &from).await?;
        }
        if self == Trial::CleaningFails {
            cleaning_fails(site, &from).await?;
        }
        Ok(said)
    }

    /// What befalls the node, and whoever has to deal with it.
    async fn strike(self, site: &mut Site, node: &NodeId) -> Result<(), HarnessError> {
        match self {
            Trial::Hang
            | Trial::HangVolume
            | Trial::TwoAtOnce
            | Trial::OnAgain
            | Trial::LeaderDeposed
            | Trial::SpareClaimed
            | Trial::LocalDisk
            | Trial::CleaningFails => site.machines.hang(node),
            Trial::BmcHangs => bmc(site, node, "hang").await,
            Trial::BmcRefuses => bmc(site, node, "refuse").await,
            Trial::BmcFails => bmc(site, node, "500").await,
            Trial::BmcFrozen => bmc(site, node, "freeze").await,
            Trial::IronicDies => dies(site, node, "ironic").await,
            Trial::KeystoneDies => dies(site, node, "keystone").await,
            Trial::NeutronDies => dies(site, node, "neutron").await,
            Trial::CinderDies => dies(site, node, "cinder-api").await,
            // The step can succeed, as long as Neutron has our token in its cache.
            Trial::KeystoneAway => away(site, node, "keystone", Moment::Ends(StepKind::ClosePort)).await,
            Trial::NeutronAway => away(site, node, "neutron", Moment::Fails(StepKind::ClosePort)).await,
            Trial::CinderAway => away(site, node, "cinder-api", Moment::Fails(StepKind::Revoke)).await,
            Trial::LeaderDiesFencing => leader_dies(site, node, StepKind::PowerOff).await,
            Trial::LeaderDiesDeploying => leader_dies(site, node, StepKind::SetBoot).await,
            Trial::TokenRevoked => token_revoked(site, node).await,
            Trial::VolumeDetaching => {
                let volume = &site.belongings(self.pool())?.volume;
                site.bed.set_status(volume, "detaching").await?;
                site.machines.hang(node)
            }
            Trial::SpareFails => spare_fails(site, node).await,
        }
    }
}

async fn bmc(site: &Site, node: &NodeId, what: &str) -> Result<(), HarnessError> {
    site.bed.bmc(site.described(node)?, what).await?;
    site.machines.hang(node)
}

/// Kills a service whenever a step begins, and starts it again.
async fn dies(site: &Site, node: &NodeId, service: &str) -> Result<(), HarnessError> {
    let events = site.members.events();
    site.machines.hang(node)?;
    for step in STEPS {
        site.members.wait_for_event(events, &Moment::Begins(step)).await?;
        site.bed.service(service, "kill").await?;
        site.bed.service(service, "start").await?;
    }
    Ok(())
}

/// Freezes a service from before the node hangs until that moment of the failover.
async fn away(site: &Site, node: &NodeId, service: &str, until: Moment) -> Result<(), HarnessError> {
    let events = site.members.events();
    site.bed.service(service, "freeze").await?;
    let struck = async {
        site.machines.hang(node)?;
        site.members.wait_for_event(events, &until).await
    };
    let struck = struck.await;
    site.bed.service(service, "thaw").await?;
    struck
}

/// Kills the leader when such a step begins, and starts it again.
async fn leader_dies(site: &mut Site, node: &NodeId, step: StepKind) -> Result<(), HarnessError> {
    let (leader, events) = (site.members.leader().await?, site.members.events());
    site.machines.hang(node)?;
    site.members.leader_dies(leader, events, &Moment::Begins(step)).await
}

/// What a leader had begun when it was deposed comes late, after another one has ended the failover, and changes nothing any more.
async fn leader_deposed(site: &Site, moving: PendingMove) -> Result<String, HarnessError> {
    let (leader, events) = (site.members.leader().await?, site.members.events());
    site.machines.hang(&moving.from)?;
    site.members.wait_for_event(events, &Moment::Begins(StepKind::Attach)).await?;
    let pid = site.members.cluster.pid(leader);
    let pid = pid.ok_or_else(|| unexpected(format!("{leader} does not run")))?;
    control::signal(pid, Signal::SIGSTOP)?;
    let moved = site.moved(moving.pool, moving.epoch).await;
    control::signal(pid, Signal::SIGCONT)?;
    moved?;
    site.members.follows(leader).await?;
    moving.end(site).await
}

/// Keystone takes back what it has given while the failover is under way.
async fn token_revoked(site: &Site, node: &NodeId) -> Result<(), HarnessError> {
    let events = site.members.events();
    site.machines.hang(node)?;
    site.members.wait_for_event(events, &Moment::Begins(StepKind::PowerOff)).await?;
    site.bed.revoke_tokens().await
}

/// The spare is given up, and another one takes over.
async fn spare_fails(site: &Site, node: &NodeId) -> Result<(), HarnessError> {
    let events = site.members.events();
    site.machines.hang(node)?;
    site.members.wait_for_event(events, &Moment::Begins(StepKind::SetBoot)).await?;
    let lines = site.members.failovers().await?;
    let spare = lines.iter().filter(|line| !line.phase.is_over()).find_map(|line| line.spare.clone());
    let spare = spare.ok_or_else(|| unexpected("no failover is under way".to_owned()))?;
    site.bed.bmc(site.described(&spare)?, "freeze").await?;
    site.members.wait_for_event(events, &Moment::SpareGivenUp(spare)).await
}

/// Somebody switches a fenced node on: the cluster switches it off again, and has it in maintenance again.
async fn on_again(site: &Site, node: &NodeId) -> Result<(), HarnessError> {
    let (described, events) = (site.described(node)?, site.members.events());
    site.bed.switch_on(described).await?;
    site.members.wait_for_event(events, &Moment::PoweredOffAgain(node.clone())).await?;
    site.bed.fenced(described).await
}

/// A node that its cloud could not clean is nobody's spare; that is told with the reason, and mended by releasing it once more.
async fn cleaning_fails(site: &Site, node: &NodeId) -> Result<(), HarnessError> {
    let described = site.described(node)?;
    let release = ["node", "release", node.as_str(), "--reason", "repaired", "--wait"];
    let cleaned = site.bed.cleaned(described).await?;
    site.bed.set_cleaning(node, Cleaning::Fails).await?;
    let released = site.members.cluster.hactl(release).await;
    site.bed.set_cleaning(node, Cleaning::Cleans).await?;
    let why = released.err().map(|error| causes(&error)).unwrap_or_default();
    let shown = site.members.cluster.hactl(["node", "show", node.as_str()]).await?;
    let state = site.bed.node(&described.uuid).await?.provision_state;
    let is_reported =
        [&why, &shown].iter().all(|text| text.contains("failed step") && text.contains("send_raw"));
    if !is_reported || state != ProvisionState::CleanFailed {
        return Err(unexpected(format!("Ironic failed to clean {node} ({state:?}): {why}; {shown}")));
    }
    site.members.cluster.hactl(release).await?;
    match site.bed.cleaned(described).await? > cleaned {
        true => Ok(()),
        false => Err(unexpected(format!("{node} was never cleaned"))),
    }
}

/// The spare that would be next is somebody else's by Ironic's own book: another one is taken.
async fn spare_claimed(site: &Site, moving: PendingMove) -> Result<String, HarnessError> {
    let lines = site.members.nodes().await?;
    let (pool, prefix) = (moving.pool, moving.pool.prefix());
    let next =
        lines.iter().find(|line| line.state == NodeState::Spare && line.name.as_str().starts_with(prefix));
    let next = next.ok_or_else(|| unexpected("there is no spare".to_owned()))?.name.clone();
    let (described, cluster) = (site.described(&next)?, &site.members.cluster);
    // Nobody claims what is cordoned, so there is no race for it.
    cluster.hactl(["node", "cordon", next.as_str()]).await?;
    let claim = site.bed.take(described).await?;
    cluster.hactl(["node", "uncordon", next.as_str()]).await?;
    let moved = async {
        site.members
            .look(&format!("{next} to be known as claimed"), async || {
                let detail: NodeDetail = cluster.get("query the spare", &format!("/v1/nodes/{next}")).await?;
                let is_taken = |it: &CheckResult| {
                    matches!((&*it.check, &it.finding), (Check::Free(_), Finding::Faulty(_)))
                };
                Ok(match detail.checks.iter().any(is_taken) {
                    true => WaitStatus::There(()),
                    false => WaitStatus::NotYet(format!("{:?}", detail.checks)),
                })
            })
            .await?;
        site.machines.hang(&moving.from)?;
        PendingMove { began: now(), ..moving }.end(site).await
    };
    let moved = moved.await;
    site.bed.unclaim(&claim).await?;
    let said = moved?;
    match site.members.placed(pool.instance()).await?.0 == next {
        true => Err(unexpected(format!("{next} was taken: {said}"))),
        false => Ok(said),
    }
}

/// An instance that is being moved: its earlier state, and the checks that must pass afterwards.
struct PendingMove {
    pool: Pool,
    from: NodeId,
    epoch: Epoch,
    addresses: Vec<FixedIp>,
    /// Failovers before.
    known: BTreeSet<PlanId>,
    began: Wall,
}

impl PendingMove {
    async fn begin(site: &Site, pool: Pool) -> Result<PendingMove, HarnessError> {
        let (from, epoch) = site.members.placed(pool.instance()).await?;
        let addresses = site.bed.port(&site.belongings(pool)?.port).await?.fixed_ips;
        let known = site.members.failovers().await?.iter().map(|line| line.id).collect();
        Ok(PendingMove { pool, from, epoch, addresses, known, began: now() })
    }

    /// Waits until it is elsewhere, and looks at everything.
    async fn end(self, site: &Site) -> Result<String, HarnessError> {
        site.moved(self.pool, self.epoch).await?;
        let (to, epoch) = site.members.placed(self.pool.instance()).await?;
        let plan = site.members.newest_failover(self.pool.instance()).await?;
        if self.known.contains(&plan.id) {
            return Err(unexpected("there was no failover".to_owned()));
        }
        let (old, new) = (site.described(&self.from)?, site.described(&to)?);
        let mut wrong = self.wrong(site, old, new).await?;
        wrong.extend(self.wrong_at(site, old, &plan).await?);
        wrong.extend(twice(&site.machines.lives(), self.pool, &self.from, &plan));
        if to == self.from || epoch <= self.epoch {
            wrong.push(format!("it is on {to} in {epoch}, and was on {} in {}", self.from, self.epoch));
        }
        let phases = Phases::of(&plan, self.began, &site.logs()?);
        let phases = phases.ok_or_else(|| unexpected(format!("failover {} lacks a stamp", plan.id)))?;
        if phases.calls == 0 || phases.calls > phases.calls_max() {
            wrong.push(format!("it took {} calls, at most {}: {phases}", phases.calls, phases.calls_max()));
        }
        match wrong.as_slice() {
            [] => Ok(format!("{} from {} to {to}: {phases}", self.pool.instance(), self.from)),
            wrong => Err(unexpected(wrong.join("\n"))),
        }
    }

    /// What is wrong with what the instance has.
    async fn wrong(
        &self,
        site: &Site,
        old: &TestbedNode,
        new: &TestbedNode,
    ) -> Result<Vec<String>, HarnessError> {
        let (mut wrong, belongings) = (site.away_from(self.pool, new).await?, site.belongings(self.pool)?);
        let port = site.bed.port(&belongings.port).await?;
        if port.fixed_ips != self.addresses {
            wrong.push(format!("its port had {:?} and has {:?}", self.addresses, port.fixed_ips));
        }
        if self.pool.has_volume() && site.bed.reaches(&old.initiator(), &belongings.volume).await {
            wrong.push(format!("{} can still reach its volume", old.name));
        }
        Ok(wrong)
    }

    /// What is wrong with how the old node was left.
    async fn wrong_at(
        &self,
        site: &Site,
        old: &TestbedNode,
        plan: &Plan,
    ) -> Result<Vec<String>, HarnessError> {
        let mut wrong = vec![];
        let node = site.bed.node(&old.uuid).await?;
        // Of a node whose BMC is dead, Ironic may have noticed that before.
        if !(node.is_fenced() || node.maintenance && !is_power_proven(plan)) {
            wrong.push(format!("{} is not in our maintenance: {node:?}", old.name));
        }
        if is_power_proven(plan) && site.bed.is_on(old).await? {
            wrong.push(format!("{} is on, and was proven to be off", old.name));
        }
        Ok(wrong)
    }
}

fn is_power_proven(plan: &Plan) -> bool {
    match plan.proof.as_ref().map(|proof| proof.accepted()) {
        Some(ProofMethod::PowerAndIsolation | ProofMethod::PowerAlone) => true,
        Some(
            ProofMethod::IsolationAlone { .. }
            | ProofMethod::OperatorAndIsolation { .. }
            | ProofMethod::Released
            | ProofMethod::Watchdog { .. }
            | ProofMethod::Aborted { .. },
        )
        | None => false,
    }
}

/// Whether the instance ran on two nodes at once although the power of the first was proven to be off.
fn twice(lives: &[BootRecord], pool: Pool, old: &NodeId, plan: &Plan) -> Option<String> {
    let its = |life: &&BootRecord| life.instance == pool.instance();
    let before = lives.iter().filter(its).rev().find(|life| life.node == *old)?;
    let after = lives.iter().filter(its).find(|life| life.epoch > before.epoch)?;
    let is_over = before.until.is_some_and(|until| until <= after.from);
    (is_power_proven(plan) && !is_over).then(|| format!("it ran on {old} and on {} at once", after.node))
}
