//! The worlds that are explored. Each is small enough to exhaust; together they cover every fault that the design considers.
//!
//! Why it exists: one list says what is claimed and at which size. What it never does: explore.

use crate::invariants::Invariant;
use crate::spec::Shortcut::*;
use crate::spec::{Budget, WorldSpec};

const NONE: Budget = Budget {
    elections: 0,
    restarts: 0,
    lies: 0,
    boots: 0,
    timeouts: 0,
    copies: 0,
    changes: 0,
    cancels: 0,
    releases: 0,
    orders: 0,
    cordons: 0,
    delays: 0,
    failures: 0,
};

/// One instance on one node, and so many spares.
const fn world(name: &'static str, spares: usize, budget: Budget) -> WorldSpec {
    WorldSpec {
        name,
        instances: 1,
        spares,
        ports: false,
        exclusive: false,
        inside: false,
        held: false,
        budget,
        shortcut: None,
    }
}

/// Two instances with a member each, of which the quorum needs one.
const fn inside(name: &'static str, spares: usize, budget: Budget) -> WorldSpec {
    WorldSpec { instances: 2, inside: true, ..world(name, spares, budget) }
}

/// A planned move to a warm spare. In each such world a holder may answer late, after the deadline, or never.
const fn held(name: &'static str, budget: Budget) -> WorldSpec {
    WorldSpec { held: true, ..world(name, 1, budget) }
}

/// Worlds in which no law may break.
pub fn safe() -> Vec<WorldSpec> {
    vec![
        world(
            "a lie, a self-boot, a late copy, a timeout",
            1,
            Budget { lies: 1, boots: 1, copies: 1, timeouts: 1, ..NONE },
        ),
        world("another leader, a lie, a self-boot", 1, Budget { elections: 1, lies: 1, boots: 1, ..NONE }),
        world(
            "another leader, a late copy, a self-boot",
            1,
            Budget { elections: 1, copies: 1, boots: 1, ..NONE },
        ),
        world("another leader, a timeout", 1, Budget { elections: 1, timeouts: 1, ..NONE }),
        world("the leader is deposed and comes back", 1, Budget { elections: 2, ..NONE }),
        world("the leader restarts twice", 1, Budget { restarts: 2, copies: 1, ..NONE }),
        world(
            "a spare change, a self-boot, a timeout, a late copy",
            2,
            Budget { changes: 1, boots: 1, timeouts: 1, copies: 1, ..NONE },
        ),
        world(
            "a spare change, another leader, a self-boot",
            2,
            Budget { changes: 1, elections: 1, boots: 1, ..NONE },
        ),
        world(
            "a spare change, another leader, a late copy",
            2,
            Budget { changes: 1, elections: 1, copies: 1, ..NONE },
        ),
        world(
            "a spare change, the leader restarts, a timeout",
            2,
            Budget { changes: 1, restarts: 1, timeouts: 1, ..NONE },
        ),
        world("no other spare to change to", 1, Budget { changes: 1, boots: 1, elections: 1, ..NONE }),
        world(
            "a cancel, another leader, a late copy",
            1,
            Budget { cancels: 1, elections: 1, copies: 1, ..NONE },
        ),
        world(
            "a release, the way back, a self-boot, a late copy",
            1,
            Budget { releases: 1, orders: 1, copies: 1, boots: 1, ..NONE },
        ),
        world(
            "a release, the way back, another leader",
            1,
            Budget { releases: 1, orders: 1, elections: 1, ..NONE },
        ),
        world(
            "a release, the way back, a leader that comes back",
            1,
            Budget { releases: 1, orders: 1, elections: 2, ..NONE },
        ),
        world("a cordon of the spare, another leader", 2, Budget { cordons: 1, elections: 1, ..NONE }),
        WorldSpec {
            ports: true,
            ..world(
                "a port: a self-boot, a lie, a late copy",
                1,
                Budget { boots: 1, lies: 1, copies: 1, ..NONE },
            )
        },
        WorldSpec { ports: true, ..world("a port: another leader", 1, Budget { elections: 1, ..NONE }) },
        WorldSpec { instances: 2, ..world("two instances, one spare", 1, Budget { ..NONE }) },
        WorldSpec {
            instances: 2,
            ..world("two instances, one spare, another leader", 1, Budget { elections: 1, ..NONE })
        },
        WorldSpec { instances: 2, ..world("two instances, two spares", 2, NONE) },
        WorldSpec {
            instances: 2,
            ..world("two instances, two spares, another leader", 2, Budget { elections: 1, ..NONE })
        },
        inside("members inside: another leader", 2, Budget { elections: 1, ..NONE }),
        inside("members inside: a late copy, a timeout", 2, Budget { copies: 1, timeouts: 1, ..NONE }),
        inside("members inside: a spare change", 3, Budget { changes: 1, ..NONE }),
        held("a planned move: a late report", Budget { delays: 1, ..NONE }),
        held("a planned move: the old node fails, a cancel", Budget { failures: 1, cancels: 1, ..NONE }),
        held("a planned move: another leader", Budget { elections: 1, ..NONE }),
        world(
            "all at once: leader, lie, self-boot, spare change",
            2,
            Budget { elections: 1, lies: 1, boots: 1, changes: 1, ..NONE },
        ),
        world(
            "all at once: leader, cancel, late copy, timeout",
            2,
            Budget { elections: 1, cancels: 1, copies: 1, timeouts: 1, ..NONE },
        ),
        WorldSpec {
            exclusive: true,
            ..world(
                "exclusive storage: leader, lie, self-boot, spare change",
                2,
                Budget { elections: 1, lies: 1, boots: 1, changes: 1, ..NONE },
            )
        },
    ]
}

/// Worlds of naive designs, and the law that each must be seen to break.
pub fn naive() -> Vec<(WorldSpec, Invariant)> {
    let takes = |shortcut, rules: WorldSpec| WorldSpec { shortcut: Some(shortcut), ..rules };
    vec![
        (
            takes(
                ActsBeforeCommit,
                world("no committed intent", 2, Budget { elections: 1, cordons: 1, ..NONE }),
            ),
            Invariant::OneOwner,
        ),
        (
            takes(MembersUndeclared, inside("members inside, and nobody knows", 2, NONE)),
            Invariant::QuorumStays,
        ),
        (
            takes(SilenceIsRelease, held("a holder's silence counts as its release", NONE)),
            Invariant::OneOwner,
        ),
        (
            takes(NoLease, held("no lease for a holder's orders", Budget { elections: 1, ..NONE })),
            Invariant::OneOwner,
        ),
        (takes(AckIsProof, world("accepted counts as off", 1, NONE)), Invariant::ProofFirst),
        (takes(Reset, world("reset in place of off", 1, NONE)), Invariant::OneOwner),
        (
            takes(NoRevocation, world("no revocation, a self-boot", 1, Budget { boots: 1, ..NONE })),
            Invariant::OneOwner,
        ),
        (
            takes(NoRevocation, world("no revocation, a lie", 1, Budget { lies: 1, ..NONE })),
            Invariant::OneOwner,
        ),
        (
            takes(
                NoRevocation,
                WorldSpec {
                    ports: true,
                    ..world("no port is closed, a self-boot", 1, Budget { boots: 1, ..NONE })
                },
            ),
            Invariant::OneAddress,
        ),
        (
            takes(
                NoCompareAndSet,
                WorldSpec { instances: 2, ..world("a spare reserved without looking", 1, NONE) },
            ),
            Invariant::OnePlan,
        ),
        (
            takes(
                NoCompareAndSet,
                WorldSpec { instances: 2, ..world("the same, until it serves two", 1, NONE) },
            ),
            Invariant::OneInstance,
        ),
        (
            takes(
                SpareChangedFreely,
                world("another spare without a fence", 2, Budget { changes: 1, ..NONE }),
            ),
            Invariant::OneOwner,
        ),
        (
            takes(CancelAnyTime, world("cancel after the fence", 1, Budget { cancels: 1, ..NONE })),
            Invariant::OwnerSpared,
        ),
        (
            takes(NoQuarantine, world("no quarantine, no drain", 1, Budget { orders: 1, copies: 1, ..NONE })),
            Invariant::OwnerSpared,
        ),
        (
            takes(NoLease, world("no lease", 1, Budget { elections: 1, releases: 1, orders: 1, ..NONE })),
            Invariant::OwnerSpared,
        ),
        (
            takes(
                NoLease,
                world("no lease, a spare change", 2, Budget { elections: 1, changes: 1, boots: 1, ..NONE }),
            ),
            Invariant::OneOwner,
        ),
        (
            takes(
                NoDrain,
                world("no drain, a spare change", 2, Budget { changes: 1, boots: 1, copies: 1, ..NONE }),
            ),
            Invariant::OneOwner,
        ),
        (
            takes(
                NoDrain,
                world("no drain, the way back", 1, Budget { releases: 1, orders: 1, copies: 1, ..NONE }),
            ),
            Invariant::OwnerSpared,
        ),
        (
            takes(
                LeaseOfAnyLeadership,
                world(
                    "R10 lease not bound to a leadership",
                    1,
                    Budget { elections: 2, releases: 1, orders: 1, ..NONE },
                ),
            ),
            Invariant::OwnerSpared,
        ),
    ]
}
