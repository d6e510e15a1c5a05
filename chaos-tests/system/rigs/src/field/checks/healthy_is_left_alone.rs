//! Only nodes with an injected fault are fenced.

use super::Check;
use crate::field::facts::ScenarioFacts;

pub(super) const CHECK: Check = Check { statement: "no healthy node is fenced", broken };

fn broken(facts: &ScenarioFacts) -> Vec<String> {
    let plans = facts.plans().iter().filter(|plan| !facts.struck.contains(&plan.decision.from));
    plans
        .map(|plan| format!("failover {} of {}: {}", plan.id, plan.decision.from, plan.decision.evidence))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::tests::said;
    use super::*;

    #[test]
    fn a_false_fence_is_said_with_its_evidence() {
        let said = said(&CHECK, |facts| facts.struck.clear());
        assert_eq!(said, "failover f6 of node-1: reported down by 2 members, 2 required; BMC: power on");
    }
}
