//! A rack's servers hang at once. How much later is the last one back than a single server?

use super::{Bench, WAIT_MAX};
use crate::bench::fleet::RACK_NODES;
use crate::harness::error::HarnessError;
use crate::harness::wait::{WaitStatus, until_every};
use policies::MemberId;
use std::ops::Range;
use std::time::{Duration, Instant};

const RACKS: usize = 2;
const SINGLES: usize = 7;
/// The limits on fencing would suspend a rack's failovers.
const RAISED_LIMITS: [&str; 4] = [
    "brakes.fences_in_flight_max=100",
    "brakes.fences_per_10min_max=200",
    "brakes.hold_above_failed=200",
    "brakes.hold_above_failed_per_domain=200",
];
/// Lets earlier work finish. A random part of a heartbeat interval is added, so that the faults hit all its phases.
const QUIET: Duration = Duration::from_secs(3);

impl Bench {
    pub(super) async fn lose_racks(&mut self) -> Result<(), HarnessError> {
        let set = ["policy", "set", "quick", "--reason", "benchmark"];
        self.cluster.hactl(set.into_iter().chain(RAISED_LIMITS)).await?;
        self.cluster.hactl(["arm", "--reason", "benchmark"]).await?;
        let singles = (0..SINGLES).map(|n| RACKS * RACK_NODES + n).map(|node| node..node + 1);
        let single = self.outages("one node hangs, until back", singles).await?;
        let racks = (0..RACKS).map(|rack| rack * RACK_NODES..(rack + 1) * RACK_NODES);
        let rack = self.outages("a rack hangs, until all back", racks).await?;
        self.step("a rack against one node", &format!("{:.2} times", rack.div_duration_f64(single)))
    }

    /// Hangs each group in turn. Prints the outages and returns their median.
    async fn outages(
        &mut self,
        what: &str,
        groups: impl Iterator<Item = Range<usize>>,
    ) -> Result<Duration, HarnessError> {
        let mut times = vec![];
        for nodes in groups {
            tokio::time::sleep(QUIET + Duration::from_millis(rand::random_range(0..250))).await;
            times.push(self.outage(nodes).await?);
        }
        self.print_times(what, &times)
    }

    /// The time from the hang until the last of these nodes' instances runs on a spare.
    async fn outage(&mut self, nodes: Range<usize>) -> Result<Duration, HarnessError> {
        let (hung, log) = (Instant::now(), self.cluster.newest_log(MemberId(1)));
        self.fleet.set_hung(nodes.clone(), true)?;
        let what = format!("the instances of nodes {nodes:?} to be back");
        until_every(Duration::from_millis(50), &what, WAIT_MAX, &log, async || {
            self.check()?;
            let back = nodes.clone().filter_map(|node| self.fleet.back_at(node).transpose());
            let back = back.collect::<Result<Vec<_>, _>>()?;
            Ok(match back.iter().max().filter(|_| back.len() == nodes.len()) {
                Some(last) => WaitStatus::There(*last - hung),
                None => WaitStatus::NotYet(format!("{} are back", back.len())),
            })
        })
        .await
    }
}
