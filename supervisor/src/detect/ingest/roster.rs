//! Sends the member list to agents in reply to their heartbeats.
//!
//! An agent gets the list in reply to its 1st, 4th, 16th, 64th ... heartbeat since it booted or the list changed. This schedule survives any
//! packet loss, and costs almost nothing once the list is stable.

use super::{EnrolledNode, IngestTable};
use agent_protocol::heartbeat::Beat;
use agent_protocol::roster::Roster;
use nix::sys::socket::{MsgFlags, SockaddrStorage, sendto};
use std::os::fd::RawFd;

#[derive(Default)]
pub(super) struct Rosters {
    roster: Option<Roster>,
    due: Option<Vec<u8>>,
}

impl EnrolledNode {
    pub(super) fn is_due(&self) -> bool {
        self.beats.is_power_of_two() && self.beats.trailing_zeros().is_multiple_of(2)
    }
}

impl Rosters {
    /// Handles an authentic heartbeat that is newer than `peer.newest`.
    pub(super) fn consider(&mut self, beat: &Beat, peer: &mut EnrolledNode) {
        let is_same_boot = peer.newest.is_some_and(|(boot, _)| boot == beat.heartbeat.boot);
        peer.beats = if is_same_boot { peer.beats.saturating_add(1) } else { 1 };
        // Send no list to a node that needs several network paths. Its agent may reach a listed member on one path only, and that member
        // would then count a healthy node as degraded.
        if peer.paths_min <= 1 && peer.is_due() {
            self.due = self.roster.as_ref().map(|roster| roster.encode(&peer.key));
        }
    }
}

impl IngestTable {
    pub(super) fn set_roster(&mut self, roster: Roster) {
        self.rosters.roster = Some(roster);
        self.peers.iter_mut().flatten().for_each(|peer| peer.beats = 0);
    }

    /// Sends the member list and the watermark to the sender of the last datagram, if they are due.
    pub(super) fn send_due(&mut self, socket: RawFd, to: Option<&SockaddrStorage>) {
        let watermarks = self.take_watermarks().into_iter().map(Vec::from);
        for datagram in self.rosters.due.take().into_iter().chain(watermarks) {
            if let Some(to) = to
                && let Err(error) = sendto(socket, &datagram, to, MsgFlags::MSG_DONTWAIT)
            {
                tracing::debug!(%error, %to, "cannot reply to a heartbeat; a later one gets the same");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::detect::ingest::Command;
    use agent_protocol::heartbeat::{NodeTag, encode};
    use agent_protocol::key::Key;
    use policies::detect::watch::WatchLimits;
    use policies::{BootId, Epoch, Heartbeat, Millis, Mono};

    /// Returns which of 100 heartbeats get the member list in reply, if the list changes before the 50th.
    fn beats_with_roster(paths_min: u8) -> Vec<u64> {
        let (mut table, key) = (IngestTable::new(Mono(0), Default::default()), Key::new([1; 32]));
        let limits =
            WatchLimits { suspect_after: Millis(500), write_stale_after: Millis(u64::MAX), paths_min };
        table.apply_command(
            Command::Enroll { node: "n1".parse().unwrap(), agent_name: None, key: key.clone(), limits },
            Mono(0),
        );
        let heartbeat = Heartbeat { boot: BootId(1), epoch: Epoch(0), write_age: None, down_report: None };
        let is_sent = |sequence: &u64| {
            if [1, 50].contains(sequence) {
                table.set_roster(Roster::default());
            }
            let beat =
                Beat { node: NodeTag::of("n1"), path: 0, sequence: *sequence, wants_reply: false, heartbeat };
            table.datagram(&encode(&beat, &key), Mono(0));
            table.rosters.due.take().is_some()
        };
        (1..=100).filter(is_sent).collect()
    }

    #[test]
    fn an_agent_is_told_ever_more_rarely_and_never_if_it_must_use_two_paths() {
        assert_eq!(beats_with_roster(1), [1, 4, 16, 50, 53, 65]);
        assert!(beats_with_roster(2).is_empty());
    }
}
