//! Finds the *members* of a unit: the units that it starts, and that are guarded, watched and stopped with it.
//!
//! The node's own units are never members, because guarding or stopping ssh or the network would cut the node off. In doubt a unit is
//! left out.

use super::description::{self, Description, describe};
use super::{SystemdError, lock};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use vocabulary::UnitName;

/// Units that belong to the node even where nothing shows it, by the part of their name before `@` or the suffix. Many are started on
/// demand, so that no other unit wants them.
const NODE_UNITS: [&str; 25] = [
    "basic",
    "dbus",
    "default",
    "getty",
    "graphical",
    "ha-agent",
    "ha-agent-hold",
    "ha-agent-watchdog",
    "ifup",
    "iscsi",
    "iscsid",
    "multi-user",
    "multipathd",
    "network",
    "network-online",
    "networking",
    "nfs-client",
    "open-iscsi",
    "polkit",
    "rpc-gssd",
    "rpc-statd",
    "rpcbind",
    "ssh",
    "sshd",
    "sysinit",
];
/// The same, by the beginning of the name.
const NODE_UNIT_FAMILIES: [&str; 4] = ["NetworkManager", "dbus-", "rpc-statd-", "systemd-"];
/// The one unit of those families that runs a user's workload.
const CONTAINER: &str = "systemd-nspawn";

/// The groups, with the revision of the descriptions that they were found in.
static CACHE: Mutex<(u64, BTreeMap<UnitName, Arc<Group>>)> = Mutex::new((0, BTreeMap::new()));

#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) unit: Arc<Description>,
    pub(crate) members: Vec<Member>,
    /// The templates, such as `echo@.service`, of which a socket with `Accept=yes` starts an instance for each connection.
    pub(crate) templates: Vec<String>,
    pub(crate) left_out: Vec<LeftOut>,
    pub(crate) unmet: Vec<UnmetRequirement>,
}

#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) unit: Arc<Description>,
    pub(super) need: Need,
}

/// What it means for the group if a member does not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    /// The group counts as active only while this member is.
    Essential,
    /// A helper that may end, or be stopped. The group is down only if it crashes.
    Optional,
    /// It runs once, or only when something else starts it.
    Transient,
    /// Nothing starts it, or only the node's own units do. `PartOf=` alone only stops it with the group.
    Unused,
}

/// A unit that the group starts, and that is no member.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum LeftOut {
    StartedAtBoot { unit: String },
    Shared { unit: String, with: String },
    NotInstalled { unit: String },
}

/// A unit that the group cannot work without, and that systemd cannot load. It need not be a member.
#[derive(Debug)]
pub(crate) struct UnmetRequirement {
    pub(crate) unit: Arc<Description>,
    pub(crate) required_by: String,
}

impl Group {
    /// The unit itself, then its members.
    pub(crate) fn units(&self) -> impl Iterator<Item = &Arc<Description>> {
        [&self.unit].into_iter().chain(self.members.iter().map(|it| &it.unit))
    }

    /// True for the unit, its members, and the instances of its templates.
    pub(crate) fn contains(&self, id: &str) -> bool {
        let template = id.split_once('@').map(|(prefix, _)| format!("{prefix}@.service"));
        self.units().any(|it| it.id == id) || template.is_some_and(|it| self.templates.contains(&it))
    }

    /// The unit itself, then the members without which it does not count as active.
    pub(crate) fn watched_units(&self) -> impl Iterator<Item = &Arc<Description>> {
        [&self.unit].into_iter().chain(self.members_with(Need::Essential))
    }

    /// False for a member that only stops with the group.
    pub(crate) fn starts(&self, id: &str) -> bool {
        !self.members_with(Need::Unused).any(|it| it.id == id)
    }

    pub(super) fn members_with(&self, need: Need) -> impl Iterator<Item = &Arc<Description>> {
        self.members.iter().filter(move |it| it.need == need).map(|it| &it.unit)
    }
}

pub(crate) fn group(unit: &UnitName) -> Result<Arc<Group>, SystemdError> {
    let revision = description::revision();
    {
        let mut cache = lock(&CACHE);
        if cache.0 != revision {
            *cache = (revision, BTreeMap::new());
        }
        if let Some(group) = cache.1.get(unit) {
            return Ok(group.clone());
        }
    }

    let group = Arc::new(find(describe(unit.as_str())?, &describe)?);
    let mut cache = lock(&CACHE);
    if cache.0 == revision {
        cache.1.insert(unit.clone(), group.clone());
    }
    Ok(group)
}

type Describe<'a> = &'a dyn Fn(&str) -> Result<Arc<Description>, SystemdError>;

fn find(unit: Arc<Description>, describe: Describe<'_>) -> Result<Group, SystemdError> {
    // Leaving one unit out puts it outside the group, and with it what it wants. So search again until nothing changes.
    let mut left_out = vec![];
    let mut excluded = vec![];
    let units = loop {
        let units = reachable(&unit, &excluded, describe)?;
        let Some((id, reason)) = first_shared(&units, describe)? else { break units };
        excluded.push(id);
        left_out.push(reason);
    };

    for starter in units.iter().filter(|it| it.kind() != "service" && !is_node_unit(it)) {
        for name in starter.requires.iter().chain(&starter.triggers).chain(&starter.wants) {
            if is_candidate(starter, name) && describe(name)?.load_state == "not-found" {
                left_out.push(LeftOut::NotInstalled { unit: name.clone() });
            }
        }
    }

    let mut group = Group {
        members: classify_members(&unit, &units),
        templates: units
            .iter()
            .filter(|it| it.accepts)
            .map(|it| format!("{}@.service", it.prefix()))
            .collect(),
        left_out,
        unmet: vec![],
        unit,
    };
    group.unmet = unmet_requirements(&group, describe)?;
    Ok(group)
}

/// Follows only the watched units, because the service runs without the others.
///
/// systemd refuses an order to start a unit if it cannot load one that a chain of `Requires=` leads to, with or without `After=`. It also
/// refuses a socket, timer or path unit if it cannot load the unit that this would start.
fn unmet_requirements(group: &Group, describe: Describe<'_>) -> Result<Vec<UnmetRequirement>, SystemdError> {
    let mut pending = Vec::from_iter(group.watched_units().cloned());
    let mut seen = BTreeSet::from_iter(pending.iter().map(|it| it.id.clone()));

    let mut unmet = vec![];
    while let Some(parent) = pending.pop() {
        // The group may well run while one of the node's sockets does not.
        let triggered: &[String] = if group.contains(&parent.id) { &parent.triggers } else { &[] };
        let names = parent.requires.iter().chain(triggered).filter(|it| is_candidate(&parent, it));

        for name in names.filter(|it| seen.insert((*it).clone())) {
            let unit = describe(name)?;
            if unit.load_state == "loaded" {
                pending.push(unit);
            } else {
                unmet.push(UnmetRequirement { unit, required_by: parent.id.clone() });
            }
        }
    }
    Ok(unmet)
}

/// `unit`, then what it starts or consists of, the nearest first.
fn reachable(
    unit: &Arc<Description>,
    excluded: &[String],
    describe: Describe<'_>,
) -> Result<Vec<Arc<Description>>, SystemdError> {
    let mut units = vec![unit.clone()];
    let mut next = 0;
    while let Some(parent) = units.get(next).cloned() {
        next += 1;
        let names = [&parent.requires, &parent.wants, &parent.triggers, &parent.consists_of];
        let mut names =
            Vec::from_iter(names.into_iter().flatten().filter(|name| is_candidate(&parent, name)));
        names.sort();
        for name in names {
            let child = describe(name)?;
            let is_new = !excluded.contains(&child.id) && units.iter().all(|it| it.id != child.id);
            if is_new && is_followed(&parent, &child) {
                units.push(child);
            }
        }
    }
    Ok(units)
}

/// False for mounts, slices and devices, and for the short-lived instances that a socket has started for its connections.
fn is_candidate(parent: &Description, name: &str) -> bool {
    let is_connection = parent.accepts && name.starts_with(&format!("{}@", parent.prefix()));
    name.parse::<UnitName>().is_ok() && !is_connection
}

fn is_followed(parent: &Description, child: &Description) -> bool {
    if is_node_unit(parent) || is_node_unit(child) || child.load_state == "not-found" {
        return false;
    }
    // A service, a socket or a timer also wants what it merely uses.
    let suffix = child.prefix().strip_prefix(parent.prefix());
    let is_named_after_parent = suffix.is_some_and(|it| it.is_empty() || it.starts_with('-'));
    parent.kind() == "target"
        || parent.triggers.contains(&child.id)
        || child.stops_with.contains(&parent.id)
        || child.stops_when_unneeded
        || is_named_after_parent
}

fn is_node_unit(unit: &Description) -> bool {
    unit.is_special || unit.names.iter().any(|name| is_node_unit_name(name))
}

/// Whether the name alone shows that the unit belongs to the node.
pub(crate) fn is_node_unit_name(name: &str) -> bool {
    let prefix = name.split_once('@').or_else(|| name.rsplit_once('.')).map_or("", |(prefix, _)| prefix);
    let is_of_family = NODE_UNIT_FAMILIES.iter().any(|it| prefix.starts_with(it)) && prefix != CONTAINER;
    // Only `default.target` and the like are systemd's; a service may have such a name.
    let is_plain_word = ["basic", "default", "graphical"].contains(&prefix) && !name.ends_with(".target");

    is_of_family || (NODE_UNITS.contains(&prefix) && !is_plain_word)
}

/// The first member that a unit outside the group starts too, unless it is stopped with the group anyway.
fn first_shared(
    units: &[Arc<Description>],
    describe: Describe<'_>,
) -> Result<Option<(String, LeftOut)>, SystemdError> {
    for (at, member) in units.iter().enumerate().skip(1) {
        // Two of the node's units that are parts of each other must not keep each other in the group.
        let is_part_of = |(other_at, other): (usize, &Arc<Description>)| {
            member.stops_with.contains(&other.id) && (other_at < at || !other.stops_with.contains(&member.id))
        };
        if units.iter().enumerate().any(is_part_of) {
            continue;
        }

        for name in member.started_by.iter().filter(|name| units.iter().all(|it| it.id != **name)) {
            let (starter, unit) = (describe(name)?, member.id.clone());
            let is_in_other_group = starter.is_guarded() && is_followed(&starter, member);
            if is_in_other_group {
                continue;
            }
            let reason = if starter.kind() == "target" && is_node_unit(&starter) {
                LeftOut::StartedAtBoot { unit }
            } else {
                LeftOut::Shared { unit, with: name.clone() }
            };
            return Ok(Some((member.id.clone(), reason)));
        }
    }
    Ok(None)
}

/// `units` are `unit` and then its members.
fn classify_members(unit: &Description, units: &[Arc<Description>]) -> Vec<Member> {
    let starts = |parent: &Description, child: &Description| {
        parent.requires.contains(&child.id) || parent.wants.contains(&child.id)
    };
    let started = linked(units, starts);
    let used = linked(units, |parent, child| starts(parent, child) || parent.triggers.contains(&child.id));
    let required = linked(units, |parent, child| parent.requires.contains(&child.id));

    let keeps_running = |it: &Description| !it.is_one_shot && it.load_state == "loaded";
    // Such as postfix.service, which runs /bin/true, and whose daemons are its parts.
    let is_wrapper =
        unit.is_one_shot && !units.iter().any(|it| required.contains(&it.id) && keeps_running(it));

    let need = |member: &Description| {
        let is_behind_wrapper = is_wrapper && member.stops_with.contains(&unit.id);
        let is_relied_on = required.contains(&member.id) || is_behind_wrapper;
        let runs_on_demand = member.stops_when_unneeded || !member.triggered_by.is_empty();

        // The unit may also need a member by way of a unit that is none.
        let is_used = used.contains(&member.id) || member.started_by.iter().any(|it| !is_node_unit_name(it));

        if !is_used {
            Need::Unused
        } else if !started.contains(&member.id) || !keeps_running(member) {
            Need::Transient
        } else if unit.kind() == "target" || (is_relied_on && !runs_on_demand) {
            Need::Essential
        } else {
            Need::Optional
        }
    };
    units.iter().skip(1).map(|it| Member { unit: it.clone(), need: need(it) }).collect()
}

/// The first unit, and those that a chain of such links leads to from it.
fn linked(units: &[Arc<Description>], is_link: impl Fn(&Description, &Description) -> bool) -> Vec<String> {
    let mut found = Vec::from_iter(units.first());
    let mut next = 0;
    while let Some(parent) = found.get(next).copied() {
        next += 1;
        for child in units.iter().filter(|it| is_link(parent, it)) {
            if found.iter().all(|it| it.id != child.id) {
                found.push(child);
            }
        }
    }
    found.into_iter().map(|it| it.id.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The group of the first unit, given lines such as `a.target Wants b.service`.
    fn group_of(lines: &[&str]) -> Group {
        let lines = Vec::from_iter(lines.iter().map(|it| Vec::from_iter(it.split(' '))));
        let related = |id: &str, kinds: &[&str], from: usize| {
            let lines = lines.iter().filter(|it| it[from] == id && kinds.contains(&it[1]));
            Vec::from_iter(lines.map(|it| it[2 - from].to_owned()))
        };
        let describe = |id: &str| {
            Ok(Arc::new(Description {
                id: id.to_owned(),
                names: vec![id.to_owned()],
                load_state: "loaded".to_owned(),
                is_one_shot: related(id, &["Type"], 0) == ["oneshot"],
                requires: related(id, &["Requires"], 0),
                wants: related(id, &["Wants"], 0),
                triggered_by: related(id, &["Triggers"], 2),
                triggers: related(id, &["Triggers"], 0),
                stops_with: related(id, &["PartOf"], 0),
                consists_of: related(id, &["PartOf"], 2),
                started_by: related(id, &["Requires", "Wants", "Triggers"], 2),
                ..Description::default()
            }))
        };
        find(describe(lines[0][0]).unwrap(), &describe).unwrap()
    }

    fn members(group: &Group) -> Vec<&str> {
        group.members.iter().map(|it| it.unit.id.as_str()).collect()
    }

    fn needs(group: &Group) -> Vec<Need> {
        group.members.iter().map(|it| it.need).collect()
    }

    #[test]
    fn the_units_of_the_node_are_no_members_nor_is_what_they_want() {
        let group = group_of(&[
            "app.target Wants worker.service",
            "app.target Wants rpcbind.service",
            "app.target Wants network-online.target",
            "app.target Wants srv.mount",
            "app.target Wants cron.service",
            "app.target Wants cups.service",
            "network-online.target Wants wait.service",
            "multi-user.target Wants cron.service",
            "cron.service Wants cron-helper.service",
            "cups.socket Triggers cups.service",
        ]);
        assert_eq!(members(&group), ["worker.service"]);
        let shared = LeftOut::Shared { unit: "cups.service".into(), with: "cups.socket".into() };
        assert_eq!(group.left_out, [LeftOut::StartedAtBoot { unit: "cron.service".into() }, shared]);
    }

    #[test]
    fn an_enabled_unit_is_a_member_only_as_a_part_of_the_group() {
        let group = group_of(&[
            "app.target Wants a.service",
            "app.target Wants b.service",
            "a.service PartOf b.service",
            "b.service PartOf a.service",
            "part.service PartOf app.target",
            "multi-user.target Wants a.service",
            "multi-user.target Wants b.service",
            "multi-user.target Wants part.service",
        ]);
        assert_eq!(members(&group), ["part.service"]);
    }

    #[test]
    fn a_service_has_only_its_own_helpers() {
        let group = group_of(&[
            "shop.service Wants shop-mail.service",
            "shop.service Wants shopping.service",
            "shop.service Wants redis.service",
            "indexer.service PartOf shop.service",
        ]);
        assert_eq!(members(&group), ["indexer.service", "shop-mail.service"]);
        assert_eq!(needs(&group), [Need::Unused, Need::Optional]);
    }

    #[test]
    fn a_required_helper_is_essential_unless_it_runs_once_or_on_demand() {
        let group = group_of(&[
            "shop.service Requires shop-api.service",
            "shop.service Requires shop-api.socket",
            "shop.service Requires shop-mail.service",
            "shop.service Requires shop-setup.service",
            "shop-api.socket Triggers shop-api.service",
            "shop-setup.service Type oneshot",
        ]);
        assert_eq!(needs(&group), [Need::Optional, Need::Essential, Need::Essential, Need::Transient]);
    }

    #[test]
    fn the_parts_of_a_one_shot_unit_are_essential_unless_it_requires_another_daemon() {
        let postfix = group_of(&[
            "postfix.service Type oneshot",
            "postfix.service Wants postfix@-.service",
            "postfix@-.service PartOf postfix.service",
        ]);
        assert_eq!(needs(&postfix), [Need::Essential]);

        // rpc.svcgssd fails on each node whose keytab has no key for NFS, and the server works without it.
        let nfs = group_of(&[
            "nfs-server.service Type oneshot",
            "nfs-server.service Requires nfs-mountd.service",
            "nfs-server.service Wants rpc-svcgssd.service",
            "nfs-mountd.service PartOf nfs-server.service",
            "rpc-svcgssd.service PartOf nfs-server.service",
        ]);
        assert_eq!(needs(&nfs), [Need::Essential, Need::Optional]);
    }

    #[test]
    fn a_part_is_started_unless_nothing_but_the_node_wants_it() {
        let group = group_of(&[
            "shop.service Wants shop-dump.timer",
            "shop.service Requires helper.service",
            "shop-dump.timer Triggers dump.service",
            "helper.service Requires worker.service",
            "multi-user.target Wants enabled.service",
            "enabled.service PartOf shop.service",
            "old.service PartOf shop.service",
            "worker.service PartOf shop.service",
        ]);

        let (started, others): (Vec<_>, Vec<_>) =
            members(&group).into_iter().partition(|it| group.starts(it));
        assert_eq!(started, ["shop-dump.timer", "worker.service", "dump.service"]);
        assert_eq!(others, ["enabled.service", "old.service"]);
    }

    #[test]
    fn a_triggered_service_need_not_keep_running() {
        let group = group_of(&["app.target Wants backup.timer", "backup.timer Triggers dump.service"]);
        assert_eq!(members(&group), ["backup.timer", "dump.service"]);
        assert_eq!(needs(&group), [Need::Essential, Need::Transient]);
    }
}
