//! Snapshots of members' disks that are restored or started as clones, and the facts about them that the checker `forgotten` needs.

use super::disk::DiskImage;
use super::world::{ExitCause, World, WorldState};
use checkers::{CopyWarning, Fact};
use operator::Dice;
use policies::MemberId;
use raft_store::{Ineligible, MemberIssue, Store};
use std::collections::BTreeMap;

/// A clone's process has its member's number and this much more.
const CLONE: u64 = 100;
/// Between two looks at who is in touch, in µs: shorter than any cut or pause.
const LOOK_EVERY: u64 = 100_000;

impl WorldState {
    /// The member that a process says it is.
    pub(super) fn member_of(&self, host: MemberId) -> MemberId {
        self.processes.get(&host).and_then(|process| process.clone_of).unwrap_or(host)
    }

    /// The process that answers at a member's address.
    pub(super) fn at_address(&self, member: MemberId) -> MemberId {
        let is_ousted = self.processes.get(&member).is_some_and(|process| process.unaddressed);
        if is_ousted { MemberId(member.0 + CLONE) } else { member }
    }

    /// It holds what a power failure would leave.
    pub(super) fn take_snapshot(&mut self, member: MemberId) {
        let mut dice = Dice::new(self.dice.draw());
        let process = self.process(member);
        let mut platter = process.platter.clone();
        platter.lose_power(&mut dice);
        process.snapshot = Some(platter);
        self.fact(Fact::Copied { member });
    }

    pub(super) fn roll_back(&mut self, member: MemberId, as_file: bool, down: u64) {
        let Some(snapshot) = self.process(member).snapshot.take() else { return };
        self.process(member).down = down;
        self.doom(member, Some(ExitCause::Power));
        self.put_back(snapshot, member, member, as_file);
    }

    pub(super) fn start_clone(&mut self, member: MemberId, as_file: bool, takes_address: bool) {
        let original = self.process(member);
        let Some(snapshot) = original.snapshot.take() else { return };
        original.unaddressed = takes_address;
        let (host, local) = (MemberId(member.0 + CLONE), original.local);
        let clone = self.process(host);
        (clone.clone_of, clone.unaddressed) = (Some(member), !takes_address);
        (clone.local, clone.restart_at) = (local, Some(0));
        self.put_back(snapshot, member, host, as_file);
    }

    fn put_back(&mut self, mut snapshot: DiskImage, member: MemberId, host: MemberId, as_file: bool) {
        if as_file {
            snapshot.born = Some(self.now);
        }
        self.process(host).platter = snapshot;
        self.fact(Fact::PutBack { member, host, as_file });
    }

    /// Operators stop the twin that is not at its member's address.
    pub(super) fn stop_clones(&mut self) {
        let twins = self.processes.iter().filter(|(_, process)| process.unaddressed);
        for host in Vec::from_iter(twins.map(|(host, _)| *host)) {
            self.retire(host);
        }
    }

    /// Tells for ever who is in touch with whom. `touching`: since when each pair is, in which lives.
    pub(super) fn watch_touch(&mut self, touching: &BTreeMap<[(MemberId, u64); 2], u64>) {
        let runs = self.processes.iter().filter(|(_, it)| {
            it.is_up() && self.now >= it.paused_until && it.clone_of.is_none() && !it.unaddressed
        });
        let lives = Vec::from_iter(runs.map(|(host, process)| (*host, process.life)));
        let pairs = lives.iter().flat_map(|one| lives.iter().map(move |other| [*one, *other]));
        let pairs = pairs.filter(|[(one, _), (other, _)]| one < other && !self.is_cut(*one, *other));
        let touching =
            BTreeMap::from_iter(pairs.map(|pair| (pair, *touching.get(&pair).unwrap_or(&self.now))));
        for (pair, since) in &touching {
            self.fact(Fact::InTouch { hosts: pair.map(|(host, _)| host), since: *since });
        }
        self.after(LOOK_EVERY, move |inner| inner.watch_touch(&touching));
    }
}

/// True if a leader has ended its process because it may no longer lead, which is its only way to step down.
pub(super) fn steps_down(why: &str) -> bool {
    let reasons = [Ineligible::OldCopy, Ineligible::Diverged];
    reasons.iter().any(|reason| why.contains(&reason.to_string()))
}

/// Reports to the checkers what `hactl status` would show.
pub(super) async fn report_warnings(world: World, store: Store) {
    let (mut news, mut reported) = (store.status_changes(), vec![]);
    while news.changed().await.is_ok() {
        let warning = |(member, concern)| match concern {
            MemberIssue::OldCopy => Some((member, CopyWarning::OldCopy)),
            MemberIssue::Clone { .. } => Some((member, CopyWarning::Clone)),
            MemberIssue::Diverged => Some((member, CopyWarning::Loss)),
            MemberIssue::FoundLate
            | MemberIssue::Removed
            | MemberIssue::Clock { .. }
            | MemberIssue::DiskHangs
            | MemberIssue::NoIncoming { .. }
            | MemberIssue::NoOutgoing { .. } => None,
        };
        let warnings = Vec::from_iter(store.issues().into_iter().filter_map(warning));
        for (member, of) in warnings.iter().copied().filter(|warning| !reported.contains(warning)) {
            world.with(|inner| inner.fact(Fact::Warned { member, of }));
        }
        reported = warnings;
    }
}
