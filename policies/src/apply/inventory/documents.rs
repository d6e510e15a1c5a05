//! `hactl apply`: applies documents to the state, all or nothing. Checks whatever can be checked without contacting devices.

use crate::apply::events::{Events, about_instance, about_node};
use crate::apply::not_found;
use crate::event::{Event, EventKind, EventSubject};
use crate::model::{Actor, Documents, Rejected, SharedDocuments, Verdict};
use crate::rules::placement::port_mismatch;
use crate::state::node::document::check_node;
use crate::state::*;
use crate::util::flatten::{differing, flatten};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use vocabulary::*;
/// Maximum number of changed keys in an event's text, and in its values. A provider can have thousands.
const KEYS_IN_TEXT_MAX: usize = 10;
const KEYS_IN_VALUES_MAX: usize = 200;

impl ClusterState {
    /// Applies the documents. On an error the caller must drop this partly changed copy of the state.
    pub(in crate::apply) fn apply_inventory(
        &mut self,
        index: LogIndex,
        at: Wall,
        by: &Actor,
        documents: &SharedDocuments,
    ) -> Result<Vec<Event>, Rejected> {
        self.check_sizes(documents)?;
        self.drop_ended_claims(&documents.providers);
        documents.instances.iter().try_for_each(|it| self.check_urls_keep_addresses(it))?;
        let known_conflicts = self.conflicts();
        if self.changes_watch_lists(documents) {
            self.revise_watch_lists(index);
        }

        let (mut events, has_keys) = (Events::new(index, at), self.level.has(LevelRule::ChangedKeys));
        let mut push_event = |object: EventSubject, keys: Option<Vec<String>>| {
            push_object_event(&mut events, by, object, keys.map(|keys| if has_keys { keys } else { vec![] }));
        };
        for document in &documents.policies {
            let keys =
                self.policies.get(&document.name).map(|old| changed_keys(&old.policy, &document.policy));
            let order = Order::new(by, "applied with other documents", at);
            self.revise(&document.name, &document.policy, index, order)?;
            push_event(EventSubject::Policy(document.name.clone()), keys);
        }
        for provider in &documents.providers {
            let what = || format!("provider/{}", provider.name);
            provider.kind.check().map_err(|why| Rejected::BadValue { what: what(), why })?;
            self.check_volumes_stay(provider, &documents.instances)?;
            self.check_resources_stay(provider)?;
            let old = self.providers.insert(provider.name.clone(), provider.clone());
            push_event(
                EventSubject::Provider(provider.name.clone()),
                old.map(|old| changed_keys(&old, provider)),
            );
        }
        let changed_bmcs = self.with_changed_bmcs(&documents.nodes);
        let checked_later = self.checked_against_new_nodes(documents);
        for node in &documents.nodes {
            let keys = self.nodes.get(&node.name).map(|old| changed_keys(&old.node, node));
            self.apply_node(node, &checked_later)?;
            push_event(about_node(&node.name), keys);
        }
        for instance in &documents.instances {
            // A document changes neither `node` nor `disk` of an existing instance.
            let merged = |old: &Instance| Instance {
                node: old.node.clone(),
                disk: old.disk.clone(),
                ..Instance::clone(instance)
            };
            let keys = self
                .instances
                .get(&instance.name)
                .map(|old| changed_keys(&*old.instance, &merged(&old.instance)));
            self.apply_instance(instance, index)?;
            self.require_inspection(&instance.name, index);
            self.note_key_known(&instance.name);
            push_event(about_instance(&instance.name), keys);
        }
        // Record who knows the nodes' keys only after the instances are applied, because the same documents may give an instance to another
        // project.
        for node in &documents.nodes {
            if let Some(NodeState::Active { instance }) =
                self.nodes.get(&node.name).map(|it| it.state.clone())
            {
                self.note_key_known(&instance);
            }
        }
        documents.instances.iter().try_for_each(|it| self.check_placement_keys(it))?;
        self.check_claims()?;
        self.check_members()?;
        self.check_services()?;
        self.sync_replications(index);
        self.check_no_new_conflict(&known_conflicts)?;
        self.check_storage_addresses()?;
        self.check_leftovers(&documents.instances)?;
        if self.level.has(LevelRule::UniqueBmcs) {
            self.check_bmcs(&changed_bmcs)?;
        }
        self.select_policies()?;
        self.check_disks()?;
        let counts = [self.nodes.len(), self.instances.len(), self.providers.len(), self.policies.len()];
        match counts.into_iter().max() {
            Some(most) if most > OBJECTS_MAX => Err(Rejected::TooMany {
                what: "objects of one kind".to_owned(),
                now: most as u64,
                max: OBJECTS_MAX as u64,
            }),
            Some(_) | None => Ok(events.list),
        }
    }

    /// The instances whose stored networks need not fit their node's new ports. Only the result counts: `apply_instance` replaces those
    /// networks, and compares the new ones with the new ports.
    fn checked_against_new_nodes<'a>(&self, documents: &'a SharedDocuments) -> BTreeSet<&'a InstanceId> {
        if !self.level.has(LevelRule::InventoryConflicts) {
            return BTreeSet::new();
        }
        documents.instances.iter().map(|it| &it.name).collect()
    }

    fn apply_node(
        &mut self,
        node: &Arc<Node>,
        checked_later: &BTreeSet<&InstanceId>,
    ) -> Result<(), Rejected> {
        check_node(node)?;
        self.check_room(node)?;
        for port in &node.ports {
            if !self.providers.contains_key(&port.provider) {
                return Err(not_found("provider", &port.provider));
            }
        }
        self.check_standby(node)?;
        self.check_addresses_stay(node)?;
        self.check_clouds(node)?;
        let (known, is_in_failover) = (self.nodes.get(&node.name), self.plan_of_node(&node.name).is_some());
        if let Some(why) =
            self.plans_of_node(&node.name).find_map(|plan| self.node_change_blocker(plan, &known?.node, node))
        {
            return Err(Rejected::InUse { what: format!("node/{}", node.name), why });
        }
        let unchanged = self.any_resident(&node.name).filter(|it| !checked_later.contains(&it.instance.name));
        let networks = unchanged.map_or(&[][..], |record| &record.instance.networks);
        let bad = |why| Err(Rejected::BadValue { what: format!("node/{}", node.name), why });
        if node.ports.len() < networks.len() {
            let networks = networks.len();
            return bad(format!(
                "it has {}, but its instance needs {networks}, one per network",
                counted(node.ports.len(), "port")
            ));
        }
        if let Some(why) = port_mismatch(networks, &node.ports, &self.providers) {
            return bad(why);
        }
        if let Some(record) = self.nodes.get_mut(&node.name) {
            if record.node.agent_key != node.agent_key {
                (record.agent_name, record.key_known_to) = (None, BTreeSet::new());
            }
            let has_only_new_room =
                *record.node == Node { instances_max: record.node.instances_max, ..Node::clone(node) };
            if !has_only_new_room && !is_in_failover {
                record.check_no_drill()?;
                // The node's addresses may have changed, so earlier observations no longer apply.
                record.verdict = Verdict::Unknown;
                record.http_failing = None;
            }
            // Treat the holder process as silent after a key change: reports signed with the old key may have come from another
            // installation.
            if let Some(holder) = record.holder.as_mut().filter(|_| record.node.agent_key != node.agent_key) {
                holder.is_silent = true;
            }
            record.wirings = record.wirings_for(node);
            record.node = Arc::clone(node);
            return Ok(());
        }
        self.nodes.insert(node.name.clone(), NodeRecord::new(Arc::clone(node)));
        Ok(())
    }

    /// Validates the node's standby image. A hot spare boots like any node, and needs an agent to report that it is waiting. A cloud deploys
    /// the standby image only for an instance with a local disk.
    fn check_standby(&self, node: &Node) -> Result<(), Rejected> {
        let Some(Boot { provider, image }) = &node.standby else { return Ok(()) };
        let provider = self.providers.get(provider).ok_or_else(|| not_found("provider", provider))?;
        let served = provider.kind.boot_service().map(|(_, images)| images.get(image));
        let name = &provider.name;
        let why = match (provider.kind.deployments(), served) {
            (None, None) => format!("standby: provider {name} must be of kind `boot` or `openstack`"),
            // Members that run the first software release refuse a standby image from a cloud.
            (Some(_), _) if !self.level.has(LevelRule::CloudStandby) => {
                format!("standby: provider {name} must be of kind `boot` until all members are upgraded")
            }
            (Some(deployments), _) if !deployments.contains_key(image) => {
                format!("standby: provider {name} has no deployment {image}")
            }
            (_, Some(None)) => format!("standby: provider {name} has no image {image}"),
            (_, Some(Some(Image::San { .. }))) => {
                format!(
                    "standby: image {image} is a network disk; a hot spare runs from memory and needs a `linux` image"
                )
            }
            (_, Some(_)) if node.boot_macs.is_empty() => {
                "standby: set boot_macs, so that the boot service can identify the node".to_owned()
            }
            (_, _) if node.agent_key.is_none() => {
                "standby: set agent_key, so that the spare can send heartbeats".to_owned()
            }
            (_, _) => return Ok(()),
        };
        Err(Rejected::BadValue { what: format!("node/{}", node.name), why })
    }

    /// Checks that the clouds that fence the node exist, and that each cloud that provides one of its ports knows the node.
    fn check_clouds(&self, node: &Node) -> Result<(), Rejected> {
        let bad = |why: String| Err(Rejected::BadValue { what: format!("node/{}", node.name), why });
        for SwitchPort { provider: name, port } in &node.ports {
            let Some(provider) = self.providers.get(name) else { continue };
            match (provider.kind.has(ProviderCapability::Nodes), node.name_at(provider)) {
                (true, None) => {
                    return bad(format!(
                        "port {port} belongs to {name}, so the node needs an `ironic` fence device with that provider"
                    ));
                }
                (true, Some(_)) if !is_uuid(port) => {
                    return bad(format!(
                        "port {port:?} of {name} is not a UUID; see `openstack baremetal port list`"
                    ));
                }
                (_, _) => {}
            }
        }
        for name in node.fencing.iter().filter_map(FenceDevice::cloud) {
            let provider = self.providers.get(name).ok_or_else(|| not_found("provider", name))?;
            if !provider.kind.has(ProviderCapability::Nodes) {
                return bad(format!("fencing: provider {name} must be of kind `openstack`"));
            }
        }
        Ok(())
    }

    fn apply_instance(&mut self, instance: &Arc<Instance>, index: LogIndex) -> Result<(), Rejected> {
        let what = format!("instance/{}", instance.name);
        let bad = |why: String| Rejected::BadValue { what: what.clone(), why };
        let tables = [&instance.needs, &instance.labels].map(BTreeMap::len);
        let lists = [instance.volumes.len(), instance.networks.len(), instance.apart_from.len()];
        let vlans = || instance.networks.iter().filter_map(Network::vlans);
        let tagged = vlans().map(|vlans| vlans.tagged.len());
        if tables.into_iter().chain(lists).chain(tagged).any(|length| length > LIST_MAX) {
            return Err(bad(format!("a list has more than {LIST_MAX} items")));
        }
        let mut texts = instance.labels.iter().flat_map(|(key, value)| [key, value]);
        if let Some(long) = texts.find(|text| text.len() > TEXT_MAX) {
            return Err(bad(format!("a value is too long ({} bytes, limit {TEXT_MAX})", long.len())));
        }
        instance.requires.check().map_err(bad)?;
        for Vlans { vlan, tagged, .. } in vlans() {
            if let Some(vlan) = tagged.iter().chain([vlan]).find(|vlan| !(1..=4094).contains(*vlan)) {
                return Err(bad(format!("vlan {vlan} is out of range (1 to 4094)")));
            }
            if tagged.contains(vlan) {
                return Err(bad(format!("vlan {vlan} is both untagged and tagged on one port")));
            }
        }
        let mut vifs = instance.networks.iter().filter_map(Network::vif);
        if let Some(vif) = vifs.find(|vif| !is_uuid(vif)) {
            return Err(bad(format!("vif {vif:?} is not a UUID; see `openstack port show NAME -c id`")));
        }
        if let Some(named) = instance.policy.as_ref().filter(|named| !self.policies.contains_key(*named)) {
            return Err(not_found("policy", named));
        }
        let providers =
            instance.volumes.iter().map(|v| &v.provider).chain(instance.boot.iter().map(|b| &b.provider));
        for provider in providers {
            if !self.providers.contains_key(provider) {
                return Err(not_found("provider", provider));
            }
        }
        let known = self.instances.get(&instance.name);
        let moving = known.zip(self.plan_of_instance(&instance.name));
        if let Some(why) =
            moving.and_then(|(old, plan)| self.instance_change_blocker(plan, &old.instance, instance))
        {
            return Err(Rejected::InUse { what, why });
        }
        let node = self.node(known.map_or(&instance.node, |record| &record.node))?;
        if node.node.ports.len() < instance.networks.len() {
            let (ports, networks) = (counted(node.node.ports.len(), "port"), instance.networks.len());
            return Err(bad(format!(
                "{} has {ports}, but the instance needs {networks}, one per network",
                node.node.name
            )));
        }
        if let Some(why) = port_mismatch(&instance.networks, &node.node.ports, &self.providers) {
            return Err(bad(format!("{}: {why}", node.node.name)));
        }
        node.check_no_drill()?;
        let is_active = matches!(node.state, NodeState::Active { .. });
        if known.is_none() {
            self.check_takes_new_instance(node)?;
        }
        if let Some(why) = node.needs_new_key(instance).filter(|_| known.is_none()) {
            return Err(bad(format!("{}: {why}", node.node.name)));
        }
        // Refuse a new instance on a node with a pending fence order: the fence would fail the instance over, although it may be running
        // elsewhere.
        if known.is_none() && node.fence_order.is_some() && self.level.has(LevelRule::NoInstanceOnFenceOrder)
        {
            let fence = crate::model::Request::Fence(instance.node.clone());
            let why = format!(
                "an order to {fence} is waiting; take another node, or run `hactl order cancel {fence}`"
            );
            return Err(Rejected::InUse { what, why });
        }
        if let Some(record) = self.instances.get_mut(&instance.name) {
            let new = with_disk(instance, record.instance.disk.clone());
            let (old, node) = (std::mem::replace(&mut record.instance, new), record.node.clone());
            if old.home != instance.home {
                record.stays_away = None;
            }
            // A failover renews the key itself, and counts on the old one until then.
            if old.volumes != instance.volumes && is_active {
                record.renew_reservation_key(index);
            }
            self.instances.index_touched();
            self.note_removed_parts(&node, &old, index);
            return Ok(());
        }
        // Boot services and agents remember epochs by instance name, so a deleted instance's epochs are never reused.
        let max = u64::MAX;
        let too_many = || Rejected::TooMany { what: "placements of all instances".to_owned(), now: max, max };
        let epoch = Epoch(self.epochs_gone.0.checked_add(1).ok_or_else(too_many)?);
        let mut record = InstanceRecord {
            instance: with_disk(instance, None),
            node: instance.node.clone(),
            epoch,
            evacuate: None,
            // A placeholder until all documents are applied and the policies are selected.
            policy: instance.policy.clone().unwrap_or_default(),
            backups: vec![],
            copy: None,
            was_moved: false,
            pause: None,
            is_new: self.level.has(LevelRule::NewInstanceWaits),
            reservations: Reservations::default(),
            needs_revision: None,
            restart: None,
            dependencies: Default::default(),
            replications: Default::default(),
            runs: Default::default(),
            differences: Default::default(),
            withheld: None,
            approval: None,
            stays_away: None,
        };
        record.renew_reservation_key(index);
        self.instances.insert(instance.name.clone(), record);

        // Otherwise each lookup would examine all instances that these documents have added.
        self.instances.index_touched();
        self.refresh_node(&instance.node);
        self.note_running(&instance.node);
        Ok(())
    }

    /// Checks that no volume, switch port, BMC address, GUID or serial number is claimed twice, so that a fence hits only its own target.
    fn check_claims(&self) -> Result<(), Rejected> {
        let mut claims: BTreeMap<String, String> = BTreeMap::new();
        let mut claim = |what: String, who: String| match claims.insert(what.clone(), who.clone()) {
            Some(first) if first != who => Err(Rejected::Conflict { what, first, second: who }),
            Some(_) | None => Ok(()),
        };
        for (name, record) in &self.nodes {
            let who = format!("node/{name}");
            if let Some(other) = record.agent_name.as_ref().filter(|it| self.nodes.contains_key(*it)) {
                let first = format!("the agent of {name}, until it joins again,");
                return Err(Rejected::Conflict {
                    what: format!("the name {other}"),
                    first,
                    second: format!("node/{other}"),
                });
            }
            for port in &record.node.ports {
                claim(format!("switch port {} of {}", port.port, port.provider), who.clone())?;
            }
            for outlet in record.node.fencing.iter().flat_map(FenceDevice::agents) {
                claim(format!("outlet {}", outlet.place()), who.clone())?;
            }
            let devices = record.node.fencing.iter().flat_map(|device| [Some(device), device.bmc()]);
            for device in devices.flatten() {
                claim(format!("BMC {}", device.place()), who.clone())?;
            }
            if let Some(guid) = &record.node.identity.guid {
                claim(format!("GUID {guid}"), who.clone())?;
            }
            if let Some(serial) = &record.node.identity.serial {
                claim(format!("serial number {}", serial.to_ascii_uppercase()), who.clone())?;
            }
            for mac in &record.node.boot_macs {
                claim(format!("boot MAC {mac}"), who.clone())?;
            }
            if let Some(initiator) = &record.node.initiator {
                claim(format!("initiator {initiator}"), who)?;
            }
        }
        for (name, record) in &self.instances {
            for volume in record.instance.all_volumes() {
                let what = format!("volume {} of {}", volume.volume, volume.provider);
                claim(what, format!("instance/{name}"))?;
            }
            for vif in record.instance.networks.iter().filter_map(Network::vif) {
                claim(format!("VIF {vif}"), format!("instance/{name}"))?;
            }
        }
        Ok(())
    }

    /// Checks whether `apply` would accept these documents, without changing anything.
    ///
    /// # Errors
    /// The first error found.
    pub fn check_documents(&self, documents: &Documents) -> Result<(), Rejected> {
        let index = LogIndex(self.applied.0.saturating_add(1));
        self.clone().apply_inventory(index, Wall(0), &Actor::Cluster, &documents.clone().into()).map(|_| ())
    }
}

/// Copies the instance only if it has another disk.
fn with_disk(instance: &Arc<Instance>, disk: Option<DiskVolume>) -> Arc<Instance> {
    if instance.disk == disk {
        return Arc::clone(instance);
    }
    Arc::new(Instance { disk, ..Instance::clone(instance) })
}

fn changed_keys<T: serde::Serialize>(old: &T, new: &T) -> Vec<String> {
    // Serialization cannot fail, because documents are read from JSON and stored as JSON.
    let [old, new] = [old, new].map(|it| flatten(&serde_json::to_value(it).unwrap_or_default()));
    differing(&old, &new).into_iter().cloned().collect()
}

/// Pushes the event for an added or changed object. `keys` lists the changed keys, and is `None` for a new object. The event omits the
/// values, which may be secrets.
fn push_object_event(events: &mut Events, by: &Actor, object: EventSubject, keys: Option<Vec<String>>) {
    let about = [object.clone()];
    let Some(mut keys) = keys else {
        let text = format!("{by} created {object}");
        return events.push(&about, EventKind::Created { by: by.clone(), object, keys: vec![] }, text);
    };

    let mut text = format!("{by} changed {object}");
    if !keys.is_empty() {
        text = format!("{text}: {}", first_of(keys.clone(), KEYS_IN_TEXT_MAX).join(", "));
    }
    keys.truncate(KEYS_IN_VALUES_MAX);
    events.push(&about, EventKind::Changed { by: by.clone(), object, keys }, text);
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::model::{Command, Proposal};

    /// Returns the state of a new cluster with these documents, or the rejection.
    pub(crate) fn described(text: &str) -> Result<ClusterState, String> {
        let documents: Documents = toml::from_str(text).map_err(|error| error.to_string())?;
        let command = Command::ApplyInventory(Box::new(documents));
        let mut state = ClusterState::default();
        let proposal = Proposal { at: Wall(1), by: "test".into(), command };
        state.apply(LogIndex(1), &proposal).map_err(|rejected| rejected.to_string())?;
        Ok(state)
    }

    #[test]
    fn a_watchdog_that_nobody_feeds_or_reads_is_no_probe() {
        let document =
            |more: &str| format!("[[node]]\nname = \"n1\"\nprobe = {{ bmc_watchdog = true }}\n{more}");
        let key = "agent_key = \"k\"\n";
        let ipmi = "fencing = [{ driver = \"ipmi\", address = \"b:623\", user = \"u\", password = \"p\" }]\n";
        described(&document(&format!("{key}{ipmi}"))).unwrap();
        for more in [key, ipmi] {
            let rejection = described(&document(more)).unwrap_err();
            assert!(rejection.contains("needs an agent to reset the timer, and an IPMI BMC"), "{rejection}");
        }
    }

    #[test]
    fn networks_of_one_port_differ_and_are_vlans() {
        let document = |network: &str| {
            format!(
                "provider = [{{ name = \"r\", kind = \"rack\", url = \"http://r\", token = \"t\" }}]\n\
                 node = [{{ name = \"n1\", ports = [{{ provider = \"r\", port = \"p1\" }}] }}]\n\
                 instance = [{{ name = \"web\", node = \"n1\", networks = [{network}] }}]"
            )
        };
        described(&document("{ vlan = 10, tagged = [20, 4094] }")).unwrap();
        for (network, why) in [
            ("{ vlan = 10, tagged = [20, 10] }", "vlan 10 is both untagged and tagged on one port"),
            ("{ vlan = 10, tagged = [4095] }", "vlan 4095 is out of range (1 to 4094)"),
            ("{ vlan = 0 }", "vlan 0 is out of range (1 to 4094)"),
        ] {
            let rejection = described(&document(network)).unwrap_err();
            assert!(rejection.contains(why), "{rejection}");
        }
    }

    #[test]
    fn ports_and_networks_change_together_if_the_result_fits() {
        use crate::apply::inventory::services::tests::{apply, describe};

        const UUID: &str = "9dec6d8d-d678-4a82-bf92-9c664281f301";
        let site = |ports: &str, networks: &str| {
            describe(&format!(
                "[[provider]]\nname = 'c'\nkind = 'openstack'\nkeystone = 'http://k'\nsecret = 's'\n\
                 user = {{ by = 'application-credential', id = 'i' }}\n\
                 [[provider]]\nname = 'r'\nkind = 'rack'\nurl = 'http://r'\ntoken = 't'\n\
                 [[node]]\nname = 'n1'\nports = [{ports}]\n\
                 fencing = [{{ driver = 'ironic', provider = 'c', node = '{UUID}' }}]\n\
                 [[instance]]\nname = 'web'\nnode = 'n1'\nnetworks = [{networks}]\n"
            ))
        };
        let (cloud_port, vif) =
            (format!("{{ provider = 'c', port = '{UUID}' }}"), format!("{{ vif = '{UUID}' }}"));
        let ports = ["", "{ provider = 'r', port = 'p1' }", &cloud_port];
        let networks = ["", "{ vlan = 10 }", &vif];
        let cluster = |level| ClusterState { level, ..ClusterState::default() };

        let all = Vec::from_iter(ports.iter().flat_map(|port| networks.map(|network| site(port, network))));
        let is_valid = |file: &Command| apply(&mut cluster(Level::INSPECTIONS), file.clone()).is_ok();
        assert_eq!(all.iter().filter(|file| is_valid(file)).count(), 5);
        for first in all.iter().filter(|file| is_valid(file)) {
            for second in &all {
                let mut state = cluster(Level::INSPECTIONS);
                apply(&mut state, first.clone()).unwrap();
                assert_eq!(
                    apply(&mut state, second.clone()).is_ok(),
                    is_valid(second),
                    "{first:?}, then {second:?}"
                );
            }
        }

        // Members of release 0.3 refuse it.
        let mut state = cluster(Level::SERVICES);
        apply(&mut state, site(ports[1], networks[1])).unwrap();
        assert!(apply(&mut state, site("", "")).unwrap_err().contains("its instance needs 1"));
    }

    #[test]
    fn what_a_cloud_is_to_do_it_can_do_and_it_knows_the_node() {
        let (uuid, other) = ("9dec6d8d-d678-4a82-bf92-9c664281f301", "9dec6d8d-d678-4a82-bf92-9c664281f302");
        let document = |keystone: &str, node: &str, networks: &str| {
            format!(
                "[[provider]]\nname = \"c\"\nkind = \"openstack\"\nkeystone = \"{keystone}\"\nsecret = \"s\"\n\
                 user = {{ by = \"application-credential\", id = \"i\" }}\n\
                 [[provider]]\nname = \"r\"\nkind = \"rack\"\nurl = \"http://r\"\ntoken = \"t\"\n\
                 [[node]]\nname = \"n1\"\n{node}\n\
                 [[instance]]\nname = \"web\"\nnode = \"n1\"\nnetworks = [{networks}]\n"
            )
        };
        let ironic = |node: &str| {
            format!("fencing = [{{ driver = \"ironic\", provider = \"c\", node = \"{node}\" }}]")
        };
        let port =
            |provider: &str| format!("ports = [{{ provider = \"{provider}\", port = \"{other}\" }}]\n");
        let (good, vif) = (format!("{}{}", port("c"), ironic(uuid)), format!("{{ vif = \"{other}\" }}"));
        described(&document("http://k", &good, &vif)).unwrap();
        for (keystone, node, networks, why) in [
            ("https://k", good.clone(), vif.as_str(), "which needs `ca`"),
            ("http://k", port("c"), vif.as_str(), "needs an `ironic` fence device"),
            ("http://k", format!("{}{}", port("c"), ironic("n1")), vif.as_str(), "is not a UUID"),
            ("http://k", ironic(uuid).replace("\"c\"", "\"r\""), "", "must be of kind `openstack`"),
            ("http://k", good.clone(), "{ vlan = 10 }", "which needs a `vif` network, not a VLAN"),
            ("http://k", port("r"), vif.as_str(), "is not a cloud port"),
            ("http://k", good.clone(), "{ vif = \"web\" }", "vif \"web\" is not a UUID"),
            (
                "http://k",
                format!("identity = {{ guid = \"{0}{0}\" }}\n{1}", "00112233aabbccdd", ironic(uuid)),
                "",
                "Ironic does not report the guid",
            ),
        ] {
            let rejection = described(&document(keystone, &node, networks)).unwrap_err();
            assert!(rejection.contains(why), "{rejection}");
        }
    }
}
