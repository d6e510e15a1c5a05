use super::*;
use proptest::prelude::*;

const NODES: [&str; 4] = ["n1", "n2", "n3", "n4"];

/// The rule without any bookkeeping: it keeps every return, and asks each of them.
#[derive(Default)]
struct PlainRule {
    silent: BTreeMap<NodeId, SilentNode>,
    returns: Vec<Return>,
}

struct SilentNode {
    silence: Silence,
    /// The end of the return time that it had before its last sign of life.
    granted: Mono,
}

impl PlainRule {
    fn record_node(&mut self, node: &NodeId, hearing: Hearing, now: Mono) {
        let before = self.silent.remove(node);
        match hearing {
            Hearing::Silent(silence) => {
                let granted = before.map_or(Mono(0), |it| self.expected_until(&it));
                self.silent.insert(node.clone(), SilentNode { silence, granted });
            }
            Hearing::Heard => {
                let lost = before.filter(|it| !it.silence.is_announced);
                self.returns.extend(lost.map(|it| Return { lost_at: it.silence.since, back_at: now }));
            }
            Hearing::NotMissed => {}
        }
    }

    fn expected_until(&self, SilentNode { silence, granted }: &SilentNode) -> Mono {
        let shares_outage = |it: &&Return| (it.outage_began()..it.back_at).contains(&silence.since);
        let outage_ends = self.returns.iter().filter(shares_outage).map(|it| it.back_at);
        let start = silence.is_from_start.then_some(silence.since);

        outage_ends.chain(start).map(|at| at + RETURN_TIME).fold(*granted, Mono::max)
    }

    fn expected_back(&self, now: Mono) -> BTreeSet<NodeId> {
        let expected = self.silent.iter().filter(|(_, it)| now < self.expected_until(it));
        expected.map(|(node, _)| node.clone()).collect()
    }
}

fn silent_since(since: u64) -> Hearing {
    Hearing::Silent(Silence::since(Mono(since)))
}

proptest! {
    #[test]
    fn the_bookkeeping_gives_what_the_plain_rule_gives(
        changes in prop::collection::vec((0..20_000_u64, 0..NODES.len(), 0..6_u8, 0..5_000_u64), 0..60),
    ) {
        let (mut outages, mut plain) = (Outages::default(), PlainRule::default());
        let (mut expected_back, mut now) = (BTreeSet::new(), Mono(5_000));

        for (pause, node, kind, silent_for) in changes {
            now = now + Millis(pause);
            let node: NodeId = NODES[node].parse().unwrap();
            let hearing = match kind {
                0 | 1 => Hearing::Heard,
                2 => silent_since(now.0 - silent_for),
                3 => Hearing::Silent(Silence { is_from_start: true, ..Silence::since(Mono(now.0 - silent_for)) }),
                4 => Hearing::Silent(Silence { is_announced: true, ..Silence::since(Mono(now.0 - silent_for)) }),
                _ => Hearing::NotMissed,
            };
            outages.record_node(&node, hearing, now);
            plain.record_node(&node, hearing, now);

            let before = expected_back.clone();
            let has_changed = outages.update(&mut expected_back, now);
            prop_assert_eq!(&expected_back, &plain.expected_back(now));
            prop_assert_eq!(has_changed, expected_back != before);
        }
    }
}

#[test]
fn a_member_that_comes_and_goes_delays_a_dead_node_for_a_limited_time() {
    let (node, member): (NodeId, _) = ("n1".parse().unwrap(), MemberId(2));
    let (mut outages, mut expected_back) = (Outages::default(), BTreeSet::new());
    outages.set_members([member].into_iter(), Mono(100_000));
    outages.record_node(&node, silent_since(100_000), Mono(102_000));

    let mut last_expected = None;
    for now in (105_000..400_000).step_by(5_000).map(Mono) {
        outages.record_report(member, now);
        outages.update(&mut expected_back, now);
        if expected_back.contains(&node) {
            last_expected = Some(now);
        }
    }
    assert_eq!(last_expected, Some(Mono(160_000)));
}
