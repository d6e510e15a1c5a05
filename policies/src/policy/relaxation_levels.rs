//! The levels by which a policy's spare preferences are relaxed when no spare meets them all.

use crate::policy::Spares;
use crate::policy::relaxation::Relaxation;

/// The preferences that remain after those in `gives_up` are dropped.
pub(crate) struct RelaxationLevel {
    pub(crate) gives_up: Vec<Relaxation>,
    pub(crate) spares: Spares,
}

impl Spares {
    /// The relaxation levels, strictest first. Relaxing a preference that is not set adds no level.
    pub(crate) fn relaxation_levels(&self) -> Vec<RelaxationLevel> {
        let mut spares = Spares { give_up: vec![], ..self.clone() };
        let mut levels = vec![RelaxationLevel { gives_up: vec![], spares: spares.clone() }];
        let mut gives_up = vec![];
        for relaxation in &self.give_up {
            let before = spares.clone();
            match relaxation {
                Relaxation::Strikes => spares.strikes_max = None,
                Relaxation::Labels => spares.labels.clear(),
                Relaxation::DiffersIn => spares.differs_in.clear(),
            }
            if spares != before {
                gives_up.push(*relaxation);
                levels.push(RelaxationLevel { gives_up: gives_up.clone(), spares: spares.clone() });
            }
        }
        levels
    }
}

#[cfg(test)]
mod tests {
    use crate::policy::Policy;
    use crate::policy::relaxation::format_relaxations;

    #[test]
    fn wishes_are_given_up_in_order_and_only_those_that_there_are() {
        let policy = Policy::presets().remove(1).1;
        let policy = policy.with([("spares.differs_in", "rack"), ("spares.labels", "pool=gold")]).unwrap();
        let policy = policy.with([("spares.give_up", "strikes,differs_in,labels")]).unwrap();
        let levels = policy.spares.relaxation_levels();
        let names: Vec<String> = levels.iter().map(|level| format_relaxations(&level.gives_up)).collect();
        assert_eq!(names, ["", "differs_in", "differs_in, labels"]);
        let left: Vec<_> =
            levels.iter().map(|r| (r.spares.differs_in.len(), r.spares.labels.len())).collect();
        assert_eq!(left, [(1, 1), (0, 1), (0, 0)]);
    }
}
