//! Periodically compares each cloud with the inventory.
//!
//! The supervisor is not notified when someone deploys or rewires a node through its cloud, yet the next failover relies on the
//! inventory. This module never changes the inventory, and backs off from a failing cloud.

use policies::util::periodic::{Backoff, PeriodicChecks};
use policies::{ClusterState, Differences, Millis, ProviderCapability, ProviderId};
use provisioning::inventory::{CloudInventory, SpareRule, survey};
use raft_store::Store;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;
use tokio::time::Instant;

/// Interval between two scans of a cloud. Scanning 1,000 nodes loads Ironic's database for a few seconds, and manual changes happen a
/// few times a day. Lower: needless load. Higher: a failover is more likely to use stale data.
const SCAN_EVERY: Millis = Millis(300_000);
/// Delay of a new leader's first scan, so that the scan does not compete with failovers for the network and the cloud.
const FIRST_AFTER: Duration = Duration::from_secs(30);
/// The pause after a failed scan. A cloud that stays down is queried once an hour.
const RETRY: Backoff = Backoff { first: Millis(2 * SCAN_EVERY.0), max: Millis(3_600_000) };
/// Time limit for one scan. Nothing waits for it, and a healthy cloud is faster.
pub(crate) const SCAN_MAX: Duration = Duration::from_secs(120);

/// The scan schedule of each cloud.
#[derive(Default)]
pub(crate) struct ScanSchedule {
    clouds: BTreeMap<ProviderId, ScanState>,
    /// Without a limit, because each scan goes to another cloud.
    scans: PeriodicChecks<ProviderId, { usize::MAX }, Instant>,
}

#[derive(Default)]
struct ScanState {
    /// The pause after the last scan, if that failed.
    retry: Option<Millis>,
    last: Option<Result<usize, String>>,
}

/// A change that a scan found.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum DriftChange {
    /// Text for the history.
    Drift(String),
    /// The cloud could not be read; text for the log.
    Unreadable(String),
}

impl ScanSchedule {
    /// Returns the clouds to scan now; none if this member does not lead.
    pub(crate) fn due(&mut self, state: &ClusterState, leads: bool, now: Instant) -> Vec<ProviderId> {
        let is_wanted = |name: &ProviderId| {
            leads && state.providers.get(name).is_some_and(|it| it.kind.has(ProviderCapability::Nodes))
        };
        self.clouds.retain(|name, _| is_wanted(name));
        self.scans.retain(is_wanted);

        for name in state.providers.keys().filter(|name| is_wanted(name)) {
            if let Entry::Vacant(entry) = self.clouds.entry(name.clone()) {
                entry.insert(ScanState::default());
                self.scans.schedule(name, now + FIRST_AFTER);
            }
        }

        let mut due = Vec::from_iter(self.scans.due(now).map(|(_, name)| name.clone()));
        due.sort();
        for name in &due {
            self.scans.begin(name);
        }
        due
    }

    /// Records the result of a scan: the number of objects that changed or vanished in the cloud, or an error.
    pub(crate) fn ended(
        &mut self,
        cloud: &ProviderId,
        seen: Result<usize, String>,
        now: Instant,
    ) -> Option<DriftChange> {
        let scan = self.clouds.get_mut(cloud)?;
        let before = scan.last.replace(seen.clone());

        scan.retry = seen.is_err().then(|| RETRY.after(scan.retry));
        self.scans.end(cloud);
        self.scans.schedule(cloud, now + Duration::from_millis(scan.retry.unwrap_or(SCAN_EVERY).0));

        // After a failed scan, the previous count is unknown.
        match (before, seen) {
            (Some(Ok(0)) | None | Some(Err(_)), Ok(drifted)) if drifted > 0 => {
                Some(DriftChange::Drift(format!(
                    "objects changed or removed in {cloud}: {drifted}; run `hactl openstack drift {cloud}`"
                )))
            }
            (Some(Ok(drifted)), Ok(0)) if drifted > 0 => {
                Some(DriftChange::Drift(format!("the inventory matches {cloud} again")))
            }
            (Some(Ok(_)) | None, Err(reason)) => Some(DriftChange::Unreadable(reason)),
            (_, _) => None,
        }
    }

    /// The number of drifted objects in each cloud whose last scan succeeded.
    pub(crate) fn drifted(&self) -> BTreeMap<&ProviderId, usize> {
        let known = |(name, scan): (_, &ScanState)| Some((name, *scan.last.as_ref()?.as_ref().ok()?));
        self.clouds.iter().filter_map(known).collect()
    }
}

/// Awaits a cloud's inventory, then compares it with the cluster's current one.
pub(crate) async fn compare(
    store: &Store,
    cloud: &ProviderId,
    cloud_inventory: impl Future<Output = Result<CloudInventory, String>>,
) -> Result<usize, String> {
    let cloud_inventory = cloud_inventory.await?;
    let state = store.read(Clone::clone);
    let Some(provider) = state.providers.get(cloud).cloned() else { return Ok(0) };
    let compared = move || {
        Differences::between(&survey(&provider, &SpareRule::None, &cloud_inventory), &state).drifted()
    };
    tokio::task::spawn_blocking(compared).await.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state() -> ClusterState {
        let text = "name = \"cloud\"\nkind = \"openstack\"\nkeystone = \"http://h/v3\"\nsecret = \"s\"\n\
                    user = { by = \"application-credential\", id = \"x\" }\n";
        let cloud = toml::from_str::<policies::Provider>(text).unwrap();
        let rack = "name = \"rack\"\nkind = \"rack\"\nurl = \"http://h\"\ntoken = \"t\"\n";
        let rack = toml::from_str::<policies::Provider>(rack).unwrap();
        let providers = [cloud, rack].map(|it| (it.name.clone(), it)).into();
        ClusterState { providers, ..ClusterState::default() }
    }

    #[test]
    fn a_cloud_is_looked_at_by_the_leader_only_and_one_look_at_a_time() {
        let (mut rounds, state, begun) = (ScanSchedule::default(), state(), Instant::now());
        let later = |seconds| begun + Duration::from_secs(seconds);
        assert_eq!(rounds.due(&state, false, later(9999)), []);
        assert_eq!(rounds.due(&state, true, later(0)), []);
        let cloud: ProviderId = "cloud".parse().unwrap();
        assert_eq!(rounds.due(&state, true, later(30)), std::slice::from_ref(&cloud));
        assert_eq!(rounds.due(&state, true, later(9999)), [], "it is under way");
        assert_eq!(rounds.ended(&cloud, Ok(0), later(31)), None);
        assert_eq!(rounds.due(&state, true, later(330)), []);
        assert_eq!(rounds.due(&state, true, later(331)), std::slice::from_ref(&cloud));
        // Another member leads by now, so the result is discarded.
        assert_eq!(rounds.due(&state, false, later(332)), []);
        assert_eq!(rounds.ended(&cloud, Ok(3), later(333)), None);
        assert!(rounds.drifted().is_empty());
    }

    #[test]
    fn drift_is_told_when_it_comes_and_goes_and_a_cloud_in_trouble_is_left_alone() {
        let (mut rounds, state, begun) = (ScanSchedule::default(), state(), Instant::now());
        let cloud: ProviderId = "cloud".parse().unwrap();
        let mut now = begun;
        let mut look = |seen: Result<usize, &str>| {
            let scanned_at = now;
            while rounds.due(&state, true, now).is_empty() {
                now += Duration::from_secs(1);
            }
            let news = rounds.ended(&cloud, seen.map_err(str::to_owned), now);
            ((now - scanned_at).as_secs(), news, rounds.drifted().values().copied().next())
        };
        let drift = |text: &str| Some(DriftChange::Drift(text.to_owned()));
        let two = "objects changed or removed in cloud: 2; run `hactl openstack drift cloud`";
        assert_eq!(look(Ok(2)), (30, drift(two), Some(2)));
        assert_eq!(look(Ok(3)), (300, None, Some(3)));
        assert_eq!(look(Ok(0)), (300, drift("the inventory matches cloud again"), Some(0)));
        assert_eq!(look(Err("away")), (300, Some(DriftChange::Unreadable("away".to_owned())), None));
        for pause in [600, 1200, 2400, 3600, 3600] {
            assert_eq!(look(Err("away")), (pause, None, None));
        }
        assert_eq!(look(Ok(0)), (3600, None, Some(0)));
        assert_eq!(look(Ok(0)).0, 300);
    }
}
