//! Warnings about surprising results of an import. Each is one line that lists the affected nodes.

use super::columns::names_bmc;
use crate::session::inventory::listed;
use crate::session::inventory::probe::{self, BmcHosts};
use ha_api::types::AmendRequest;
use policies::util::text::printable;
use policies::{Documents, NodeId, Probe};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct ImportWarnings(BTreeMap<String, BTreeSet<NodeId>>);

impl ImportWarnings {
    pub(super) fn add(&mut self, node: &NodeId, text: String) {
        self.0.entry(text).or_default().insert(node.clone());
    }

    /// Reverts imported probes that something other than the server answers, and warns of those that are in doubt.
    pub(super) fn drop_foreign_probes(&mut self, documents: &mut Documents, known: &Documents) {
        const NEXT: &str = "set the server's own with `hactl node set NODE probe.tcp=HOST:22`";
        let bmcs = BmcHosts::of(documents.nodes.iter().chain(&known.nodes));
        let stored = BTreeMap::from_iter(known.nodes.iter().map(|node| (&node.name, &node.probe)));
        for node in &mut documents.nodes {
            let old = stored.get(&node.name).map(|probe| (*probe).clone()).unwrap_or_default();

            let probe =
                reverted(&node.probe, &old, |address| bmcs.is_reached(node, address) || names_bmc(address));
            if probe != node.probe {
                let text = format!(
                    "the address in the file is a BMC's and is not used as the probe, for {}; {NEXT}",
                    probe::REASON
                );
                self.add(&node.name, text);
                node.probe = probe;
            }

            let probe = reverted(&node.probe, &old, probe::is_localhost);
            if probe != node.probe {
                let text = format!(
                    "the address in the file is not used as the probe, because each member would probe itself; {NEXT}"
                );
                self.add(&node.name, text);
                node.probe = probe;
            }

            // Emulated servers have the other loopback addresses.
            if reverted(&node.probe, &old, probe::is_loopback) != node.probe {
                self.add(
                    &node.name,
                    format!("the probe is a loopback address, so each member probes itself; {NEXT}"),
                );
            }
        }
    }

    /// Formats all warnings, including those derived from the documents.
    pub(super) fn text(mut self, AmendRequest { before, documents }: &AmendRequest) -> String {
        let mut by_probe = BTreeMap::<_, Vec<_>>::new();
        for node in &documents.nodes {
            by_probe.entry(node.probe.tcp.as_ref()).or_default().push(&node.name);
        }
        for node in by_probe
            .into_iter()
            .filter(|(probe, nodes)| probe.is_some() && nodes.len() > 1)
            .flat_map(|it| it.1)
        {
            self.add(
                node,
                "several nodes have the same probe, so it cannot tell which is up; give each its own"
                    .to_owned(),
            );
        }
        let old: BTreeSet<_> = before.nodes.iter().map(|node| &node.name).collect();
        let active: BTreeSet<_> = documents.instances.iter().map(|instance| &instance.node).collect();
        let new = || documents.nodes.iter().filter(|node| !old.contains(&node.name));
        let spares = listed(new().map(|node| &node.name).filter(|name| !active.contains(name))).map(|nodes| {
            format!("warning: these nodes have no instance and become spares, which a failover may take: {nodes}. For servers that are in use, add a column `instance` or run `hactl instance add`.\n")
        });
        let unwatched = new().filter(|node| node.probe.is_empty() && node.agent_key.is_none());
        let unwatched = listed(unwatched.map(|node| &node.name)).map(|nodes| {
            format!("warning: nothing monitors {nodes}. Set probe.tcp with `hactl node set`, or add an agent with `hactl node join-code`.\n")
        });
        let own = self
            .0
            .iter()
            .filter_map(|(text, nodes)| Some(format!("warning: {}: {}\n", listed(nodes)?, printable(text))));
        own.chain([probe::warning(&documents.nodes)]).chain(spares).chain(unwatched).collect()
    }
}

/// The probe with its old addresses in place of those that are wrong.
fn reverted(new: &Probe, old: &Probe, is_wrong: impl Fn(&str) -> bool) -> Probe {
    let mut probe = new.clone();
    for (new, old) in [(&mut probe.tcp, &old.tcp), (&mut probe.icmp, &old.icmp)] {
        if new.as_deref().is_some_and(&is_wrong) {
            new.clone_from(old);
        }
    }
    if probe.http.as_ref().is_some_and(|url| is_wrong(url.authority())) {
        probe.http.clone_from(&old.http);
    }
    probe
}
