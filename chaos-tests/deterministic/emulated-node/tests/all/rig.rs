//! One emulated node, a leader that repeats one order, and a clock.

use core::net::IpAddr;
use emulated_node::{EmulatedNode, Fault, Heard, Machine, Surroundings, UnitState};
use holder::{Action, ActionError, ActionResult, CheckError, NodeRecord, Outcome, VolumeReading};
use serde_json::{Value, json};
use vocabulary::*;

/// The fencing token of [`hand_over`].
pub(crate) const TOKEN: LogIndex = LogIndex(77);
/// Longer than the longest pause between two attempts.
pub(crate) const RETRIED: Millis = Millis::secs(12);
pub(crate) const MOMENT: Millis = Millis(500);
pub(crate) const SUPERVISION: Supervision =
    Supervision { restarts_max: 2, restarts_within: Millis::secs(600), start_max: Millis::secs(60) };

#[derive(Clone)]
pub(crate) struct Rig {
    pub(crate) node: EmulatedNode,
    pub(crate) now: Millis,
    pub(crate) order: Option<HolderOrder>,
    pub(crate) watch: WatchList,
    pub(crate) watchdog: Option<WatchdogOrder>,
    /// While false, no response confirms the order.
    pub(crate) has_leader: bool,
    pub(crate) outside: Outside,
    confirmed_at: Option<Millis>,
}

#[derive(Clone)]
pub(crate) struct Outside {
    /// Of every action.
    pub(crate) duration: Millis,
    /// Another node has reserved the volumes with a newer key.
    pub(crate) is_preempted: bool,
    pub(crate) refuses_stops: bool,
    /// The actions that have ended, in order.
    pub(crate) ended: Vec<Action<Volume>>,
}

impl Surroundings for Outside {
    fn duration(&mut self, _action: &Action<Volume>) -> Millis {
        self.duration
    }

    fn intercept(&mut self, action: &Action<Volume>) -> Option<ActionResult<Volume>> {
        self.ended.push(action.clone());
        if self.refuses_stops && matches!(action, Action::Stop(_)) {
            return Some(Err(ActionError::Node("the unit has not stopped yet".to_owned())));
        }

        let is_about_reservation = matches!(action, Action::Reserve { .. } | Action::WatchVolume { .. });
        (self.is_preempted && is_about_reservation).then(|| {
            let (why, newer_key) = ("another node has it".to_owned(), Some("0x9".to_owned()));
            Ok(Outcome::Volume(VolumeReading::Refused { why, newer_key }))
        })
    }
}

impl Rig {
    /// A spare that has inspected itself for [`db`] and [`web`].
    pub(crate) fn spare() -> Rig {
        let now = Millis::secs(1);
        let mut rig = Rig {
            node: EmulatedNode::new(BootId(1), now),
            now,
            order: None,
            watch: WatchList { revision: LogIndex(1), services: vec![db(), web()] },
            watchdog: None,
            has_leader: true,
            outside: Outside {
                duration: Millis(10),
                is_preempted: false,
                refuses_stops: false,
                ended: vec![],
            },
            confirmed_at: None,
        };
        rig.follow(release());
        rig
    }

    /// A node on which [`db`] runs in epoch 1.
    pub(crate) fn active() -> Rig {
        Rig::running(assignment(&db()))
    }

    pub(crate) fn running(assignment: ServiceAssignment) -> Rig {
        let (mut rig, service) = (Rig::spare(), assignment.service.clone());
        rig.follow(hold(assignment));
        rig.expect_running(&service);
        rig.outside.ended.clear();
        rig
    }

    /// Gives the order, and the time that a sound node needs for it.
    pub(crate) fn follow(&mut self, order: HolderOrder) {
        self.order = Some(order);
        self.run_for(MOMENT);
    }

    pub(crate) fn run_for(&mut self, time: Millis) {
        self.run_checking(time, |_| {});
    }

    #[track_caller]
    pub(crate) fn run_without_failing(&mut self, time: Millis) {
        let failed = self.reports_in(time).into_iter().find(|(_, it)| it.state.name() == "failed");
        assert_eq!(failed, None);
        assert_ne!(self.holding().state.name(), "failed");
    }

    /// Each change of what the holder says of its instance, with its time.
    pub(crate) fn reports_in(&mut self, time: Millis) -> Vec<(Millis, Holding)> {
        let mut last = self.node.status().and_then(|it| it.holding.clone());
        let mut reports = vec![];
        self.run_checking(time, |rig| {
            if rig.status().holding != last {
                last.clone_from(&rig.status().holding);
                reports.extend(last.clone().map(|it| (rig.now, it)));
            }
        });
        reports
    }

    /// Calls `check` whenever the holder has run.
    pub(crate) fn run_checking(&mut self, time: Millis, mut check: impl FnMut(&Rig)) {
        let end = Millis(self.now.0 + time.0);
        loop {
            if self.has_leader {
                self.confirmed_at = Some(self.now);
            }
            let (order, confirmed_at) = (self.order.as_ref(), self.confirmed_at);
            let heard = Heard {
                order,
                watch: order.map(|_| &self.watch),
                watchdog: self.watchdog.as_ref(),
                confirmed_at,
            };
            let next_round = self.node.run(self.now, heard, &mut self.outside);
            check(self);

            if self.now == end {
                return;
            }
            assert!(next_round > self.now, "the holder asks for a round without a pause");
            self.now = next_round.min(end);
        }
    }

    /// `has_effect`: the actions that are under way still change the machine.
    pub(crate) fn restart_holder(&mut self, has_effect: bool) {
        if has_effect {
            self.node.restart_holder_after_effects(self.now, &mut self.outside);
        } else {
            self.node.restart_holder(self.now);
        }

        // The real record goes through a file.
        let record = self.node.saved_record();
        let read: NodeRecord<Volume> = serde_json::from_str(&serde_json::to_string(record).unwrap()).unwrap();
        assert_eq!(format!("{read:?}"), format!("{record:?}"));
        self.node.restart_holder_with_record(read, self.now);
    }

    pub(crate) fn machine(&mut self) -> &mut Machine {
        &mut self.node.machine
    }

    pub(crate) fn add_fault(&mut self, fault: Fault) {
        self.machine().faults.insert(fault);
    }

    pub(crate) fn add_fault_of(&mut self, service: &Service, fault: Fault) {
        self.machine().instance_faults.insert((service.instance.clone(), fault));
    }

    pub(crate) fn crash(&mut self, unit: &UnitName) {
        self.machine().units.insert(unit.clone(), UnitState::Crashed);
    }

    /// `None` for the check of the whole service.
    pub(crate) fn fail_check(&mut self, unit: Option<UnitName>) {
        self.machine().check_errors.insert(unit, CheckError::Failed("connection refused".to_owned()));
    }

    /// Ends all faults, and waits for the holder's next attempt.
    pub(crate) fn recover(&mut self) {
        self.machine().faults.clear();
        self.machine().instance_faults.clear();
        self.run_for(RETRIED);
    }

    /// Mounts the service's volume at `/mnt`, as an administrator would.
    pub(crate) fn mount_by_hand(&mut self, service: &Service) {
        self.machine().mounts.insert("/mnt".parse().unwrap(), volume(service));
    }

    pub(crate) fn unmount_by_hand(&mut self) {
        self.machine().mounts.remove(&"/mnt".parse().unwrap());
    }

    pub(crate) fn status(&self) -> &HolderStatus {
        self.node.status().unwrap()
    }

    #[track_caller]
    pub(crate) fn holding(&self) -> &Holding {
        self.status().holding.as_ref().unwrap()
    }

    #[track_caller]
    pub(crate) fn holding_of(&self, service: &Service) -> &Holding {
        self.status().holding_of(&service.instance).unwrap()
    }

    /// The actions so far that change what the machine has or runs.
    pub(crate) fn changes(&self) -> Vec<String> {
        let describe = |action: &Action<Volume>| match action {
            Action::Connect { path, .. } => Some(format!("connect {path}")),
            Action::Reserve { path, .. } => Some(format!("reserve {path}")),
            Action::Activate(wanted) => Some(format!("activate {}", wanted.mount.path)),
            Action::CheckFileSystem { mount, .. } => Some(format!("check {}", mount.path)),
            Action::Mount { mount, .. } => Some(format!("mount {}", mount.path)),
            Action::AddAddress(placed) => Some(format!("add {}", placed.address.address.ip)),
            Action::Start(unit) => Some(format!("start {unit}")),
            Action::Stop(unit) => Some(format!("stop {unit}")),
            Action::RemoveAddress(placed) => Some(format!("remove {}", placed.address.address.ip)),
            Action::Unmount(path) => Some(format!("unmount {path}")),
            Action::Disconnect { path, .. } => Some(format!("disconnect {path}")),
            _ => None,
        };
        self.outside.ended.iter().filter_map(describe).collect()
    }

    /// The changes since the last call.
    pub(crate) fn take_changes(&mut self) -> Vec<String> {
        let changes = self.changes();
        self.outside.ended.clear();
        changes
    }

    pub(crate) fn parts(&self) -> Vec<(ServicePart, PartCondition)> {
        self.holding().parts.iter().map(|it| (it.part.clone(), it.condition)).collect()
    }

    /// True if the machine uses a volume, an address or a unit of the service.
    pub(crate) fn uses_part_of(&self, service: &Service) -> bool {
        let machine = &self.node.machine;
        let has_volume = |it: &Volume| machine.has_mounted(it) || machine.connected.contains(it);

        service.mounts.iter().any(|it| has_volume(&it.volume()))
            || service.addresses.iter().any(|it| machine.addresses.contains(&it.address.ip))
            || service.units.iter().any(|it| machine.runs(it))
    }

    /// The service runs, and the node has no older instance.
    #[track_caller]
    pub(crate) fn expect_running(&self, service: &Service) {
        assert_eq!(self.holding().instance, service.instance);
        self.expect_running_among_others(service);
    }

    #[track_caller]
    pub(crate) fn expect_running_among_others(&self, service: &Service) {
        let machine = &self.node.machine;
        assert_eq!(self.holding_of(service).state, ServiceState::Running);

        assert!(service.mounts.iter().all(|it| machine.mounts.get(&it.mount.path) == Some(&it.volume())));
        assert!(service.addresses.iter().all(|it| machine.addresses.contains(&it.address.ip)));
        assert!(service.units.iter().all(|it| machine.runs(it)));
        assert!(machine.can_write());
    }

    /// The holder confirms the handover of [`db`], and that is true.
    #[track_caller]
    pub(crate) fn expect_released(&self) {
        assert_eq!((self.status().released, &self.status().holding), (Some(TOKEN), &None));
        assert!(!self.uses_part_of(&db()));
    }

    #[track_caller]
    pub(crate) fn expect_trouble(&self, part: &str) {
        let state = &self.holding().state;
        assert!(state.trouble().is_some_and(|it| it.contains(part)), "{state}");
    }
}

pub(crate) fn service(name: &str, ip: &str) -> Service {
    let mount = json!({
        "mount": { "volume": name, "path": format!("/srv/{name}") },
        "provider": "san",
        "source": { "shared": { "url": format!("iscsi://192.0.2.1/iqn.{name}/0") } },
    });
    let service = json!({
        "instance": name,
        "mounts": [mount],
        "addresses": [{ "address": format!("{ip}/24") }],
        "units": [format!("{name}.service"), format!("{name}-proxy.service")],
        "owners": {},
    });
    serde_json::from_value(service).unwrap()
}

pub(crate) fn db() -> Service {
    service("db", "192.0.2.50")
}

pub(crate) fn web() -> Service {
    service("web", "192.0.2.51")
}

/// [`db`] on a volume that is fenced by a reservation.
pub(crate) fn reserved_db() -> Service {
    let mut service = db();
    service.mounts[0].reservation_key = Some(LogIndex(5));
    service
}

/// [`reserved_db`] on a logical volume, whose group has a second volume.
pub(crate) fn db_on_lvm() -> Service {
    let mut service = reserved_db();
    let mut logical = service.mounts[0].clone();
    let link =
        |volume: &str| ServiceMount { mount: Mount::link_to(&volume.parse().unwrap()), ..logical.clone() };
    service.mounts = vec![link("db"), link("more")];

    (logical.mount.lv, logical.reservation_key) = ("data/db".parse().ok(), None);
    service.mounts.push(logical);
    service
}

/// [`db`] with its address between its two units.
pub(crate) fn db_with_late_address() -> Service {
    Service { addresses_after: Some(unit(&db())), ..checked_db() }
}

/// [`db`] with a check of the whole service.
pub(crate) fn checked_db() -> Service {
    let mut service = db();
    service.checks.of_service = Some(check_of(json!({ "tcp": 5432 })));
    service
}

/// [`checked_db`] with the mount and the address of [`web`].
pub(crate) fn extended_db() -> Service {
    let (mounts, addresses) =
        ([db().mounts, web().mounts].concat(), [db().addresses, web().addresses].concat());
    Service { mounts, addresses, ..checked_db() }
}

pub(crate) fn check_of(document: Value) -> ServiceCheck {
    serde_json::from_value(document).unwrap()
}

/// The second unit of [`db`].
pub(crate) fn proxy() -> UnitName {
    db().units[1].clone()
}

pub(crate) fn volume(service: &Service) -> Volume {
    service.mounts[0].volume()
}

pub(crate) fn address(service: &Service) -> IpAddr {
    service.addresses[0].address.ip
}

pub(crate) fn unit(service: &Service) -> UnitName {
    service.units[0].clone()
}

pub(crate) fn assignment(service: &Service) -> ServiceAssignment {
    ServiceAssignment {
        has_tenant: false,
        epoch: Epoch(1),
        service: service.clone(),
        supervision: Some(SUPERVISION),
        used_elsewhere: UsedElsewhere::default(),
        claims: None,
        witnesses: Default::default(),
        former_macs: Default::default(),
        fault_limits: FaultLimits::default(),
        restart: None,
        signed: None,
        lists_users: false,
    }
}

/// The first restart that counts makes the service failed.
pub(crate) fn without_restarts(service: &Service) -> ServiceAssignment {
    let supervision = Some(Supervision { restarts_max: 0, ..SUPERVISION });
    ServiceAssignment { supervision, ..assignment(service) }
}

pub(crate) fn hold(assignment: ServiceAssignment) -> HolderOrder {
    HolderOrder::Hold(Box::new(assignment))
}

/// The order of a spare.
pub(crate) fn release() -> HolderOrder {
    HolderOrder::Release { handover: None, prepare: vec![db(), web()], reservations: vec![], tests: vec![] }
}

pub(crate) fn hand_over(service: &Service) -> HolderOrder {
    let handover = Handover {
        token: TOKEN,
        epoch: Epoch(1),
        service: service.clone(),
        force: vocabulary::StopForce::None,
    };
    HolderOrder::Release {
        handover: Some(Box::new(handover)),
        prepare: vec![],
        reservations: vec![],
        tests: vec![],
    }
}

/// What an order for several instances says of one.
pub(crate) type Entry = (InstanceId, InstanceOrder);

pub(crate) fn to_hold(assignment: ServiceAssignment) -> Entry {
    (assignment.service.instance.clone(), InstanceOrder::Hold(Box::new(assignment)))
}

pub(crate) fn to_hand_over(service: &Service, token: LogIndex) -> Entry {
    let handover = Handover { token, epoch: Epoch(1), service: service.clone(), force: StopForce::None };
    (service.instance.clone(), InstanceOrder::HandOver(Box::new(handover)))
}

pub(crate) fn to_wait(service: &Service) -> Entry {
    (service.instance.clone(), InstanceOrder::Wait { why: "it is moving".to_owned(), used_elsewhere: None })
}

pub(crate) fn each(entries: impl IntoIterator<Item = Entry>) -> NodeOrder {
    NodeOrder { instances: entries.into_iter().collect(), ..NodeOrder::default() }
}

pub(crate) fn hold_all(services: &[Service]) -> HolderOrder {
    each(services.iter().map(|it| to_hold(assignment(it)))).into()
}

pub(crate) fn wait() -> HolderOrder {
    HolderOrder::wait("the node is being fenced")
}
