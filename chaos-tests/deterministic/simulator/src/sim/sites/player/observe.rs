//! Reads the machines, writes as the client does, and asks for the status.

use super::Player;
use super::operator::{operator_path, record_of};
use crate::sim::holder::address_part;
use crate::sim::machine::SystemState;
use crate::sim::service_faults::instance_name;
use crate::sim::sites::draw::MEMBERS;
use crate::sim::sites::judge::{Answer, Defect, MachineState, Observation, Orders, Standing, Status};
use crate::sim::sites::kind::Kind;
use crate::sim::sites::script;
use crate::sim::world::WorldState;
use checkers::{Fact, HeldResource};
use emulated_node::UnitState;
use policies::query::problems::{MemberFacts, Problem, ProblemCode, Severity, problems};
use policies::{ClusterState, Cover, Coverage, Duty, MemberId, NodeState, Power, View};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A leader shows its view every second. Without one for this long, in ms, the status says that there is no quorum.
const VIEW_AGE_MAX: u64 = 1_500;
const WITHOUT_LEADER: Status = Status { is_critical: true, is_protected: false };

#[derive(Debug, Default)]
pub(super) struct ObserverNotes {
    /// One for each service.
    clients: Vec<Client>,
    pub(super) has_new_server: bool,
    /// The newest view, when it came, and the status that follows from it.
    status: Option<(Arc<View>, u64, Status)>,
    logged_problems: Vec<(ProblemCode, Severity)>,
}

#[derive(Debug, Default)]
struct Client {
    /// The records on the volume.
    records: u64,
    /// The records as each machine that has mounted the volume knows them. It does not see what another writes later.
    cached_records: BTreeMap<usize, u64>,
    /// The machine that has answered last.
    server: usize,
    was_served: bool,
}

impl ObserverNotes {
    /// `places`: the first node of each service.
    pub(super) fn new(places: &[usize]) -> ObserverNotes {
        let clients = places.iter().map(|server| Client { server: *server, ..Client::default() }).collect();
        ObserverNotes { clients, ..ObserverNotes::default() }
    }

    pub(super) fn services(&self) -> usize {
        self.clients.len()
    }
}

impl Player {
    /// One observation for each service.
    pub(super) fn observe(&mut self, world: &mut WorldState) -> Vec<Observation> {
        let (majority, services) = (self.segment_of_majority(), self.observer.services());
        let machines =
            Vec::from_iter((0..self.machines.len()).map(|it| self.read_machine(world, it, majority)));

        self.observer.has_new_server = false;
        (0..services)
            .map(|it| self.observe_service(world, it, machines.clone(), majority.is_some()))
            .collect()
    }

    fn observe_service(
        &mut self,
        world: &mut WorldState,
        service: usize,
        mut machines: Vec<MachineState>,
        has_quorum: bool,
    ) -> Observation {
        for (number, machine) in machines.iter_mut().enumerate().take(self.nodes.len()) {
            self.read_service(world, number, service, machine);
        }

        let answer = self.write_as_client(world, service, &machines);
        let client = &mut self.observer.clients[service];
        if std::mem::replace(&mut client.was_served, answer.is_some()) != answer.is_some() {
            let server = answer.map_or("nobody".to_owned(), |it| format!("machine {}", it.machine));
            let name = instance_name(service as u64);
            world.fact(Fact::Trouble { what: format!("the client of {name} is served by {server}") });
        }

        Observation {
            at: self.now,
            machines,
            has_quorum,
            home: self.home(world, service),
            answer,
            orders: self.orders(world, service),
            status: if has_quorum { self.status(world) } else { WITHOUT_LEADER },
        }
    }

    fn runs_member(&self, number: usize) -> bool {
        let has_member = self.site.machines[number].member.is_some();
        let is_down = self.faults.has_any(&[Kind::MemberDown, Kind::MemberPaused], number);
        has_member && self.machines[number].kernel_runs() && !is_down
    }

    fn segment_of_majority(&self) -> Option<usize> {
        let running = (0..self.machines.len()).filter(|number| self.runs_member(*number));
        let segments = Vec::from_iter(running.filter_map(|number| self.segment(number)));
        let has_majority =
            |segment: &usize| segments.iter().filter(|it| *it == segment).count() > MEMBERS / 2;
        segments.iter().copied().find(has_majority)
    }

    fn read_machine(
        &mut self,
        world: &mut WorldState,
        number: usize,
        majority: Option<usize>,
    ) -> MachineState {
        let (system, segment) = (self.machines[number].system, self.segment(number));
        let runs_member = self.runs_member(number);
        let is_member_down = self.site.machines[number].member.is_some() && !runs_member;

        let mut state = MachineState { runs_member, ..MachineState::default() };
        state.defects = present([
            (Defect::Off, system.is_none()),
            (Defect::Booting, system == Some(SystemState::Boots)),
            (Defect::Hung, system == Some(SystemState::Hangs)),
            (Defect::CutOff, segment.is_none() || (majority.is_some() && segment != majority)),
            (Defect::MemberDown, is_member_down && self.machines[number].kernel_runs()),
        ]);
        if number < self.nodes.len() {
            self.read_node(world, number, &mut state);
            state.standing = self.standing(&world.checkers.scene.state, number, state.command);
        }
        state
    }

    fn read_node(&self, world: &mut WorldState, number: usize, state: &mut MachineState) {
        let node = &self.nodes[number];
        state.command = world.machine(node).last_command.take();
        state.was_reset = std::mem::take(&mut world.machine(node).was_reset);

        let faults = &self.faults;
        state.defects.extend(present([
            (Defect::BmcDown, faults.has_any(&[Kind::BmcDown, Kind::FeedLoss], number)),
            (Defect::AgentDown, faults.has(Kind::AgentDown, number)),
            (Defect::HolderDown, faults.has_any(&[Kind::HolderDown, Kind::HolderPaused], number)),
            (Defect::SystemdStalled, faults.has(Kind::SystemdStalls, number)),
            (Defect::NoCarrier, !self.has_carrier(number)),
            (Defect::DeadPort, self.has_carrier(number) && !self.forwards(number)),
            (Defect::StorageErrors, faults.has(Kind::StorageErrors, number)),
            (Defect::StorageHangs, faults.has(Kind::StorageHangs, number)),
        ]));
    }

    /// Adds what the node has of the service, and what is wrong with it for that service alone.
    fn read_service(&self, world: &WorldState, number: usize, service: usize, state: &mut MachineState) {
        let holder = &world.holders.nodes[&self.nodes[number]];
        let (machine, faults) = (&holder.node.machine, &self.faults);
        let own = script::first_part(service)..script::first_part(service + 1);

        for (path, volume) in
            machine.mounts.iter().filter(|(_, it)| own.clone().any(|part| **it == script::volume(part)))
        {
            let is_operators = own.clone().any(|it| *path == operator_path(it));
            let parts = if is_operators { &mut state.operator_mounts } else { &mut state.parts };
            parts.insert(HeldResource::Mount(volume.volume.clone()));
        }
        let addresses = own.map(|part| script::address(&self.site, part as u8).address.ip);
        state.parts.extend(addresses.filter(|it| machine.addresses.contains(it)).map(address_part));

        let has_failed_stop =
            matches!(machine.units.get(&script::unit(service)), Some(UnitState::StopFailed { .. }));
        let is_in_use = !state.parts.is_empty() || !state.operator_mounts.is_empty() || has_failed_stop;
        let duty = holder.link.order().map(|it| it.duty(&instance_name(service as u64)));
        state.is_asked_to_stop = is_in_use && matches!(duty, Some(Duty::Release(_)));

        if service == 0 {
            state.standing.is_ordered_off |= self.operator.evacuated.contains(&number);
            state.defects.extend(present([
                (Defect::ServiceBroken, faults.has(Kind::ServiceBroken, number)),
                (Defect::OtherId, self.machines[number].has_other_id),
                (Defect::ServiceStopped, self.operator.stopped_units.contains(&number)),
                (Defect::BusyMount, faults.has(Kind::BusyMount, number)),
                (Defect::FailingStop, faults.has(Kind::FailingStop, number)),
                (Defect::FailedStop, has_failed_stop),
            ]));
        }
    }

    fn standing(&mut self, state: &ClusterState, number: usize, command: Option<Power>) -> Standing {
        let record = &state.nodes[&self.nodes[number]];
        let is_fenced = matches!(record.state, NodeState::Fencing { .. } | NodeState::Quarantined { .. });

        let is_ordered_off = self.operator.ordered_off.contains(&number);
        let notes = &mut self.machines[number];
        if is_ordered_off && command == Some(Power::Off) && record.state == NodeState::Spare {
            notes.is_cold = true;
        } else if notes.is_cold && notes.has_booted() && !self.faults.has(Kind::SparePowerOff, number) {
            notes.is_cold = false;
            self.operator.ordered_off.remove(&number);
            self.operator.evacuated.remove(&number);
        }

        Standing {
            is_in_maintenance: record.maintenance().is_some(),
            is_cordoned: record.cordoned,
            is_fenced,
            is_ordered_off,
            is_cold: notes.is_cold,
        }
    }

    /// The service appends a record to what it finds at its path, and answers once that is synced.
    fn write_as_client(
        &mut self,
        world: &WorldState,
        service: usize,
        machines: &[MachineState],
    ) -> Option<Answer> {
        let (part, unit) = (script::first_part(service), script::unit(service));
        let volume = HeldResource::Mount(script::volume(part).volume);
        let address = address_part(script::address(&self.site, part as u8).address.ip);

        let serves = |number: &usize| {
            let machine = &world.holders.nodes[&self.nodes[*number]].node.machine;
            let lacks_storage = self.faults.has_any(&[Kind::StorageErrors, Kind::StorageHangs], *number);
            let is_reached = machines[*number].parts.contains(&address) && self.forwards(*number);
            is_reached && self.machines[*number].kernel_runs() && machine.runs(&unit) && !lacks_storage
        };
        let server =
            (0..self.nodes.len()).find(serves).filter(|_| !self.faults.instance_has(Kind::AddressClaimed));

        let notes = &mut self.observer.clients[service];
        self.observer.has_new_server |= server.is_some_and(|it| it != notes.server);
        for (number, machine) in machines.iter().enumerate() {
            if machine.parts.contains(&volume) {
                notes.cached_records.entry(number).or_insert(notes.records);
            } else {
                notes.cached_records.remove(&number);
            }
        }

        let machine = server?;
        notes.server = machine;
        // Without the mount, it finds an empty folder.
        let Some(cached) = notes.cached_records.get_mut(&machine) else {
            return Some(Answer { machine, records: 1 });
        };
        *cached += 1;
        notes.records = *cached;
        Some(Answer { machine, records: *cached })
    }

    fn orders(&self, world: &WorldState, service: usize) -> Orders {
        let (state, record) = (&world.checkers.scene.state, record_of(world, service));
        let mounts = record.instance.mounts.iter().map(|it| HeldResource::Mount(it.volume.clone()));
        let addresses = record.instance.addresses.iter().map(|it| address_part(it.address.ip));
        Orders {
            is_armed: state.armed.armed,
            is_shut_down: state.is_stopped(record),
            has_move: self.operator.has_ordered_move,
            parts: mounts.chain(addresses).collect(),
            has_blank_volume: self.faults.instance_has(Kind::AddVolume) && record.instance.mounts.len() > 1,
            has_claimed_address: self.faults.instance_has(Kind::AddressClaimed),
        }
    }

    fn status(&mut self, world: &mut WorldState) -> Status {
        let (state, known) = (&world.checkers.scene.state, self.observer.status.as_ref());
        // A leader that hears no majority answers only from its own state, which `hactl` calls critical.
        let is_of_leader = |view: &Arc<View>| {
            let heard = (1..=MEMBERS as u64).filter(|id| view.is_up(MemberId(*id))).count();
            heard > MEMBERS / 2 && state.leadership.is_some_and(|it| it.member == view.member)
        };
        let is_new = |view: &Arc<View>| known.is_none_or(|(known, ..)| !Arc::ptr_eq(known, view));
        let Some(view) = world.view.clone().filter(is_of_leader).filter(is_new) else {
            let recent = known.filter(|(_, at, _)| self.now - at <= VIEW_AGE_MAX);
            return recent.map_or(WITHOUT_LEADER, |(.., status)| *status);
        };

        let coverage = Coverage::without_power_needs(state, &view);
        let problems = problems(state, &view, &coverage, &MemberFacts::default());
        let status = headline(state, &coverage, &problems);

        let codes = Vec::from_iter(problems.iter().map(|it| (it.code, it.severity)));
        if codes != self.observer.logged_problems {
            let now = world.now;
            world.trace.log(now, || {
                let texts =
                    problems.iter().map(|it| format!("{:?} {}: {}", it.severity, it.subject, it.text));
                format!("says [{}]", Vec::from_iter(texts).join(" | "))
            });
            self.observer.logged_problems = codes;
        }

        self.observer.status = Some((view, self.now, status));
        status
    }
}

/// As `hactl status --check` words it.
fn headline(state: &ClusterState, coverage: &Coverage, problems: &[Problem]) -> Status {
    let is_covered =
        |name| matches!(coverage.instances.get(name), Some(Cover::Spare(_) | Cover::Lesser { .. }));
    let has_spare = state.instances.keys().all(is_covered);
    let denies_protection = |problem: &Problem| {
        let is_of_headline = matches!(
            problem.code,
            ProblemCode::NotActing
                | ProblemCode::LeaseTooShort
                | ProblemCode::NotJudging
                | ProblemCode::ServiceUnknown
                | ProblemCode::ServiceStarting
        );
        is_of_headline || problem.impact.is_some() || problem.leaves_unprotected()
    };
    Status {
        is_critical: problems.iter().any(|it| it.severity == Severity::Critical),
        is_protected: state.armed.armed && has_spare && !problems.iter().any(denies_protection),
    }
}

fn present<const N: usize>(defects: [(Defect, bool); N]) -> BTreeSet<Defect> {
    defects.into_iter().filter(|(_, is_present)| *is_present).map(|(defect, _)| defect).collect()
}
