//! Logs of any entries, sensible or not, and what must hold of the state that they leave.
//! Why it exists: the properties here and the fuzz target `commands` (`chaos-tests/system/rigs/src/fuzzing`) say the same.
//! What it never does: know why an entry was rejected; only that what is left holds together.
#![allow(
    clippy::indexing_slicing,
    clippy::unwrap_used,
    unreachable_pub,
    reason = "shared by tests of two crates"
)]

use policies::*;
use std::collections::BTreeSet;

macro_rules! holds {
    ($what:expr, $($why:tt)+) => {
        if !$what {
            return Err(format!($($why)+));
        }
    };
}

mod invariants;
use invariants::*;

const NODES: [&str; 5] = ["n1", "n2", "n3", "s1", "s2"];
const INSTANCES: [&str; 3] = ["a", "b", "c"];

/// The command of a random entry. Objects are chosen by index, so that most entries refer to something that exists.
#[derive(Clone, Debug)]
pub enum CommandSpec {
    Arm(bool),
    Cordon(Pick, bool),
    Maintain(Pick, bool),
    Evacuate(Pick),
    Drain(Pick),
    Fence(Pick),
    ConfirmOff(Pick),
    Cancel(Pick),
    Withdraw(Pick, u8),
    Distrust,
    Adopt(Pick, Pick),
    Release(Pick),
    Delete(Pick, Pick),
    TookOver(Pick),
    Describe(Pick, bool),
    Judge(Pick, u8),
    Begin { instance: Option<Pick>, from: Pick, stray: bool, spare: Option<Pick>, cause: u8 },
    Replace { plan: Pick, spare: Pick },
    Intend { plan: Pick, action: Pick, foreign: bool },
    Resolve { plan: Pick, intent: Pick, outcome: u8 },
    Place { plan: Pick, tried: u64 },
    Finish(Pick),
    Stick(Pick, bool),
    Claim(Pick),
    Drill(Pick, u8),
    Clean(Pick),
    CutAgain(Pick),
    Cleaned(Pick),
    Discover(Pick, u8),
    OldLeader(Pick),
    Apply(Pick, u8),
    Label(Pick, u8),
    ManualPower(Pick, u8),
    ResolveManualPower(Pick, u8),
    Backup(Pick),
    Keep(Pick),
    ResolveBackup(Pick, u8),
    Stop(Pick),
    Start(Pick),
    Pause(Pick, bool),
    Started(Pick),
    Lapse(Pick),
    Move(Pick, Option<Pick>),
    Restore(Pick, bool),
    Rename(Pick),
    Abort(Pick),
    ConfirmStep { plan: Pick, intent: Pick },
    Expire(Pick, u8),
    Finalize(Pick),
}

/// A choice among however many there are.
#[derive(Clone, Copy, Debug)]
pub struct Pick(u8);

impl Pick {
    fn of(self, many: usize) -> usize {
        usize::from(self.0) % many
    }
}

/// A [`CommandSpec`] as bytes.
pub type EncodedSpec = [u8; 6];

impl CommandSpec {
    /// Any six bytes are a want. Kinds that move a plan on come more often, or few logs would finish one.
    pub fn read([kind, a, b, c, d, e]: EncodedSpec) -> CommandSpec {
        let (pa, pb, pc) = (Pick(a), Pick(b), Pick(c));
        let (on, rarely) = (b.is_multiple_of(2), d.is_multiple_of(10));
        match kind % 67 {
            0 | 1 => CommandSpec::Arm(a.is_multiple_of(2)),
            2 => CommandSpec::Cordon(pa, on),
            3 => CommandSpec::Maintain(pa, on),
            4 => CommandSpec::Evacuate(pa),
            5 => CommandSpec::Drain(pa),
            6 => CommandSpec::Fence(pa),
            7 | 8 => CommandSpec::ConfirmOff(pa),
            9 if d % 3 == 1 => CommandSpec::Withdraw(pa, b % 5),
            9 if rarely => CommandSpec::Distrust,
            9 if d % 6 == 2 => CommandSpec::Adopt(pa, pb),
            9 => CommandSpec::Cancel(pa),
            10 | 11 => CommandSpec::Release(pa),
            12 => CommandSpec::TookOver(pa),
            13 => CommandSpec::Describe(pa, on),
            14 | 15 => CommandSpec::Judge(pa, b % 5),
            16..=19 => {
                let (instance, spare) = ((!e.is_multiple_of(5)).then_some(pa), (e >= 25).then_some(pc));
                CommandSpec::Begin { instance, from: pb, stray: rarely, spare, cause: d % 6 }
            }
            20 => CommandSpec::Replace { plan: pa, spare: pb },
            21..=32 => CommandSpec::Intend { plan: pa, action: pb, foreign: rarely },
            33..=44 => CommandSpec::Resolve { plan: pa, intent: pb, outcome: c % 8 },
            45..=48 => CommandSpec::Place { plan: pa, tried: u64::from(b) * 20 },
            49 | 50 => CommandSpec::Finish(pa),
            51 => CommandSpec::Stick(pa, on),
            52 => CommandSpec::Cleaned(pa),
            53 => CommandSpec::Discover(pa, b),
            54 if on => CommandSpec::Delete(pa, pc),
            54 => CommandSpec::OldLeader(pa),
            55 => CommandSpec::Apply(pa, b),
            56 => CommandSpec::Label(pa, b),
            57 if d % 3 == 1 => CommandSpec::Backup(pa),
            57 => CommandSpec::ManualPower(pa, b % 3),
            58 if d % 3 == 1 => CommandSpec::Claim(pa),
            58 => CommandSpec::Clean(pa),
            59 if d % 3 == 1 => CommandSpec::Drill(pa, b),
            59 => CommandSpec::CutAgain(pa),
            60 if d % 3 == 1 => CommandSpec::Pause(pa, on),
            60 => CommandSpec::Stop(pa),
            61 if d % 4 == 1 => CommandSpec::Started(pa),
            61 if d % 4 == 2 => CommandSpec::Lapse(pa),
            61 => CommandSpec::Start(pa),
            62 if d % 3 == 1 => CommandSpec::Restore(pa, on),
            62 if d % 3 == 2 => CommandSpec::Move(pa, on.then_some(pc)),
            62 => CommandSpec::Rename(pa),
            63 if on => CommandSpec::Abort(pa),
            63 => CommandSpec::Expire(pa, c % 5),
            64 => CommandSpec::ConfirmStep { plan: pa, intent: pb },
            65 => CommandSpec::Finalize(pa),
            _ if d % 3 == 1 => CommandSpec::Keep(pa),
            _ if d % 3 == 2 => CommandSpec::ResolveBackup(pa, c % 8),
            _ => CommandSpec::ResolveManualPower(pa, c % 8),
        }
    }
}

/// Applies what is wanted to two copies of a state that begins with a described and armed cluster; all must hold after
/// each entry.
pub fn check(wants: impl IntoIterator<Item = CommandSpec>) -> Result<ClusterState, String> {
    let mut state = ClusterState { level: Level::NEWEST, ..ClusterState::default() };
    let mut copy = state.clone();
    for (at, command) in setup().into_iter().enumerate() {
        let result = apply_to_both(&mut state, &mut copy, at as u64 + 1, command)?;
        holds!(result.is_ok(), "the setup was refused: {result:?}");
    }
    for (at, want) in wants.into_iter().enumerate() {
        let before = state.clone();
        let wanted = command(&state, &want);
        if apply_to_both(&mut state, &mut copy, at as u64 + 4, wanted)?.is_err() {
            let unchanged = ClusterState { applied: state.applied, ..before.clone() };
            holds!(state == unchanged, "a rejected entry changed something");
        }
        plans_do_not_share(&state)?;
        nodes_and_instances_agree(&state)?;
        proof_comes_first(&state)?;
        volumes_are_kept_first(&state)?;
        backups_stand_back(&before, &state)?;
        policies_are_selected(&state)?;
        manual_power_is_safe(&before, &state)?;
        stopped_stays_stopped(&before, &state, &want)?;
        unproven_stays_off(&before, &state)?;
        if !matches!(want, CommandSpec::Rename(_)) {
            time_runs_forward(&before, &state)?;
        }
    }
    let text = serde_json::to_string(&state).unwrap();
    holds!(serde_json::from_str::<ClusterState>(&text).unwrap() == state, "a snapshot says something else");
    Ok(state)
}

/// Applies what is wanted to a state that may never have come about, such as one from a damaged snapshot: any state and
/// any entry give a state, the same in each copy. More is not promised where a name leads nowhere: an entry may then be
/// rejected half-way. No log makes such a state, for nothing is deleted while anything leads to it.
#[allow(dead_code, reason = "only the fuzz harness has such states")]
pub fn check_total(
    mut state: ClusterState,
    wants: impl IntoIterator<Item = CommandSpec>,
) -> Result<ClusterState, String> {
    let mut copy = state.clone();
    // The log of a real cluster ends long before its indexes do.
    let first = state.applied.0.min(u64::MAX / 2) + 1;
    for (index, want) in (first..).zip(wants) {
        let wanted = command(&state, &want);
        // What it gave is compared with the copy; taken or rejected, both are right.
        drop(apply_to_both(&mut state, &mut copy, index, wanted)?);
    }
    Ok(state)
}

/// A cluster that is described and armed.
pub fn setup() -> [Command; 3] {
    [
        Command::ApplyInventory(Box::new(documents())),
        Command::Arm { reason: "ready".to_owned() },
        Command::TookOver { member: MemberId(1), boot: BootId(1) },
    ]
}

fn apply_to_both(
    state: &mut ClusterState,
    copy: &mut ClusterState,
    index: u64,
    command: Command,
) -> Result<Result<Applied, Rejected>, String> {
    // Far enough apart for orders to expire.
    let proposal = Proposal { at: Wall(index.saturating_mul(100_000)), by: "test".into(), command };
    let result = state.apply(LogIndex(index), &proposal);
    let same = result == copy.apply(LogIndex(index), &proposal);
    holds!(same && state == copy, "two copies of the state disagree");
    Ok(result)
}

fn name<T: std::str::FromStr<Err: std::fmt::Debug>>(text: &str) -> T {
    text.parse().unwrap()
}

fn node(name_: &str, ports: usize) -> Node {
    let port = |i| SwitchPort { provider: name("rack"), port: format!("{name_}-{i}") };
    let device = |level| FenceDevice::Ipmi {
        address: format!("{name_}.bmc{level}"),
        user: "ha".to_owned(),
        password: Sealed("sealed".to_owned()),
        cipher_suite: 17,
        boot_device: None,
        console: false,
    };
    Node {
        links: Default::default(),
        member: None,
        instances_max: None,
        name: name(name_),
        identity: Identity::default(),
        domains: Default::default(),
        labels: Default::default(),
        fencing: (1..=2).map(device).collect(),
        watchdog: WatchdogLevel::default(),
        ports: (0..ports).map(port).collect(),
        boot_macs: vec![],
        standby: None,
        initiator: Some(format!("iqn.{name_}")),
        probe: Probe::default(),
        agent_key: None,
        capabilities: Default::default(),
        storage_addresses: [].into(),
    }
}

fn instance(name_: &str, node: &str) -> Instance {
    Instance {
        addresses: vec![],
        mounts: vec![],
        units: vec![],
        addresses_after: None,
        compare: Default::default(),
        check: None,
        checks: Default::default(),
        name: name(name_),
        node: name(node),
        home: None,
        apart_from: Default::default(),
        policy: Some(name("quick")),
        tenant: None,
        labels: Default::default(),
        volumes: vec![Volume { provider: name("rack"), volume: name(&format!("vol-{name_}")) }],
        networks: vec![Network::Vlans(Vlans { vlan: 10, tagged: Default::default(), mac: None })],
        boot: None,
        needs: Default::default(),
        requires: Default::default(),
        member: None,
        disk: None,
    }
}

fn documents() -> Documents {
    let kind =
        ProviderKind::Rack { url: "http://127.0.0.1:1".to_owned(), token: Sealed("sealed".to_owned()) };
    let (_, mut policy) = Policy::presets().remove(1);
    policy.takeover.snapshot_max = Millis(1);
    policy.backups.kept = 2;
    Documents {
        providers: vec![Provider { name: name("rack"), kind }],
        nodes: NODES.iter().map(|name| node(name, 1)).collect(),
        instances: INSTANCES.iter().zip(NODES).map(|(name, node)| instance(name, node)).collect(),
        policies: vec![PolicyDocument { name: name("quick"), policy }],
    }
}

fn verdict(number: u8) -> Verdict {
    match number {
        0 => Verdict::Unknown,
        1 => Verdict::Healthy,
        2 => Verdict::Degraded,
        3 => Verdict::Failed(Cause::Silent),
        _ => Verdict::Failed(Cause::PowerOff),
    }
}

fn outcome(number: u8, action: &Action) -> Outcome {
    match (number, action) {
        (0..=4, Action::ShutDown { .. } | Action::PowerOff { .. }) => {
            Outcome::Done(Confirmation::OffTwice { already: false, took: Millis(1) })
        }
        (0..=4, Action::PowerOn { .. }) | (5, _) => Outcome::Done(Confirmation::On),
        (0..=4, Action::Interrupt { .. }) => Outcome::Done(Confirmation::Accepted),
        (4, Action::Revoke { .. } | Action::ClosePort { .. }) => {
            Outcome::Done(Confirmation::Asked("as wished".to_owned()))
        }
        (0..=4, _) => Outcome::Done(Confirmation::ReadBack("as wished".to_owned())),
        (6, _) => Outcome::Refused(Refusal::LeaseEnded),
        (_, _) => Outcome::Unknown(UnknownReason::NoAnswer { waited: Millis(1) }),
    }
}

/// Turns a want into a command on this state.
pub fn command(state: &ClusterState, want: &CommandSpec) -> Command {
    let names = |index: &Pick| {
        let first = NODES[index.of(NODES.len())];
        let (first, second) = (name::<NodeId>(first), name(&format!("{first}x")));
        if state.nodes.contains_key(&second) { (second, first) } else { (first, second) }
    };
    let node = |index: &Pick| names(index).0;
    let instance = |index: &Pick| name::<InstanceId>(INSTANCES[index.of(INSTANCES.len())]);
    let plan = |index: &Pick| {
        let ids: Vec<PlanId> = state.plans.keys().copied().collect();
        if ids.is_empty() { PlanId(0) } else { ids[index.of(ids.len())] }
    };
    let request = |at: &Pick, kind: &u8| match kind {
        0 => Request::Evacuate(instance(at)),
        1 => Request::Drain(node(at)),
        2 => Request::Fence(node(at)),
        3 => Request::Move(instance(at)),
        _ => Request::Release(node(at)),
    };
    let tries = |at: &Pick| state.plans.get(&plan(at)).map_or(&[][..], |plan| &plan.intents);
    let reason = || "why not".to_owned();
    let leader = state.leadership.map_or(LeaderEpoch(0), |leadership| leadership.epoch);
    let lead = |step| Command::Lead { leader, step };
    let decide = |instance: Option<InstanceId>, from: NodeId, spare: Option<NodeId>, cause: u8| {
        let causes = [
            Cause::Silent,
            Cause::PowerOff,
            Cause::ReportedDown,
            Cause::DegradedTooLong,
            Cause::Ordered,
            Cause::DidNotStart,
        ];
        let carried = instance.as_ref().and_then(|instance| state.instances.get(instance));
        let order = carried.and_then(|record| record.evacuate.as_ref());
        Box::new(Decision {
            shutdown: order.and_then(|order| order.shutdown),
            start: match state.applied.0 % 4 {
                0 => StartMethod::PowerOn,
                1 => StartMethod::Kexec,
                2 => StartMethod::Deploy,
                _ => StartMethod::PowerCycle,
            },
            instance,
            from,
            spare,
            cause: causes[usize::from(cause)].clone(),
            evidence: Evidence::default(),
            policy: (name("quick"), LogIndex(0)),
            gates: vec![],
            runners_up: vec![],
            rollback: None,
            stays_stopped: carried.is_some_and(|record| record.pause.is_some() && state.is_stopped(record)),
            order: order.and_then(|it| it.order.id),
            by_owner: false,
            was_down: false,
            is_return: false,
            preempts: vec![],
            fault: None,
        })
    };
    match want {
        CommandSpec::Arm(true) => Command::Arm { reason: reason() },
        CommandSpec::Arm(false) => Command::Disarm { reason: reason(), until: None },
        CommandSpec::Cordon(at, on) => Command::Cordon { node: node(at), on: *on, reason: None },
        CommandSpec::Maintain(at, on) => {
            Command::Maintain { node: node(at), reason: on.then(reason), until: None }
        }
        CommandSpec::Evacuate(at) => Command::Evacuate { instance: instance(at), reason: reason() },
        CommandSpec::Drain(at) => {
            Command::Drain { node: node(at), reason: reason(), shutdown: Millis(1000), ends_users: false }
        }
        CommandSpec::Fence(at) => Command::Fence { node: node(at), reason: reason() },
        CommandSpec::ConfirmOff(at) => Command::ConfirmOff { node: node(at), reason: reason() },
        CommandSpec::Cancel(at) => Command::Cancel { plan: plan(at), reason: reason() },
        CommandSpec::Withdraw(at, kind) => Command::Withdraw { request: request(at, kind), reason: reason() },
        CommandSpec::Expire(at, kind) => lead(Step::ExpireOrder { request: request(at, kind) }),
        CommandSpec::Stop(at) => Command::Stop { instance: instance(at), reason: reason() },
        CommandSpec::Start(at) => Command::Start { instance: instance(at), reason: reason() },
        CommandSpec::Pause(at, is_stop) => {
            let pause = if *is_stop { Pause::ShutDown } else { Pause::Starting };
            Command::Pause { node: node(at), pause, reason: reason(), until: None }
        }
        CommandSpec::Started(at) => lead(Step::Started { node: node(at), instance: None }),
        CommandSpec::Lapse(at) => lead(Step::Expire { node: Some(node(at)), instance: None }),
        CommandSpec::Move(at, to) => Command::Move {
            instance: instance(at),
            to: to.as_ref().map(node),
            reason: reason(),
            ends_users: false,
        },
        CommandSpec::Restore(at, in_place) => {
            let newest = state.instances.get(&instance(at)).and_then(|record| record.backups.last());
            let backup = newest.map_or(BackupId(0), |backup| backup.id);
            Command::Restore { instance: instance(at), backup, in_place: *in_place, reason: reason() }
        }
        CommandSpec::Rename(at) => {
            let (old, new) = names(at);
            let to = Box::new(Node { name: new, ..self::node(NODES[at.of(NODES.len())], 1) });
            Command::Rename { node: old, to, reason: reason() }
        }
        CommandSpec::Abort(at) => Command::Abort { plan: plan(at), reason: reason() },
        CommandSpec::ConfirmStep { plan: at, intent } => {
            let failed = Vec::from_iter(tries(at).iter().filter(|it| !it.is_done()));
            let token = failed.get(intent.of(failed.len().max(1))).map_or(LogIndex(0), |it| it.token);
            Command::ConfirmStep { plan: plan(at), token, reason: reason() }
        }
        CommandSpec::Finalize(at) => {
            lead(Step::Finalize { tokens: tries(at).iter().map(|it| it.token).collect() })
        }
        CommandSpec::Distrust => Command::MarkUnverified { reason: reason() },
        CommandSpec::Adopt(at, to) => {
            Command::Adopt { instance: instance(at), node: node(to), epoch: Epoch(0), reason: reason() }
        }
        CommandSpec::Release(at) => Command::Release { node: node(at), reason: reason() },
        CommandSpec::Delete(what, at) => {
            let what = match what.of(5) {
                0 => Object::Provider(name("rack")),
                1 | 2 => Object::Instance(instance(at)),
                _ => Object::Node(node(at)),
            };
            let order = Command::Delete { what, reason: reason() };
            match at.0.is_multiple_of(3) {
                true => Command::Forced { order: Box::new(order), gaps: vec!["a: no spare fits".to_owned()] },
                false => order,
            }
        }
        CommandSpec::TookOver(at) => Command::TookOver { member: MemberId(at.of(3) as u64), boot: BootId(1) },
        CommandSpec::Describe(at, more) => {
            let which = NODES[at.of(NODES.len())];
            let nodes = vec![Node { name: node(at), ..self::node(which, if *more { 2 } else { 1 }) }];
            // What was deleted comes back, each with what it needs.
            let Documents { providers, instances, .. } = documents();
            let gone = |instance: &Instance| {
                !state.instances.contains_key(&instance.name) && instance.node.as_str() == which
            };
            let instances = if *more { vec![] } else { instances.into_iter().filter(gone).collect() };
            Command::ApplyInventory(Box::new(Documents { providers, nodes, instances, policies: vec![] }))
        }
        CommandSpec::Judge(at, number) => {
            let (verdict, evidence) = (verdict(*number), Evidence::default());
            lead(Step::Judge { node: node(at), verdict, evidence })
        }
        CommandSpec::Begin { instance: which, from, stray, spare, cause } => {
            let which = which.as_ref().map(instance);
            let owner = which.as_ref().and_then(|which| state.instances.get(which)).filter(|_| !stray);
            let from = owner.map_or_else(|| node(from), |owner| owner.node.clone());
            lead(Step::Begin(decide(which, from, spare.as_ref().map(node), *cause)))
        }
        CommandSpec::Replace { plan: at, spare } => {
            let (at, next) = (plan(at), node(spare));
            let old = state.plans.get(&at).map(|plan| &plan.decision);
            let from = old.and_then(|old| old.spare.clone()).unwrap_or_else(|| next.clone());
            let decision = decide(old.and_then(|old| old.instance.clone()), from, Some(next), 5);
            lead(Step::Replace { plan: at, decision })
        }
        CommandSpec::Intend { plan: at, action, foreign } => {
            let actions = state.plans.get(&plan(at)).map_or(vec![], |plan| match foreign {
                false => state.phase_actions(plan).into_iter().chain(state.start_actions(plan)).collect(),
                true => state.move_actions(plan),
            });
            let spare = || Action::PowerOn { node: name("s1") };
            let chosen = (!actions.is_empty()).then(|| actions[action.of(actions.len())].clone());
            lead(Step::Operate {
                owner: OperationOwner::Failover(plan(at)),
                action: chosen.unwrap_or_else(spare),
            })
        }
        CommandSpec::Resolve { plan: at, intent, outcome: number } => {
            let intents = tries(at);
            match intents.get(intent.of(intents.len().max(1))) {
                None => Command::Note { text: reason() },
                Some(intent) => {
                    let outcome = outcome(*number, &intent.action);
                    lead(Step::Resolve { token: intent.token, outcome })
                }
            }
        }
        CommandSpec::Place { plan: at, tried } => lead(Step::Place { plan: plan(at), tried: Millis(*tried) }),
        CommandSpec::Finish(at) => lead(Step::Finish { plan: plan(at), seen: "a heartbeat".to_owned() }),
        CommandSpec::Stick(at, on) => lead(Step::MarkStuck { plan: plan(at), why: on.then(reason) }),
        CommandSpec::Drill(at, which) => {
            let step = |step| lead(Step::Drill { node: node(at), step });
            match which % 4 {
                0 => Command::Drill { node: node(at), reason: reason() },
                1 => step(DrillStep::SwitchOn),
                2 => step(DrillStep::SwitchOff(DrillResult::Passed(reason()))),
                _ => step(DrillStep::End(DrillResult::Passed(reason()))),
            }
        }
        CommandSpec::Claim(at) => lead(Step::Claim { node: node(at) }),
        CommandSpec::Clean(at) => lead(Step::Clean { node: node(at) }),
        CommandSpec::CutAgain(at) => lead(Step::CutAgain { node: node(at) }),
        CommandSpec::Cleaned(at) => lead(Step::Cleaned { node: node(at) }),
        CommandSpec::Discover(at, cpus) => {
            let found = Capabilities { cpus: Some(u32::from(*cpus)), ..Capabilities::default() };
            lead(Step::Discover { node: node(at), found: Box::new(found) })
        }
        CommandSpec::Apply(at, bits) => {
            let labels = labels(*bits);
            let applies = Applies { labels, ..Applies::default() };
            let (_, preset) = Policy::presets().remove(1);
            let policy = Box::new(Policy { applies, ..preset });
            let name = name(["one", "two", "three"][at.of(3)]);
            Command::SetPolicy { name, policy, check: None, reason: reason() }
        }
        CommandSpec::Label(at, bits) => {
            let number = at.of(INSTANCES.len());
            let described = self::instance(INSTANCES[number], NODES[number]);
            let policy = described.policy.clone().filter(|_| bits.is_multiple_of(3));
            let instances = vec![Instance { policy, labels: labels(*bits), ..described }];
            Command::ApplyInventory(Box::new(Documents { instances, ..Documents::default() }))
        }
        CommandSpec::ManualPower(at, which) => {
            let power_action =
                [PowerAction::PowerOn, PowerAction::PowerOff, PowerAction::Interrupt][usize::from(*which)];
            Command::ManualPower { node: node(at), action: power_action, reason: reason() }
        }
        CommandSpec::ResolveManualPower(at, number) => {
            let newest = state.nodes.get(&node(at)).and_then(|record| record.operations.last());
            match newest.map(|operation| &operation.intent) {
                None => Command::Note { text: reason() },
                Some(intent) => {
                    let outcome = outcome(*number, &intent.action);
                    lead(Step::Resolve { token: intent.token, outcome })
                }
            }
        }
        CommandSpec::Backup(at) => {
            Command::Backup { instance: name(INSTANCES[at.of(INSTANCES.len())]), reason: reason() }
        }
        CommandSpec::Keep(at) => {
            let instance: InstanceId = name(INSTANCES[at.of(INSTANCES.len())]);
            let backup = state.instances.get(&instance).and_then(|record| record.backups.last());
            match backup.and_then(|backup| backup.actions.first()) {
                None => Command::Note { text: reason() },
                Some(action) => lead(Step::Keep { instance, action: action.clone() }),
            }
        }
        CommandSpec::ResolveBackup(at, number) => {
            let instance: InstanceId = name(INSTANCES[at.of(INSTANCES.len())]);
            let backup = state.instances.get(&instance).and_then(|record| record.backups.last());
            match backup.and_then(|backup| backup.intents.last()) {
                None => Command::Note { text: reason() },
                Some(intent) => {
                    let outcome = outcome(*number, &intent.action);
                    lead(Step::Resolve { token: intent.token, outcome })
                }
            }
        }
        CommandSpec::OldLeader(at) => Command::Lead {
            leader: LeaderEpoch(leader.0.wrapping_sub(1)),
            step: Step::Cleaned { node: node(at) },
        },
    }
}

/// Some of two labels.
fn labels(bits: u8) -> std::collections::BTreeMap<String, String> {
    let given = ["a", "b"].into_iter().enumerate().filter(|(bit, _)| bits >> bit & 1 == 1);
    given.map(|(_, key)| (key.to_owned(), "1".to_owned())).collect()
}
