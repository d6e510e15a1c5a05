//! **A leader does not keep repeating a refused proposal.** The log does not refuse the same proposal of one leadership again and
//! again: such a leader does nothing else, fills the log, and gives no reason. (Liveness seeds 94 and 416.)
//!
//! Only what was proposed after a refusal can ignore it. Proposals that piled up in a log without a quorum are refused
//! together, and count once. (Liveness seed 9202671.)

use super::{CheckContext, Checker, Fact};
use policies::{Command, LeaderEpoch};
use std::collections::BTreeMap;

/// So often it may be refused: a proposal is made again when its answer was lost or late.
const REFUSALS_MAX: u32 = 30;

#[derive(Debug, Default)]
pub(super) struct InsistsChecker {
    leader: LeaderEpoch,
    /// For each reason how often it counted, and when last, in µs.
    refused: BTreeMap<String, (u32, u64)>,
}

impl Checker for InsistsChecker {
    fn name(&self) -> &'static str {
        "insists"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        let (Fact::Applied { proposal, .. }, Some(Err(why))) = (fact, &context.applied) else {
            return Ok(());
        };
        let Command::Lead { leader, .. } = &proposal.command else { return Ok(()) };
        if *leader != self.leader {
            (self.leader, self.refused) = (*leader, BTreeMap::new());
        }
        let why = why.to_string();
        let (times, last) = self.refused.entry(why.clone()).or_default();
        if context.now.saturating_sub(context.on_its_way) <= *last {
            return Ok(());
        }
        (*times, *last) = (*times + 1, context.now);
        match *times > REFUSALS_MAX {
            true => Err(format!("{leader} was refused {times} times, and proposes it again: {why}")),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CheckerSet;
    use policies::{Actor, LogIndex, MemberId, Proposal, Step, Wall};

    /// Whether it objects to 40 refusals from 100 s on; `times` gives each its delay and its time on the way, in ms.
    fn objects(times: impl Fn(u64) -> (u64, u64)) -> bool {
        let mut checkers = CheckerSet::new(vec![Box::<InsistsChecker>::default()]);
        for number in 1..=40 {
            let command =
                Command::Lead { leader: LeaderEpoch(155), step: Step::Expire { node: None, instance: None } };
            let proposal = Proposal { at: Wall(number), by: Actor::Member(MemberId(1)), command }.into();
            let (delay, on_its_way) = times(number);
            checkers.scene.on_its_way = on_its_way * 1000;
            let fact = Fact::Applied { member: MemberId(1), index: LogIndex(number), proposal };
            checkers.hear((100_000 + delay) * 1000, &fact);
        }
        !checkers.violations.is_empty()
    }

    #[test]
    fn only_what_is_proposed_after_a_refusal_insists() {
        assert!(objects(|number| (number * 110, 10)), "each follows the refusal of the one before");
        assert!(!objects(|_| (0, 0)), "all are refused in one instant");
        assert!(!objects(|number| (number * 110, 9_000)), "all were waiting for a slow disk");
    }
}
