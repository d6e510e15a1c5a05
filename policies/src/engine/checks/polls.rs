//! The leader's regular power readings.
//!
//! A rule that needs a fresh reading does not wait for these: silence, a power-on and a drill each trigger one. For a node in service they keep
//! the BMC's session open and find a BMC that has died, so a large cluster skips every second one. That leaves 20 s between two, which is
//! less than the 25 s after which the IPMI driver sends a keep-alive of its own.

use super::*;
use crate::util::records::Indexed;
use crate::util::schedule::phase;

/// The power poll interval for a fenced node that could reach its volumes if it were powered on. The interval is far shorter than a firmware
/// boot, and is the shortest pause that Ironic recommends between commands to a BMC (`min_command_interval`).
const POWER_POLL_UNISOLATED: Millis = Millis(5_000);
/// A cluster of up to this many nodes skips no polls. Lower: little is saved, and a dead BMC is found later. Higher: each 1,000 nodes cost
/// 50 more readings a second.
const FULLY_POLLED_MAX: usize = 1000;

impl Engine {
    /// Reads the power of a node whose poll is due, unless this poll can be skipped.
    pub(in crate::engine) fn poll(&mut self, node: &NodeId, now: Mono, outputs: &mut Vec<Output>) {
        let is_large = self.state.nodes.len() > FULLY_POLLED_MAX;
        if is_large && self.has_turn_to_skip(node, now) && self.is_in_steady_service(node) {
            self.polls.set(node, Some(now + POWER_POLL));
        } else {
            self.read_power(node, now, outputs);
        }
    }

    pub(in crate::engine) fn read_power(&mut self, node: &NodeId, now: Mono, outputs: &mut Vec<Output>) {
        if let Some(record) = self.state.nodes.get(node).filter(|record| is_polled(record)) {
            let pause = if record.must_stay_off() { POWER_POLL_UNISOLATED } else { POWER_POLL };
            self.polls.set(node, Some(now + pause));
            outputs.push(Output::ReadPower(self.state.fence_level(&record.node, 0)));
        }
    }

    /// Half of the nodes skip each round, so that the load is even. None skips twice in a row, or after it has read off. A dead BMC
    /// does skip: each attempt holds memory for 8 s, and no fence waits for a poll to find it working again.
    fn has_turn_to_skip(&self, node: &NodeId, now: Mono) -> bool {
        let is_recent = |last: &PowerReading| now.since(last.requested).0 < POWER_POLL.0 * 3 / 2;
        let allows_skip = |last: &PowerReading| is_recent(last) && last.power != Some(Power::Off);

        let has_turn = phase(node.as_str(), Millis(2 * POWER_POLL.0), now) < POWER_POLL;
        has_turn && self.leader_state.powers.get(node).is_some_and(allows_skip)
    }

    /// True if the node is heard, nothing is under way on it, and a move of its instance would not need the BMC. A move that does need it is
    /// refused if the last poll failed.
    fn is_in_steady_service(&self, node: &NodeId) -> bool {
        // A node with room for more is a spare too, and a failover needs a recent reading of that.
        let record = self.state.nodes.get(node).filter(|it| !it.is_shared());
        let Some((record, instance)) = record.zip(self.state.any_resident(node)) else {
            return false;
        };

        let is_heard = record.verdict == Verdict::Healthy && self.observations.alive_epoch(node).is_some();
        let is_busy =
            record.needs_reconcile() || instance.needs_reconcile() || self.state.plan_of_node(node).is_some();
        let moves_without_bmc = !record.has_silent_holder() && self.state.can_release(instance);
        is_heard && !is_busy && moves_without_bmc
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::inventory::services::tests::site;
    use crate::state::holders::HolderRecord;

    /// A cluster of this many nodes, in which `n0` holds a service.
    fn cluster(nodes: usize) -> ClusterState {
        let mut text = "[[instance]]\nname = 'web'\nnode = 'n0'\nunits = ['web.service']\n\
            [[node]]\nname = 'n0'\nagent_key = 'sealed:k'\n\
            fencing = [{ driver = 'ipmi', address = 'b', user = 'u', password = 'p' }]\n"
            .to_owned();
        text.extend((1..nodes).map(|n| format!("[[node]]\nname = 'n{n}'\n")));
        let mut state = site(&text).unwrap();
        state.level = Level::NEWEST;

        let record = state.nodes.get_mut(&n0()).unwrap();
        record.verdict = Verdict::Healthy;
        record.holder = Some(Box::new(HolderRecord {
            status: HolderStatus::default(),
            since: Wall(0),
            more_times: Default::default(),
            is_silent: false,
            in_maintenance: false,
            binding: None,
            is_outdated: false,
            had_inspection: true,
            is_interrupted: false,
            escalates_at: None,
        }));
        state
    }

    fn n0() -> NodeId {
        "n0".parse().unwrap()
    }

    /// How many of six polls read the power of `n0`.
    fn readings(state: &ClusterState, heard: WatchChange, power: Power) -> usize {
        let mut engine = Engine::new(MemberId(1), BootId(1), "room").assuming(state.clone());
        engine.observations.change(&n0(), &heard, false, Mono(0));
        engine.leader_state.record_power(n0(), Some(power), Millis(0), Mono(0));

        let mut readings = 0;
        for round in 1..=6 {
            let (now, mut outputs) = (Mono(round * POWER_POLL.0), vec![]);
            engine.poll(&n0(), now, &mut outputs);
            assert_eq!(engine.polls.earliest(), Some(now + POWER_POLL));

            if !outputs.is_empty() {
                readings += 1;
                engine.leader_state.record_power(n0(), Some(power), Millis(0), now);
            }
        }
        readings
    }

    #[test]
    fn only_a_large_cluster_skips_polls_and_only_of_a_node_in_steady_service() {
        let alive = WatchChange::Alive { boot: BootId(1), epoch: Epoch(1) };
        let large = cluster(FULLY_POLLED_MAX + 1);
        assert_eq!(readings(&large, alive, Power::On), 3);

        assert_eq!(readings(&cluster(FULLY_POLLED_MAX), alive, Power::On), 6);
        assert_eq!(readings(&large, WatchChange::Silent { since: Mono(0) }, Power::On), 6);
        assert_eq!(readings(&large, alive, Power::Off), 6);

        let changes: [fn(&mut NodeRecord); 3] = [
            |it| it.holder = None,
            |it| it.holder.as_mut().unwrap().is_silent = true,
            |it| it.verdict = Verdict::Unknown,
        ];
        for change in changes {
            let mut state = large.clone();
            change(state.nodes.get_mut(&n0()).unwrap());
            assert_eq!(readings(&state, alive, Power::On), 6);
        }
    }
}
