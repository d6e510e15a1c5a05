//! The law: when the leader counts a node as fenced, its watchdog has reset it.
//!
//! The node is the worst possible one. Its holder never lets go, it reaches every member, and it feeds its watchdog as late as it can.
//! Time passes in seconds. A member grants the node's request in each second until it applies the entry that ends the lease.

use super::terms;
use crate::explore::{ExplorationReport, explore_model};
use node_lease::{Feeder, FeederTask};
use policies::{
    BootId, LeaseRefusals, LeaseTerms, LogIndex, MemberId, Millis, Mono, NodeLease, REPORT_AGE_MAX,
    RESET_TOLERANCE, Wall, WatchdogOrder,
};
use stateright::{Model, Property};
use std::collections::BTreeMap;

const LAW: &str = "a node that counts as fenced has been reset";
const FENCES: &str = "a fence is completed";

const SECOND: u64 = 1_000;
const OLD_VOTERS: [u64; 3] = [1, 2, 3];
const NEW_VOTERS: [u64; 3] = [1, 2, 4];
/// This member is cut off with the node, and never learns of the fence.
const CUT_OFF: MemberId = MemberId(3);
/// The fence begins, and each member applies it or never does, within so many seconds.
const BEGINNING: u64 = 2;
/// The world ends after so many seconds. It has room for a wait that begins again.
const END: u64 = 18;
/// A second of the node's clock is lost. Over a whole wait that is what a clock that is 2 % slow comes to, rounded up.
const CLOCK_SLIPS: u8 = 1;

/// What can happen once, beside a slow clock, a paused feeder and its death.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseTrouble {
    /// A grant is delayed, or lost.
    LateGrant,
    /// A member restarts or is rolled back, and has forgotten the fence. The leader learns of that late.
    MemberRestart,
    LeaderChange,
    /// The voters change, and the node may not get the new terms.
    OtherVoters,
    /// The lease is suspended and given again, and the node may get only one of the two.
    Suspension,
}

/// A planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitShortcut {
    NoWaitForLease,
    NoWaitForRelease,
    /// The wait lacks one of the watchdog's three timeouts.
    OneTimeoutLess,
    NoMarginForClocks,
    /// The wait begins with the entry, whoever has applied it.
    CountsFromCommit,
    LeaseFromArrival,
    /// A member's refusal counts from its first report, whatever has happened since.
    IgnoresRestarts,
    OnlyNewestTerms,
    TermsChangeInFence,
}

#[derive(Clone, Copy, Debug)]
pub struct WaitWorld {
    pub trouble: LeaseTrouble,
    pub shortcut: Option<WaitShortcut>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    SecondPasses,
    SecondPassesWithoutNodeClock,
    FenceBegins,
    Applies(MemberId),
    Restarts(MemberId),
    LeaderHearsOfRestart,
    LeaderChanges,
    GrantIsDelayed(MemberId),
    DelayedGrantArrives,
    TermsChange,
    NodeGetsTerms,
    NodeConfirms,
    /// The feeder was paused between its clock and its write.
    PausedFeedLands,
    /// Linux feeds a watchdog that is closed.
    FeederIsKilled,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Member {
    boot: BootId,
    refuses: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Node {
    feeder: Feeder,
    task: FeederTask,
    clock: Millis,
    slips: u8,
    /// On its clock. A feed at that moment is still in time.
    resets_at: Millis,
    has_paused_feed: bool,
    is_feeder_dead: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct World {
    now: Mono,
    /// `None` once it was reset.
    node: Option<Node>,
    members: BTreeMap<MemberId, Member>,
    /// A member's last report before its restart, and when that was.
    old_report: Option<(MemberId, Member, Mono)>,
    delayed_grant: Option<(MemberId, Millis)>,
    lease: NodeLease,
    /// The terms whose end the fence waits for, once it has begun.
    awaited: Option<Vec<LeaseTerms>>,
    refusals: LeaseRefusals,
    troubles: u8,
    is_fenced: bool,
}

impl Node {
    fn runs(&self) -> bool {
        self.clock < self.resets_at
    }

    fn feed(&mut self) {
        self.resets_at = Millis(self.clock.0 + terms(&[]).device.timeout.0 + RESET_TOLERANCE.0);
    }

    fn run_feeder(&mut self) {
        if self.is_feeder_dead {
            return;
        }

        self.feeder.follow(Some(&self.task), Some(&terms(&[]).device), self.clock);
        if self.feeder.may_feed(self.clock) {
            self.feed();
        }
    }

    fn is_overdue(&self) -> bool {
        !self.feeder.may_feed(self.clock)
    }
}

impl WaitWorld {
    pub fn explore(self) -> ExplorationReport {
        explore_model(self, FENCES)
    }

    fn takes(&self, shortcut: WaitShortcut) -> bool {
        self.shortcut == Some(shortcut)
    }

    fn trouble_events(&self, world: &World, events: &mut Vec<Event>) {
        let (is_early, is_first) = (world.now.0 <= BEGINNING * SECOND, world.troubles == 0);
        let may_change_terms =
            is_early && (world.awaited.is_none() || self.takes(WaitShortcut::TermsChangeInFence));
        let refusing = world.members.iter().filter(|(_, it)| it.refuses).map(|(id, _)| *id);

        match self.trouble {
            LeaseTrouble::LateGrant if is_first && is_early => {
                events.push(Event::GrantIsDelayed(MemberId(1)));
            }
            LeaseTrouble::MemberRestart if is_first => events.extend(refusing.take(1).map(Event::Restarts)),
            LeaseTrouble::LeaderChange if is_first && world.awaited.is_some() => {
                events.push(Event::LeaderChanges);
            }
            LeaseTrouble::OtherVoters if is_first && may_change_terms => events.push(Event::TermsChange),
            LeaseTrouble::Suspension if world.troubles < 2 && may_change_terms => {
                events.push(Event::TermsChange);
            }
            _ => {}
        }
    }

    /// Everything but the events themselves happens at once: the grants, the node's round and the leader's.
    fn settle(&self, world: &mut World) {
        if let Some(node) = &mut world.node {
            let is_delayed = |id| world.delayed_grant.is_some_and(|(member, _)| member == id);
            for (id, _) in world.members.iter().filter(|(id, it)| !it.refuses && !is_delayed(**id)) {
                node.feeder.note_grant(*id, node.clock, node.clock);
            }
            node.run_feeder();
        }

        let Some(awaited) = &world.awaited else { return };
        world.refusals.note(self.reported_refusals(world), world.now);
        world.is_fenced |= awaited.iter().all(|it| world.refusals.have_outlasted(&self.shortened(it)));
    }

    fn reported_refusals(&self, world: &World) -> Vec<(MemberId, BootId)> {
        let mut reports = world.members.clone();
        reports.extend(world.old_report.map(|(id, member, _)| (id, member)));

        let refusal = |(id, it): (MemberId, Member)| match self.shortcut {
            Some(WaitShortcut::CountsFromCommit) => Some((id, it.boot)),
            Some(WaitShortcut::IgnoresRestarts) => {
                (it.refuses || it.boot != BootId(0)).then_some((id, BootId(0)))
            }
            _ => it.refuses.then_some((id, it.boot)),
        };
        reports.into_iter().filter_map(refusal).collect()
    }

    /// Terms whose wait is shorter by what the shortcut leaves out.
    fn shortened(&self, terms: &LeaseTerms) -> LeaseTerms {
        let times = terms.times();
        let left_out = match self.shortcut {
            Some(WaitShortcut::NoWaitForLease) => times.lease.0,
            Some(WaitShortcut::NoWaitForRelease) => times.release.0,
            Some(WaitShortcut::OneTimeoutLess) => times.timeout.0 + RESET_TOLERANCE.0,
            Some(WaitShortcut::NoMarginForClocks) => SECOND,
            _ => 0,
        };
        LeaseTerms { lease: Millis(terms.lease.0 - left_out), ..terms.clone() }
    }

    fn begin_fence(&self, world: &mut World) -> Option<()> {
        let in_force = match self.takes(WaitShortcut::OnlyNewestTerms) {
            true => Vec::from_iter(&world.lease.terms),
            false => world.lease.terms_in_force(),
        };
        world.awaited = Some(in_force.into_iter().cloned().collect()).filter(|it: &Vec<_>| !it.is_empty());
        world.awaited.is_some().then_some(())
    }

    fn change_terms(&self, world: &mut World) {
        let next = match (self.trouble, &world.lease.terms) {
            (LeaseTrouble::Suspension, Some(_)) => None,
            (LeaseTrouble::Suspension, None) => Some(terms(&OLD_VOTERS)),
            _ => Some(terms(&NEW_VOTERS)),
        };
        let revision = LogIndex(world.lease.revision.0 + 1);
        world.lease = NodeLease::replacing(Some(&world.lease), next, revision, Wall(0));
    }
}

fn pass_second(world: &mut World, passes_on_node: bool) {
    world.now.0 += SECOND;
    world.old_report.take_if(|(.., at)| world.now.since(*at) > REPORT_AGE_MAX);

    world.node.take_if(|it| !it.runs());
    if let Some(node) = &mut world.node {
        match passes_on_node {
            true => node.clock.0 += SECOND,
            false => node.slips += 1,
        }
    }
}

fn order_of(lease: &NodeLease) -> WatchdogOrder {
    WatchdogOrder { revision: lease.revision, terms: lease.terms.clone(), drill: None }
}

impl Model for WaitWorld {
    type State = World;
    type Action = Event;

    fn init_states(&self) -> Vec<World> {
        let mut lease = NodeLease::replacing(None, Some(terms(&OLD_VOTERS)), LogIndex(1), Wall(0));
        lease = lease.after_report(LogIndex(1));

        let node = Node {
            feeder: Feeder::new(None),
            task: FeederTask { order: order_of(&lease), needed_since: Some(Millis(0)) },
            clock: Millis(0),
            slips: 0,
            resets_at: Millis(0),
            has_paused_feed: true,
            is_feeder_dead: false,
        };
        let count = if self.trouble == LeaseTrouble::OtherVoters { 4 } else { 3 };
        let mut world = World {
            now: Mono(0),
            node: Some(node),
            members: (1..=count)
                .map(|id| (MemberId(id), Member { boot: BootId(0), refuses: false }))
                .collect(),
            old_report: None,
            delayed_grant: None,
            lease,
            awaited: None,
            refusals: LeaseRefusals::default(),
            troubles: 0,
            is_fenced: false,
        };

        self.settle(&mut world);
        vec![world]
    }

    fn actions(&self, world: &World, events: &mut Vec<Event>) {
        let is_early = world.now.0 <= BEGINNING * SECOND;
        if world.now.0 >= END * SECOND || (world.awaited.is_none() && !is_early) {
            return;
        }

        events.push(Event::SecondPasses);
        self.trouble_events(world, events);
        events.extend(world.old_report.map(|_| Event::LeaderHearsOfRestart));
        events.extend(world.delayed_grant.map(|_| Event::DelayedGrantArrives));

        if world.awaited.is_none() {
            events.push(Event::FenceBegins);
        } else {
            let may_apply = |id: &MemberId, it: &Member| {
                *id != CUT_OFF && !it.refuses && (is_early || it.boot != BootId(0))
            };
            events.extend(
                world.members.iter().filter(|(id, it)| may_apply(id, it)).map(|(id, _)| Event::Applies(*id)),
            );
        }

        let Some(node) = &world.node else { return };
        if node.slips < CLOCK_SLIPS && node.is_overdue() {
            events.push(Event::SecondPassesWithoutNodeClock);
        }
        if is_early {
            events.extend([Event::NodeGetsTerms, Event::NodeConfirms]);
        }
        if node.is_overdue() && !node.is_feeder_dead {
            events.push(if node.has_paused_feed { Event::PausedFeedLands } else { Event::FeederIsKilled });
        }
    }

    fn next_state(&self, before: &World, event: Event) -> Option<World> {
        let mut world = before.clone();
        let is_trouble = matches!(
            event,
            Event::GrantIsDelayed(_) | Event::Restarts(_) | Event::LeaderChanges | Event::TermsChange
        );
        world.troubles += u8::from(is_trouble);

        match event {
            Event::SecondPasses => pass_second(&mut world, true),
            Event::SecondPassesWithoutNodeClock => pass_second(&mut world, false),

            Event::FenceBegins => self.begin_fence(&mut world)?,
            Event::Applies(id) => world.members.get_mut(&id)?.refuses = true,
            Event::Restarts(id) => {
                let old = world.members.insert(id, Member { boot: BootId(1), refuses: false })?;
                world.old_report = Some((id, old, world.now));
            }
            Event::LeaderHearsOfRestart => world.old_report = None,
            Event::LeaderChanges => world.refusals = LeaseRefusals::default(),
            Event::TermsChange => self.change_terms(&mut world),

            Event::GrantIsDelayed(id) if world.members[&id].refuses => return None,
            Event::GrantIsDelayed(id) => world.delayed_grant = Some((id, world.node.as_ref()?.clock)),
            Event::DelayedGrantArrives => {
                let ((id, sent), node) = (world.delayed_grant.take()?, world.node.as_mut()?);
                let sent = if self.takes(WaitShortcut::LeaseFromArrival) { node.clock } else { sent };
                node.feeder.note_grant(id, sent, node.clock);
            }

            Event::NodeGetsTerms => world.node.as_mut()?.task.order = order_of(&world.lease),
            Event::NodeConfirms => {
                let node = world.node.as_ref()?;
                let follows = node.feeder.lease().map_or(node.task.order.revision, |it| it.revision);
                world.lease = world.lease.after_report(follows);
            }
            Event::PausedFeedLands => {
                let node = world.node.as_mut()?;
                node.has_paused_feed = false;
                node.feed();
            }
            Event::FeederIsKilled => {
                let node = world.node.as_mut()?;
                node.is_feeder_dead = true;
                node.feed();
            }
        }

        self.settle(&mut world);
        (world != *before).then_some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(LAW, |_, world| {
                !world.is_fenced || !world.node.as_ref().is_some_and(Node::runs)
            }),
            Property::<Self>::sometimes(FENCES, |_, world| world.is_fenced),
        ]
    }
}
