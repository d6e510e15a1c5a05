//! Wakes the open polls of holders and hot spares when their orders may have changed.
//!
//! An event wakes the polls of the nodes that it names at once. It can also change other nodes' orders, so all polls are woken too, but
//! the less often the more there are. Otherwise each of a failover's events would cost time for every poll.

use crate::api::ApiState;
use axum::{Extension, Router};
use parking_lot::Mutex;
use policies::{Event, NodeId};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// Up to this many polls are all woken by each event.
const UNPACED_MAX: usize = 10;
/// The pause between two wake-ups of all polls, for each further one.
const PAUSE_PER_POLL: Duration = Duration::from_millis(2);

/// Serves a port on which nodes poll, until `stop`. Its handlers get [`Wakeups`] as an extension. Each port has its own, so that many
/// holders do not delay a hot spare.
pub(super) async fn serve_polls(
    listener: TcpListener,
    router: Router,
    state: &ApiState,
    stop: watch::Receiver<bool>,
) {
    let (wakeups, events) = (Wakeups::default(), state.store.history().subscribe());
    let router = router.layer(Extension(wakeups.clone()));

    tokio::select! {
        () = crate::api::serve(listener, None, state.config.api, router, stop) => {}
        () = wakeups.follow(events) => {}
    }
}

/// The senders of the open polls, by node name.
#[derive(Clone, Default)]
pub(super) struct Wakeups(Arc<Mutex<Polls>>);

#[derive(Default)]
struct Polls {
    by_node: HashMap<String, broadcast::Sender<()>>,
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

impl Wakeups {
    /// A poll without a `node` comes from a machine that the inventory lacks. No event names it, so it is woken only with all others.
    pub(super) fn subscribe(&self, node: Option<&NodeId>) -> broadcast::Receiver<()> {
        let mut polls = self.0.lock();
        if polls.by_node.len() >= polls.prune_at {
            polls.retain(|sender| sender.receiver_count() > 0);
        }

        let name = node.map(ToString::to_string).unwrap_or_default();
        polls.by_node.entry(name).or_insert_with(|| broadcast::Sender::new(1)).subscribe()
    }

    /// Passes `events` on. Never returns.
    async fn follow(self, mut events: broadcast::Receiver<Event>) {
        let (mut is_due, mut not_before) = (false, Instant::now());
        loop {
            tokio::select! {
                event = events.recv() => {
                    match event {
                        Ok(event) => self.wake_named(&event),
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

    fn wake_named(&self, event: &Event) {
        let polls = self.0.lock();
        for sender in event.about.iter().filter_map(|subject| polls.by_node.get(subject.node()?.as_str())) {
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
        let (wakeups, events) = (Wakeups::default(), broadcast::Sender::new(8));
        let mut polls =
            Vec::from_iter((0..110).map(|n| wakeups.subscribe(Some(&format!("n{n}").parse().unwrap()))));
        tokio::spawn(wakeups.follow(events.subscribe()));
        let began = Instant::now();
        events.send(Event::default()).unwrap();
        for poll in &mut polls {
            poll.recv().await.unwrap();
        }
        let mut event = Event::default();
        event.about.push("node/n7".into());
        events.send(event).unwrap();
        polls[7].recv().await.unwrap();
        assert_eq!(began.elapsed(), Duration::ZERO);
        polls[8].recv().await.unwrap();
        assert_eq!(began.elapsed(), 100 * PAUSE_PER_POLL);
    }
}
