//! A node's holder. It polls the leader, and takes one step between two polls.
//!
//! In a large cluster it pauses as `supervisor/src/execute/holders.rs` tells it to, and follows its last order meanwhile.

use super::World;
use policies::*;
use std::collections::{BTreeMap, BTreeSet};

const STEP: u64 = 100;
/// The pause after a holder has reported that its service failed, in ms.
const FAILED_PAUSE: u64 = 200;
/// A holder that has work to do takes this fraction of its pause.
const BUSY_PAUSE_PARTS: u64 = 5;

#[derive(Clone, Default)]
pub(super) struct Holder {
    status: HolderStatus,
    seen: LogIndex,
    /// The start of its machine to which `status` belongs.
    boot: u64,
    polled: u64,
    order: Option<HolderOrder>,
    paused_until: u64,
    /// As the script names them: `stops`, `cannot mount`, ...
    faults: BTreeSet<String>,
    /// What a person has done to the machine. It survives a reboot.
    machine: MachineFacts,
    /// The holder of a server that was installed from this one's image.
    copy: Option<Box<Holder>>,
}

#[derive(Clone, Default)]
struct MachineFacts {
    /// It follows the watch list. Otherwise it reports no inspection.
    inspects: bool,
    /// It reports no machine id, like a holder of release 0.3.
    is_unknown: bool,
    /// The instances whose volumes are mounted by hand.
    mounted: BTreeSet<InstanceId>,
    /// The WWID that each of its volumes shows.
    wwid: Option<Wwid>,
}

/// The boot id and the machine id of a copy.
const COPY: u32 = 1_000;

const FAULTS: [&str; 15] = [
    "inspects slowly",
    "stops",
    "cannot mount",
    "cannot unmount",
    "lacks a unit",
    "starts slowly",
    "cannot run the service",
    "cannot reach the array",
    "proves no reservation",
    "finds its address taken",
    "finds the volume damaged",
    "has a full /run",
    "checks the file system slowly",
    "fails to stop",
    "cannot inspect",
];

/// The faults that a holder names as an obstacle, each with its sentence. A holder of release 0.3 names none: it `cannot mount`.
const OBSTACLES: [(&str, Obstacle, &str); 3] = [
    ("has a full /run", Obstacle::Node, "cannot write /run/ha: No space left on device"),
    ("finds the volume damaged", Obstacle::Volume, "the volume fails its check; run `e2fsck`"),
    ("checks the file system slowly", Obstacle::FileSystemCheck, "e2fsck is running"),
];

impl Holder {
    pub(super) fn script(&mut self, words: &[&str]) -> Result<(), String> {
        match words {
            ["inspects"] => self.machine.inspects = true,
            ["is", "old"] => self.machine.is_unknown = true,
            ["finds", name, "mounted"] => {
                self.machine.inspects = true;
                self.machine.mounted.insert(name.parse().map_err(|why: BadName| why.to_string())?);
            }
            ["finds", "nothing"] => self.machine.mounted.clear(),
            ["finds", "wwid", wwid] => self.machine.wwid = Some(wwid.parse()?),
            ["is", "copied"] => {
                let machine = self.machine.clone();
                self.copy = Some(Box::new(Holder { boot: COPY.into(), machine, ..Holder::default() }));
            }
            ["copy", "stops"] => self.copy = None,
            _ => return self.script_fault(words),
        }
        Ok(())
    }

    fn script_fault(&mut self, words: &[&str]) -> Result<(), String> {
        match words.join(" ") {
            fault if FAULTS.contains(&fault.as_str()) => drop(self.faults.insert(fault)),
            word if word == "recovers" => self.faults.clear(),
            word if word == "polls" => (self.polled, self.paused_until) = (0, 0),
            other => return Err(other),
        }
        Ok(())
    }

    pub(super) fn epoch(&self, boot: u64) -> Epoch {
        self.status.holding.as_ref().filter(|_| self.boot == boot).map_or(Epoch(0), |holding| holding.epoch)
    }

    fn has(&self, fault: &str) -> bool {
        self.faults.contains(fault)
    }

    /// Whether its last order leads to a new status, which ends a pause.
    fn has_news(&self) -> bool {
        let mut next = self.clone();
        self.order.iter().for_each(|order| next.obey(order.clone()));
        next.status != self.status
    }

    fn is_settled(&self) -> bool {
        match (&self.order, &self.status.holding) {
            (Some(HolderOrder::Hold(_)), Some(holding)) => holding.state == ServiceState::Running,
            (Some(HolderOrder::Release { .. }), None) => true,
            (_, _) => false,
        }
    }

    fn report(&self, sequence: u64) -> HolderReport {
        let hardware = if self.boot == u64::from(COPY) { COPY } else { 1 };
        let machine = MachineId((!self.machine.is_unknown).then_some(hardware).into_iter().collect());
        HolderReport {
            boot: BootId(self.boot),
            machine,
            sequence,
            seen: self.seen,
            status: self.status.clone(),
        }
    }

    /// Gets the leader's answer, and takes one step.
    fn poll(&mut self, state: &ClusterState, node: &NodeId) -> HolderOrder {
        let (order, watch) = state.answer_holder(node, &self.report(0));
        self.obey(order.clone());
        if let Some(watch) = watch.filter(|_| self.machine.inspects && !self.has("inspects slowly")) {
            self.inspect(&watch);
        }
        self.seen = state.applied;
        order
    }

    fn inspect(&mut self, watch: &WatchList) {
        let held = self.status.holding.as_ref().map(|it| &it.instance);
        let is_stray =
            |it: &&Service| self.machine.mounted.contains(&it.instance) && held != Some(&it.instance);
        let strays = |service: &Service| Strays {
            volumes: service.mounts.iter().map(ServiceMount::volume).collect(),
            findings: vec!["it is mounted at /mnt; run `umount /mnt`".to_owned()],
            ..Strays::default()
        };
        let found = watch.services.iter().filter(is_stray).map(|it| (it.instance.clone(), strays(it)));
        self.status.strays = found.collect();
        self.status.inspected = Some(watch.revision);
    }

    fn obey(&mut self, order: HolderOrder) {
        let (strays, inspected) = (self.status.strays.clone(), self.status.inspected);
        self.follow(order);
        (self.status.strays, self.status.inspected) = (strays, inspected);
    }

    fn follow(&mut self, order: HolderOrder) {
        self.status.stale = self.has("cannot inspect").then(|| "systemd does not answer".to_owned());
        if self.status.stale.is_some() {
            return;
        }
        match order {
            HolderOrder::Release { .. } if self.has("fails to stop") && self.status.holding.is_some() => {
                if let Some(holding) = &mut self.status.holding {
                    holding.state = ServiceState::Stopping { trouble: None };
                    holding.failed_stops.extend(format!("{}.service", holding.instance).parse());
                }
            }
            HolderOrder::Wait { .. } => {}
            HolderOrder::Hold(assignment) => self.take(&assignment),
            HolderOrder::Release { .. } if self.has("cannot unmount") && self.status.holding.is_some() => {
                let trouble = Some("/srv is busy".to_owned());
                self.status
                    .holding
                    .iter_mut()
                    .for_each(|it| it.state = ServiceState::Stopping { trouble: trouble.clone() });
            }
            HolderOrder::Release { handover, prepare, reservations } => {
                let lacks =
                    Vec::from_iter(self.has("lacks a unit").then(|| "the unit is not installed".to_owned()));
                let prepared = prepare
                    .into_iter()
                    .map(|it| (it.instance, SpareReadiness { lacks: lacks.clone() }))
                    .collect();
                let result = match (self.has("cannot reach the array"), self.has("proves no reservation")) {
                    (true, _) => ReservationResult::Retrying("no route to the array".to_owned()),
                    (_, true) => ReservationResult::Unproven("the volume is not reserved".to_owned()),
                    (false, false) => ReservationResult::Proven("write exclusive".to_owned()),
                };
                let report = |it: ReservationTask| ReservationReport {
                    token: it.token,
                    volume: it.volume,
                    result: result.clone(),
                };
                let reservations = reservations.into_iter().map(report).collect();
                self.status = HolderStatus {
                    holding: None,
                    released: handover.map(|it| it.token),
                    prepared,
                    reservations,
                    ..HolderStatus::default()
                };
            }
        }
    }

    fn take(&mut self, ServiceAssignment { epoch, service, claims, .. }: &ServiceAssignment) {
        let starting = |trouble: Option<&str>| ServiceState::Starting { trouble: trouble.map(str::to_owned) };
        let before = self.status.holding.as_ref().filter(|it| it.epoch == *epoch).and_then(|it| it.reached);
        let is_address_taken = self.has("finds its address taken");
        let found = |it: &ServiceMount| Some((it.mount.volume.clone(), self.machine.wwid.clone()?));
        let wwids = BTreeMap::from_iter(service.mounts.iter().filter_map(found));
        let lacks_claim =
            claims.as_ref().is_some_and(|claims| wwids.iter().any(|(name, it)| claims.get(name) != Some(it)));
        let obstacle = OBSTACLES.into_iter().find(|(fault, ..)| before.is_none() && self.has(fault));
        let failed_stops = self.status.holding.as_ref().filter(|_| self.has("fails to stop"));
        let failed_stops = failed_stops.map(|it| it.failed_stops.clone()).unwrap_or_default();
        let (reached, state) = match before {
            None if let Some((_, _, trouble)) = obstacle => (None, starting(Some(trouble))),
            None if lacks_claim => (None, starting(None)),
            None if is_address_taken => (None, starting(Some("another machine answers on the address"))),
            None if self.has("cannot mount") => (None, starting(Some("no file system"))),
            None => (Some(Milestone::Mounted), starting(None)),
            Some(Milestone::Mounted) => (Some(Milestone::AddressesAdded), starting(None)),
            _ if self.has("cannot run the service") => {
                (before, ServiceState::Failed { why: "exit code 1".to_owned() })
            }
            Some(Milestone::AddressesAdded) if self.has("starts slowly") => (before, starting(None)),
            Some(Milestone::AddressesAdded) => (Some(Milestone::UnitsStarted), starting(None)),
            Some(Milestone::UnitsStarted | Milestone::CheckPassed) => {
                (Some(Milestone::CheckPassed), ServiceState::Running)
            }
        };
        let holding = Holding {
            instance: service.instance.clone(),
            epoch: *epoch,
            volumes: service.mounts.iter().map(ServiceMount::volume).collect(),
            addresses: service.addresses.iter().map(|it| it.address.ip).collect(),
            reached,
            state,
            owners: Owners::default(),
            unreserved: service
                .mounts
                .iter()
                .map(|it| it.mount.volume.clone())
                .filter(|_| self.has("proves no reservation"))
                .collect(),
            warnings: vec![],
            is_address_taken,
            obstacle: obstacle.map(|(_, obstacle, _)| obstacle),
            failed_stops,
            wwids,
        };
        self.status = HolderStatus { holding: Some(holding), ..HolderStatus::default() };
    }
}

/// Makes the instance a held one. `held=NAME` puts its volumes on that `storage`; otherwise they are shared.
pub(super) fn hold(instance: &mut Instance, storage: &str, address: &str) -> Result<(), String> {
    let text = |error: BadName| error.to_string();
    for volume in &mut instance.volumes {
        volume.provider = if storage.is_empty() { NAS } else { storage }.parse().map_err(text)?;
        let path = format!("/srv/{}", volume.volume).parse()?;
        instance.mounts.push(Mount {
            volume: volume.volume.clone(),
            path,
            file_system: None,
            partition: None,
            options: None,
        });
    }
    let address = format!("192.0.2.{address}/24").parse()?;
    instance.addresses = vec![Address { address, link: None, vlan: None, gateway: None }];
    instance.units = vec![format!("{}.service", instance.name).parse()?];
    instance.boot = None;
    Ok(())
}

const NAS: &str = "nas";

/// Has the volumes of the instances `db` and `web`.
pub(super) fn nas() -> Result<Provider, String> {
    let volume = |name| format!("volumes.vol-{name}.url = 'nfs://192.0.2.1/{name}'\n");
    toml::from_str(&format!("name = '{NAS}'\nkind = 'shared'\n{}{}", volume("db"), volume("web")))
        .map_err(|it| it.to_string())
}

/// Like [`nas`], on SCSI with reservations.
pub(super) fn san() -> Result<Provider, String> {
    let volume = |name| format!("volumes.vol-{name}.url = 'iscsi://192.0.2.1/iqn.{name}/0'\n");
    toml::from_str(&format!(
        "name = 'san'\nkind = 'shared'\nreservations = true\n{}{}",
        volume("db"),
        volume("web")
    ))
    .map_err(|it| it.to_string())
}

/// Storage that fences by blocklist.
pub(super) fn ceph() -> Result<Provider, String> {
    let capabilities = "['volumes', 'mounts', 'snapshots', 'restores', 'blocklist']";
    toml::from_str(&format!("name = 'ceph'\nkind = 'ceph'\ncapabilities = {capabilities}"))
        .map_err(|it| it.to_string())
}

impl World {
    pub(super) fn poll_holders(&mut self) {
        let Some(id) = self.leader else { return };
        let Some(leader) = self.members.get(&id).filter(|it| it.up && it.engine.leads().is_some()) else {
            return;
        };
        let mut reports = vec![];
        for (node, machine) in self.machines.iter_mut().filter(|(_, machine)| machine.kernel_answers()) {
            let Some(holder) = machine.holder.as_mut().filter(|it| !it.has("stops")) else { continue };
            if holder.boot != machine.starts {
                let faults = std::mem::take(&mut holder.faults);
                let (facts, copy) = (holder.machine.clone(), holder.copy.take());
                *holder = Holder {
                    boot: machine.starts,
                    polled: holder.polled,
                    faults,
                    machine: facts,
                    copy,
                    ..Holder::default()
                };
            }
            if self.now < holder.polled + STEP || leader.cut_off.contains(node) {
                continue;
            }
            if self.now < holder.paused_until && !holder.has_news() {
                continue;
            }
            // A leader without a lease neither answers nor takes a report.
            if self.uncommitted.is_some() {
                holder.polled = self.now;
                holder.order.clone().into_iter().for_each(|order| holder.obey(order));
                continue;
            }
            let state = leader.engine.state();
            let before = holder.status.clone();
            let order = holder.poll(state, node);
            let is_same = holder.order.replace(order) == holder.order && holder.status == before;
            let parts = if is_same && holder.is_settled() { 1 } else { BUSY_PAUSE_PARTS };
            let has_failed = holder
                .status
                .holding
                .as_ref()
                .is_some_and(|it| matches!(it.state, ServiceState::Failed { .. }));
            let pause = |full: Millis| if has_failed && !is_same { FAILED_PAUSE } else { full.0 / parts };
            holder.paused_until = self.now + state.holder_pause(node).map_or(0, pause);
            holder.polled = self.now;
            reports.push(Input::Holder { node: node.clone(), report: Box::new(holder.report(self.now)) });
        }

        // A copy has its own power.
        for (node, machine) in &mut self.machines {
            let copy = machine.holder.as_mut().and_then(|it| it.copy.as_mut());
            let Some(copy) = copy.filter(|it| self.now >= it.polled + STEP) else { continue };
            copy.poll(leader.engine.state(), node);
            copy.polled = self.now;
            reports.push(Input::Holder { node: node.clone(), report: Box::new(copy.report(self.now)) });
        }
        reports.into_iter().for_each(|report| self.feed(id, report));
    }
}
