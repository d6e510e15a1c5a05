//! Every excuse with every deadline. `tests/all/deadlines.rs` plays the outages of the members on whole engines.

use super::excuses::TABLE;
use super::stopwatch::Effect;
use super::*;
use crate::rules::lease_clock::LeaseTime;
use proptest::collection::{btree_set, vec};
use proptest::prelude::*;
use std::collections::BTreeSet;
use strum::IntoEnumIterator;

/// A time in which the same rows of the table hold.
#[derive(Clone, Debug)]
struct Period {
    rows: BTreeSet<usize>,
    length: u64,
}

impl Period {
    fn effects(&self, task: Task) -> Vec<Effect> {
        let rows = self.rows.iter().map(|row| &TABLE[*row]);
        rows.filter(|row| row.tasks.contains(&task)).map(|row| row.effect).collect()
    }
}

fn periods() -> impl Strategy<Value = Vec<Period>> {
    let period = (btree_set(0..TABLE.len(), 0..3), 1..60_000_u64);
    vec(period.prop_map(|(rows, length)| Period { rows, length }), 0..6)
}

/// What the task's stopwatch shows at the end of the periods.
fn play(task: Task, periods: &[Period]) -> Elapsed {
    let deadline = Deadline { node: "n1".parse().unwrap(), task, given_by: LogIndex(1) };
    let (mut stopwatches, mut now, mut excuse) = (Stopwatches::default(), LeaseTime::default(), None);
    stopwatches.advance(vec![(deadline.clone(), None)], now);

    for period in periods {
        let row = Row::first(task, |row| period.rows.iter().any(|it| TABLE[*it].excuse == row.excuse));
        now = now + Millis(period.length);
        stopwatches.advance(vec![(deadline.clone(), row.map(|it| it.effect))], now);
        excuse = row.map(|it| it.excuse);
    }
    Elapsed { counted: stopwatches.counted(&deadline).unwrap(), excuse }
}

proptest! {
    #[test]
    fn only_time_without_an_excuse_since_the_last_restart_counts(before in periods(), after in periods()) {
        for (task, row) in Task::iter().flat_map(|task| (0..TABLE.len()).map(move |row| (task, row))) {
            let crossed = Period { rows: [row].into(), length: 1_000 };
            let periods = [before.clone(), vec![crossed], after.clone()].concat();

            let since_restart = periods.iter().rev().take_while(|it| !it.effects(task).contains(&Effect::Restarts));
            let unexcused = since_restart.filter(|it| it.effects(task).is_empty()).map(|it| it.length).sum();
            let is_excused = !periods.last().unwrap().effects(task).is_empty();

            let elapsed = play(task, &periods);
            prop_assert_eq!(elapsed.counted, Millis(unexcused), "{:?}, {:?}", task, TABLE[row].excuse);
            prop_assert_eq!(elapsed.has_reached(Millis(unexcused)), !is_excused);
        }
    }
}

#[test]
fn an_outage_of_the_members_excuses_every_task_that_has_a_stopwatch() {
    for task in Task::iter().filter(|task| *task != Task::Resume) {
        for excuse in [Excuse::NoLease, Excuse::MembersAbstain, Excuse::ExpectedBack] {
            assert!(Row::first(task, |row| row.excuse == excuse).is_some(), "{task:?}, {excuse:?}");
        }
    }
}
