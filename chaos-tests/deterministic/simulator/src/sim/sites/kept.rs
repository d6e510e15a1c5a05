//! The draws of the seeds that have found a bug. Such a seed keeps its site and its faults when the kinds or their weights change.

use super::draw::Draw;
use std::sync::LazyLock;

/// A line for each seed, as `cargo simulator draw` prints it.
const LINES: &str = include_str!("../../../../seeds/sites.jsonl");

#[expect(clippy::expect_used, reason = "the file is part of the program, and a test reads it")]
static DRAWS: LazyLock<Vec<Draw>> = LazyLock::new(|| {
    LINES.lines().map(|line| serde_json::from_str(line).expect("a line of seeds/sites.jsonl")).collect()
});

pub(super) fn draw_of(seed: u64) -> Option<Draw> {
    DRAWS.iter().find(|it| it.seed == seed).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::planted::{self, Bug};
    use crate::sim::script::Mode;
    use std::collections::BTreeSet;

    #[test]
    fn the_draws_are_those_of_the_failed_seeds_and_of_the_planted_bugs() {
        let failed = include_str!("../../../../seeds/failed.txt").lines();
        let failed = failed.filter_map(|line| line.strip_prefix("sites ")?.split_whitespace().next());
        let failed = failed.map(|seed| seed.parse::<u64>().unwrap());

        let bugs = planted::bugs(crate::workspace(), &[]).unwrap();
        let of_sites = |bug: &&Bug| bug.simulator_mode() == Some(Mode::Sites);
        let planted = bugs.iter().filter(of_sites).filter_map(|bug| bug.seed);

        assert_eq!(
            BTreeSet::from_iter(DRAWS.iter().map(|it| it.seed)),
            BTreeSet::from_iter(failed.chain(planted)),
            "seeds/sites.jsonl must have the output of `cargo simulator draw SEED` for each seed on the right, and no other"
        );
    }
}
