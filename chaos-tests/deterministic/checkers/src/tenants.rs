//! **No other tenant notices a node that lies with its own key.** The cluster stays verified, the node's reports cause no event of
//! another tenant's instance, and no such instance waits for the node. (`docs/users.md`.)

use super::{CheckContext, Checker, Fact};
use policies::{Command, Duty, HolderStatus, InstanceRecord, NodeId, Step};

#[derive(Debug, Default)]
pub(super) struct TenantsChecker {
    /// The node that lies, and the instances of other tenants than its own.
    liar: Option<(NodeId, Vec<InstanceRecord>)>,
}

impl Checker for TenantsChecker {
    fn name(&self) -> &'static str {
        "tenants"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        let state = &context.state;
        if let Fact::Lies { node } = fact {
            let tenant = state.any_resident(node).and_then(|it| it.instance.tenant.as_ref());
            let others = state.instances.values().filter(|it| it.instance.tenant.as_ref() != tenant);
            self.liar = Some((node.clone(), others.cloned().collect()));
        }
        let (Some((liar, victims)), Some((_, entry))) = (&self.liar, context.entry(fact)) else {
            return Ok(());
        };

        if state.unverified().is_some() {
            return Err(format!("the cluster is unverified while {liar} lies"));
        }
        let is_liars_report =
            matches!(&entry.command, Command::Lead { step, .. } if is_report_of(step, liar));

        for victim in victims.iter().filter_map(|it| state.instances.get(&it.instance.name)) {
            let name = &victim.instance.name;
            if is_liars_report
                && let Some(event) = context.events.iter().find(|it| it.is_about_instance(name))
            {
                return Err(format!("a report of {liar} has become an event of {name}: {}", event.text));
            }

            let start = state.holder_order(&victim.node, &HolderStatus::default());
            if let Duty::Wait { why, .. } = start.duty(name)
                && why.contains(liar.as_str())
            {
                return Err(format!("{name} waits for {liar}: {why}"));
            }

            if state.plan_of_instance(name).is_some() {
                context.sometimes("an instance leaves its node while another tenant's node lies");
            }
        }
        Ok(())
    }
}

/// True if the step is nothing but reports of the node.
fn is_report_of(step: &Step, liar: &NodeId) -> bool {
    match step {
        Step::Holder { node, .. } => node == liar,
        Step::Batch(steps) => steps.iter().all(|it| is_report_of(it, liar)),
        _ => false,
    }
}
