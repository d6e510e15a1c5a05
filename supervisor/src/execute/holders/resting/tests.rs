use super::*;
use policies::{
    BootId, Command, CommittedState, HolderIdentity, HolderStatus, LeaderEpoch, Level, LogIndex, MachineId,
    Proposal, Wall,
};

/// So many that active nodes get no watch list.
const NODES: usize = 300;

/// A leader whose holders have all begun to rest, each with an instance.
struct Rig {
    state: CommittedState,
    table: RestingHolders,
    leads: bool,
    now: Mono,
    hellos: Vec<Hello>,
}

fn node(number: usize) -> NodeId {
    format!("n{number}").parse().unwrap()
}

fn instance(number: usize, unit: &str) -> String {
    format!("[[instance]]\nname = 'i{number}'\nnode = 'n{number}'\nunits = ['{unit}.service']\n")
}

fn report(boot: u64, sequence: u64) -> HolderReport {
    let (machine, status) = (MachineId::default(), HolderStatus::default());
    HolderReport { boot: BootId(boot), machine, sequence, seen: LogIndex(0), status }
}

fn woken(output: &StepOutput) -> Vec<&str> {
    let wake_ups = output.replies.iter().filter(|it| it.reply.kind == HelloReplyKind::WakeUp);
    wake_ups.map(|it| it.node.as_str()).collect()
}

fn count_heard(output: &StepOutput, evidence: HelloEvidence) -> usize {
    output.heard.iter().filter(|it| it.evidence == evidence).count()
}

impl Rig {
    fn new() -> Rig {
        let (state, table, hellos) = Default::default();
        let mut rig = Rig { state, table, leads: true, now: Mono(0), hellos };

        rig.lead(policies::Step::Raise { level: Level::INSPECTIONS });
        let documents = |n| format!("[[node]]\nname = 'n{n}'\nagent_key = 'sealed:a'\n{}", instance(n, "a"));
        rig.describe(&(0..NODES).map(documents).collect::<String>());

        for number in 0..NODES {
            rig.commit_report(number, report(1, 0));
            let report = rig.state.report_at_rest(&node(number)).unwrap();
            let (order, tag) = tagged_order(&rig.state, &node(number), &report, None);
            let digest = rest_digest(&rig.state, &report, &order, &tag).unwrap();
            rig.hellos.push(Hello { boot: report.boot, sequence: 0, digest, wants_acknowledgement: false });
        }
        rig.hear(0..NODES);
        rig
    }

    fn commit(&mut self, command: Command) {
        let proposal = Proposal { at: Wall(0), by: "test".into(), command };
        let (result, change) = self.state.apply_with_change(LogIndex(self.state.applied.0 + 1), &proposal);
        result.unwrap();
        self.table.note_change(&change);
    }

    fn lead(&mut self, step: policies::Step) {
        self.commit(Command::Lead { leader: LeaderEpoch(0), step });
    }

    fn describe(&mut self, text: &str) {
        self.commit(Command::ApplyInventory(toml::from_str(text).unwrap()));
    }

    fn commit_report(&mut self, number: usize, report: HolderReport) {
        let (sender, seen) = (Some(HolderIdentity::of(&report)), self.state.applied);
        self.lead(policies::Step::Holder { node: node(number), seen, status: report.status.into(), sender });
    }

    fn hear(&mut self, numbers: std::ops::Range<usize>) -> StepOutput {
        let hellos = numbers.map(|number| {
            self.hellos[number].sequence += 10;
            ReceivedHello { node: node(number), from: ([127, 0, 0, 1], 1).into(), hello: self.hellos[number] }
        });
        self.table.step(&self.state, self.leads, hellos, self.now)
    }

    fn after(&mut self, millis: u64) -> StepOutput {
        self.now = self.now + Millis(millis);
        self.hear(0..0)
    }
}

#[test]
fn a_hello_shows_life_and_gets_a_reply_only_if_it_asks() {
    let mut rig = Rig::new();
    rig.hellos[7].wants_acknowledgement = true;
    rig.commit(Command::Note { text: "changes no order".into() });

    let output = rig.hear(0..NODES);
    assert_eq!(count_heard(&output, HelloEvidence::RepeatsLog), NODES);
    let replies = Vec::from_iter(output.replies.iter().map(|it| it.reply));
    assert_eq!(replies, [rig.hellos[7].reply(HelloReplyKind::Acknowledgement)]);
}

#[test]
fn a_new_order_wakes_its_holder_at_once_and_again_until_it_polls() {
    let mut rig = Rig::new();
    rig.describe(&instance(7, "b"));
    assert_eq!(woken(&rig.after(0)), ["n7"]);
    assert_eq!(woken(&rig.after(50)), ["n7"]);

    rig.table.note_poll(&node(7), &report(1, rig.hellos[7].sequence + 1));
    assert!(rig.after(1_000).replies.is_empty());
}

#[test]
fn a_holder_that_is_asked_to_poll_is_woken_before_its_next_hello_is_due() {
    let mut rig = Rig::new();
    rig.table.ask_to_poll(&node(7));
    assert_eq!(woken(&rig.after(50)), ["n7"]);
}

#[test]
fn a_holder_that_ignores_its_wake_up_shows_only_that_it_runs() {
    let mut rig = Rig::new();
    rig.describe(&instance(7, "b"));
    rig.after(0);

    for _ in 0..2 {
        assert_eq!(
            rig.hear(7..8).heard,
            [HeardHolder { node: node(7), evidence: HelloEvidence::Runs, is_bound: true }]
        );
    }
    assert_eq!(woken(&rig.after(50)), ["n7"]);
}

#[test]
fn a_holder_is_woken_if_the_log_says_anything_else_of_it() {
    let mut rig = Rig::new();
    let late = HolderStatus { released: Some(LogIndex(1)), ..HolderStatus::default() };
    rig.commit_report(1, HolderReport { status: late, ..report(1, 0) });
    rig.commit_report(2, report(2, 0));
    rig.lead(policies::Step::HolderSilent { node: node(3) });
    assert_eq!(woken(&rig.after(0)), ["n1", "n2", "n3"]);
}

#[test]
fn a_change_of_all_orders_wakes_them_in_turns_and_none_falls_silent_meanwhile() {
    let mut rig = Rig::new();
    rig.commit(Command::MarkUnverified { reason: "restored".into() });

    assert!(rig.hear(0..NODES).replies.is_empty());
    let output = rig.hear(0..NODES);
    assert_eq!(count_heard(&output, HelloEvidence::Wakeable), NODES);
    assert_eq!(woken(&output).len() + woken(&rig.after(50)).len(), WAKE_UPS_OPEN_MAX);
}

#[test]
fn a_leader_that_does_not_keep_up_with_the_polls_wakes_fewer() {
    let mut rig = Rig::new();
    rig.commit(Command::MarkUnverified { reason: "restored".into() });
    rig.hear(0..NODES);
    let first = rig.after(50);
    let others = |output: &StepOutput| woken(output).iter().filter(|it| !woken(&first).contains(it)).count();

    assert_eq!(others(&rig.after(50)), 0);

    for reply in &first.replies {
        rig.table.note_poll(&reply.node, &report(1, u64::MAX));
    }
    assert_eq!(others(&rig.after(50)), WAKE_UPS_OPEN_MAX);
}

#[test]
fn a_lost_hello_is_made_up_for_by_a_poll() {
    let mut rig = Rig::new();
    rig.after(HELLO_EVERY.0);
    rig.hear(1..NODES);
    assert_eq!(woken(&rig.after(400)), ["n0"]);
}

#[test]
fn neither_a_replay_nor_another_boot_shows_that_the_bound_boot_runs() {
    let mut rig = Rig::new();
    rig.hellos[0].sequence = 0;
    rig.hellos[1].boot = BootId(2);

    let other_boot = HeardHolder { node: node(1), evidence: HelloEvidence::Runs, is_bound: false };
    assert_eq!(rig.hear(0..2).heard, [other_boot]);
    assert_eq!(woken(&rig.after(50)), ["n1"]);
}

#[test]
fn after_a_reboot_of_all_nodes_those_that_must_wait_are_told_so() {
    let mut rig = Rig::new();
    for hello in &mut rig.hellos {
        (hello.boot, hello.wants_acknowledgement) = (BootId(2), true);
    }
    assert!(rig.hear(0..NODES).replies.is_empty());
    assert_eq!(woken(&rig.after(50)).len(), WAKE_UPS_OPEN_MAX);

    let output = rig.hear(0..NODES);
    assert_eq!((woken(&output).len(), output.replies.len()), (0, NODES - WAKE_UPS_OPEN_MAX));
    assert_eq!(count_heard(&output, HelloEvidence::Wakeable), 0, "so soon, they may be replays");

    // By then, a second group has been woken.
    rig.after(HELLO_EVERY.0);
    assert_eq!(count_heard(&rig.hear(0..NODES), HelloEvidence::Wakeable), NODES - 2 * WAKE_UPS_OPEN_MAX);
}

#[test]
fn a_follower_is_quiet_and_as_leader_wakes_only_those_with_new_orders() {
    let mut rig = Rig::new();
    (rig.table, rig.leads) = (RestingHolders::default(), false);
    assert!(rig.hear(0..NODES).heard.is_empty());
    rig.describe(&instance(7, "b"));
    assert!(rig.after(50).replies.is_empty());

    rig.leads = true;
    assert_eq!(woken(&rig.after(0)), ["n7"]);
    assert_eq!(count_heard(&rig.hear(0..NODES), HelloEvidence::RepeatsLog), NODES - 1);
}

#[test]
fn a_new_boot_does_not_wait_behind_those_that_have_ended() {
    let mut rig = Rig::new();
    rig.after(OVERDUE_AFTER.0);

    rig.hellos[NODES - 1].boot = BootId(2);
    rig.hear(NODES - 1..NODES);
    assert!(rig.after(50).replies.iter().any(|it| it.reply.boot == BootId(2)));
}

#[test]
fn a_maintenance_wakes_its_holder_and_has_no_other_compared() {
    let mut rig = Rig::new();
    let general_changes = rig.table.changes.general;
    rig.commit(Command::Maintain { node: node(7), reason: Some("test".into()), until: None });

    assert_eq!(woken(&rig.after(0)), ["n7"]);
    assert_eq!(rig.table.changes.general, general_changes);
}

/// Every holder's rest is over, and it waits for its turn.
fn all_queued() -> Rig {
    let mut rig = Rig::new();
    for hello in &mut rig.hellos {
        hello.digest = RestDigest::EXPIRED;
    }
    rig.hear(0..NODES);
    rig
}

#[test]
fn an_order_for_the_last_in_the_queue_wakes_it_at_once() {
    let (mut rig, last) = (all_queued(), node(NODES - 1));
    rig.commit(Command::Maintain { node: last.clone(), reason: Some("test".into()), until: None });
    assert_eq!(woken(&rig.after(0)), [last.as_str()]);
}

#[test]
fn the_next_leader_wakes_each_queued_holder_once() {
    let mut rig = all_queued();
    (rig.table, rig.leads) = (RestingHolders::default(), false);
    rig.hear(0..NODES);

    rig.leads = true;
    assert_eq!(rig.hear(0..NODES).heard.len(), NODES);

    let mut polled = BTreeSet::new();
    for _ in 0..NODES.div_ceil(WAKE_UPS_OPEN_MAX) {
        for reply in rig.after(SCAN_EVERY.0).replies {
            rig.table.note_poll(&reply.node, &report(1, u64::MAX));
            assert!(polled.insert(reply.node));
        }
    }
    assert_eq!(polled.len(), NODES);
}
