//! A node's holder: the real decisions on an emulated machine. It polls the leader, and reports a new status at once.

use super::World;
use super::replica::EmulatedReplica;
use ::holder::{Action as HolderAction, ActionError, ActionResult, Outcome as HolderOutcome, VolumeReading};
use emulated_node::{EmulatedWatchdog, Fault, Surroundings, UnitState};
use engine_world::HolderLink;
use policies::*;
use std::collections::BTreeSet;

/// The interval between polls, and the time from one milestone of a take-over to the next, in ms.
const STEP: u64 = 100;
/// The boot id and the machine id of a copy.
const COPY: u32 = 1_000;

/// The faults of the machine, as the script names them.
const MACHINE_FAULTS: [(&str, Fault); 19] = [
    ("cannot end the processes", Fault::SurvivingProcesses),
    ("cannot unmount", Fault::BusyMount),
    ("has a shell in the mount", Fault::ShellInMount),
    ("finds the service deadlocked", Fault::Deadlock),
    ("lacks a unit", Fault::LacksUnit),
    ("starts slowly", Fault::SlowStart),
    ("cannot run the service", Fault::BrokenService),
    ("finds its address taken", Fault::AddressTaken),
    ("finds the volume damaged", Fault::DamagedVolume),
    ("has a full /run", Fault::RunIsFull),
    ("checks the file system slowly", Fault::SlowCheck),
    ("fails to stop", Fault::FailingStop),
    ("cannot inspect", Fault::StalledSystemd),
    ("inspects slowly", Fault::SlowDevices),
    ("loses its carrier", Fault::NoCarrier),
    ("loses its gateway", Fault::SilentGateway),
    ("gets volume errors", Fault::VolumeErrors),
    ("finds the volume hanging", Fault::VolumeHangs),
    ("finds its writes hanging", Fault::WritesHang),
];

const STORAGE_FAULTS: [(&str, StorageFault); 4] = [
    ("cannot promote", StorageFault::NoPromotion),
    ("cannot mount", StorageFault::NoFileSystem),
    ("cannot reach the array", StorageFault::Unreachable),
    ("proves no reservation", StorageFault::NoProof),
];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum StorageFault {
    NoPromotion,
    NoFileSystem,
    Unreachable,
    NoProof,
}

#[derive(Default)]
struct Storage {
    faults: BTreeSet<StorageFault>,
    /// The WWID that each volume shows once it is assigned to this node.
    wwid: Option<Wwid>,
}

impl Surroundings for Storage {
    fn duration(&mut self, action: &HolderAction<Volume>) -> Millis {
        let ends_with_milestone = matches!(
            action,
            HolderAction::AddAddress(_) | HolderAction::Start(_) | HolderAction::CheckService { .. }
        );
        Millis(if ends_with_milestone { STEP } else { 0 })
    }

    fn intercept(&mut self, action: &HolderAction<Volume>) -> Option<ActionResult<Volume>> {
        match action {
            HolderAction::Connect { .. } if self.faults.contains(&StorageFault::NoPromotion) => {
                Some(Err(ActionError::Node("DRBD refuses the promotion".to_owned())))
            }
            HolderAction::Mount { .. } if self.faults.contains(&StorageFault::NoFileSystem) => {
                Some(Err(ActionError::Volume("no file system".to_owned())))
            }
            HolderAction::Reserve { .. } | HolderAction::WatchVolume { key: Some(_), .. }
                if self.faults.contains(&StorageFault::NoProof) =>
            {
                let weakness = "the array supports no reservation".to_owned();
                Some(Ok(HolderOutcome::Volume(VolumeReading::Unreservable { weakness })))
            }
            _ => None,
        }
    }
}

impl Storage {
    /// The executor carries these tasks out, and not the holder's decisions.
    fn carry_out(&self, task: &ReservationTask) -> ReservationReport {
        let result = if self.faults.contains(&StorageFault::Unreachable) {
            ReservationResult::Retrying("no route to the array".to_owned())
        } else if self.faults.contains(&StorageFault::NoProof) {
            ReservationResult::Unproven("the volume is not reserved".to_owned())
        } else {
            ReservationResult::Proven("write exclusive".to_owned())
        };
        ReservationReport { token: task.token, volume: task.volume.clone(), result }
    }
}

/// What the holder process has sent in this boot.
#[derive(Default)]
struct Exchange {
    seen: LogIndex,
    reported: HolderStatus,
    /// When the next poll is due.
    poll_at: u64,
}

/// What the leader gets from a holder process.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Contact {
    Polls,
    /// Hellos for as long as it may rest, and then nothing. No wake-up reaches it.
    Rests,
    /// Only hellos, as behind a firewall that drops its TCP packets.
    LosesPolls,
    /// Only hellos, because a busy leader has told it to wait for its turn.
    Queued,
    Stopped,
}

pub(super) struct Holder {
    link: HolderLink,
    storage: Storage,
    replica: EmulatedReplica,
    exchange: Exchange,
    next_round: Millis,
    contact: Contact,
    /// Like a holder of release 0.3, it reports no version, machine id, inspection, obstacle, fault or test.
    is_old: bool,
    /// Like a holder of release 0.4, it reports no version, and does not read what is in use elsewhere.
    lacks_gate: bool,
    /// It reports an epoch that it was never given, and strays of this instance.
    lies_about: Option<InstanceId>,
    /// The holder of a server that was installed from this one's image.
    copy: Option<Box<Holder>>,
}

impl Holder {
    /// `number` is its first boot id, and its machine id.
    pub(super) fn new(number: u32) -> Holder {
        Holder {
            link: HolderLink::new(number, BootId(number.into()), Millis(0)),
            storage: Storage::default(),
            replica: EmulatedReplica::default(),
            exchange: Exchange::default(),
            next_round: Millis(0),
            contact: Contact::Polls,
            is_old: false,
            lacks_gate: false,
            lies_about: None,
            copy: None,
        }
    }

    pub(super) fn script(&mut self, words: &[&str], now: Millis) -> Result<(), String> {
        match words {
            ["stops"] => self.contact = Contact::Stopped,
            ["rests"] => self.contact = Contact::Rests,
            ["loses", "its", "polls"] => self.contact = Contact::LosesPolls,
            ["is", "queued"] => self.contact = Contact::Queued,
            ["restarts"] => self.restart(now),
            ["sees", "a", "shutdown"] => self.link.node.machine.is_shutting_down = true,
            ["recovers"] => self.recover(now),
            ["replica", "is", state @ ..] => self.replica.script("db", state)?,
            ["replica", resource, "is", state @ ..] => self.replica.script(resource, state)?,
            ["watchdog", "resets", "nothing"] => self.watchdog().ok_or("it has no watchdog")?.works = false,
            ["watchdog", "has", "another", "timeout"] => {
                self.watchdog().ok_or("it has no watchdog")?.device.timeout = Millis::secs(8);
            }
            ["watchdog", "is", "softdog"] => {
                SOFTDOG.clone_into(&mut self.watchdog().ok_or("it has no watchdog")?.device.driver);
            }
            ["of", instance, fault @ ..] => self.add_fault_of(instance, &fault.join(" "))?,
            ["is", "old"] => self.is_old = true,
            ["has", "no", "gate"] => self.lacks_gate = true,
            ["lies", "about", instance] => {
                self.lies_about = Some(instance.parse().map_err(|it: BadName| it.to_string())?);
            }
            ["is", "copied"] => self.copy = Some(Box::new(Holder::new(COPY))),
            ["copy", "stops"] => self.copy = None,
            ["copy", "is", "old"] => self.copy.as_mut().ok_or("it has no copy")?.is_old = true,
            ["finds", instance, "mounted"] => self.mount_by_hand(instance)?,
            ["finds", instance, "address"] => self.add_address_by_hand(instance)?,
            ["fails", "its", "check"] => {
                let error = ::holder::CheckError::Failed("the check fails: no connection".to_owned());
                self.link.node.machine.check_errors.insert(None, error);
            }
            ["finds", "nothing"] => self.link.unmount_by_hand(),
            ["loses", "its", "mounts"] => self.link.node.machine.mounts.clear(),
            ["loses", "its", "addresses"] => self.link.node.machine.addresses.clear(),
            ["finds", "wwid", wwid] => {
                // A holder process reads the WWID of a mounted volume only once.
                self.storage.wwid = Some(wwid.parse()?);
                self.link.node.restart_holder(now);
            }
            _ => self.add_fault(&words.join(" "))?,
        }
        self.next_round = now;
        Ok(())
    }

    pub(super) fn machine(&mut self) -> &mut emulated_node::Machine {
        &mut self.link.node.machine
    }

    /// Its machine, unless that has booted again.
    pub(super) fn machine_in(&self, boot: u64) -> Option<&emulated_node::Machine> {
        (self.link.node.boot() == BootId(boot)).then_some(&self.link.node.machine)
    }

    pub(super) fn with_watchdog(mut self) -> Holder {
        self.link.node.watchdog = Some(EmulatedWatchdog::new(self.link.node.boot()));
        self
    }

    pub(super) fn has_watchdog(&self) -> bool {
        self.link.node.watchdog.is_some()
    }

    pub(super) fn watchdog(&mut self) -> Option<&mut EmulatedWatchdog> {
        self.link.node.watchdog.as_mut()
    }

    /// These members grant at once what it asks for.
    pub(super) fn run_feeder(&mut self, granting: &[MemberId], now: Millis) {
        let Some(watchdog) = self.watchdog() else { return };
        let round = watchdog.run_feeder(now);

        if let Some(sent) = round.request {
            granting.iter().for_each(|member| watchdog.note_grant(*member, sent, now));
        }
        if round.wakes_holder {
            self.next_round = now;
        }
    }

    fn add_fault(&mut self, name: &str) -> Result<(), String> {
        if let Some((_, fault)) = MACHINE_FAULTS.iter().find(|(known, _)| *known == name) {
            self.link.node.machine.faults.insert(*fault);
        } else {
            let (_, fault) = STORAGE_FAULTS.iter().find(|(known, _)| *known == name).ok_or(name)?;
            self.storage.faults.insert(*fault);
        }
        Ok(())
    }

    fn add_fault_of(&mut self, instance: &str, name: &str) -> Result<(), String> {
        let instance = instance.parse().map_err(|it: BadName| it.to_string())?;
        let (_, fault) = MACHINE_FAULTS.iter().find(|(known, _)| *known == name).ok_or(name)?;

        self.machine().instance_faults.insert((instance, *fault));
        Ok(())
    }

    fn restart(&mut self, now: Millis) {
        self.link.restart(now);
        self.exchange = Exchange::default();
    }

    /// An administrator ends the faults, resets failed stops and starts the units that have crashed.
    fn recover(&mut self, now: Millis) {
        self.contact = Contact::Polls;
        self.storage.faults.clear();

        let machine = &mut self.link.node.machine;
        machine.faults.clear();
        machine.instance_faults.clear();
        machine.check_errors.clear();
        for (unit, state) in &mut machine.units {
            if *state == UnitState::Crashed && machine.permits.contains(unit) {
                *state = UnitState::Running(now.0);
            }
        }
        machine.reset_failed();
    }

    fn watched(&self, instance: &str) -> Option<&Service> {
        self.link.watch()?.services.iter().find(|it| it.instance.as_str() == instance)
    }

    fn mount_by_hand(&mut self, instance: &str) -> Result<(), String> {
        let volume = self.watched(instance).and_then(|it| it.mounts.last()).ok_or(instance)?.volume();
        self.link.mount_by_hand(volume);
        Ok(())
    }

    fn add_address_by_hand(&mut self, instance: &str) -> Result<(), String> {
        let ip = self.watched(instance).and_then(|it| it.addresses.last()).ok_or(instance)?.address.ip;
        self.link.node.machine.addresses.insert(ip);
        Ok(())
    }

    pub(super) fn epoch(&self, boot: u64) -> Epoch {
        if self.link.node.boot() == BootId(boot) { self.link.node.epoch() } else { Epoch(0) }
    }

    /// Starts afresh if the machine has booted since.
    pub(super) fn follow_boot(&mut self, boot: BootId, now: Millis) {
        if self.link.node.boot() != boot {
            self.link.reboot(boot, now);
            (self.exchange, self.next_round) = (Exchange::default(), now);
        }
    }

    fn run(&mut self, now: Millis) {
        if let (Some(wwid), Some(order)) = (&self.storage.wwid, self.link.order()) {
            let mounts = order.assignments().flat_map(|it| &it.service.mounts);
            let wwids = Vec::from_iter(mounts.map(|it| (it.volume(), wwid.clone())));
            self.link.node.machine.wwids.extend(wwids);
        }

        self.next_round = self.link.run(now, &mut self.storage);
    }

    fn status(&self) -> HolderStatus {
        let mut status = self.link.status();

        let tasks = self.link.order().into_iter().flat_map(HolderOrder::reservations);
        let has_room = status.holding.is_none() || matches!(self.link.order(), Some(HolderOrder::Each(_)));
        status.reservations = tasks.filter(|_| has_room).map(|it| self.storage.carry_out(it)).collect();

        let can_promote = !self.storage.faults.contains(&StorageFault::NoPromotion);
        let is_primary = |instance: &InstanceId| can_promote && status.holding_of(instance).is_some();
        status.replicas = self.replica.reports(is_primary);
        self.replica.void_tests(&mut status.tested);

        if self.is_old || self.lacks_gate {
            status.version = None;
        }
        if self.is_old {
            (status.inspected, status.tested, status.signed) = (None, vec![], None);
            status.holding = status.holding.map(|it| Holding { obstacle: None, faults: vec![], ..it });
        }
        if let Some(victim) = &self.lies_about {
            status.holding.iter_mut().for_each(|it| it.epoch = Epoch(999));
            let units = [format!("{victim}.service").parse().unwrap()].into();
            status.strays.insert(victim.clone(), Strays { units, ..Strays::default() });
        }
        status
    }

    fn report(&self, now: u64) -> HolderReport {
        let mut report = HolderReport { status: self.status(), ..self.link.report(now, self.exchange.seen) };
        if self.is_old {
            report.machine = MachineId::default();
        }
        report
    }

    /// One tick of the holder process. `leader` is the state of the leader that would answer it.
    fn tick(&mut self, node: &NodeId, leader: Option<&ClusterState>, now: u64) -> Option<HolderReport> {
        if self.contact != Contact::Polls {
            return None;
        }
        if now >= self.next_round.0 {
            self.run(Millis(now));
        }

        let is_due = now >= self.exchange.poll_at || self.status() != self.exchange.reported;
        leader.filter(|_| is_due).map(|state| self.poll(node, state, now))
    }

    fn due_hello(&mut self, node: &NodeId, leader: &ClusterState, now: u64) -> Option<HeardHolder> {
        if now < self.exchange.poll_at {
            return None;
        }

        let evidence = match self.contact {
            Contact::Rests if leader.report_at_rest(node).is_some() => HelloEvidence::RepeatsLog,
            Contact::LosesPolls => HelloEvidence::Runs,
            Contact::Queued => HelloEvidence::Wakeable,
            Contact::Polls | Contact::Rests | Contact::Stopped => return None,
        };
        self.exchange.poll_at = now + HELLO_EVERY.0;

        let binding = leader.nodes.get(node)?.binding();
        let is_bound = binding.is_some_and(|it| it.identity.boot == self.link.node.boot());
        Some(HeardHolder { node: node.clone(), evidence, is_bound })
    }

    /// Gets the leader's answer, follows it, and reports the result.
    fn poll(&mut self, node: &NodeId, state: &ClusterState, now: u64) -> HolderReport {
        let (mut order, watch) = state.answer_holder(node, &self.report(now));
        if self.is_old || self.lacks_gate {
            drop_use_elsewhere(&mut order);
        }
        self.link.hear((order, watch), Millis(now));
        self.link.hear_of_watchdog(state.watchdog_order(node));
        self.replica.watches = state.replica_watches(node);
        self.exchange.seen = state.applied;
        self.run(Millis(now));

        let report = self.report(now);
        self.exchange.reported = report.status.clone();
        self.exchange.poll_at = now + STEP;
        report
    }
}

fn drop_use_elsewhere(order: &mut HolderOrder) {
    match order {
        HolderOrder::Hold(assignment) => assignment.used_elsewhere = UsedElsewhere::default(),
        HolderOrder::Wait { used_elsewhere, .. } => *used_elsewhere = None,
        HolderOrder::Release { .. } | HolderOrder::Each(_) => {}
    }
}

/// Makes the instance a held one. `held=NAME` puts its volumes on that `storage`; otherwise they are shared.
pub(super) fn hold(
    instance: &mut Instance,
    storage: &str,
    addresses: &str,
    has_gateway: bool,
) -> Result<(), String> {
    let text = |error: BadName| error.to_string();
    for volume in &mut instance.volumes {
        volume.provider = if storage.is_empty() { NAS } else { storage }.parse().map_err(text)?;
        let path = format!("/srv/{}", volume.volume).parse()?;
        instance.mounts.push(Mount {
            volume: volume.volume.clone(),
            path,
            file_system: None,
            partition: None,
            lv: None,
            options: None,
        });
    }
    let gateway = has_gateway.then(|| [192, 0, 2, 254].into());
    for last_byte in addresses.split('+') {
        let address = format!("192.0.2.{last_byte}/24").parse()?;
        instance.addresses.push(Address { address, link: None, vlan: None, gateway });
    }
    instance.units = vec![format!("{}.service", instance.name).parse()?];
    instance.check = Some(CheckMethod::Unit(format!("{}-check.service", instance.name).parse()?).into());
    instance.boot = None;
    Ok(())
}

const NAS: &str = "nas";

/// Has the volumes of the instances `db`, `web`, `mail`, `mq` and `app1` to `app10`, and a second one for `db`.
pub(super) fn nas() -> Result<Provider, String> {
    let volume = |name: String| format!("volumes.vol-{name}.url = 'nfs://192.0.2.1/{name}'\n");
    let names = ["db", "db-2", "web", "mail", "mq"].map(str::to_owned).into_iter();
    let volumes = String::from_iter(names.chain((1..=10).map(|it| format!("app{it}"))).map(volume));
    toml::from_str(&format!("name = '{NAS}'\nkind = 'shared'\n{volumes}")).map_err(|it| it.to_string())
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

/// Has two volumes for the instance `db`, in the resources `db` and `logs`, and one each for `web` and `mq`.
pub(super) fn drbd() -> Result<Provider, String> {
    let volume = |(name, resource)| format!("volumes.vol-{name}.resource = '{resource}'\n");
    let volumes = [("db", "db"), ("db-2", "logs"), ("web", "web"), ("mq", "mq")].map(volume).concat();
    toml::from_str(&format!("name = 'drbd'\nkind = 'drbd'\n{volumes}")).map_err(|it| it.to_string())
}

/// Storage that fences by blocklist.
pub(super) fn ceph() -> Result<Provider, String> {
    let capabilities = "['volumes', 'mounts', 'snapshots', 'restores', 'blocklist']";
    toml::from_str(&format!("name = 'ceph'\nkind = 'ceph'\ncapabilities = {capabilities}"))
        .map_err(|it| it.to_string())
}

impl World {
    pub(super) fn poll_holders(&mut self) {
        self.update_lan();

        // A leader without a lease neither answers nor takes a report.
        let leader = self.leader.and_then(|id| self.members.get(&id));
        let leader = leader.filter(|it| it.up && it.engine.leads().is_some() && self.uncommitted.is_none());

        let out_of_reach = self.leader.map(|id| self.out_of_reach(id)).unwrap_or_default();

        let (mut reports, mut hellos) = (vec![], vec![]);
        for (node, machine) in &mut self.machines {
            let (runs, boot) = (machine.server.kernel_answers(), BootId(machine.server.starts));
            let Some(holder) = &mut machine.holder else { continue };
            let state = if out_of_reach.contains(node) { None } else { leader.map(|it| it.engine.state()) };

            if runs {
                holder.follow_boot(boot, Millis(self.cluster.now));
                reports.extend(holder.tick(node, state, self.cluster.now).map(|it| (node.clone(), it)));
                hellos.extend(state.and_then(|it| holder.due_hello(node, it, self.cluster.now)));
            }
            // A copy has its own power.
            if let Some(copy) = &mut holder.copy {
                reports.extend(copy.tick(node, state, self.cluster.now).map(|it| (node.clone(), it)));
            }
        }

        let Some(id) = self.leader else { return };
        if !hellos.is_empty() {
            self.feed(id, Input::HoldersHeard(hellos));
        }
        for (node, report) in reports {
            self.feed(id, Input::Holder { node, report: Box::new(report) });
        }
    }
}
