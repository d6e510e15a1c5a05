//! The messages of a holder process that *rests*: it has nothing to do, and sends hellos instead of polls.
//!
//! They carry no order and confirm none. A holder acts only on the response to a poll.

use crate::base::primitives::{BootId, Millis};
use serde::{Deserialize, Serialize};

/// The interval between hellos. If lower, there are more messages. If higher, a silent holder is noticed later.
pub const HELLO_EVERY: Millis = Millis(2_000);
/// The length of a rest in a small cluster. A holder counts as silent only after twice this time, so there it needs no datagram to arrive.
pub const REST_MIN: Millis = Millis::secs(5);
/// A resting holder whose datagrams are all lost polls by itself within this time, and the leader waits that long for it. The holder derives
/// its pauses from this. Lower: released holders take longer, and lose their power. Higher: a move away from a dead holder takes longer.
pub const WAKE_UP_MAX: Millis = Millis::secs(60);

/// A hash of a holder's order and of its committed report. Any leader can compute it from the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestDigest(pub u64);

impl RestDigest {
    /// Matches no state, so a hello with it asks for a wake-up.
    pub const EXPIRED: RestDigest = RestDigest(0);
}

/// Lets a holder rest until it is woken, its status changes, or `length` has passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestOffer {
    pub digest: RestDigest,
    pub length: Millis,
}

/// Says that a holder runs, and that its order and status are still those of `digest`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hello {
    pub boot: BootId,
    /// From the same series as [`HolderReport::sequence`](crate::HolderReport::sequence).
    pub sequence: u64,
    pub digest: RestDigest,
    /// The holder tests whether the leader could wake it.
    pub wants_acknowledgement: bool,
}

/// The leader's reply to the hello with this boot and sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HelloReply {
    pub kind: HelloReplyKind,
    pub boot: BootId,
    pub sequence: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HelloReplyKind {
    Acknowledgement,
    /// The holder must poll.
    WakeUp,
}

impl Hello {
    pub fn reply(&self, kind: HelloReplyKind) -> HelloReply {
        HelloReply { kind, boot: self.boot, sequence: self.sequence }
    }
}
