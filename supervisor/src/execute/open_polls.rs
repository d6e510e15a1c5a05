//! Wakes the open polls of holders and hot spares when their orders may have changed.
//!
//! A log entry wakes the polls of the nodes that it names at once. It can also change other nodes' orders, so all polls are woken too, but
//! the less often the more there are. Otherwise each of a failover's entries would cost time for every poll.

use parking_lot::Mutex;
use policies::{NodeId, StateChange};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{Instant, sleep_until};

/// Up to this many polls are all woken by each entry.
const UNPACED_MAX: usize = 10;
/// The pause between two wake-ups of all polls, for each further one.
const PAUSE_PER_POLL: Duration = Duration::from_millis(2);

/// The senders of the open polls, by node name. Each port has its own, so that many holders do not delay a hot spare.
#[derive(Clone, Default)]
pub(crate) struct OpenPolls(Arc<Mutex<Polls>>);

#[derive(Default)]
struct Polls {
    by_node: BTreeMap<String, broadcast::Sender<()>>,
    /// At this size, the ended polls are dropped.
    prune_at: usize,
}

impl Polls {
    fn retain(&mut self, is_open: impl Fn(&broadcast::Sender<()>) -> bool) -> usize {
        self.by_node.retain(|_, sender| is_open(sender));
        self.prune_at = 2 * self.by_node.len() + UNPACED_MAX;
        self.by_node.len()
    }
}

impl OpenPolls {
    /// A poll without a `node` comes from a machine that the inventory lacks. No entry names it, so it is woken only with all others.
    pub(crate) fn subscribe(&self, node: Option<&NodeId>) -> broadcast::Receiver<()> {
        let mut polls = self.0.lock();
        if polls.by_node.len() >= polls.prune_at {
            polls.retain(|sender| sender.receiver_count() > 0);
        }

        let name = node.map(ToString::to_string).unwrap_or_default();
        polls.by_node.entry(name).or_insert_with(|| broadcast::Sender::new(1)).subscribe()
    }

    /// Passes `changes` on. Never returns.
    pub(crate) async fn follow(&self, mut changes: broadcast::Receiver<Arc<StateChange>>) {
        let (mut is_due, mut not_before) = (false, Instant::now());
        loop {
            tokio::select! {
                change = changes.recv() => {
                    match change {
                        Ok(change) => self.wake_named(&change),
                        Err(RecvError::Lagged(_)) => {}
                        Err(RecvError::Closed) => std::future::pending().await,
                    }
                    is_due = true;
                }
                () = sleep_until(not_before), if is_due => {}
            }
            if is_due && Instant::now() >= not_before {
                let open = self.0.lock().retain(|sender| sender.send(()).is_ok());
                let paced = u32::try_from(open.saturating_sub(UNPACED_MAX)).unwrap_or(u32::MAX);
                (is_due, not_before) = (false, Instant::now() + PAUSE_PER_POLL * paced);
            }
        }
    }

    fn wake_named(&self, change: &StateChange) {
        let polls = self.0.lock();
        for sender in change.nodes.iter().filter_map(|node| polls.by_node.get(node.as_str())) {
            // It fails if the poll has ended.
            sender.send(()).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_named_node_is_woken_at_once_and_the_others_after_a_pause() {
        let (open_polls, changes) = (OpenPolls::default(), broadcast::Sender::new(8));
        let mut polls =
            Vec::from_iter((0..110).map(|n| open_polls.subscribe(Some(&format!("n{n}").parse().unwrap()))));
        let receiver = changes.subscribe();
        tokio::spawn(async move { open_polls.follow(receiver).await });
        let began = Instant::now();
        changes.send(Arc::default()).unwrap();
        for poll in &mut polls {
            poll.recv().await.unwrap();
        }
        changes
            .send(StateChange { nodes: ["n7".parse().unwrap()].into(), is_general: false }.into())
            .unwrap();
        polls[7].recv().await.unwrap();
        assert_eq!(began.elapsed(), Duration::ZERO);
        polls[8].recv().await.unwrap();
        assert_eq!(began.elapsed(), 100 * PAUSE_PER_POLL);
    }
}
