//! Handles the long poll of a node's holder process.
//!
//! Only a leader with a lease replies, so an order sent to a holder reflects every committed change. A holder polls all members at once;
//! followers keep its request open, so that the next leader can reply as soon as it has taken over.

use super::assignments::AssignmentKey;
use crate::base::clock;
use policies::{
    ClusterState, HOLDER_POLL, HolderOrder, HolderReport, HolderResponse, Input, LeaderEpoch, Millis, NodeId,
    ServiceState,
};
use raft_store::Store;
use std::time::Duration;
use tokio::sync::{broadcast, mpsc};
use tokio::time::{Instant, timeout_at};

/// How often a member without a lease checks for one; a lease can begin without a new log entry.
const LEASE_POLL: Duration = Duration::from_millis(200);
/// A spare's order lists the services that it may get. A longer list than this is built only at the end of a poll, not after each event.
const PROMPT_LIST_MAX: usize = 20;
/// A holder that has work to do takes this fraction of its pause: 6 s at most, and it acts for 10 s on a confirmed order.
const BUSY_PAUSE_PARTS: u64 = 5;
/// The pause before a holder repeats its report to a new leader. Without one, it would repeat it to every member.
const REPEAT_PAUSE: Millis = Millis(1);
/// The pause after a holder has reported that its service failed: long enough to commit the order to stop it.
const FAILED_PAUSE: Millis = Millis(200);

/// Returns the leadership epoch if this member holds the lease now.
pub(crate) fn leadership(store: &Store) -> Option<LeaderEpoch> {
    let leader = store.read(|state| state.leadership)?.epoch;
    store.lease_end_of(leader).filter(|end| clock::mono() < *end).map(|_| leader)
}

/// Forwards the holder process's report to the engine, and waits until its order has a tag other than `known`. `events` signals state
/// changes. Returns `None` if this member does not lead. A holder that may pause is answered at once.
pub async fn poll(
    store: &Store,
    reports: &mpsc::Sender<Input>,
    mut events: broadcast::Receiver<impl Clone>,
    (node, key): (&NodeId, &AssignmentKey),
    mut report: HolderReport,
    known: Option<String>,
) -> Option<HolderResponse> {
    report.status.signed.take_if(|it| !key.has_signed(it));
    let report = &report;

    let until = Instant::now() + Duration::from_millis(HOLDER_POLL.0);
    let mut is_forwarded = None;
    loop {
        let pause = store.read(|state| state.holder_pause(node));
        let is_over = pause.is_some() || Instant::now() >= until;
        let Some(leader) = leadership(store) else {
            if is_over || known.is_none() {
                // The engine needs to hear of only one of the many polls, so this input may be dropped if the queue is full.
                reports.try_send(Input::HolderPolled).ok();
                return None;
            }
            next_change(&mut events, until.min(Instant::now() + LEASE_POLL)).await;
            continue;
        };
        // Do not wait for room in the queue: the state must be read right after the lease check. The next poll repeats a dropped report.
        let is_forwarded = *is_forwarded.get_or_insert_with(|| {
            let sent =
                reports.try_send(Input::Holder { node: node.clone(), report: Box::new(report.clone()) });
            sent.inspect_err(|error| tracing::warn!(%node, %error, "a holder's report is dropped")).is_ok()
        });
        let must_repeat = report.seen.0 < leader.0;
        let may_wait = !is_over && !must_repeat && report.status.prepared.len() > PROMPT_LIST_MAX;
        let (index, mut order, tag, (watch, replicas)) = store.read(|state| {
            let skips_list = may_wait || state.applied == report.seen;
            let (order, tag) = tagged_order(state, node, report, known.as_deref().filter(|_| skips_list));
            let gets_watch = known.as_ref() != Some(&tag) && state.check_holder_bound(node, report).is_ok();
            let watches = if gets_watch {
                (state.holder_watch(node), state.replica_watches(node))
            } else {
                (None, vec![])
            };
            (state.applied, order, tag, watches)
        });
        let is_new = known.as_ref() != Some(&tag);
        if is_new || is_over || must_repeat {
            let has_failed = report
                .status
                .holding
                .as_ref()
                .is_some_and(|it| matches!(it.state, ServiceState::Failed { .. }));
            let pause = match pause {
                Some(_) if must_repeat => REPEAT_PAUSE,
                Some(_) if is_new && has_failed => FAILED_PAUSE,
                Some(pause) if !is_new && is_forwarded && is_settled(&order, report) => pause,
                Some(pause) => Millis(pause.0 / BUSY_PAUSE_PARTS),
                None => Millis(0),
            };
            if let HolderOrder::Hold(assignment) = &mut order {
                assignment.signed.iter_mut().for_each(|it| key.sign(it));
            }
            return Some(HolderResponse {
                index,
                tag,
                order: is_new.then_some(order),
                pause,
                watch,
                replicas,
            });
        }
        drop(order);
        next_change(&mut events, until).await;
    }
}

/// The node's order and its tag. The first half of a tag covers the revision of the watch list, the replicas, and all of the order but a
/// spare's list of services. If that half matches `known`, the spare's list is taken to be unchanged, and is left out.
fn tagged_order(
    state: &ClusterState,
    node: &NodeId,
    report: &HolderReport,
    known: Option<&str>,
) -> (HolderOrder, String) {
    if let Err(why) = state.check_holder_bound(node, report) {
        let order = HolderOrder::Wait { why };
        let tag = digest(&order);
        return (order, tag);
    }

    let without_list = state.holder_order_without_list(node, &report.status);
    let revision = state.holder_watch_revision(node).map(|it| format!("{:016x}", it.0));
    let replicas = state.replica_watches(node);
    let replicas = if replicas.is_empty() { String::new() } else { digest(&replicas) };
    let first_half = format!("{}{}{replicas}.", digest(&without_list), revision.unwrap_or_default());
    if !matches!(without_list, HolderOrder::Release { .. }) {
        return (without_list, first_half);
    }
    if let Some(known) = known.filter(|known| known.starts_with(&first_half)) {
        return (without_list, known.to_owned());
    }
    let order = state.holder_order(node, &report.status);
    let tag = first_half + &digest(&order);
    (order, tag)
}

/// Whether the holder has carried its order out. Until then it needs the order confirmed every few seconds.
fn is_settled(order: &HolderOrder, report: &HolderReport) -> bool {
    match (order, &report.status.holding) {
        (HolderOrder::Hold(assignment), Some(holding)) => {
            holding.epoch == assignment.epoch && holding.state == ServiceState::Running
        }
        (HolderOrder::Release { .. }, None) => true,
        (HolderOrder::Hold(_), None)
        | (HolderOrder::Release { .. }, Some(_))
        | (HolderOrder::Wait { .. }, _) => false,
    }
}

fn digest(value: &(impl serde::Serialize + std::fmt::Debug)) -> String {
    // JSON is several times faster to write than the debug form, which cannot fail.
    let bytes = serde_json::to_vec(value).unwrap_or_else(|_| format!("{value:?}").into_bytes());
    blake3::hash(&bytes).to_hex().chars().take(32).collect()
}

/// Waits for an event or until `until`, and skips the events that are queued behind it.
async fn next_change(events: &mut broadcast::Receiver<impl Clone>, until: Instant) {
    // Ignore the result: an event, a lagged receiver and a timeout all lead to another check.
    timeout_at(until, events.recv()).await.ok();
    *events = events.resubscribe();
}

#[cfg(test)]
mod tests {
    use super::*;
    use policies::{BootId, Command, HolderStatus, LogIndex, Proposal, Step, Wall};

    fn apply(state: &mut ClusterState, command: Command) {
        let proposal = Proposal { at: Wall(0), by: "test".into(), command };
        state.apply(LogIndex(state.applied.0 + 1), &proposal).unwrap();
    }

    fn add_service(state: &mut ClusterState, name: &str) {
        let text = format!("[[node]]\nname = '{name}'\nagent_key = 'sealed:a'\n");
        let text = format!("{text}[[instance]]\nname = '{name}'\nnode = '{name}'\nunits = ['a.service']");
        apply(state, Command::ApplyInventory(toml::from_str(&text).unwrap()));
    }

    #[test]
    fn a_known_tag_skips_only_the_list_of_services() {
        let (mut state, spare) = (ClusterState::default(), "spare".parse::<NodeId>().unwrap());
        let lead = |step| Command::Lead { leader: LeaderEpoch(0), step };
        let (seen, status) = (LogIndex(0), HolderStatus::default());
        apply(&mut state, lead(Step::Raise { level: policies::Level::SERVICES }));
        apply(&mut state, Command::ApplyInventory(toml::from_str("[[node]]\nname = 'spare'").unwrap()));
        apply(
            &mut state,
            lead(Step::Holder { node: spare.clone(), seen, status: status.clone().into(), sender: None }),
        );
        let report = HolderReport { boot: BootId(1), machine: Default::default(), sequence: 1, seen, status };
        let (_, known) = tagged_order(&state, &spare, &report, None);

        add_service(&mut state, "db");
        assert_eq!(tagged_order(&state, &spare, &report, Some(&known)).1, known);
        let (order, tag) = tagged_order(&state, &spare, &report, None);
        assert!(matches!(order, HolderOrder::Release { prepare, .. } if prepare.len() == 1) && tag != known);

        apply(&mut state, Command::MarkUnverified { reason: "restored".to_owned() });
        let (order, tag) = tagged_order(&state, &spare, &report, Some(&known));
        assert!(matches!(order, HolderOrder::Wait { .. }) && tag != known);
    }

    #[test]
    fn only_the_bound_boot_gets_the_order_and_its_tag_follows_the_watch_list() {
        let (mut state, node) = (ClusterState::default(), "db".parse::<NodeId>().unwrap());
        let lead = |step| Command::Lead { leader: LeaderEpoch(0), step };
        let (seen, status) = (LogIndex(0), HolderStatus::default());
        let report = HolderReport { boot: BootId(1), machine: Default::default(), sequence: 1, seen, status };
        let sender = Some(policies::HolderIdentity::of(&report));
        apply(&mut state, lead(Step::Raise { level: policies::Level::INSPECTIONS }));
        add_service(&mut state, "db");
        apply(&mut state, lead(Step::Holder { node: node.clone(), seen, status: Box::default(), sender }));

        let (order, known) = tagged_order(&state, &node, &report, None);
        assert!(matches!(order, HolderOrder::Hold(_)));
        let copy = HolderReport { boot: BootId(2), ..report.clone() };
        assert!(matches!(tagged_order(&state, &node, &copy, None).0, HolderOrder::Wait { .. }));

        add_service(&mut state, "web");
        assert_ne!(tagged_order(&state, &node, &report, Some(&known)).1, known);
    }
}
