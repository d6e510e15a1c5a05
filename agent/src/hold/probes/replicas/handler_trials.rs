//! Calls DRBD's `fence-peer` handler for a trial, in which it asks the leader something that changes nothing.
//!
//! The kernel starts `drbdadm`, which starts the handler. SELinux confines that chain, but not if the holder starts it. So the trial is a
//! transient unit: LINBIT's `drbd.te` gives what systemd starts the same domain as what the kernel starts.

use super::super::follower::RepeatedWork;
use crate::hold::client::fence_peer::{TRIAL_VARIABLE, trial};
use crate::hold::log_line;
use crate::node::drbd::settings::{self, HANDLER_PATH};
use crate::node::{drbd, program};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use vocabulary::{DrbdResource, InstanceId, ReplicaWatch};

/// How long a success stands. Lower: more lines in the journal. Higher: a new security policy is noticed later.
const PASSED_FOR: Duration = Duration::from_secs(3600);
/// How soon any other trial is repeated.
const REPEAT_AFTER: Duration = Duration::from_secs(15);
/// The limit for one call. It covers the handler's wait for the leader.
const CALL_MAX: Duration = Duration::from_secs(30);
const UNIT: &str = "ha-drbd-trial";

pub(super) struct HandlerTrials {
    config_file: PathBuf,
    results: BTreeMap<DrbdResource, TrialResult>,
}

enum TrialResult {
    Passed { at: Instant, helper: PathBuf },
    Failed,
}

impl RepeatedWork for HandlerTrials {
    type Task = ReplicaWatch;
    /// A sentence for each handler that fails, with the next step.
    type Output = BTreeSet<(InstanceId, String)>;

    fn pause(&self) -> Duration {
        REPEAT_AFTER
    }

    fn run(&mut self, watches: &[ReplicaWatch]) -> Self::Output {
        let resources = BTreeSet::from_iter(watches.iter().map(|it| &it.location.resource));
        self.results.retain(|resource, _| resources.contains(resource));
        resources.into_iter().for_each(|it| self.try_if_due(it));

        let has_failed =
            |it: &&ReplicaWatch| matches!(self.results.get(&it.location.resource), Some(TrialResult::Failed));
        let failed = watches.iter().filter(has_failed);
        failed.map(|it| (it.instance.clone(), describe_failure(&it.location.resource))).collect()
    }
}

impl HandlerTrials {
    pub(super) fn new(config_file: PathBuf) -> HandlerTrials {
        HandlerTrials { config_file, results: BTreeMap::new() }
    }

    /// A trial that shows nothing leaves the last result.
    fn try_if_due(&mut self, resource: &DrbdResource) {
        let Some(helper) = settings::drbdadm_of_kernel() else { return };
        if let Some(TrialResult::Passed { at, helper: tried }) = self.results.get(resource)
            && at.elapsed() < PASSED_FOR
            && *tried == helper
        {
            return;
        }

        let through_helper = || self.call_through(&helper, resource);
        let result = match compare_calls(through_helper, || trial(&self.config_file).is_ok()) {
            Some(true) => TrialResult::Passed { at: Instant::now(), helper },
            Some(false) => TrialResult::Failed,
            None => return,
        };
        self.results.insert(resource.clone(), result);
    }

    /// `None` if the call might do harm: another handler may fence the peer, and one of release 0.4 knows no trial, and asks for the
    /// permission unless the resource is connected.
    fn call_through(&self, helper: &Path, name: &DrbdResource) -> Option<bool> {
        let is_connected = drbd::status().ok()?.resource(name)?.is_connected();
        if !is_connected || !settings::has_our_handler(name, &self.config_file) {
            return None;
        }

        let ended = call_as_kernel(helper, name);
        ended.inspect_err(|error| log_line(format_args!("cannot try DRBD's handler: {error}"))).ok()
    }
}

/// Whether the handler works when the kernel calls it. `None` if the holder cannot do the same `directly`, as while there is no leader.
fn compare_calls(through_helper: impl Fn() -> Option<bool>, directly: impl Fn() -> bool) -> Option<bool> {
    if through_helper()? {
        return Some(true);
    }

    // An outage may have ended before the direct call, or begun after it.
    if !directly() {
        return None;
    }
    let works = through_helper()?;
    (works || directly()).then_some(works)
}

/// True if the handler succeeds in the environment that the kernel gives it (`conn_khelper` in `drbd_nl.c`).
fn call_as_kernel(helper: &Path, resource: &DrbdResource) -> Result<bool, String> {
    let options = [
        format!("--unit={UNIT}"),
        format!("--description=Trial of the fence-peer handler of DRBD resource {resource}"),
        // For this type, `systemd-run` waits for the result, and needs no D-Bus for that.
        "--service-type=oneshot".to_owned(),
        format!("--property=TimeoutStartSec={}", CALL_MAX.as_secs()),
        format!("--setenv=PATH={}", HANDLER_PATH.join(":")),
        format!("--setenv={TRIAL_VARIABLE}=1"),
        "--setenv=HOME=/".to_owned(),
        "--collect".to_owned(),
        "--quiet".to_owned(),
    ];
    let command = [helper.as_os_str(), "fence-peer".as_ref(), resource.as_str().as_ref()];
    let arguments = options.iter().map(OsStr::new).chain(command);

    Ok(program::output("systemd-run", arguments, CALL_MAX + program::LOCAL_MAX)?.is_success())
}

fn describe_failure(resource: &DrbdResource) -> String {
    format!(
        "the handler of DRBD resource {resource} fails when it is called as the kernel would; see `journalctl -u {UNIT}`, and \
         under SELinux `ausearch -m avc`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    /// The results of the calls, in their order.
    fn verdict(results: &[bool]) -> Option<bool> {
        let results = RefCell::new(results.iter().copied());
        let next = || results.borrow_mut().next().unwrap();

        let verdict = compare_calls(|| Some(next()), next);
        assert_eq!(results.borrow_mut().next(), None);
        verdict
    }

    #[test]
    fn the_handler_is_blamed_only_between_two_direct_calls_that_work() {
        assert_eq!(verdict(&[true]), Some(true));
        assert_eq!(verdict(&[false, true, false, true]), Some(false));

        assert_eq!(verdict(&[false, false]), None, "there is no leader");
        assert_eq!(verdict(&[false, true, true]), Some(true), "an outage has ended");
        assert_eq!(verdict(&[false, true, false, false]), None, "another has begun");
    }
}
