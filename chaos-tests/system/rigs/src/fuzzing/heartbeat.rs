//! Target `heartbeat`: a script of datagrams to the table that a member keeps of its nodes' heartbeats, inventories and hellos.
//!
//! Why it exists: a heartbeat that is forged or replayed keeps a dead node alive in the members' eyes, and an answer to one
//! keeps its watchdog quiet. A forged mark disarms the cluster.

mod hellos;

use super::script::Script;
use agent_protocol::heartbeat::{BEAT_BYTES, Beat, NodeTag, encode, verify};
use agent_protocol::inventory::{self, InventoryReport};
use agent_protocol::key::Key;
use agent_protocol::reply;
use agent_protocol::watermark::{MemberWatermark, WatermarkStore};
use policies::detect::watch::WatchLimits;
use policies::{BootId, Capabilities, DownReport, Epoch, Heartbeat, MemberId, Millis, Mono, NodeId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use supervisor::detect::ingest::{Command, Counters, Echoes, ReceivedHello};
use supervisor::parse::IngestTable;
use supervisor::security::seal::Seal;
use tokio::sync::mpsc;

const NAMES: [&str; 3] = ["n1", "n2", "n3"];
const STEPS_MAX: usize = 200;
const ME: MemberId = MemberId(1);

fn members_seal() -> Seal {
    Seal::new(&[4; 32], "fuzz").expect("a key")
}

struct IngestHarness {
    table: IngestTable,
    counters: Arc<Counters>,
    now: Mono,
    /// The keys of the nodes that are enrolled.
    keys: BTreeMap<u64, u8>,
    /// The newest heartbeat that counted, of each.
    newest: BTreeMap<u64, (BootId, u64)>,
    /// The newest accepted inventory of each node.
    inventories: BTreeMap<u64, (BootId, u64)>,
    /// The newest heartbeat that was answered, of each.
    answered: BTreeMap<u64, (BootId, u64)>,
    sent: Vec<Vec<u8>>,
    echoes: Echoes,
    hellos: mpsc::Receiver<ReceivedHello>,
    /// An agent with key 0, which gets every datagram too.
    witness: WatermarkStore,
}

pub(super) fn run(data: &[u8]) -> bool {
    let counters = Arc::new(Counters::default());
    let mut table = IngestTable::new(Mono(0), Arc::clone(&counters)).replying_as(ME);
    let echoes = table.enable_watermarks(members_seal());
    let hellos = table.enable_hellos();
    let (keys, newest, inventories, answered, witness) = Default::default();
    let mut bench = IngestHarness {
        table,
        counters,
        now: Mono(0),
        keys,
        newest,
        inventories,
        answered,
        sent: vec![],
        echoes,
        hellos,
        witness,
    };
    let mut script = Script::new(data);
    bench.enroll(0, 0);
    for _ in 0..STEPS_MAX {
        if script.is_over() {
            break;
        }
        bench.step(&mut script);
    }
    bench.counters.accepted.load(Relaxed) > 0 || bench.counters.hellos.load(Relaxed) > 0
}

fn key(number: u8) -> Key {
    Key::new([number; 32])
}

impl IngestHarness {
    fn step(&mut self, script: &mut Script<'_>) {
        let choice = script.byte();
        match choice % 8 {
            6 if choice >= 128 => self.mark(script),
            7 if choice >= 192 => self.reply_to_hello(script),
            7 if choice >= 128 => self.hello(script),
            0 => {
                let datagram = script.bytes().to_vec();
                self.deliver(&datagram);
            }
            1 => {
                let again = script.pick(&self.sent).cloned().unwrap_or_default();
                self.deliver(&again);
            }
            2 => {
                let sent = self.sent.last().cloned().unwrap_or_default();
                self.deliver(&script.damage(&sent));
            }
            3 => self.enroll(script.byte(), script.byte()),
            4 => self.forget(script.byte()),
            5 => {
                self.now = Mono(self.now.0.saturating_add(u64::from(script.u16()) * 4));
                self.table.tick(self.now);
                self.table.take_batch();
            }
            7 => self.inventory(script),
            _ => self.beat(script),
        }
    }

    fn enroll(&mut self, at: u8, key_number: u8) {
        let name = NAMES[usize::from(at) % NAMES.len()];
        let limits =
            WatchLimits { suspect_after: Millis(2000), write_stale_after: Millis(9000), paths_min: 2 };
        let node: NodeId = name.parse().expect("a name");
        self.table.apply_command(
            Command::Enroll { node, agent_name: None, key: key(key_number % 4), limits },
            self.now,
        );
        self.keys.insert(NodeTag::of(name).0, key_number % 4);
    }

    fn forget(&mut self, at: u8) {
        let name = NAMES[usize::from(at) % NAMES.len()];
        self.table.apply_command(Command::Forget { node: name.parse().expect("a name") }, self.now);
        self.keys.remove(&NodeTag::of(name).0);
        self.newest.remove(&NodeTag::of(name).0);
        self.inventories.remove(&NodeTag::of(name).0);
        self.answered.remove(&NodeTag::of(name).0);
    }

    /// A heartbeat that is made as an agent makes it, with this or that key.
    fn beat(&mut self, script: &mut Script<'_>) {
        let (at, key_number, path) = (script.byte(), script.byte(), script.byte());
        let choice = script.byte();
        let down_report =
            [None, None, Some(DownReport::Shutdown), Some(DownReport::Panic)][usize::from(choice % 4)];
        let write_age = (choice & 4 != 0).then(|| Millis(u64::from(script.u16())));
        let sequence = if choice & 8 != 0 { script.u64() } else { u64::from(script.byte()) };
        let (boot, epoch) = (BootId(u64::from(script.byte() % 8)), Epoch(u64::from(script.byte())));
        let heartbeat = Heartbeat { boot, epoch, write_age, down_report };
        let node = NodeTag::of(NAMES[usize::from(at) % NAMES.len()]);
        let beat = Beat { node, path, sequence, wants_reply: choice & 16 != 0, heartbeat };
        let datagram = encode(&beat, &key(key_number % 4)).to_vec();
        self.deliver(&datagram);
        self.sent.push(datagram);
    }

    /// An inventory as an agent makes it, or with content that no agent would make.
    fn inventory(&mut self, script: &mut Script<'_>) {
        let (at, key_number, sequence) = (script.byte(), script.byte(), u64::from(script.byte()));
        let boot = BootId(u64::from(script.byte() % 8));
        let node = NodeTag::of(NAMES[usize::from(at) % NAMES.len()]);
        let found = Capabilities { cpus: Some(u32::from(script.byte())), ..Capabilities::default() };
        let report = InventoryReport { node, boot, sequence, found };
        let datagram = inventory::encode(&report, &key(key_number % 4)).expect("it is short");
        self.deliver(&datagram);
        self.sent.push(datagram);
    }

    /// A mark of this or another member, made with the members' key or a node's. It may also become the one to hand out.
    fn mark(&mut self, script: &mut Script<'_>) {
        let [member, run, step, key_number] = [(); 4].map(|()| script.byte());
        let mark = MemberWatermark {
            member: MemberId(u64::from(member % 32)),
            incarnation: u64::from(run),
            sequence: u64::from(step),
        };
        if key_number >= 128 {
            self.table.apply_command(Command::Watermark(mark), self.now);
        }
        let is_of_member = key_number % 5 == 4;
        let signer = if is_of_member { members_seal().watermark_key() } else { key(key_number % 5) };
        let datagram = mark.encode(&signer, &key(0)).to_vec();
        self.deliver(&datagram);
        self.sent.push(datagram);
    }

    /// Only our own marks reach the store, only a heartbeat that counts gets one, and an agent returns only what it was given.
    fn marks(&mut self, datagram: &[u8], accepted: bool) {
        if self.echoes.has_changed().expect("the table lives") {
            let mark = MemberWatermark::verify(datagram, &members_seal().watermark_key())
                .expect("a mark that no member made");
            assert_eq!(mark.member, ME, "the mark of another member");
            assert_eq!(self.echoes.borrow_and_update().get(&mark.incarnation), Some(&mark.sequence));
        }
        for reply in self.table.take_watermarks().into_iter().filter(|_| !accepted) {
            assert!(
                self.witness.reply_to_query(&reply).is_some(),
                "more than a question for what did not count"
            );
        }
        for echo in self.witness.receive(datagram, &key(0)).unwrap_or_default() {
            let [echoed, heard] = [&echo[..], datagram].map(|it| MemberWatermark::peek(it).expect("a mark"));
            assert!(echoed.member == heard.member && echoed != heard, "an echo that proves nothing");
        }
    }

    fn total(&self) -> u64 {
        self.counters.totals().iter().map(|(_, count)| count).sum()
    }

    /// Every datagram moves one counter; one that counts is new, whole, and of an enrolled node.
    fn deliver(&mut self, datagram: &[u8]) {
        let before = (self.total(), self.counters.accepted.load(Relaxed));
        if !self.divert_hello(datagram) {
            self.table.datagram(datagram, self.now);
        }
        if let Some(batch) = self.table.take_batch() {
            batch.found.iter().for_each(|(node, found)| self.found(datagram, node, found));
        }
        assert_eq!(self.total(), before.0 + 1, "a datagram moves exactly one counter");
        let accepted = self.counters.accepted.load(Relaxed) > before.1;
        self.marks(datagram, accepted);
        for number in 0..4 {
            let Ok(beat) = verify(datagram, &key(number)) else { continue };
            assert_eq!(encode(&beat, &key(number))[..], *datagram, "a heartbeat has one form");
        }
        let answer = self.table.take_reply();
        if !accepted && answer.is_none() {
            return;
        }
        assert_eq!(datagram.len(), BEAT_BYTES, "a heartbeat of another length counted");
        let beat = self.keys.iter().find_map(|(tag, number)| {
            verify(datagram, &key(*number)).ok().filter(|beat| beat.node.0 == *tag)
        });
        let beat = beat.expect("what counted was not made with the key of the node that it names");
        let this = (beat.heartbeat.boot, beat.sequence);
        if let Some(answer) = answer {
            self.answer(&beat, &answer);
        }
        if !accepted {
            assert_eq!(self.newest.get(&beat.node.0), Some(&this), "what is not the newest was answered");
            return;
        }
        let newest = self.newest.insert(beat.node.0, this);
        let replayed = newest.is_some_and(|(boot, sequence)| boot == this.0 && sequence >= this.1);
        assert!(!replayed, "a heartbeat that is not newer than the newest counted");
    }

    /// An answer is to a heartbeat that asked, says which, was not given before, and is no heartbeat.
    fn answer(&mut self, beat: &Beat, datagram: &[u8; BEAT_BYTES]) {
        assert!(beat.wants_reply, "nobody asked");
        let key = key(*self.keys.get(&beat.node.0).expect("an answer to a node that is not enrolled"));
        assert_eq!(reply::verify(datagram, &key), Some(reply::HeartbeatReply::to(beat, ME)));
        assert!(verify(datagram, &key).is_err(), "an answer passes for a heartbeat");
        let this = (beat.heartbeat.boot, beat.sequence);
        assert_ne!(self.answered.insert(beat.node.0, this), Some(this), "a heartbeat was answered twice");
    }

    /// Hardware that counts is of the node that told it, of the life that is heard, and newer than what counted before.
    fn found(&mut self, datagram: &[u8], node: &NodeId, found: &Capabilities) {
        let tag = NodeTag::of(node.as_str());
        let key = key(*self.keys.get(&tag.0).expect("hardware of a node that is not enrolled"));
        let report = inventory::verify(datagram, &key).expect("hardware that its node did not tell");
        assert_eq!((report.node, &report.found), (tag, found), "hardware of another node, or other hardware");
        let heard = self.newest.get(&tag.0).map(|(boot, _)| *boot);
        assert_eq!(heard, Some(report.boot), "hardware of a life that is not heard");
        let newest = self.inventories.insert(tag.0, (report.boot, report.sequence));
        let replayed =
            newest.is_some_and(|(boot, sequence)| boot == report.boot && sequence >= report.sequence);
        assert!(!replayed, "hardware that is not newer than the newest counted");
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let beat = |sequence: u8, boot: u8| [6, 0, 0, 1, 0, sequence, boot, 2];
    let gasp = [6, 0, 0, 0, 6, 9, 1, 7, 1, 2];
    let other_key = [3, 0, 1, 6, 0, 1, 0, 0, 8, 1, 1];
    let inventory_script = [7, 0, 0, 2, 1, 64, 1, 3, 7, 0, 0, 3, 1, 32, 7, 0, 0, 9, 2, 16];
    let raw = encode(
        &Beat {
            node: NodeTag::of("n1"),
            path: 0,
            sequence: 5,
            wants_reply: true,
            heartbeat: Heartbeat {
                boot: BootId(3),
                epoch: Epoch(1),
                write_age: Some(Millis(7)),
                down_report: None,
            },
        },
        &key(0),
    );
    vec![
        hellos::seed(),
        [&[134, 1, 7, 9, 129][..], &beat(1, 1), &[134, 1, 8, 2, 4], &[134, 1, 8, 3, 0], &[134, 2, 8, 3, 4]]
            .concat(),
        [&beat(1, 1)[..], &beat(2, 1), &[1, 0, 1, 1], &beat(3, 2), &inventory_script].concat(),
        [&beat(1, 1)[..], &[5, 0, 8], &beat(1, 2), &beat(9, 1), &gasp].concat(),
        [&beat(1, 1)[..], &[2, 9, 0, 1], &other_key, &[4, 0], &beat(3, 1)].concat(),
        [&[0, 64][..], &raw, &[1, 0], &[3, 1, 0, 6, 1, 0, 0, 0, 1, 1, 1]].concat(),
        [6, 0, 0, 0, 8, 255, 255, 255, 255, 255, 255, 255, 255, 1, 1].to_vec(),
    ]
}
