//! The duration of each phase of a failover, compared with the same steps done manually.
//!
//! Why it exists: what is ours is to be told from what firmware, kernels and patience take. All times are the cluster's committed
//! stamps and a client's observations, on one computer's clock. What it never does: measure by itself.

use demo::harness::clock::WallTime;
use demo::harness::timeline::{Timeline, phases};
use policies::{Action, Millis, Plan, StartMethod, Wall};

/// The phases in order; each begins where the previous one ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FailoverPhase {
    /// From the fault to the committed decision.
    Detect,
    /// To the committed proof: power seen off twice, volume revoked, port closed.
    Fence,
    /// To the intent to start the spare: volume attached, port opened, boot source set.
    Give,
    /// To the seen end of that: the spare is on, or is told to go on.
    Order,
    /// To the first heartbeat of the new epoch.
    Boot,
    /// To the client's first answer.
    Serve,
}

impl FailoverPhase {
    pub(super) const ALL: [FailoverPhase; 6] = [
        FailoverPhase::Detect,
        FailoverPhase::Fence,
        FailoverPhase::Give,
        FailoverPhase::Order,
        FailoverPhase::Boot,
        FailoverPhase::Serve,
    ];

    /// True if it is this program's work, and not patience, firmware or the instance's own start.
    pub(super) fn is_ours(self) -> bool {
        match self {
            FailoverPhase::Fence | FailoverPhase::Give | FailoverPhase::Order => true,
            FailoverPhase::Detect | FailoverPhase::Boot | FailoverPhase::Serve => false,
        }
    }

    pub(super) fn title(self) -> &'static str {
        match self {
            FailoverPhase::Detect => "DETECT",
            FailoverPhase::Fence => "FENCE",
            FailoverPhase::Give => "GIVE",
            FailoverPhase::Order => "ORDER",
            FailoverPhase::Boot => "BOOT",
            FailoverPhase::Serve => "SERVE",
        }
    }

    /// The median of five failovers by hand with ipmitool, tgtadm and ovs-vsctl, at load 10. There the kernel
    /// started without firmware, from a file of the emulator's.
    pub(super) fn manual_time(self) -> Millis {
        Millis(match self {
            FailoverPhase::Detect => 2_730,
            // Power off 0.09 s, seen off 0.07 s.
            FailoverPhase::Fence => 160,
            // Storage 0.04 s, switch 0.01 s.
            FailoverPhase::Give => 50,
            // Role and power on.
            FailoverPhase::Order => 100,
            // To init 2.89 s, to the volume 2.63 s.
            FailoverPhase::Boot => 5_520,
            // Counter read 0.34 s, answer 0.10 s.
            FailoverPhase::Serve => 440,
        })
    }
}

/// One failover's, by part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Phases {
    lengths: [Millis; 6],
}

impl Phases {
    /// Of a plan that is done; `None` if one of its stamps is missing.
    pub(super) fn of(plan: &Plan, fault: Wall, served: Wall) -> Option<Phases> {
        let (timeline, served) = (Timeline::of(plan), WallTime::of(served));
        let starts = |action: &Action| match plan.decision.start {
            StartMethod::Kexec => matches!(action, Action::SetBoot { .. }),
            StartMethod::Warm | StartMethod::PowerOn | StartMethod::PowerCycle | StartMethod::Deploy => {
                matches!(action, Action::PowerOn { .. })
            }
        };
        let (_, ordered) = timeline.done(starts).next()?;
        // An instance may serve before its node's first heartbeat.
        let heard = timeline.heard?.min(served);
        let ends = [timeline.decided, timeline.proven?, timeline.starting?, ordered, heard, served];
        Some(Phases { lengths: phases(WallTime::of(fault), ends) })
    }

    pub(super) fn length(&self, part: FailoverPhase) -> Millis {
        let of = FailoverPhase::ALL.iter().zip(self.lengths).find(|(one, _)| **one == part);
        of.map_or(Millis(0), |(_, length)| length)
    }

    /// What is this program's of it.
    pub(super) fn ours(&self) -> Millis {
        sum(FailoverPhase::ALL.into_iter().filter(|part| part.is_ours()).map(|part| self.length(part)))
    }
}

/// How long the same steps took manually.
pub(super) fn ours_manual_time() -> Millis {
    sum(FailoverPhase::ALL.into_iter().filter(|part| part.is_ours()).map(FailoverPhase::manual_time))
}

fn sum(lengths: impl Iterator<Item = Millis>) -> Millis {
    Millis(lengths.map(|length| length.0).sum())
}

/// Seconds with three decimals.
pub(super) fn seconds(length: Millis) -> String {
    format!("{}.{:03}", length.0 / 1000, length.0 % 1000)
}
