//! Generates a random order. Most orders fit the state and are accepted; some ignore the state.

use crate::{Dice, Kind, name};
use policies::model::access::{AccessChange, Credential, Role};
use policies::model::webhook::{SealedEndpoint, WebhookChange, WebhookFormat};
use policies::*;
use std::sync::Arc;

/// The documents of the actual site. A node is identified by its first fence device, even after a rename.
#[derive(Clone, Debug, Default)]
pub struct SiteInventory {
    pub documents: Documents,
}

#[derive(Clone, Debug)]
pub struct GeneratedOrder {
    pub by: Actor,
    pub command: Command,
}

impl SiteInventory {
    /// The node's true description, under the name that it has in this state.
    pub fn node_in(&self, state: &ClusterState, node: &Node) -> Node {
        let is_same = |it: &&NodeRecord| {
            it.node.fencing.first().map(FenceDevice::place) == node.fencing.first().map(FenceDevice::place)
        };
        let known = state.nodes.values().find(is_same);
        Node { name: known.map_or(&node.name, |it| &it.node.name).clone(), ..node.clone() }
    }

    /// The instance as its file has it, which still names its first node.
    pub fn instance_in(&self, state: &ClusterState, instance: &Instance) -> Instance {
        let present_name = |node: &NodeId| {
            let first = self.documents.nodes.iter().find(|it| it.name == *node);
            first.map_or_else(|| node.clone(), |it| self.node_in(state, it).name)
        };
        let (node, home) = (present_name(&instance.node), instance.home.as_ref().map(present_name));
        Instance { node, home, ..instance.clone() }
    }

    fn has_shared_nodes(&self) -> bool {
        self.documents.nodes.iter().any(|it| it.instances_max.is_some())
    }
}

/// An order of any kind, by an admin, an operator or an owner.
pub fn draw(state: &ClusterState, site: &SiteInventory, dice: &mut Dice, now: Wall) -> GeneratedOrder {
    let total: u64 = Kind::ALL.iter().map(|kind| kind.weight()).sum();
    let mut left = dice.between(0, total - 1);
    let is_it = |kind: &&Kind| left.checked_sub(kind.weight()).inspect(|rest| left = *rest).is_none();
    let kind = Kind::ALL.iter().find(is_it).copied().unwrap_or(Kind::Note);
    let command = OrderGenerator { state, site, dice, now }.order(kind).unwrap_or_else(note);
    let instance = aim(state, &command);
    let owner = instance.as_ref().and_then(|it| state.instances.get(it)?.instance.tenant.as_ref());
    let by = match owner.filter(|_| kind.is_for_owners() && dice.chance(500)) {
        Some(tenant) => Actor::Owner { tenant: tenant.to_string(), user: "user/ann".to_owned() },
        None if kind != Kind::Access && dice.chance(500) => Actor::User(name("olga")),
        None => Actor::from("admin"),
    };
    GeneratedOrder { by, command }
}

/// For the log of a seed.
pub(crate) fn in_short(command: &Command) -> String {
    let of = |Documents { nodes, instances, .. }: &Documents| {
        let nodes = nodes.iter().map(|it| format!("{} for {:?} {:?}", it.name, it.instances_max, it.fencing));
        let instances = instances.iter().map(|it| {
            let Instance { name, node, volumes, home, apart_from, .. } = it;
            format!(
                "{name} on {node} with {} volumes, home {home:?}, apart from {apart_from:?}",
                volumes.len()
            )
        });
        Vec::from_iter(nodes.chain(instances)).join(", ")
    };
    match command.unforced() {
        Command::ApplyInventory(documents) => format!("Describe {}", of(documents)),
        Command::Chunk { documents, last, .. } => {
            format!("Piece (last: {last}) {}", of(&documents.as_ref().clone().into()))
        }
        Command::SetPolicy { name, .. } => format!("SetPolicy {name}"),
        Command::Rename { node, to, .. } => format!("Rename {node} to {}", to.name),
        other => format!("{other:?}"),
    }
}

fn note() -> Command {
    Command::Note { text: reason() }
}

pub(crate) fn reason() -> String {
    "drawn".to_owned()
}

/// The instance that the order names, or that is on or on its way to the node that it names.
pub(crate) fn aim(state: &ClusterState, command: &Command) -> Option<InstanceId> {
    let of_plan = |plan: &Plan| plan.decision.instance.clone();
    let on = |node: &NodeId| {
        let own = state.any_resident(node).map(|it| it.instance.name.clone());
        own.or_else(|| of_plan(state.plan_of_node(node)?))
    };
    let described = |documents: &Documents| match (documents.instances.first(), documents.nodes.first()) {
        (Some(instance), _) => Some(instance.name.clone()),
        (None, node) => on(&node?.name),
    };
    match command.unforced() {
        Command::Stop { instance, .. }
        | Command::Start { instance, .. }
        | Command::Restart { instance, .. }
        | Command::Evacuate { instance, .. }
        | Command::Move { instance, .. }
        | Command::Approve { instance, .. }
        | Command::Backup { instance, .. }
        | Command::Restore { instance, .. }
        | Command::Adopt { instance, .. }
        | Command::Delete { what: Object::Instance(instance), .. }
        | Command::Withdraw { request: Request::Evacuate(instance) | Request::Move(instance), .. } => {
            Some(instance.clone())
        }
        Command::ConfirmStep { plan, .. } | Command::Abort { plan, .. } | Command::Cancel { plan, .. } => {
            of_plan(state.plans.get(plan)?)
        }
        Command::ApplyInventory(documents) => described(documents),
        Command::Chunk { documents, .. } => described(&documents.as_ref().clone().into()),
        _ => on(named_node(command)?),
    }
}

pub(crate) fn named_node(command: &Command) -> Option<&NodeId> {
    match command.unforced() {
        Command::Cordon { node, .. }
        | Command::Maintain { node, .. }
        | Command::Pause { node, .. }
        | Command::Rename { node, .. }
        | Command::Drain { node, .. }
        | Command::Fence { node, .. }
        | Command::ConfirmOff { node, .. }
        | Command::Release { node, .. }
        | Command::ManualPower { node, .. }
        | Command::OfferDisk { node, .. }
        | Command::Disk { node, .. }
        | Command::Drill { node, .. }
        | Command::Delete { what: Object::Node(node), .. }
        | Command::Withdraw {
            request: Request::Drain(node) | Request::Fence(node) | Request::Release(node),
            ..
        } => Some(node),
        _ => None,
    }
}

struct OrderGenerator<'a> {
    state: &'a ClusterState,
    site: &'a SiteInventory,
    dice: &'a mut Dice,
    now: Wall,
}

impl<'a> OrderGenerator<'a> {
    /// `None` if there is nothing that it could name.
    fn order(&mut self, kind: Kind) -> Option<Command> {
        let (state, reason) = (self.state, reason());
        let is_fenced = |it: &NodeRecord| matches!(it.state, NodeState::Quarantined { .. });
        let is_active = |it: &NodeRecord| matches!(it.state, NodeState::Active { .. });
        let is_free = |it: &NodeRecord| it.state == NodeState::Spare;
        let may_have_room =
            |it: &NodeRecord| is_free(it) || (is_active(it) && it.node.instances_max.is_some());
        Some(match kind {
            Kind::Note => note(),
            Kind::Describe => Command::ApplyInventory(Box::new(self.documents()?)),
            Kind::Piece => Command::Chunk {
                after: None,
                documents: Arc::new(self.documents()?.into()),
                last: self.dice.chance(500),
            },
            Kind::SetPolicy => self.policy()?,
            Kind::DeletePolicy => Command::DeletePolicy {
                name: self.dice.pick(state.policies.keys())?.clone(),
                check: None,
                reason,
            },
            Kind::DeleteNode => Command::Delete { what: Object::Node(self.node(is_free)?), reason },
            Kind::DeleteInstance => {
                Command::Delete { what: Object::Instance(self.instance(|_| true)?), reason }
            }
            Kind::DeleteProvider => Command::Delete {
                what: Object::Provider(self.dice.pick(state.providers.keys())?.clone()),
                reason,
            },
            Kind::CheckProvider => {
                Command::CheckProvider { provider: self.dice.pick(state.providers.keys())?.clone(), reason }
            }
            Kind::Forced => {
                let kind =
                    *self.dice.one_of(&[Kind::Cordon, Kind::Drain, Kind::BeginMaintenance, Kind::DeleteNode]);
                Command::Forced { order: Box::new(self.order(kind)?), gaps: vec![reason] }
            }
            Kind::Arm => Command::Arm { reason },
            Kind::Disarm => Command::Disarm { reason, until: self.until() },
            Kind::Cordon => {
                Command::Cordon { node: self.node(|_| true)?, on: true, reason: self.reason_if_recorded() }
            }
            Kind::Uncordon => Command::Cordon {
                node: self.node(|it| it.cordoned)?,
                on: false,
                reason: self.reason_if_recorded(),
            },
            Kind::BeginMaintenance => {
                Command::Maintain { node: self.node(|_| true)?, reason: Some(reason), until: self.until() }
            }
            Kind::EndMaintenance => Command::Maintain {
                node: self.node(|it| it.maintenance.is_some())?,
                reason: None,
                until: None,
            },
            Kind::Pause if self.dice.chance(500) => {
                Command::Pause { node: self.node(is_active)?, pause: Pause::ShutDown, reason, until: None }
            }
            Kind::Pause => Command::Pause {
                node: self.node(is_active)?,
                pause: Pause::Starting,
                reason,
                until: Some(Wall(self.now.0 + 120_000)),
            },
            Kind::Stop => Command::Stop { instance: self.instance(|_| true)?, reason },
            Kind::Start => Command::Start { instance: self.instance(|it| state.is_stopped(it))?, reason },
            Kind::Restart => self.restart()?,
            Kind::Rename => {
                let node = self.node(|_| true)?;
                let new =
                    node.as_str().strip_suffix("-new").map_or_else(|| format!("{node}-new"), str::to_owned);
                let to = Box::new(Node { name: name(&new), ..Node::clone(&state.nodes.get(&node)?.node) });
                Command::Rename { node, to, reason }
            }
            Kind::ConfirmStep => {
                let plan = self.plan()?;
                let failing = self.dice.pick(state.confirmable(plan)).filter(|_| self.dice.chance(900));
                Command::ConfirmStep {
                    plan: plan.id,
                    token: failing.or_else(|| self.dice.pick(&plan.intents))?.token,
                    reason,
                }
            }
            Kind::Abort => Command::Abort { plan: self.plan()?.id, reason },
            Kind::Cancel => Command::Cancel { plan: self.plan()?.id, reason },
            Kind::Evacuate => Command::Evacuate { instance: self.instance(|_| true)?, reason },
            Kind::Drain => Command::Drain {
                node: self.node(is_active)?,
                reason,
                shutdown: Millis::secs(30),
                ends_users: false,
            },
            Kind::Move => Command::Move {
                instance: self.instance(|_| true)?,
                to: self.node(may_have_room).filter(|_| self.dice.chance(500)),
                reason,
                ends_users: false,
            },
            Kind::Fence => Command::Fence { node: self.node(|_| true)?, reason },
            Kind::ConfirmOff => Command::ConfirmOff {
                node: self.node(|it| matches!(it.state, NodeState::Fencing { .. }))?,
                reason,
            },
            Kind::Approve => {
                let waits = |it: &InstanceRecord| state.withheld(it).is_some();
                Command::Approve { instance: self.instance(waits)?, reason }
            }
            Kind::Release => Command::Release { node: self.node(is_fenced)?, reason },
            Kind::PowerOn => self.manual_power(PowerAction::PowerOn)?,
            Kind::PowerOff => self.manual_power(PowerAction::PowerOff)?,
            Kind::ShutDown => self.manual_power(PowerAction::ShutDown)?,
            Kind::Interrupt => self.manual_power(PowerAction::Interrupt)?,
            Kind::Backup => Command::Backup { instance: self.instance(|_| true)?, reason },
            Kind::Restore => {
                let instance = self.instance(|it| !it.backups.is_empty())?;
                let backup =
                    self.dice.pick(&state.instances.get(&instance)?.backups).map_or(BackupId(1), |it| it.id);
                Command::Restore { instance, backup, in_place: self.dice.chance(500), reason }
            }
            Kind::OfferDisk => {
                Command::OfferDisk { node: self.node(is_fenced)?, to: [192, 0, 2, 9].into(), reason }
            }
            Kind::AcceptSpare => {
                let instance = self.instance(|it| !it.runs.failed_starts.is_empty())?;
                let failed = &self.state.instances.get(&instance)?.runs.failed_starts;
                let node = self.node(|it| failed.contains_key(&it.node.name))?;
                Command::AcceptSpare { instance, node, reason }
            }
            Kind::VerifyDisk => {
                Command::VerifyDisk { instance: self.instance(|_| true)?, repair: false, reason }
            }
            Kind::Disk => {
                let node = self.node(is_active)?;
                let (epoch, version) = match state.disk_response(&node) {
                    DiskResponse::Runs(orders) => (orders.epoch, orders.version),
                    _ => (Epoch(0), LogIndex(0)),
                };
                let mirror = self.dice.pick([Mirror::Ready, Mirror::InSync, Mirror::Stalled])?;
                Command::Disk {
                    node,
                    report: DiskReport {
                        epoch,
                        version,
                        size: Bytes(1 << 30),
                        mirror,
                        trouble: None,
                        checks: None,
                    },
                }
            }
            Kind::Drill => Command::Drill { node: self.node(is_free)?, reason },
            Kind::Withdraw => {
                let waiting = self.dice.pick(state.pending()).map(|(request, _)| request);
                Command::Withdraw {
                    request: waiting.or_else(|| self.instance(|_| true).map(Request::Evacuate))?,
                    reason,
                }
            }
            Kind::Webhook if self.dice.chance(500) => Command::Webhook(WebhookChange::Remove),
            Kind::Webhook => Command::Webhook(WebhookChange::Set(SealedEndpoint {
                format: WebhookFormat::Json,
                url: Sealed("sealed:url".to_owned()),
                token: None,
            })),
            Kind::Distrust => Command::MarkUnverified { reason },
            Kind::Adopt => Command::Adopt {
                instance: self.instance(|_| true)?,
                node: self.node(may_have_room)?,
                epoch: Epoch(0),
                reason,
            },
            Kind::Retire => Command::Retire { member: MemberId(self.dice.between(8, 9)) },
            Kind::Access if self.dice.chance(500) => {
                Command::Access(AccessChange::Remove { name: name("rita") })
            }
            Kind::Access => Command::Access(AccessChange::Add {
                name: name("rita"),
                role: Role::Reader,
                project: None,
                credential: Credential::Token("rita".to_owned()),
                until: self.until(),
            }),
        })
    }

    /// Mostly one that fits.
    fn mostly<T>(&mut self, all: Vec<&'a T>, fits: impl Fn(&T) -> bool) -> Option<&'a T> {
        let fitting = self.dice.pick(all.iter().copied().filter(|it| fits(it)));
        fitting.filter(|_| self.dice.chance(850)).or_else(|| self.dice.pick(all))
    }

    fn node(&mut self, fits: impl Fn(&NodeRecord) -> bool) -> Option<NodeId> {
        self.mostly(self.state.nodes.values().collect(), fits).map(|it| it.node.name.clone())
    }

    fn instance(&mut self, fits: impl Fn(&InstanceRecord) -> bool) -> Option<InstanceId> {
        self.mostly(self.state.instances.values().collect(), fits).map(|it| it.instance.name.clone())
    }

    fn plan(&mut self) -> Option<&'a Plan> {
        self.dice.pick(self.state.running()).or_else(|| self.state.plans.values().last())
    }

    fn until(&mut self) -> Option<Wall> {
        self.dice.chance(400).then(|| Wall(self.now.0 + 1000 * self.dice.between(1, 7200)))
    }

    /// As the API does for a cordon.
    fn reason_if_recorded(&self) -> Option<String> {
        (self.state.level >= Level::INSPECTIONS).then(reason)
    }

    fn restart(&mut self) -> Option<Command> {
        let instance = self.instance(|it| !it.instance.units.is_empty())?;
        let units = &self.state.instances.get(&instance)?.instance.units;
        let unit = self.dice.pick(units)?;
        let unit = self.dice.chance(500).then(|| unit.clone());
        Some(Command::Restart { instance, unit, reason: reason() })
    }

    fn manual_power(&mut self, action: PowerAction) -> Option<Command> {
        Some(Command::ManualPower { node: self.node(|_| true)?, action, reason: reason() })
    }

    /// One node or instance of the inventory: what is missing, or as it is, or changed.
    fn documents(&mut self) -> Option<Documents> {
        let (state, site) = (self.state, self.site);
        let all = &site.documents;
        let lost = all.providers.iter().filter(|it| !state.providers.contains_key(&it.name));
        let mut documents = Documents { providers: lost.cloned().collect(), ..Documents::default() };
        let label = self.dice.chance(300).then(|| ("shelf".to_owned(), self.dice.between(1, 2).to_string()));
        if self.dice.chance(500) {
            let nodes = Vec::from_iter(all.nodes.iter().map(|it| site.node_in(state, it)));
            let is_wrong =
                |it: &&Node| state.nodes.get(&it.name).is_none_or(|known| known.node.fencing != it.fencing);
            let mut node =
                self.dice.pick(nodes.iter().filter(is_wrong)).or_else(|| self.dice.pick(&nodes))?.clone();
            node.labels.extend(label);
            if let Some(FenceDevice::Ipmi { password, .. }) =
                node.fencing.first_mut().filter(|_| self.dice.chance(100))
            {
                *password = Sealed("mistyped".to_owned());
            }
            if site.has_shared_nodes() && self.dice.chance(150) {
                node.instances_max = Some(*self.dice.one_of(&[1, 2, 3, 4]));
            }
            documents.nodes.push(node);
        } else {
            let is_missing = |it: &Instance| !state.instances.contains_key(&it.name);
            let mut instance =
                site.instance_in(state, self.mostly(all.instances.iter().collect(), is_missing)?);
            instance.labels.extend(label);
            // As after `hactl export` and an edit.
            if let Some(free) = self.dice.pick(state.nodes.spares()).filter(|_| self.dice.chance(300)) {
                instance.node = free.node.name.clone();
            }
            if site.has_shared_nodes() {
                self.change_sharing(&mut instance);
            }
            documents.instances.push(instance);
        }
        Some(documents)
    }

    /// Sometimes changes where the instance belongs, or with whom it can share a node.
    fn change_sharing(&mut self, instance: &mut Instance) {
        match self.dice.between(0, 19) {
            0..3 => instance.home = self.node(|_| true),
            3..6 => instance.node = self.node(|_| true).unwrap_or_else(|| instance.node.clone()),
            6 => instance.apart_from.extend(self.instance(|it| it.instance.name != instance.name)),
            7 => instance.policy = Some(name("unused")),
            _ => {}
        }
    }

    fn policy(&mut self) -> Option<Command> {
        let used = self.dice.pick(&self.site.documents.instances)?.policy.clone().unwrap_or_default();
        let record = self.state.policies.get(&used).or_else(|| self.state.policies.values().next())?;
        let mut policy = Box::new(record.policy.clone());
        match self.dice.between(0, 3) {
            0 => policy.brakes.fences_in_flight_max = *self.dice.one_of(&[1, 2]),
            1 => policy.brakes.fences_per_10min_max = *self.dice.one_of(&[2, 3, 10, 100]),
            2 => policy.takeover.snapshot_max = *self.dice.one_of(&[Millis(0), Millis(2000)]),
            _ => {
                policy.acting.mode =
                    *self.dice.one_of(&[Mode::Automatic, Mode::Automatic, Mode::Automatic, Mode::Approval]);
            }
        }
        Some(Command::SetPolicy { name: used, policy, check: None, reason: reason() })
    }
}
