use super::*;
use vocabulary::{Epoch, Handover, RestDigest};

const LEADER: u8 = 1;
const OFFER: RestOffer = RestOffer { digest: RestDigest(7), length: Millis::secs(100) };

struct Rig {
    link: Link<u8>,
    now: Millis,
    hellos: Vec<Hello>,
}

impl Rig {
    fn new() -> Rig {
        let mut rig =
            Rig { link: Link::new(BootId(1), MachineId::default()), now: Millis(1), hellos: vec![] };
        rig.link.set_members(&[LEADER, 2, 3].into());
        rig.publish(HolderStatus::default());
        rig
    }

    /// It has the order of `response(1)`, and no poll is open.
    fn idle() -> Rig {
        let mut rig = Rig::new();
        rig.answer(&response(1));
        rig.now = after(rig.now, RETRY_MAX);
        rig.publish(HolderStatus::default());
        rig
    }

    /// It has sent its first hello.
    fn offered_rest() -> Rig {
        let mut rig = Rig::idle();
        rig.answer(&HolderResponse { rest: Some(OFFER), ..response(1) });
        assert!(rig.polls().is_empty());
        rig
    }

    fn resting() -> Rig {
        let mut rig = Rig::offered_rest();
        rig.reply(HelloReplyKind::Acknowledgement);
        rig
    }

    fn publish(&mut self, status: HolderStatus) {
        self.link.publish::<()>(status, &NodeRecord::default(), self.now);
    }

    fn polls(&mut self) -> Vec<SentPoll<u8>> {
        let Outgoing { polls, hello } = self.link.take_due(self.now);
        self.hellos.extend(hello);
        polls
    }

    fn finish(&mut self, sent: &SentPoll<u8>, response: HolderResponse) -> PollResult {
        self.link.finish(sent, Some(response), self.now)
    }

    /// The leader answers the poll that is due, and the followers refuse theirs.
    fn answer(&mut self, response: &HolderResponse) {
        for sent in self.polls() {
            self.link.finish(&sent, (sent.to == LEADER).then(|| response.clone()), self.now);
        }
    }

    fn reply(&mut self, kind: HelloReplyKind) {
        self.link.hear(self.hellos.last().unwrap().reply(kind));
    }

    /// Runs as an executor does until the next poll, and returns how long that took. `each_time` runs whenever something else was due.
    fn until_poll(&mut self, each_time: impl Fn(&mut Rig)) -> (Millis, HolderPoll) {
        let began = self.now;
        loop {
            self.now = self.link.next_due().unwrap().max(self.now);
            if let Some(sent) = self.polls().pop() {
                return (Millis(self.now.0 - began.0), sent.poll);
            }
            each_time(self);
        }
    }

    /// Every member refuses each poll for this long. Returns the number of polls.
    fn refuse_for(&mut self, time: Millis) -> usize {
        let (end, mut count) = (after(self.now, time), 0);
        while self.now < end {
            self.now = self.link.next_due().unwrap().max(self.now);
            self.run_round();
            for sent in self.polls() {
                self.link.finish(&sent, None, self.now);
                count += 1;
            }
        }
        count
    }

    fn run_round(&mut self) {
        self.publish(HolderStatus::default());
    }
}

/// A response that orders the node to release its instance. Its fencing token and tag both equal `index`.
fn response(index: u64) -> HolderResponse {
    let service =
        serde_json::json!({ "instance": "db", "mounts": [], "addresses": [], "units": [], "owners": {} });
    let service = serde_json::from_value(service).unwrap();
    let handover = Some(Box::new(Handover {
        token: LogIndex(index),
        epoch: Epoch(1),
        service,
        force: vocabulary::StopForce::None,
    }));
    HolderResponse {
        index: LogIndex(index),
        tag: index.to_string(),
        order: Some(HolderOrder::Release { handover, prepare: vec![], reservations: vec![], tests: vec![] }),
        retry_after: Millis(0),
        rest: None,
        watch: None,
        replicas: vec![],
        comparisons: vec![],
        watchdog: None,
    }
}

fn released() -> HolderStatus {
    HolderStatus { released: Some(LogIndex(1)), ..HolderStatus::default() }
}

#[test]
fn a_lower_index_counts_only_if_it_was_asked_for_afterwards() {
    let mut rig = Rig::new();
    let polls = rig.polls();
    assert_eq!(rig.finish(&polls[0], response(100)), PollResult::NewOrder);
    assert_eq!(rig.finish(&polls[1], response(98)), PollResult::Overtaken);

    rig.answer(&response(5));
    assert_eq!(rig.finish(&polls[2], response(99)), PollResult::Overtaken);
    assert_eq!(rig.link.order().unwrap().tag, "5");
    assert_eq!(rig.polls()[0].poll.report.seen, LogIndex(5));
}

#[test]
fn an_answer_without_an_order_means_the_one_that_its_request_knew() {
    let mut rig = Rig::idle();
    let polls = rig.polls();
    rig.finish(&polls[0], response(2));
    rig.finish(&polls[1], HolderResponse { tag: "1".into(), order: None, ..response(3) });
    assert_eq!(rig.link.order().unwrap().tag, "1");
}

#[test]
fn a_release_is_reported_only_under_the_order_that_asked_for_it() {
    let mut rig = Rig::idle();
    rig.publish(released());
    rig.answer(&response(2));
    assert_eq!(rig.polls()[0].poll.report.status.released, None);
}

#[test]
fn a_new_status_goes_to_the_leader_at_once_and_to_all_if_that_fails() {
    let mut rig = Rig::idle();
    assert_eq!(rig.polls().len(), 3);

    rig.publish(released());
    let [report] = rig.polls().try_into().unwrap();
    assert_eq!((report.to, &report.poll.known), (LEADER, &None));

    rig.link.finish(&report, None, rig.now);
    assert_eq!(Vec::from_iter(rig.polls().iter().map(|it| it.to)), [2, 3]);
}

#[test]
fn a_resting_holder_sends_only_hellos_and_they_confirm_no_order() {
    let mut rig = Rig::resting();
    let confirmed_at = rig.link.confirmed_at();

    let (waited, poll) = rig.until_poll(|rig| {
        rig.run_round();
        if rig.hellos.last().unwrap().wants_acknowledgement {
            rig.reply(HelloReplyKind::Acknowledgement);
        }
    });

    assert_eq!((waited, poll.wants_rest), (OFFER.length, true));
    rig.hellos.retain(|it| it.digest == OFFER.digest);
    assert_eq!((rig.hellos.len(), rig.hellos.iter().filter(|it| it.wants_acknowledgement).count()), (50, 5));
    assert_eq!(rig.link.confirmed_at(), confirmed_at);
}

#[test]
fn a_wake_up_or_a_new_status_ends_the_rest() {
    let mut rig = Rig::resting();
    rig.reply(HelloReplyKind::WakeUp);
    assert_eq!(rig.polls().len(), 3);

    let mut rig = Rig::resting();
    rig.publish(released());
    assert_eq!(rig.polls().len(), 3);
}

#[test]
fn a_holder_that_gets_no_datagram_keeps_its_long_polls() {
    let (waited, poll) = Rig::offered_rest().until_poll(Rig::run_round);
    assert_eq!((waited, poll.wants_rest), (Millis(250), false));
}

#[test]
fn recorded_replies_neither_prolong_nor_end_a_rest() {
    let (waited, _) = Rig::resting().until_poll(|rig| {
        rig.run_round();
        let first = rig.hellos[0];
        rig.link.hear(first.reply(HelloReplyKind::Acknowledgement));
        rig.link.hear(Hello { sequence: first.sequence - 1, ..first }.reply(HelloReplyKind::WakeUp));
        rig.link.hear(Hello { boot: BootId(2), ..first }.reply(HelloReplyKind::WakeUp));
    });
    assert_eq!(waited, Millis::secs(25));
}

#[test]
fn a_status_that_no_round_renews_is_stale_and_ends_the_rest() {
    let (waited, poll) = Rig::resting().until_poll(|_| ());
    assert_eq!((waited, poll.report.status.stale.is_some()), (Millis::secs(12), true));
}

#[test]
fn what_was_granted_for_an_earlier_status_delays_no_poll() {
    let mut rig = Rig::idle();
    let late = rig.polls().remove(0);
    rig.publish(released());
    rig.finish(&late, HolderResponse { rest: Some(OFFER), retry_after: Millis::secs(5), ..response(1) });
    assert_eq!(rig.polls()[0].poll.report.status, released());
}

#[test]
fn a_member_that_keeps_no_poll_open_is_asked_again_when_it_says() {
    let mut rig = Rig::idle();
    rig.answer(&HolderResponse { retry_after: Millis::secs(5), ..response(1) });
    assert_eq!(rig.until_poll(Rig::run_round).0, Millis::secs(5));
}

#[test]
fn without_a_leader_a_holder_polls_rarely_and_asks_to_be_woken() {
    let mut rig = Rig::resting();
    rig.refuse_for(OFFER.length);
    rig.hellos.clear();

    assert_eq!(rig.refuse_for(OFFER.length), 3 * 10);
    assert_eq!(rig.hellos.len(), 50);
    assert!(rig.hellos.iter().all(|it| it.digest != OFFER.digest));

    rig.reply(HelloReplyKind::WakeUp);
    assert_eq!(rig.polls().len(), 3);
}

#[test]
fn a_holder_that_cannot_be_woken_polls_each_second_without_a_leader() {
    let mut rig = Rig::offered_rest();
    assert!(rig.refuse_for(Millis::secs(30)) >= 3 * 30);
}

#[test]
fn an_answer_ends_the_hellos_of_a_rest_that_is_over() {
    let mut rig = Rig::resting();
    rig.refuse_for(OFFER.length);
    rig.now = after(rig.now, Millis::secs(10));
    rig.answer(&response(1));

    rig.hellos.clear();
    rig.refuse_for(HOLDER_POLL);
    assert_eq!(rig.hellos, []);
}

/// It has never had an answer, and a busy leader has acknowledged its hello.
fn queued() -> Rig {
    let mut rig = Rig::new();
    rig.refuse_for(RESPONSE_MAX);
    rig.reply(HelloReplyKind::Acknowledgement);
    rig
}

#[test]
fn a_holder_that_a_busy_leader_has_queued_waits_for_its_turn() {
    let mut rig = queued();
    assert_eq!(rig.refuse_for(Millis::secs(20)), 0);

    rig.reply(HelloReplyKind::WakeUp);
    assert_eq!(rig.polls().len(), 3);
}

#[test]
fn a_queued_holder_polls_again_if_the_acknowledgements_end() {
    assert_eq!(queued().until_poll(Rig::run_round).0, Millis::secs(25));
}

#[test]
fn a_queued_holder_polls_rarely_after_its_leader_is_lost() {
    let polls = queued().refuse_for(Millis::secs(60));
    assert_eq!(polls, 3 * 2);
}

#[test]
fn hellos_resume_if_the_polls_hang_after_a_wake_up() {
    let mut rig = Rig::resting();
    let last_hello_at = rig.now;

    rig.now = after(rig.now, Millis(1_900));
    rig.reply(HelloReplyKind::WakeUp);
    assert_eq!(rig.polls().len(), 3);

    rig.now = rig.link.next_due().unwrap();
    assert_eq!(rig.now, after(last_hello_at, RESPONSE_MAX));
    assert!(rig.link.take_due(rig.now).hello.is_some());
}

#[test]
fn a_follower_that_keeps_no_poll_open_is_not_asked_at_each_new_order() {
    let mut rig = Rig::idle();
    let polls = rig.polls();
    rig.link.finish(&polls[1], None, rig.now);
    rig.finish(&polls[0], response(2));
    assert_eq!(Vec::from_iter(rig.polls().iter().map(|it| it.to)), [LEADER]);
}

#[test]
fn a_follower_that_has_refused_is_asked_as_soon_as_the_leader_fails() {
    let mut rig = Rig::idle();
    let polls = rig.polls();
    rig.link.finish(&polls[1], None, rig.now);
    rig.link.finish(&polls[0], None, rig.now);
    assert_eq!(Vec::from_iter(rig.polls().iter().map(|it| it.to)), [2]);
}
