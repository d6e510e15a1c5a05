//! The members lose their majority for so long that every holder misses its leader. Does the cluster recover?

use super::{Bench, query};
use crate::harness::error::{HarnessError, system};
use crate::harness::table::seconds;
use ha_api::types::EventList;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use policies::{MemberId, Wall};
use std::time::{Duration, Instant};

/// Longer than the acknowledgement of a rest lasts.
const OUTAGE: Duration = Duration::from_secs(40);
/// Twice the time after which a leader calls a holder silent.
const AFTERMATH: Duration = Duration::from_secs(20);
const EVENTS_MAX: usize = 1000;

impl Bench {
    pub(super) async fn lose_majority(&mut self) -> Result<(), HarnessError> {
        let leader = self.leader().await?.id;
        let since = crate::harness::clock::now();

        self.signal_followers(leader, Signal::SIGSTOP)?;
        tokio::time::sleep(OUTAGE).await;
        self.signal_followers(leader, Signal::SIGCONT)?;

        let back = Instant::now();
        self.order(self.fleet.layout.active - 1).await?;
        self.step("majority back, until an order", &format!("{} s", seconds(back.elapsed())))?;

        tokio::time::sleep(AFTERMATH).await;
        self.count_events(since).await
    }

    fn signal_followers(&self, leader: MemberId, signal: Signal) -> Result<(), HarnessError> {
        for member in self.members.iter().filter(|it| it.id != leader) {
            let sent = kill(Pid::from_raw(member.pid.cast_signed()), signal).map_err(std::io::Error::from);
            sent.map_err(system(format!("send {signal} to {}", member.id)))?;
        }
        Ok(())
    }

    /// The election and the order cause a few. Each node or holder that is wrongly missed adds two.
    async fn count_events(&self, since: Wall) -> Result<(), HarnessError> {
        let path = format!("/v1/events?since={}&limit={EVENTS_MAX}", since.0);
        let EventList { events } = query(&path, self.cluster.get("list events", &path)).await?;

        let or_more = if events.len() == EVENTS_MAX { " or more" } else { "" };
        self.step("events since the outage began", &format!("{}{or_more}", events.len()))
    }
}
