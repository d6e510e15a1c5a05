//! Small worlds for data with a second copy: a DRBD volume, and a mirror of a local disk.
//!
//! The law: while a failover is decided that names no loss, the copy has every acknowledged write.
//!
//! The log is the product's (`ClusterState::apply`). The leader is the worst possible one: it proposes a failover at any time, also from a
//! node that goes on writing, and may cancel it. The node is a model of DRBD or of the disk guard. Its messages arrive late and in any order.

mod drbd;
mod log;
mod mirror;

use crate::explore::{ExplorationReport, explore_model};
use log::Log;
use stateright::{Model, Property};
use std::hash::{Hash, Hasher};

const LAW: &str = "a failover without a named loss has every acknowledged write";
const RECOVERS: &str = "a failover is decided after the copy was behind";
/// How often the link breaks. The second time meets the messages of the first.
const CUTS: u8 = 2;
const MESSAGES_MAX: usize = 2;

/// The log index in the copy's record.
type Version = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyKind {
    Drbd,
    Mirror,
}

/// A planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyShortcut {
    /// The node writes alone at once, and tells the leader afterwards.
    WritesBeforePermission,
    /// The leader gives the permission although a failover is decided.
    PermitsDuringFailover,
    /// A reading counts however old it is.
    ReadingsWithoutVersion,
}

#[derive(Clone, Copy, Debug)]
pub struct CopyWorld {
    pub kind: CopyKind,
    pub shortcut: Option<CopyShortcut>,
}

/// The path from the node to the copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Link {
    InSync,
    Broken,
    /// The mirror's volume can be reached, and gets no writes.
    Unused,
    Resynchronizing,
}

/// What the node can see of itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Reading {
    link: Link,
    /// It acknowledges writes that the copy does not get. Otherwise they wait while the link is broken.
    is_alone: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Message {
    /// With the newest version that the node had heard of.
    Report(Reading, Version),
    /// From DRBD's handler, with the number of the cut for which it was called.
    WriteAlone(u8),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Answer {
    Version(Version),
    Orders(mirror::Stage, Version),
    WriteAlone(u8),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    LinkBreaks,
    LinkReturns,
    ResynchronizationEnds,
    ClientWrites,
    NodeSends(Message),
    LeaderReceives(Message),
    LeaderAnswers,
    NodeReceives(Answer),
    SpareReports,
    FailoverBegins,
    FailoverIsCancelled,
}

#[derive(Clone)]
struct World {
    log: Log,
    node: Reading,
    heard_version: Version,
    messages: Vec<Message>,
    answer: Option<Answer>,
    cuts: u8,
    copy_lacks_writes: bool,
    was_behind: bool,
}

impl World {
    fn keeps_law(&self) -> bool {
        !(self.log.has_failover() && self.copy_lacks_writes)
    }

    /// The state without log indexes, which grow for ever. A version matters only by being the newest or not.
    fn identity(&self) -> impl Hash + Eq + use<> {
        let age = |version| Version::from(version != self.log.version());
        let mut messages = Vec::from_iter(self.messages.iter().map(|message| match *message {
            Message::Report(reading, version) => Message::Report(reading, age(version)),
            Message::WriteAlone(_) => *message,
        }));
        messages.sort_unstable();

        let answer = self.answer.map(|answer| match answer {
            Answer::Version(version) => Answer::Version(age(version)),
            Answer::Orders(stage, version) => Answer::Orders(stage, age(version)),
            Answer::WriteAlone(_) => answer,
        });
        let history = (self.cuts, self.copy_lacks_writes, self.was_behind);
        (self.log.identity(), self.node, age(self.heard_version), messages, answer, history)
    }
}

impl PartialEq for World {
    fn eq(&self, other: &World) -> bool {
        self.identity() == other.identity()
    }
}

impl Hash for World {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.identity().hash(state);
    }
}

impl CopyWorld {
    /// Explores everything, or until the law is broken. `served` says that the copy has counted again after it was behind.
    pub fn explore(self) -> ExplorationReport {
        explore_model(Explored(self), RECOVERS)
    }

    fn takes(self, shortcut: CopyShortcut) -> bool {
        self.shortcut == Some(shortcut)
    }

    fn receive(self, world: &mut World, message: Message) {
        world.messages.retain(|it| *it != message);

        match message {
            Message::Report(reading, version) => {
                let version = if self.takes(CopyShortcut::ReadingsWithoutVersion) {
                    world.log.version()
                } else {
                    version
                };
                match self.kind {
                    CopyKind::Drbd => world.log.report_replica(reading, version),
                    CopyKind::Mirror => mirror::receive_report(self, world, reading, version),
                }
            }
            Message::WriteAlone(cut) => drbd::receive_request(self, world, cut),
        }
    }
}

/// Keeps the types of the model private.
struct Explored(CopyWorld);

impl Model for Explored {
    type State = World;
    type Action = Event;

    fn init_states(&self) -> Vec<World> {
        let log = Log::in_sync(self.0.kind);
        vec![World {
            node: Reading { link: Link::InSync, is_alone: false },
            heard_version: log.version(),
            log,
            messages: vec![],
            answer: None,
            cuts: 0,
            copy_lacks_writes: false,
            was_behind: false,
        }]
    }

    fn actions(&self, world: &World, events: &mut Vec<Event>) {
        let (link, is_drbd) = (world.node.link, self.0.kind == CopyKind::Drbd);
        let is_suspended = link == Link::Broken && !world.node.is_alone;
        let can_send = |message| world.messages.len() < MESSAGES_MAX && !world.messages.contains(&message);
        let (report, request) =
            (Message::Report(world.node, world.heard_version), Message::WriteAlone(world.cuts));

        let conditions = [
            (Event::LinkBreaks, link != Link::Broken && world.cuts < CUTS),
            (Event::LinkReturns, link == Link::Broken),
            (Event::ResynchronizationEnds, link == Link::Resynchronizing),
            (Event::ClientWrites, world.node.is_alone),
            (Event::NodeSends(report), can_send(report)),
            (Event::NodeSends(request), is_drbd && is_suspended && can_send(request)),
            (Event::LeaderAnswers, world.answer.is_none()),
            (Event::SpareReports, is_drbd),
            (Event::FailoverBegins, !world.log.has_failover()),
            (Event::FailoverIsCancelled, world.log.has_failover()),
        ];
        events.extend(conditions.into_iter().filter(|(_, is_possible)| *is_possible).map(|(event, _)| event));
        events.extend(world.messages.iter().copied().map(Event::LeaderReceives));
        events.extend(world.answer.map(Event::NodeReceives));
    }

    fn next_state(&self, before: &World, event: Event) -> Option<World> {
        let mut world = before.clone();
        match (event, self.0.kind) {
            (Event::LinkBreaks, _) => {
                (world.node.link, world.cuts) = (Link::Broken, world.cuts + 1);
                world.node.is_alone |= self.0.takes(CopyShortcut::WritesBeforePermission);
            }
            (Event::LinkReturns, CopyKind::Drbd) => drbd::reconnect(&mut world),
            (Event::LinkReturns, CopyKind::Mirror) => mirror::reconnect(&mut world),
            (Event::ResynchronizationEnds, _) => {
                (world.node, world.copy_lacks_writes) =
                    (Reading { link: Link::InSync, is_alone: false }, false);
            }
            (Event::ClientWrites, _) => (world.copy_lacks_writes, world.was_behind) = (true, true),
            (Event::NodeSends(message), _) => world.messages.push(message),
            (Event::LeaderReceives(message), _) => self.0.receive(&mut world, message),
            (Event::LeaderAnswers, CopyKind::Drbd) => {
                world.answer = Some(Answer::Version(world.log.version()));
            }
            (Event::LeaderAnswers, CopyKind::Mirror) => world.answer = Some(world.log.disk_orders()),
            (Event::NodeReceives(answer), _) => {
                world.answer = None;
                match answer {
                    Answer::Version(version) => world.heard_version = version,
                    Answer::Orders(stage, version) => mirror::obey(&mut world, stage, version),
                    Answer::WriteAlone(cut) => drbd::end_handler(&mut world, cut),
                }
            }
            (Event::SpareReports, _) => world.log.report_spare(),
            (Event::FailoverBegins, _) => world.log.propose_failover(),
            (Event::FailoverIsCancelled, _) => world.log.cancel_failover(),
        }
        (world != *before).then_some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(LAW, |_, world| world.keeps_law()),
            Property::<Self>::sometimes(RECOVERS, |_, world| world.was_behind && world.log.has_failover()),
        ]
    }
}
