//! **A stopped instance stays stopped.** Until somebody starts it, it is recorded as stopped wherever it is moved, it does not fail
//! over, and its node gets power only by an order.

use super::{CheckContext, Checker, DeviceCommand, Fact};
use policies::{Cause, Command, InstanceId, Pause, Step};
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub struct DesiredChecker {
    stopped: BTreeSet<InstanceId>,
}

impl Checker for DesiredChecker {
    fn name(&self) -> &'static str {
        "desired"
    }

    fn see(&mut self, context: &CheckContext, fact: &Fact) -> Result<(), String> {
        if let Fact::Sent { command: command @ DeviceCommand::PowerOn { node }, .. } = fact
            && let Some(instance) = context.state.any_resident(node).map(|it| &it.instance)
            && self.stopped.contains(&instance.name)
            && !(instance.is_held() || context.is_ordered(command) || context.is_of_aborted(command))
        {
            return Err(format!("`{command}` was sent although {} is stopped", instance.name));
        }
        let Some((_, proposal)) = context.entry(fact) else { return Ok(()) };
        self.follow(context, proposal.command.unforced())?;
        self.stopped.retain(|name| context.state.instances.contains_key(name));
        let mut records = self.stopped.iter().filter_map(|name| context.state.instances.get(name));
        match records.find(|it| !context.state.is_stopped(it)) {
            Some(record) => {
                Err(format!("{} is no longer stopped, and nobody has started it", record.instance.name))
            }
            None => Ok(()),
        }
    }
}

impl DesiredChecker {
    fn follow(&mut self, context: &CheckContext, command: &Command) -> Result<(), String> {
        let state = &context.state;
        match command {
            Command::Stop { instance, .. } => drop(self.stopped.insert(instance.clone())),
            Command::Start { instance, .. } | Command::Adopt { instance, .. }
                if self.stopped.remove(instance) =>
            {
                context.sometimes("a stopped instance is started");
            }
            Command::Pause { node, pause, .. } => {
                let instance = state.any_resident(node).map(|it| it.instance.name.clone());
                match pause {
                    Pause::ShutDown => self.stopped.extend(instance),
                    Pause::Starting => self.stopped.retain(|it| Some(it) != instance.as_ref()),
                }
            }
            // An abort stops the instance only if it quarantines its node.
            Command::Abort { .. } => {
                let stopped = state.instances.values().filter(|it| state.is_stopped(it));
                self.stopped.extend(stopped.map(|it| it.instance.name.clone()));
            }
            Command::Lead { step: Step::Begin(decision), .. } => {
                match decision.instance.as_ref().filter(|it| self.stopped.contains(*it)) {
                    Some(name) if decision.cause != Cause::Ordered => {
                        return Err(format!("{name} fails over although it is stopped"));
                    }
                    Some(_) => context.sometimes("a stopped instance is moved"),
                    None => {}
                }
            }
            _ => {}
        }
        Ok(())
    }
}
