//! An instance that is being moved: its earlier state, and the checks that must pass afterwards.
//!
//! Why it exists: a trial, a bench and a soak let different things happen and judge the same. What it never does: let anything
//! happen.

use super::client::InstanceResponse;
use super::lab::{COUNTS_AFTER_MIN, Lab};
use super::ledger;
use super::phases::seconds;
use demo::harness::clock::now;
use demo::harness::error::HarnessError;
use policies::{Epoch, Millis, Wall};
use std::fmt;

/// An instance before something happens to its node.
pub(super) struct PendingMove {
    pub(super) instance: u8,
    pub(super) from: u8,
    pub(super) epoch: Epoch,
    /// The epoch in which it counts: the cluster's, if it is told that.
    writer: Epoch,
    pub(super) count: u64,
    began: Wall,
}

/// An instance that was moved, and serves again.
#[derive(Clone, Debug)]
pub(super) struct CompletedMove {
    instance: u8,
    pub(super) from: u8,
    pub(super) to: u8,
    /// Right before it happened.
    pub(super) began: Wall,
    /// The first answer of the new epoch.
    pub(super) first: InstanceResponse,
}

impl CompletedMove {
    /// From the fault to the first answer.
    pub(super) fn took(&self) -> Millis {
        self.first.at.since(self.began)
    }
}

impl fmt::Display for CompletedMove {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let CompletedMove { instance, from, to, .. } = self;
        let took = seconds(self.took());
        write!(f, "web-{instance} from node-{from} to node-{to}; served again after {took} s")
    }
}

impl PendingMove {
    pub(super) async fn begin(lab: &Lab, instance: u8) -> Result<PendingMove, HarnessError> {
        let served = lab.served(instance, |_| true).await?;
        let (from, epoch) = lab.placed(instance).await?;
        Ok(PendingMove { instance, from, epoch, writer: served.epoch, count: served.count, began: now() })
    }

    /// Waits until it serves again and has gone on for a while; then looks at its volume. Returns its first answer.
    pub(super) async fn counts_on(&self, lab: &Lab) -> Result<InstanceResponse, HarnessError> {
        let first = lab.served(self.instance, |served| served.epoch > self.writer).await?;
        let enough = first.count + COUNTS_AFTER_MIN;
        lab.served(self.instance, |served| served.count >= enough).await?;
        lab.members.calm().await?;
        let mut wrong = ledger::faults(&lab.ledger(self.instance)?);
        if first.count < self.count {
            wrong.push(format!("it had counted to {}, and serves {}", self.count, first.count));
        }
        match wrong.as_slice() {
            [] => Ok(first),
            wrong => Err(HarnessError::Unexpected(wrong.join("; "))),
        }
    }

    /// The same, and it must be elsewhere.
    pub(super) async fn end(self, lab: &Lab) -> Result<CompletedMove, HarnessError> {
        let first = self.counts_on(lab).await?;
        let (to, epoch) = lab.placed(self.instance).await?;
        let PendingMove { instance, from, began, .. } = self;
        match to != from && epoch > self.epoch {
            true => Ok(CompletedMove { instance, from, to, began, first }),
            false => Err(HarnessError::Unexpected(format!(
                "it is on node-{to} in {epoch}, and was on node-{from} in {}",
                self.epoch
            ))),
        }
    }
}
