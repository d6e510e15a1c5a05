//! A majority that can talk commits: on a slow link, a long one, and one that drops large packets.

use crate::common::{PATIENCE, TIMING, boot_time, note, until};
use crate::wire::{Conditions, Wire};
use policies::{Command, LeaderEpoch, Level, MemberId, Millis, Proposal, Step};
use raft_store::base::environment::{Environment, MemoryBlockStore};
use raft_store::{Member, ProposeError, SnapshotConfig, Store, StoreEvent, StoreSettings, Timing};
use serde_json::json;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::JoinSet;
use tokio::time::timeout;

const SOUND: Conditions = Conditions {
    bytes_per_second: None,
    round_trip: Duration::ZERO,
    write_bytes_max: None,
    is_release_0_3: false,
};
const TWO_MBIT: Conditions = Conditions { bytes_per_second: Some(250_000), ..SOUND };
const FAR: Conditions = Conditions { round_trip: Duration::from_millis(100), ..SOUND };
/// Longer than the usual lease, and than the time for a vote.
const VERY_FAR: Conditions = Conditions { round_trip: Duration::from_millis(320), ..SOUND };
/// What the supervisor needs of the lease to send a command.
const SEND_MAX: Millis = Millis(50);
/// The shortest limit that is allowed, so that the tests exceed it soon.
const PROPOSE_LIMIT: Millis = Millis(2 * TIMING.election_max.0);

/// Three voters, of which the first leads.
struct Members {
    wire: Wire,
    disks: Vec<Arc<MemoryBlockStore>>,
    stores: Vec<Store>,
    events: Vec<UnboundedReceiver<StoreEvent>>,
}

impl Members {
    async fn new(conditions: Conditions) -> Members {
        let mut members = Members { wire: Wire::default(), disks: vec![], stores: vec![], events: vec![] };
        members.wire.set(conditions);
        let first = members.start().await;
        members.stores[0].bootstrap(&first).await.unwrap();
        until("the first member leads", || members.stores[0].is_leader()).await;
        for _ in 2..=3 {
            let next = members.start().await;
            members.stores[0].add_learner(next.clone()).await.unwrap();
            members.stores[0].promote(next.id).await.unwrap();
        }
        members
    }

    async fn start(&mut self) -> Member {
        self.disks.push(Arc::default());
        let id = MemberId(self.disks.len() as u64);
        let (store, events) = self.open(id, Arc::clone(self.disks.last().unwrap())).await;
        self.stores.push(store);
        self.events.push(events);
        Member { id, address: id.to_string(), api: String::new(), voter: true }
    }

    async fn open(
        &self,
        id: MemberId,
        disk: Arc<MemoryBlockStore>,
    ) -> (Store, UnboundedReceiver<StoreEvent>) {
        let (dialer, listener) = self.wire.plug(id.0);
        let environment = Environment { block_store: disk, dialer, listener };
        let settings = StoreSettings {
            me: id,
            cluster: "rack-7".into(),
            timing: Timing { propose_limit: PROPOSE_LIMIT, ..TIMING },
            snapshots: SnapshotConfig { after_entries: 40, keep_entries: 0 },
            supports: Level::NEWEST,
            provider_kinds: [].into(),
        };
        Store::open_on(environment, settings).await.unwrap()
    }

    async fn commit(&self, bytes: usize) {
        self.stores[0].propose(note("x".repeat(bytes))).await.unwrap().1.unwrap();
    }

    /// The followers learn of the last commit by a heartbeat, so their links for heartbeats are open afterwards.
    async fn await_heartbeats(&self) {
        self.commit(1).await;
        let last = self.stores[0].progress().last;
        until("all have applied it", || self.stores.iter().all(|store| store.progress().applied >= last))
            .await;
    }

    /// Each new leadership begins with an entry, so there was no election if the log has grown by the proposals alone.
    fn log_length(&self) -> u64 {
        self.stores[0].progress().last.unwrap().0
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_entry_that_takes_longer_than_every_limit_is_sent_once_and_costs_no_election() {
    const BYTES: usize = 200_000;
    let members = Members::new(SOUND).await;
    members.wire.set(TWO_MBIT);
    let (length, carried) = (members.log_length(), members.wire.carried());

    members.commit(BYTES).await;
    members.commit(1).await;
    assert_eq!(members.log_length(), length + 2);
    let carried = members.wire.carried() - carried;
    assert!(carried < 3 * BYTES, "{carried} bytes for two followers");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_reads_no_parts_gets_a_slow_entry_whole() {
    let old = Conditions { is_release_0_3: true, ..SOUND };
    let members = Members::new(old).await;
    members.wire.set(Conditions { is_release_0_3: true, ..TWO_MBIT });
    members.commit(30_000).await;

    // In parts, this would pass.
    members.wire.set(Conditions { write_bytes_max: Some(10_000), ..old });
    let outcome = members.stores[0].propose(note("x".repeat(30_000))).await;
    assert!(matches!(outcome, Err(ProposeError::OutcomeUnknown { .. })), "{outcome:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_distant_majority_elects_commits_reads_and_grants_the_lease() {
    let members = Members::new(SOUND).await;
    members.commit(1).await;
    members.wire.set(FAR);
    members.stores[0].shutdown().await;

    let survivors = &members.stores[1..];
    let has_lease = |store: &Store| store.lease_end() > Some(boot_time());
    until("a survivor has the lease", || survivors.iter().any(has_lease)).await;
    let leader = survivors.iter().find(|store| store.is_leader()).unwrap();
    let (index, _) = leader.propose(note("x".repeat(5_000))).await.unwrap();
    leader.barrier().await.unwrap();
    assert_eq!(leader.read(|state| state.applied), index);
}

#[tokio::test(flavor = "multi_thread")]
async fn very_distant_voters_grant_a_long_lease_and_are_named_as_too_far_to_vote() {
    let members = Members::new(SOUND).await;
    members.await_heartbeats().await;
    members.wire.set(VERY_FAR);
    let leader = &members.stores[0];

    until("both are too far", || leader.voters_beyond_election().len() == 2).await;
    until("the leader may act", || leader.lease_end() > Some(boot_time() + SEND_MAX)).await;
    assert_eq!(leader.round_trip_beyond_lease(SEND_MAX), None);
    assert!(members.stores[1].voters_beyond_election().is_empty());
}

/// openraft refuses proposals unless a majority has acknowledged a call that was sent within `election_max`.
#[tokio::test(flavor = "multi_thread")]
async fn a_majority_whose_answers_take_longer_than_every_lease_still_commits() {
    let members = Members::new(SOUND).await;
    members.await_heartbeats().await;
    let leader = &members.stores[0];
    members.wire.set(VERY_FAR);
    until("both are too far", || leader.voters_beyond_election().len() == 2).await;
    members.wire.set(Conditions { round_trip: Duration::from_millis(TIMING.election_max.0 + 20), ..SOUND });

    for text in ["a", "b", "c"] {
        timeout(PATIENCE, leader.propose_until_decided(note(text))).await.unwrap().unwrap().1.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_gets_no_long_lease_knows_that_it_cannot_act() {
    let old = Conditions { is_release_0_3: true, ..SOUND };
    let members = Members::new(old).await;
    members.await_heartbeats().await;
    let leader = &members.stores[0];
    assert_eq!(leader.round_trip_beyond_lease(SEND_MAX), None);

    members.wire.set(Conditions { is_release_0_3: true, ..VERY_FAR });
    until("the leader knows", || leader.round_trip_beyond_lease(SEND_MAX) > Some(TIMING.election_min)).await;
    assert!(leader.lease_end() < Some(boot_time()));

    members.wire.set(old);
    until("it is over", || leader.round_trip_beyond_lease(SEND_MAX).is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_succeeds_a_dead_leader_only_after_the_long_lease_that_it_granted() {
    let members = Members::new(SOUND).await;
    let leader = &members.stores[0];
    let command = Command::Lead { leader: LeaderEpoch(0), step: Step::Raise { level: Level::NEWEST } };
    leader.propose(Proposal { command, ..note("") }).await.unwrap().1.unwrap();
    members.await_heartbeats().await;

    // The heartbeats beside these entries show the leader the distance.
    members.wire.set(FAR);
    for _ in 0..3 {
        members.commit(1).await;
    }
    let asked = boot_time();
    members.commit(1).await;
    members.wire.set(SOUND);
    leader.shutdown().await;

    let follows = |store: &Store| store.leader().is_some_and(|it| it.id == leader.me());
    until("both have given it up", || !members.stores[1..].iter().any(follows)).await;
    assert!(boot_time() >= asked + TIMING.election_max);
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_and_messages_pass_a_path_that_drops_jumbo_frames() {
    let mut members = Members::new(SOUND).await;
    members.wire.set(Conditions { write_bytes_max: Some(1_400), ..SOUND });
    let (leader, length) = (members.stores[0].clone(), members.log_length());

    let report = vec![7; 5_000];
    let reporting = async {
        while members.stores[1].take_messages(MemberId(1)).last() != Some(&report) {
            assert!(leader.broadcast(&report));
            // The first messages are lost with the stalled connection.
            drop(timeout(Duration::from_millis(200), members.events[1].recv()).await);
        }
    };
    let committing = leader.propose_until_decided(note("x".repeat(20_000)));
    let (committed, ()) = timeout(PATIENCE, async { tokio::join!(committing, reporting) }).await.unwrap();
    assert_eq!(committed.unwrap().0.0, length + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_times_out_is_sent_again_entry_by_entry() {
    let narrow = Conditions { is_release_0_3: true, write_bytes_max: Some(2_500), ..FAR };
    let members = Members::new(Conditions { is_release_0_3: true, ..SOUND }).await;
    members.wire.set(narrow);

    // The first is sent alone, and the other two pile up behind it.
    let propose = |letter: &str| members.stores[0].propose_until_decided(note(letter.repeat(1_500)));
    let all = async { tokio::try_join!(propose("a"), propose("b"), propose("c")) };
    let (first, _, last) = timeout(PATIENCE, all).await.unwrap().unwrap();
    assert_eq!(last.0.0, first.0.0 + 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_cannot_deliver_repeats_nothing_knows_it_and_is_replaced() {
    let members = Members::new(SOUND).await;
    members.wire.set(Conditions { write_bytes_max: Some(900), ..SOUND });
    let (leader, length) = (&members.stores[0], members.log_length());
    assert!(!leader.cannot_commit());

    let large = note("x".repeat(3_000));
    let asking = async {
        for _ in 0..3 {
            let outcome = leader.propose(large.clone()).await;
            assert!(matches!(outcome, Err(ProposeError::OutcomeUnknown { .. })), "{outcome:?}");
        }
    };
    tokio::join!(asking, until("the leader knows", || leader.cannot_commit()));
    assert_eq!(members.log_length(), length + 1);

    // After another order of the same author, it is a new one.
    for (proposal, entries) in [(note("other"), 2), (large, 3)] {
        tokio::select! {
            outcome = leader.propose(proposal) => panic!("nothing can commit: {outcome:?}"),
            () = until("it is in the log", || members.log_length() == length + entries) => {}
        }
    }

    leader.set_capable(false);
    leader.resign().await.unwrap();
    until("another leads", || members.stores[1..].iter().any(Store::is_leader)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_takes_longer_than_the_election_timeout_costs_no_election() {
    let members = Members::new(SOUND).await;
    let leader = &members.stores[0];
    members.stores[2].shutdown().await;
    let node = |number| json!({ "name": format!("n{number}"), "labels": { "note": "x".repeat(60) } });
    let documents = serde_json::from_value(json!({ "node": Vec::from_iter((0..600).map(node)) })).unwrap();
    let inventory = Proposal { command: Command::ApplyInventory(documents), ..note("") };
    let (index, applied) = leader.propose(inventory).await.unwrap();
    applied.unwrap();
    while leader.progress().purged < Some(index) {
        members.commit(1).await;
    }

    members.wire.set(Conditions { bytes_per_second: Some(100_000), ..SOUND });
    let (length, began) = (members.log_length(), Instant::now());
    let (returned, _events) = members.open(MemberId(3), Arc::clone(&members.disks[2])).await;
    until("it has the snapshot", || returned.progress().applied >= Some(index)).await;
    assert!(began.elapsed() > Duration::from_millis(2 * TIMING.election_max.0), "the snapshot is too small");
    members.commit(1).await;
    assert_eq!(members.log_length(), length + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_is_transferred_under_load_with_one_of_three_down() {
    let members = Members::new(SOUND).await;
    members.stores[2].shutdown().await;
    members.wire.set(Conditions { round_trip: Duration::from_millis(20), ..SOUND });

    let mut load = JoinSet::new();
    for (number, store) in members.stores[..2].iter().cycle().take(8).cloned().enumerate() {
        load.spawn(async move {
            loop {
                until("this member leads", || store.lease_end().is_some()).await;
                // It is refused during a transfer.
                drop(store.propose(note(number.to_string())).await);
            }
        });
    }

    for (from, to) in [(0, 1), (1, 0)] {
        let (from, to) = (&members.stores[from], &members.stores[to]);
        let before = from.progress().last;
        until("the leader is busy", || from.is_leader() && from.progress().applied > before).await;
        from.transfer(to.me()).await.unwrap();
        until("the other leads", || to.is_leader()).await;
    }
}
