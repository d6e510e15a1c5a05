//! The section "Members inside instances" of `docs/members.md`: its commands and its inventory.
//!
//! Why it exists: the lab with members inside is set up by what the guide shows, so the guide cannot be wrong unnoticed.
//! What it never does: run a command.

use demo::harness::error::{HarnessError, system};
use demo::rack::description::MachineDescription;
use std::path::Path;

const TITLE: &str = "\n## Members inside instances\n";
/// All commands are typed in the first instance.
const PROMPT: &str = "web-1# ";

pub(crate) struct Guide {
    /// The commands that start the members.
    pub(crate) start: Vec<String>,
    /// The commands that apply `inventory.toml` and arm the cluster.
    pub(crate) arm: Vec<String>,
    /// The providers, the first node and the first instance.
    inventory: String,
}

impl Guide {
    pub(crate) fn read() -> Result<Guide, HarnessError> {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/members.md");
        let page = std::fs::read_to_string(&file).map_err(system(format!("read {}", file.display())))?;
        Guide::parse(&page).ok_or_else(|| {
            HarnessError::Unexpected(format!(
                "{}: {TITLE:?} must have four blocks (start, inventory, apply, arm), with the prompt {PROMPT:?}",
                file.display()
            ))
        })
    }

    fn parse(page: &str) -> Option<Guide> {
        let section = page.split_once(TITLE)?.1.split("\n## ").next()?;
        let blocks: Vec<&str> = section.split("```").skip(1).step_by(2).collect();
        let [start, inventory, apply, arm] = blocks.as_slice() else { return None };
        let commands = |block: &str| -> Option<Vec<String>> {
            let lines = block.strip_prefix("console\n")?.lines();
            lines.map(|line| line.strip_prefix(PROMPT).map(str::to_owned)).collect()
        };
        let inventory = inventory.strip_prefix("toml\n")?.to_owned();
        Some(Guide { start: commands(start)?, arm: [commands(apply)?, commands(arm)?].concat(), inventory })
    }

    /// Filled in, with the node and the instance repeated for the others. The agents' keys are added: a machine of the lab has no
    /// disk on which `ha-agent join` could leave one.
    pub(crate) fn inventory(
        &self,
        machines: &[MachineDescription],
        instances: u8,
        ca: &str,
        token: &str,
    ) -> String {
        let mut text = String::new();
        for table in self.inventory.split_inclusive("\n\n") {
            if table.starts_with("[[node]]") {
                for (number, machine) in (1..).zip(machines) {
                    text += &numbered(table, number)
                        .replace("<GUID>", &machine.guid)
                        .replace("<user>", &machine.user)
                        .replace("<password>", &machine.password.0);
                    text += &format!("agent_key = \"{}\"\n", machine.agent_key.0);
                }
            } else if table.starts_with("[[instance]]") {
                text.extend((1..=instances).map(|number| numbered(table, number)));
            } else {
                text += &table.replace("<certificate>", ca).replace("<token>", token);
            }
        }
        text
    }
}

/// The table of the first node or instance, for another: names, addresses and `member` end in its number.
fn numbered(table: &str, number: u8) -> String {
    let renumber = |text: String, end: &str| text.replace(&format!("1{end}"), &format!("{number}{end}"));
    ["\"", ":623", "\n"].into_iter().fold(table.to_owned(), renumber)
}

#[cfg(test)]
mod tests {
    use super::*;
    use demo::rack::{Description, RackSpec};
    use policies::Documents;

    #[test]
    fn the_guide_has_an_inventory_that_the_supervisor_takes() {
        let spec = RackSpec { machines: 4, spares: 4, ..RackSpec::new("quick".parse().unwrap(), vec![]) };
        let rack = Description::draw(&spec).unwrap();
        let text = Guide::read().unwrap().inventory(&rack.machines, 3, "certificate\n", "token");
        let documents: Documents = toml::from_str(&text).unwrap_or_else(|error| panic!("{error}\n{text}"));
        assert_eq!((documents.providers.len(), documents.nodes.len(), documents.instances.len()), (2, 4, 3));
        assert!(text.contains("name = \"web-3\"\nnode = \"node-3\"\nmember = 3\n"), "{text}");
    }
}
