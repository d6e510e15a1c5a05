//! The rig of one scenario, with its fault injection and wait conditions.
//!
//! Why it exists: a scenario reads as what happens: `hang`, `kill`, `await_failover`.
//! What it never does: wait for a fixed time without looking, or judge.

use super::background_operator::BackgroundOperator;
use super::facts::{ExitKind, MemberExit};
use super::inject::clock::{self, WallClock};
use super::inject::control::{self, Cgroup};
use super::inject::faultfs::{FaultyDisk, MountedDisk};
use super::inject::net::{Host, Network};
use demo::harness::environment::{MEMBERS, MemberPlacement, RigEnvironment};
use demo::harness::error::{HarnessError, system, tail};
use demo::harness::moment::{Moment, StepKind};
use demo::harness::process::ProcessEnvironment;
use demo::harness::rig::DemoRig;
use demo::harness::wait::{WaitStatus, until};
use demo::harness::work_dir::WorkDir;
use demo::rack::{BehaviorChange, Fault};
use ha_api::client::Client;
use ha_api::types::{ClusterStatus, FailoverLine, MemberList, NodeDetail};
use nix::sys::signal::Signal;
use policies::{MemberId, Millis, NodeId, VolumeId, causes};
use rand::SeedableRng;
use rand::rngs::StdRng;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long anything is waited for. Far more than it takes: the computer is shared, and a slow one is no failure.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);
pub(super) const MEMBER_PORT: u16 = 7101;
/// A BMC that takes half a second to switch off, so that something can happen in the middle of a fence.
pub(super) const LATE_OFF: BehaviorChange = BehaviorChange::OffDelay(Millis(500));
/// A BMC that takes its time for each answer: the fence is still at its first question when something happens.
pub(super) const LATE_ANSWERS: BehaviorChange = BehaviorChange::Slow(Millis(150));
/// Writes of the new node that are awaited after the first: a second writer would be seen among them.
const WRITES_AFTER_MIN: u64 = 50;

/// What a scenario needs in addition to members, rack and network.
#[derive(Clone, Debug)]
pub(super) struct ScenarioSetup {
    /// The members' stores are on disks of ours.
    pub(super) disks: bool,
    /// The members' wall clocks can be moved.
    pub(super) clocks: bool,
    pub(super) policy: &'static str,
}

impl Default for ScenarioSetup {
    /// The default preset: the computer is shared, and `quick` would take its pauses for deaths.
    fn default() -> Self {
        ScenarioSetup { disks: false, clocks: false, policy: "cautious" }
    }
}

/// A rig with fault injection. Fields are dropped in this order: processes before the disks that they use.
pub(super) struct ScenarioRig<'a> {
    pub(super) notes: BackgroundOperator,
    pub(super) stage: DemoRig,
    pub(super) net: &'a Network,
    pub(super) groups: Vec<Cgroup>,
    disks: BTreeMap<MemberId, MountedDisk>,
    clocks: BTreeMap<MemberId, WallClock>,
    clients: BTreeMap<MemberId, Arc<Client>>,
    pub(super) struck: BTreeSet<NodeId>,
    pub(super) ends: Vec<MemberExit>,
    pub(super) chance: StdRng,
}

impl<'a> ScenarioRig<'a> {
    /// Builds it in `dir`; returns when every instance is healthy and the operator gives orders.
    pub(super) async fn build(
        home: &WorkDir,
        net: &'a Network,
        dir: PathBuf,
        setting: &ScenarioSetup,
        seed: u64,
    ) -> Result<ScenarioRig<'a>, HarnessError> {
        net.heal()?;
        let clocks = if setting.clocks { make_clocks(&dir)? } else { BTreeMap::new() };
        let seats = members().map(|id| (id, seat(id, &clocks))).collect();
        let mounted = Rc::new(RefCell::new(BTreeMap::new()));
        let (with_disks, mounts) = (setting.disks, mounted.clone());
        let mount = move |dir: &Path| {
            for id in members().filter(|_| with_disks) {
                let at = supervisor::base::config::Home::new(dir.join(id.to_string())).store();
                mounts.borrow_mut().insert(id, MountedDisk::at(&at)?);
            }
            Ok(())
        };
        let ground = RigEnvironment {
            seats,
            rack: Host::Rack.address(),
            rack_around: ProcessEnvironment { net: Some(Host::Rack.file()), ..ProcessEnvironment::default() },
            policy: setting.policy.to_owned(),
            before_run: Box::new(mount),
        };
        let stage = DemoRig::build_on(home, dir, ground, |_| Ok(())).await?;
        let clients: BTreeMap<_, _> = members().zip(stage.cluster.clients()?).collect();
        Ok(ScenarioRig {
            notes: BackgroundOperator::begin(stage.cluster.clients()?),
            stage,
            net,
            groups: Vec::new(),
            disks: mounted.take(),
            clocks,
            clients,
            struck: BTreeSet::new(),
            ends: Vec::new(),
            chance: StdRng::seed_from_u64(seed),
        })
    }

    // --- who is who ---

    /// The member that a quorum confirms as leader.
    pub(super) async fn leader(&self) -> Result<MemberId, HarnessError> {
        self.look_for("a leader", async || match self.status().await {
            Ok(status) => WaitStatus::There(status.answered_by),
            Err(error) => WaitStatus::NotYet(causes(&error)),
        })
        .await
    }

    /// Waits for another leader than this member.
    pub(super) async fn other_leader(&self, than: MemberId) -> Result<MemberId, HarnessError> {
        self.look_for(&format!("another leader than {than}"), async || match self.status().await {
            Ok(status) if status.answered_by != than => WaitStatus::There(status.answered_by),
            Ok(status) => WaitStatus::NotYet(format!("{} leads", status.answered_by)),
            Err(error) => WaitStatus::NotYet(causes(&error)),
        })
        .await
    }

    /// A member that does not lead.
    pub(super) async fn follower(&self) -> Result<MemberId, HarnessError> {
        let leader = self.leader().await?;
        let follower = members().find(|id| *id != leader);
        follower.ok_or_else(|| HarnessError::Unexpected("there is no follower".to_owned()))
    }

    /// All members but this one.
    pub(super) fn others(&self, than: MemberId) -> Vec<MemberId> {
        members().filter(|id| *id != than).collect()
    }

    /// The cluster's state, confirmed by a quorum.
    pub(super) async fn status(&self) -> Result<ClusterStatus, HarnessError> {
        self.stage.cluster.get("ask for the status", "/v1/status").await
    }

    /// What one member says of all members.
    pub(super) async fn members_seen_by(&self, member: MemberId) -> Result<MemberList, HarnessError> {
        let client = self.client(member)?;
        let doing = "ask one member who the members are";
        client.get("/v1/members").await.map_err(|source| HarnessError::Cluster { doing, source })
    }

    pub(super) fn client(&self, member: MemberId) -> Result<&Client, HarnessError> {
        let client = self.clients.get(&member).map(Arc::as_ref);
        client.ok_or_else(|| HarnessError::Unexpected(format!("there is no {member}")))
    }

    pub(super) fn pid(&self, member: MemberId) -> Result<u32, HarnessError> {
        let pid = self.stage.cluster.pid(member);
        pid.ok_or_else(|| HarnessError::Unexpected(format!("{member} does not run")))
    }

    pub(super) fn disk(&self, member: MemberId) -> Result<FaultyDisk, HarnessError> {
        let disk = self.disks.get(&member).map(|mounted| mounted.disk.clone());
        disk.ok_or_else(|| HarnessError::Unexpected(format!("{member} has no disk of ours")))
    }

    pub(super) fn clock(&self, member: MemberId) -> Result<&WallClock, HarnessError> {
        let clock = self.clocks.get(&member);
        clock.ok_or_else(|| HarnessError::Unexpected(format!("{member} has no clock of ours")))
    }

    // --- what is done to members ---

    /// kill -9.
    pub(super) async fn kill(&mut self, member: MemberId) -> Result<(), HarnessError> {
        let log = self.stage.cluster.newest_log(member);
        self.stage.cluster.kill(member).await?;
        self.note_end(member, ExitKind::Killed, "signal: 9 (SIGKILL)".to_owned(), &log);
        Ok(())
    }

    pub(super) async fn run(&mut self, member: MemberId) -> Result<(), HarnessError> {
        self.stage.cluster.run(member).await
    }

    /// SIGSTOP.
    pub(super) fn stop(&self, member: MemberId) -> Result<(), HarnessError> {
        control::signal(self.pid(member)?, Signal::SIGSTOP)
    }

    /// SIGCONT.
    pub(super) fn go_on(&self, member: MemberId) -> Result<(), HarnessError> {
        control::signal(self.pid(member)?, Signal::SIGCONT)
    }

    /// Waits until a member has ended because of what was done to it; returns its last words.
    pub(super) async fn await_end(
        &mut self,
        member: MemberId,
        ending: ExitKind,
    ) -> Result<String, HarnessError> {
        let log = self.stage.cluster.newest_log(member);
        let cluster = &mut self.stage.cluster;
        let mut others = Vec::new();
        let status = until(&format!("{member} to end"), PATIENCE, &log, async || {
            for (ended, status) in cluster.bury() {
                match ended == member {
                    true => return Ok(WaitStatus::There(status)),
                    false => others.push((ended, status)),
                }
            }
            Ok(WaitStatus::NotYet("it runs".to_owned()))
        })
        .await;
        for (other, status) in others {
            let log = self.stage.cluster.newest_log(other);
            self.note_end(other, ExitKind::Unexpected, status, &log);
        }
        self.note_end(member, ending, status?, &log);
        let words = self.ends.last().and_then(|end| end.last_words.last());
        Ok(words.map_or_else(String::new, |line| line.trim_start_matches("ha-supervisord: ").to_owned()))
    }

    /// Notes members that ended without anybody asking.
    pub(super) fn note_unexpected_ends(&mut self) {
        for (member, status) in self.stage.cluster.bury() {
            let log = self.stage.cluster.newest_log(member);
            self.note_end(member, ExitKind::Unexpected, status, &log);
        }
    }

    fn note_end(&mut self, member: MemberId, ending: ExitKind, status: String, log: &Path) {
        let last_words = tail(log).lines().map(|line| line.trim_start().to_owned()).collect();
        self.ends.push(MemberExit { member, ending, status, last_words });
    }

    // --- what is done to nodes ---

    /// The node of the rack's first instance, and its volume.
    pub(super) fn victim(&self) -> Result<(NodeId, VolumeId), HarnessError> {
        let first = self.stage.description.instances.first();
        let first = first.ok_or_else(|| HarnessError::Unexpected("there are no instances".to_owned()))?;
        Ok((first.node.clone(), first.volume.clone()))
    }

    /// Lets something happen to a node, which may then be fenced.
    pub(super) async fn strike(&mut self, node: &NodeId, fault: Fault) -> Result<(), HarnessError> {
        self.struck.insert(node.clone());
        self.fault(node, fault).await
    }

    async fn fault(&self, node: &NodeId, fault: Fault) -> Result<(), HarnessError> {
        let doing = "let a fault happen";
        self.stage.rack().fault(node, fault).await.map_err(|source| HarnessError::Rack { doing, source })
    }

    /// Lets the victim hang, with a BMC in this mood; returns when the cluster has committed that it will switch it off.
    pub(super) async fn hang_until_fence_begins(
        &mut self,
        change: BehaviorChange,
    ) -> Result<(), HarnessError> {
        let (victim, _) = self.victim()?;
        self.fault(&victim, Fault::BmcBehavior { change }).await?;
        let events = self.stage.history.subscribe();
        self.strike(&victim, Fault::Hang).await?;

        let intent = Moment::BeginsOn(StepKind::PowerOff, victim.clone());
        self.look_for(&format!("the intent to power off {victim}"), async || {
            match events.borrow().iter().any(|event| intent.is_at(event)) {
                true => WaitStatus::There(()),
                false => WaitStatus::NotYet("no such event".to_owned()),
            }
        })
        .await
    }

    /// Waits until the victim's instance writes from a spare and no failover is under way. Returns how long nobody
    /// wrote.
    pub(super) async fn await_failover(&self) -> Result<Duration, HarnessError> {
        let (_, volume) = self.victim()?;
        self.look_for("the failover to be over", async || {
            let report = match self.stage.report().await {
                Ok(report) => report,
                Err(error) => return WaitStatus::NotYet(causes(&error)),
            };
            let seen = report.volumes.iter().find(|seen| seen.volume == volume);
            let Some((handover, run)) =
                seen.and_then(|seen| Some((seen.handovers.last()?, seen.runs.last()?)))
            else {
                return WaitStatus::NotYet(self.describe_failovers().await);
            };
            let wrote = run.initiator == handover.to && run.last + 1 - run.first >= WRITES_AFTER_MIN;
            match (wrote, self.failovers().await) {
                (true, Ok(lines)) if lines.iter().all(|line| line.phase.is_over()) => {
                    let pause = handover.first_at.saturating_sub(handover.last_at);
                    WaitStatus::There(Duration::from_nanos(pause))
                }
                (_, Ok(_)) => WaitStatus::NotYet(self.describe_failovers().await),
                (_, Err(error)) => WaitStatus::NotYet(causes(&error)),
            }
        })
        .await
    }

    pub(super) async fn failovers(&self) -> Result<Vec<FailoverLine>, HarnessError> {
        self.stage.cluster.get("ask for the failovers", "/v1/failovers").await
    }

    async fn describe_failovers(&self) -> String {
        let lines = match self.failovers().await {
            Ok(lines) => lines,
            Err(error) => return causes(&error),
        };
        let line = |line: &FailoverLine| {
            let why: Vec<String> = line.stuck.iter().chain(&line.waiting).cloned().collect();
            format!("failover {} is {}: {}", line.id, line.phase, why.join("; "))
        };
        if !lines.is_empty() {
            return lines.iter().map(line).collect::<Vec<_>>().join(", ");
        }
        let Ok((victim, _)) = self.victim() else { return "no failover".to_owned() };
        let path = format!("/v1/nodes/{victim}");
        match self.stage.cluster.get::<NodeDetail>("ask for the node", &path).await {
            Ok(NodeDetail { record, view, .. }) => {
                let waiting: Vec<String> = view.waiting.iter().map(ToString::to_string).collect();
                format!("no failover; the node is {}: {}", record.verdict, waiting.join("; "))
            }
            Err(error) => causes(&error),
        }
    }

    // --- waiting ---

    /// Waits for the operator to get this many more acknowledgements: the cluster works.
    pub(super) async fn await_orders(&self, more: usize) -> Result<(), HarnessError> {
        let wanted = self.notes.count() + more;
        self.look_for(&format!("{more} more orders to be acknowledged"), async || {
            let count = self.notes.count();
            if count >= wanted {
                WaitStatus::There(())
            } else {
                WaitStatus::NotYet(format!("{count} of {wanted}"))
            }
        })
        .await
    }

    /// Looks on for this long: what must not happen needs a time in which it could have. Ends early with what a look
    /// says against it.
    pub(super) async fn look_on(
        &self,
        length: Duration,
        mut look: impl AsyncFnMut() -> Result<(), String>,
    ) -> Result<(), HarnessError> {
        let end = Instant::now() + length;
        let seen =
            self.look_for("the end of the time in which nothing may happen", async || match look().await {
                Err(wrong) => WaitStatus::There(Some(wrong)),
                Ok(()) if Instant::now() >= end => WaitStatus::There(None),
                Ok(()) => WaitStatus::NotYet("all is quiet".to_owned()),
            });
        match seen.await? {
            None => Ok(()),
            Some(wrong) => Err(HarnessError::Unexpected(wrong)),
        }
    }

    /// Nothing is fenced, as far as the cluster says now.
    pub(super) async fn is_calm(&self) -> Result<(), String> {
        match self.failovers().await {
            Ok(lines) if lines.is_empty() => Ok(()),
            Ok(_) => Err(self.describe_failovers().await),
            // Whoever cannot be asked now is asked again; at the end the committed state is looked at anyway.
            Err(_) => Ok(()),
        }
    }

    /// Waits for something; `look` says what it sees.
    pub(super) async fn look_for<T>(
        &self,
        what: &str,
        mut look: impl AsyncFnMut() -> WaitStatus<T>,
    ) -> Result<T, HarnessError> {
        let log = self.stage.cluster.newest_log(MemberId(1));
        until(what, PATIENCE, &log, async || Ok(look().await)).await
    }
}

pub(super) fn members() -> impl Iterator<Item = MemberId> {
    (1..).take(MEMBERS).map(MemberId)
}

fn seat(id: MemberId, clocks: &BTreeMap<MemberId, WallClock>) -> MemberPlacement {
    let host = Host::Member(id);
    let at = |port: u16| SocketAddr::new(host.address(), port);
    let mut seat = MemberPlacement::new(at(MEMBER_PORT), at(7201), at(7301));
    seat.around.net = Some(host.file());
    if let (Some(clock), Some(library)) = (clocks.get(&id), clock::library()) {
        seat.around.environment.extend(clock.environment(library));
    }
    seat
}

fn make_clocks(dir: &Path) -> Result<BTreeMap<MemberId, WallClock>, HarnessError> {
    let room = dir.join("clocks");
    std::fs::create_dir_all(&room).map_err(system(format!("make directory {}", room.display())))?;
    members().map(|id| Ok((id, WallClock::new(room.join(id.to_string()))?))).collect()
}
