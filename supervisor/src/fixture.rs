//! Test fixture: a small cluster in mid-failover, built by the real state machine, for tests of responses and screens. `hactl` includes
//! this file in its own tests.

use policies::*;

/// 2026-11-23 05:20:00 UTC.
pub(crate) const BEGIN: u64 = 1_795_411_200_000;
/// The current time in tests.
pub(crate) const NOW: Wall = Wall(BEGIN + 95_000);

#[derive(Default)]
pub(crate) struct ClusterFixture {
    pub(crate) state: ClusterState,
    pub(crate) view: View,
    pub(crate) events: Vec<Event>,
    index: u64,
}

impl ClusterFixture {
    pub(crate) fn apply(&mut self, seconds: u64, by: &str, command: Command) -> LogIndex {
        self.view.member = MemberId(1);
        self.index += 1;
        let proposal = Proposal { at: Wall(BEGIN + seconds * 1000), by: by.into(), command };
        let applied = self.state.apply(LogIndex(self.index), &proposal).unwrap();
        self.events.extend(applied.events);
        LogIndex(self.index)
    }

    pub(crate) fn apply_step(&mut self, seconds: u64, step: Step) -> LogIndex {
        let leader = self.state.leadership.unwrap().epoch;
        self.apply(seconds, "member/m1", Command::Lead { leader, step })
    }
}

pub(crate) fn name<T: std::str::FromStr<Err: std::fmt::Debug>>(text: &str) -> T {
    text.parse().unwrap()
}

pub(crate) fn configured_node(number: u8) -> Node {
    let text = format!(
        "name = \"n{number}\"\ndomains = {{ rack = \"r{number}\" }}\ninitiator = \"iqn.n{number}\"\n\
         identity = {{ guid = \"{}\" }}\nprobe = {{ tcp = \"10.0.0.{number}:22\" }}\nagent_key = \"sealed:v1:00\"\n\
         ports = [{{ provider = \"rack\", port = \"sw1/{number}\" }}]\n\
         [[fencing]]\ndriver = \"ipmi\"\naddress = \"10.1.0.{number}:623\"\nuser = \"ha\"\npassword = \"sealed:v1:00\"\n",
        format!("{number:02x}").repeat(16)
    );
    toml::from_str(&text).unwrap()
}

pub(crate) fn documents() -> Documents {
    let kind =
        ProviderKind::Rack { url: "http://127.0.0.1:7300".into(), token: Sealed("sealed:v1:00".into()) };
    let instance = "name = \"web\"\nnode = \"n1\"\npolicy = \"quick\"\nnetworks = [{ vlan = 100 }]\n\
                    volumes = [{ provider = \"rack\", volume = \"vol-web\" }]\n";
    Documents {
        providers: vec![Provider { name: name("rack"), kind }],
        nodes: (1..=3).map(configured_node).collect(),
        instances: vec![toml::from_str(instance).unwrap()],
        policies: vec![],
    }
}

fn evidence() -> Evidence {
    let silent = Observation::Silent { lasting: Millis(520), never: false, probe: ProbeResult::NoReply };
    Evidence {
        members: [(MemberId(1), silent.clone()), (MemberId(2), silent)].into(),
        abstentions: [(MemberId(3), Abstention::MostNodesSilent { silent: 3, watched: 3 })].into(),
        power: Some(Power::On),
        dead: 2,
        needed: 2,
    }
}

/// A healthy cluster, before any failure.
pub(crate) fn healthy() -> ClusterFixture {
    let mut fixture = ClusterFixture::default();
    fixture.apply(0, "admin", Command::ApplyInventory(Box::new(documents())));
    fixture.apply(1, "admin", Command::Arm { reason: "go live".into() });
    fixture.apply(2, "admin", Command::Cordon { node: name("n3"), on: true, reason: None });
    fixture.apply(3, "member/m1", Command::TookOver { member: MemberId(1), boot: BootId(7) });
    for node in ["n1", "n2", "n3"] {
        let (evidence, verdict) = (Evidence::default(), Verdict::Healthy);
        fixture.apply_step(4, Step::Judge { node: name(node), verdict, evidence });
    }
    fixture
}

/// n1 died; it is off, its volume is revoked, and its switch port does not answer.
pub(crate) fn mid_failover() -> ClusterFixture {
    let mut fixture = healthy();
    let verdict = Verdict::Failed(Cause::Silent);
    fixture.apply_step(60, Step::Judge { node: name("n1"), verdict, evidence: evidence() });
    let decision = Decision {
        instance: Some(name("web")),
        from: name("n1"),
        spare: Some(name("n2")),
        cause: Cause::Silent,
        evidence: evidence(),
        policy: (name("quick"), LogIndex(0)),
        gates: vec![Gate::new(GateLabel::FencesInFlight, "0 of 2")],
        runners_up: vec![(name("n3"), "cordoned".into())],
        shutdown: None,
        start: StartMethod::PowerOn,
        rollback: None,
        stays_stopped: false,
        order: None,
        by_owner: false,
        is_return: false,
        was_down: false,
        preempts: vec![],
        fault: None,
    };
    let plan = PlanId(fixture.apply_step(60, Step::Begin(Box::new(decision))).0);
    let (rack, n1): (ProviderId, NodeId) = (name("rack"), name("n1"));
    let off = Action::PowerOff { node: n1.clone(), level: 0 };
    let revoke = Action::Revoke { node: n1.clone(), provider: rack.clone(), volume: name("vol-web") };
    let close = Action::ClosePort { node: n1.clone(), provider: rack, port: "sw1/1".into() };
    let seen_off = Outcome::Done(Confirmation::OffTwice { already: false, took: Millis(340) });
    let read_back = Outcome::Done(Confirmation::ReadBack("no access, no session".into()));
    let no_response = Outcome::Unknown(UnknownReason::NoAnswer { waited: Millis(5000) });
    for (action, seconds, outcome) in [(off, 61, seen_off), (revoke, 62, read_back), (close, 66, no_response)]
    {
        let token = fixture.apply_step(60, Step::Intend { plan, action });
        fixture.apply_step(seconds, Step::Resolve { token, outcome });
    }
    fixture.apply_step(90, Step::MarkStuck { plan, why: Some("port sw1/1 of n1 is not closed".into()) });
    fixture.view = view(plan);
    fixture
}

fn view(plan: PlanId) -> View {
    let silent = Observation::Silent { lasting: Millis(35_000), never: false, probe: ProbeResult::NoReply };
    let alive = Observation::Alive { epoch: Epoch(0), write_stale: None, few_paths: None };
    let observed = |observation: &Observation| {
        [(MemberId(1), observation.clone()), (MemberId(2), observation.clone())].into()
    };
    let node =
        |observation, power| NodeView { observations: observed(observation), power, ..NodeView::default() };
    let off = Some((Some(Power::Off), Millis(1200)));
    let member =
        |age| MemberView { domain: "room-a".into(), report_age: Millis(age), ..MemberView::default() };
    let abstention = Some(Abstention::MostNodesSilent { silent: 3, watched: 3 });
    let abstaining = MemberView { abstention, ..member(4200) };
    let missing = vec!["close port sw1/1 of n1".to_owned()];
    View {
        differences: 0,
        needed: [].into(),
        would_abstain: None,
        delays: Default::default(),
        checks_pending: [].into(),
        applied: LogIndex(0),
        member: MemberId(1),
        at: NOW,
        leads: Some(LeaderEpoch(4)),
        not_acting: None,
        members: [(MemberId(1), member(0)), (MemberId(2), member(400)), (MemberId(3), abstaining)].into(),
        nodes: [(name("n1"), node(&silent, off)), (name("n2"), node(&alive, None))].into(),
        instances: [].into(),
        plans: [(plan, vec![Waiting::IsolationMissing { missing }])].into(),
        checks: vec![],
    }
}

/// A provider, and the instance `orders` on n1: a service that the node's holder process runs.
pub(crate) const ORDERS: &str = r#"
[[provider]]
name = "nas"
kind = "shared"
volumes.orders = { url = "iscsi://192.0.2.20/iqn.2026-01.example.nas:orders/0" }
[[instance]]
name = "orders"
node = "n1"
policy = "quick"
volumes = [{ provider = "nas", volume = "orders" }]
mounts = [{ volume = "orders", path = "/srv/orders" }]
addresses = [{ address = "192.0.2.50/24" }]
units = ["postgresql.service"]
check = { tcp = 5432 }
"#;

/// The report of a holder process that has the instance `orders`.
pub(crate) fn holding(state: ServiceState, reached: Option<Milestone>, epoch: Epoch) -> HolderStatus {
    let holding = Holding {
        volumes: [Volume { provider: name("nas"), volume: name("orders") }].into(),
        addresses: [name("192.0.2.50")].into(),
        reached,
        ..Holding::new(name("orders"), epoch, state)
    };
    HolderStatus { holding: Some(holding), ..HolderStatus::default() }
}

impl ClusterFixture {
    pub(crate) fn report(&mut self, seconds: u64, node: &str, status: HolderStatus) {
        let seen = self.state.applied;
        self.apply_step(
            seconds,
            Step::Holder { node: name(node), seen, status: Box::new(status), sender: None },
        );
    }

    /// Reports that the node's holder process has started the units of the instance `orders`, with this result.
    pub(crate) fn service(&mut self, seconds: u64, node: &str, state: ServiceState) {
        let epoch = self.state.instances[&name::<InstanceId>("orders")].epoch;
        let reached =
            if state == ServiceState::Running { Milestone::CheckPassed } else { Milestone::UnitsStarted };
        self.report(seconds, node, holding(state, Some(reached), epoch));
    }

    pub(crate) fn last_plan(&self) -> &Plan {
        self.state.plans.values().next_back().unwrap()
    }

    /// Continues [`moved`]: the units are started, but the service's check has not passed yet.
    pub(crate) fn finish_move(&mut self) {
        self.service(65, "n2", ServiceState::Starting { trouble: None });
        self.apply_step(65, Step::Finish { plan: self.last_plan().id, seen: "units started".into() });
    }
}

/// `orders` runs on n1, and n2 is a warm spare.
pub(crate) fn held() -> ClusterFixture {
    let mut fixture = ClusterFixture::default();
    fixture.state.level = Level::SERVICES;
    let nodes = (1..=2).map(|number| Node { ports: vec![], ..configured_node(number) }).collect();
    fixture.apply(
        0,
        "admin",
        Command::ApplyInventory(Box::new(Documents { nodes, ..toml::from_str(ORDERS).unwrap() })),
    );
    fixture.apply(1, "admin", Command::Arm { reason: "go live".into() });
    fixture.apply(3, "member/m1", Command::TookOver { member: MemberId(1), boot: BootId(7) });
    for node in ["n1", "n2"] {
        fixture.apply_step(
            4,
            Step::Judge { node: name(node), verdict: Verdict::Healthy, evidence: Evidence::default() },
        );
        let alive = Observation::Alive { epoch: Epoch(0), write_stale: None, few_paths: None };
        fixture.view.nodes.insert(
            name(node),
            NodeView { observations: [(MemberId(1), alive)].into(), ..NodeView::default() },
        );
    }
    fixture.service(5, "n1", ServiceState::Running);
    let prepared = [(name("orders"), SpareReadiness::default())].into();
    fixture.report(5, "n2", HolderStatus { prepared, ..HolderStatus::default() });
    fixture
}

/// A planned move: n1 has released the instance `orders`, and n2 has the instance's volume and address.
pub(crate) fn moved() -> ClusterFixture {
    let mut fixture = held();
    let (instance, n1, n2): (InstanceId, NodeId, NodeId) = (name("orders"), name("n1"), name("n2"));
    let order = fixture.apply(
        59,
        "admin",
        Command::Move { instance: instance.clone(), to: None, reason: "patch".into(), ends_users: false },
    );
    let decision = Decision {
        instance: Some(instance.clone()),
        from: n1.clone(),
        spare: Some(n2.clone()),
        cause: Cause::Ordered,
        evidence: Evidence::default(),
        policy: (name("quick"), LogIndex(0)),
        gates: vec![],
        runners_up: vec![],
        shutdown: Some(Millis::secs(120)),
        start: StartMethod::Warm,
        rollback: None,
        stays_stopped: false,
        order: Some(order),
        by_owner: false,
        is_return: false,
        was_down: false,
        preempts: vec![],
        fault: None,
    };
    let plan = PlanId(fixture.apply_step(60, Step::Begin(Box::new(decision))).0);
    let action = Action::StopService { node: n1, instance: instance.clone() };
    let released = Some(fixture.apply_step(60, Step::Intend { plan, action }));
    fixture.report(62, "n1", HolderStatus { released, ..HolderStatus::default() });
    fixture.apply_step(62, Step::Place { plan, tried: Millis(0) });
    let epoch = fixture.last_plan().epoch;
    fixture.apply_step(62, Step::Intend { plan, action: Action::StartService { node: n2, instance, epoch } });
    for (seconds, reached) in [(63, Milestone::Mounted), (64, Milestone::AddressesAdded)] {
        fixture.report(
            seconds,
            "n2",
            holding(ServiceState::Starting { trouble: None }, Some(reached), epoch),
        );
    }
    fixture
}

/// Three services without volumes. `mail` and `web` have their homes on different nodes.
const SHARING: &str = r#"
[[instance]]
name = "mail"
node = "n1"
home = "n1"
units = ["dovecot.service"]
[[instance]]
name = "mqtt"
node = "n1"
units = ["mosquitto.service"]
[[instance]]
name = "web"
node = "n2"
home = "n2"
units = ["nginx.service"]
"#;

/// A pair of shared nodes without an empty spare: `mail` and `mqtt` run on n1, and `web` on n2.
pub(crate) fn shared() -> ClusterFixture {
    let mut fixture = ClusterFixture::default();
    fixture.state.level = Level::NEWEST;
    let node = |number| Node { ports: vec![], instances_max: Some(4), ..configured_node(number) };
    let documents = Documents { nodes: vec![node(1), node(2)], ..toml::from_str(SHARING).unwrap() };
    fixture.apply(0, "admin", Command::ApplyInventory(Box::new(documents)));
    fixture.apply(1, "admin", Command::Arm { reason: "go live".into() });
    fixture.apply(3, "member/m1", Command::TookOver { member: MemberId(1), boot: BootId(7) });

    for node in ["n1", "n2"] {
        let (verdict, evidence) = (Verdict::Healthy, Evidence::default());
        fixture.apply_step(4, Step::Judge { node: name(node), verdict, evidence });
        let alive = Observation::Alive { epoch: Epoch(1), write_stale: None, few_paths: None };
        let observations = [(MemberId(1), alive)].into();
        fixture.view.nodes.insert(name(node), NodeView { observations, ..NodeView::default() });
        fixture.report(5, node, fixture.all_running(node));
    }
    fixture
}

impl ClusterFixture {
    /// The report of a holder that runs all instances of its node, and could take every other one.
    pub(crate) fn all_running(&self, node: &str) -> HolderStatus {
        let (own, others): (Vec<_>, Vec<_>) =
            self.state.instances.values().partition(|it| it.node.as_str() == node);
        let running = |record: &InstanceRecord| Holding {
            instance: record.instance.name.clone(),
            volumes: [].into(),
            addresses: [].into(),
            ..holding(ServiceState::Running, Some(Milestone::CheckPassed), record.epoch).holding.unwrap()
        };

        let mut status = HolderStatus {
            version: Some(HolderVersion::CURRENT),
            inspected: Some(self.state.applied),
            prepared: others.iter().map(|it| (it.instance.name.clone(), SpareReadiness::default())).collect(),
            ..HolderStatus::default()
        };
        status.set_holdings(own.into_iter().map(running));
        status
    }

    /// Begins the move that the instance's waiting order asks for, and returns the token of its stop.
    pub(crate) fn begin_move(&mut self, seconds: u64, instance: &str, to: &str) -> LogIndex {
        let record = self.state.instances[&name::<InstanceId>(instance)].clone();
        let order = record.evacuate.as_ref().unwrap();
        let decision = Decision {
            instance: Some(name(instance)),
            from: record.node.clone(),
            spare: Some(name(to)),
            policy: (record.policy.clone(), self.state.policies[&record.policy].version),
            shutdown: order.shutdown,
            order: order.order.id,
            ..moved().last_plan().decision.clone()
        };

        let plan = PlanId(self.apply_step(seconds, Step::Begin(Box::new(decision))).0);
        let action = Action::StopService { node: record.node, instance: name(instance) };
        self.apply_step(seconds, Step::Intend { plan, action })
    }

    /// Fails n1 of [`shared`], and records another reason for leaving each of its instances there.
    pub(crate) fn withhold_both(&mut self) {
        let verdict = Verdict::Failed(Cause::Silent);
        self.apply_step(60, Step::Judge { node: name("n1"), verdict, evidence: evidence() });

        let approval =
            Waiting::Approval { instance: name("mail"), spare: name("n2"), unapproved_after: After::Never };
        let no_room = Waiting::NoFittingSpare { missing: [(name("n2"), "it is full".to_owned())].into() };
        for (instance, why) in [("mail", approval), ("mqtt", no_room)] {
            self.apply_step(60, Step::Withhold { node: name("n1"), instance: Some(name(instance)), why });
        }
    }
}
