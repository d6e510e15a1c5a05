//! Differences between a cloud and the inventory: `hactl openstack import` and `hactl openstack drift`.

use super::{Screen, Tone, counted, or_dash};
use ha_api::types::{DifferenceKind, DifferenceLine, ProviderInventory, RemarkLine};

/// `hactl openstack import`: all differences, what was left out and what to do next.
pub(crate) fn import(inventory: &ProviderInventory, screen: &Screen) -> String {
    let ProviderInventory { provider, nodes, differences, .. } = inventory;
    let none = format!("{provider} has {nodes} nodes; there is nothing to import.");
    let mut text = screen.table(&HEADERS, rows(differences.iter(), screen), &none);
    text.push_str(&remarks("Left out", &inventory.left_out));
    text.push_str(&remarks("Notes", &inventory.notes));
    text.push_str(&next_steps(inventory));
    screen.fit(&text)
}

/// `hactl openstack drift`: inventory objects that differ from the cloud or no longer exist there.
pub(crate) fn drift(inventory: &ProviderInventory, screen: &Screen) -> String {
    let ProviderInventory { provider, nodes, differences, .. } = inventory;
    let drifted = differences.iter().filter(|line| line.how != DifferenceKind::New);
    let none = format!("{provider} has {nodes} nodes; the inventory matches.");
    let mut text = screen.table(&HEADERS, rows(drifted, screen), &none);
    text.push_str(&remarks("Notes", &inventory.notes));
    if inventory.drifted() > 0 {
        text.push_str(&format!("\n{}", drift_hint(inventory)));
    }
    screen.fit(&text)
}

const HEADERS: [&str; 5] = ["OBJECT", "DIFFERENCE", "KEY", "INVENTORY", "CLOUD"];

fn rows<'a>(lines: impl Iterator<Item = &'a DifferenceLine>, screen: &Screen) -> Vec<Vec<String>> {
    let row = |line: &DifferenceLine| {
        let how = match line.how {
            DifferenceKind::New => screen.tint(Tone::Good, "new"),
            DifferenceKind::Changed => screen.tint(Tone::Warning, "changed"),
            DifferenceKind::Gone => screen.tint(Tone::Bad, "gone"),
        };
        let cells = |key: &str, ours: &str, theirs: &str| {
            let rest = [key, ours, theirs].map(|text| or_dash(Some(text.to_owned())));
            [line.object.clone(), how.clone()].into_iter().chain(rest).collect::<Vec<_>>()
        };
        match line.fields.as_slice() {
            [] => vec![cells("", "", "")],
            fields => fields.iter().map(|it| cells(&it.key, &it.ours, &it.theirs)).collect(),
        }
    };
    lines.flat_map(row).collect()
}

fn remarks(title: &str, remarks: &[RemarkLine]) -> String {
    let lines = remarks.iter().map(|it| format!("  {}: {}\n", it.about, it.text));
    if remarks.is_empty() { String::new() } else { format!("\n{title}:\n{}", lines.collect::<String>()) }
}

fn next_steps(inventory: &ProviderInventory) -> String {
    let (nodes, instances) = (inventory.additions.nodes.len(), inventory.additions.instances.len());
    let provider = &inventory.provider;
    let mut text = String::new();
    match (&inventory.refused, nodes + instances) {
        (Some(reason), _) => text.push_str(&format!("\nThe new objects cannot be imported: {reason}\n")),
        (None, 0) => {}
        (None, _) => text.push_str(&format!(
            "\nNext: `hactl openstack import {provider} --apply` (with the same --spares) adds {} and {}.\n\
             `--document` prints them for review and `hactl apply -f`.\n",
            counted(nodes, "node"),
            counted(instances, "instance")
        )),
    }
    if inventory.drifted() > 0 {
        text.push_str(&format!("\n{}", drift_hint(inventory)));
    }
    text
}

fn drift_hint(inventory: &ProviderInventory) -> String {
    let provider = &inventory.provider;
    format!(
        "To accept a change from the cloud: `hactl openstack import {provider} --apply --change OBJECT`.\n\
         Remove objects that are gone with `hactl instance delete` or `hactl node delete`. Only a failover changes `node`.\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::tests::{golden, screen};
    use ha_api::types::FieldLine;
    use policies::Documents;

    fn line(object: &str, how: DifferenceKind, fields: &[(&str, &str, &str)]) -> DifferenceLine {
        let field = |(key, ours, theirs): &(&str, &str, &str)| {
            let [key, ours, theirs] = [key, ours, theirs].map(|text| (*text).to_owned());
            FieldLine { key, ours, theirs }
        };
        DifferenceLine { object: object.to_owned(), how, fields: fields.iter().map(field).collect() }
    }

    fn sample_inventory() -> ProviderInventory {
        let additions = "[[node]]\nname = \"bm-4\"\n[[node]]\nname = \"bm-5\"\n[[instance]]\nname = \"db\"\nnode = \"bm-4\"\n";
        let remark = |about: &str, text: &str| RemarkLine { about: about.to_owned(), text: text.to_owned() };
        ProviderInventory {
            provider: "cloud".parse().unwrap(),
            nodes: 12,
            differences: vec![
                line("node/bm-4", DifferenceKind::New, &[]),
                line("instance/db", DifferenceKind::New, &[]),
                line("node/bm-5", DifferenceKind::New, &[]),
                line(
                    "node/bm-1",
                    DifferenceKind::Changed,
                    &[
                        ("capabilities.memory", "memory 256GiB", "memory 128GiB"),
                        ("initiator", "", "iqn.2026-01.test:bm-1"),
                    ],
                ),
                line("instance/web", DifferenceKind::Changed, &[("node", "bm-1", "bm-3")]),
                line("node/bm-9", DifferenceKind::Gone, &[]),
            ],
            left_out: vec![remark(
                "node/bm-6, node/bm-7",
                "it is available, and no spare by the rule `none`",
            )],
            notes: vec![remark(
                "instance/db",
                "VIF 00000004-0000-4000-8000-000000000001 is the parent of a trunk: VLAN 20 move along",
            )],
            additions: toml::from_str(additions).unwrap(),
            changes: Documents::default(),
            refused: None,
        }
    }

    #[test]
    fn differences_are_told_with_both_sides_and_what_to_do() {
        golden("openstack_import", &import(&sample_inventory(), &screen()));
        golden("openstack_drift", &drift(&sample_inventory(), &screen()));
        let reason = "initiator iqn.x is claimed by both node/bm-4 and node/bm-5";
        let refused = ProviderInventory { refused: Some(reason.to_owned()), ..sample_inventory() };
        assert!(import(&refused, &screen()).contains("cannot be imported: initiator iqn.x"));
        let (differences, additions) = (vec![], Documents::default());
        let same = ProviderInventory {
            differences,
            additions,
            left_out: vec![],
            notes: vec![],
            ..sample_inventory()
        };
        assert_eq!(import(&same, &screen()), "cloud has 12 nodes; there is nothing to import.\n");
        assert_eq!(drift(&same, &screen()), "cloud has 12 nodes; the inventory matches.\n");
    }
}
