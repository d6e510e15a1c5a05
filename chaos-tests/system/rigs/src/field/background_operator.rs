//! A simulated operator that keeps sending orders and records which ones the cluster acknowledged.
//!
//! Why it exists: whatever breaks, an acknowledged order must be in the state of every member afterwards.
//! What it never does: send an order twice. One without an answer may or may not have happened, and counts for nothing.

use ha_api::client::Client;
use ha_api::types::{Committed, SetPolicyRequest};
use parking_lot::Mutex;
use policies::{BadPolicy, Command, LogIndex, Policy, PolicyId};
use serde::Serialize;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::task::JoinSet;

/// Pause between two orders: enough of them that each fault meets one, too few to fill the state.
const PACE: Duration = Duration::from_millis(200);

/// What each new policy has instead of the default: one value, so that an order cannot be taken for a preset.
const CHANGE: (&str, &str) = ("brakes.fences_per_10min_max", "2");

const REASON: &str = "the operator of the test";

/// An order that was acknowledged: it is this entry of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct AckedOrder {
    pub(super) order: Command,
    pub(super) index: LogIndex,
    /// When it was given, in µs since 1970.
    pub(super) asked: u64,
    /// When it was answered.
    pub(super) answered: u64,
}

/// The order to make a policy of this name, as it must be found in the log.
pub(super) fn order(name: PolicyId) -> Result<Command, BadPolicy> {
    let preset = Policy::presets().into_iter().next();
    let nothing = || BadPolicy::Unreadable("there is no preset".to_owned());
    let policy = preset.ok_or_else(nothing)?.1.with([CHANGE])?;
    Ok(Command::SetPolicy { name, policy: Box::new(policy), check: None, reason: REASON.into() })
}

/// The operator's record of its orders.
#[derive(Clone, Debug, Default)]
struct OrderLog {
    acked: Vec<AckedOrder>,
    unanswered: usize,
    newest: Option<Instant>,
    longest_gap: Duration,
}

/// The running operator. Dropping it stops it.
pub(super) struct BackgroundOperator {
    ledger: Arc<Mutex<OrderLog>>,
    tasks: JoinSet<()>,
}

impl BackgroundOperator {
    /// Begins to give orders through these clients, each of which asks one member, all at the same time: whoever answers
    /// sends an order on to the leader, and a member that is gone holds up no orders but its own.
    pub(super) fn begin(clients: Vec<Arc<Client>>) -> BackgroundOperator {
        let ledger = Arc::new(Mutex::new(OrderLog::default()));
        let mut tasks = JoinSet::new();
        for (by, client) in (1..).zip(clients) {
            tasks.spawn(give_orders(by, client, ledger.clone()));
        }
        BackgroundOperator { ledger, tasks }
    }

    /// How many orders were acknowledged until now.
    pub(super) fn count(&self) -> usize {
        self.look(|ledger| ledger.acked.len())
    }

    pub(super) fn unanswered(&self) -> usize {
        self.look(|ledger| ledger.unanswered)
    }

    /// The longest time between two acknowledgements.
    pub(super) fn longest_gap(&self) -> Duration {
        self.look(|ledger| ledger.longest_gap)
    }

    /// Stops giving orders; returns what was acknowledged.
    pub(super) async fn end(&mut self) -> Vec<AckedOrder> {
        self.tasks.shutdown().await;
        self.look(|ledger| ledger.acked.clone())
    }

    fn look<T>(&self, at: impl FnOnce(&OrderLog) -> T) -> T {
        at(&self.ledger.lock())
    }
}

async fn give_orders(by: usize, client: Arc<Client>, ledger: Arc<Mutex<OrderLog>>) {
    for number in 1_u64.. {
        let Ok(policy) = format!("note-{by}-{number}").parse::<PolicyId>() else { return };
        let Ok(order) = order(policy.clone()) else { return };
        let changes = vec![(CHANGE.0.to_owned(), CHANGE.1.to_owned())];
        let body = SetPolicyRequest { changes, policy: None, check: None, reason: REASON.into() };
        let path = format!("/v1/policies/{policy}");
        let asked = micros();
        let answer = client.order::<Committed>(reqwest::Method::PUT, &path, &body).await;
        {
            let mut ledger = ledger.lock();
            match answer {
                Ok(Committed { index, .. }) => {
                    let now = Instant::now();
                    if let Some(before) = ledger.newest.replace(now) {
                        ledger.longest_gap = ledger.longest_gap.max(now - before);
                    }
                    ledger.acked.push(AckedOrder { order, index, asked, answered: micros() });
                }
                Err(_) => ledger.unanswered += 1,
            }
        }
        tokio::time::sleep(PACE).await;
    }
}

/// µs since 1970.
fn micros() -> u64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_1970.as_micros()).unwrap_or(u64::MAX)
}
