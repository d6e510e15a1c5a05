//! Bounds the events that wait for a member's loop: one that is far behind skips to the present state.

use crate::store::{Store, StoreEvent};
use std::sync::Arc;
use tokio::sync::mpsc::UnboundedReceiver;

impl Store {
    /// If more than `max` events wait, takes them all and returns the few that say the same. Else returns none.
    pub fn skip_backlog(&self, events: &mut UnboundedReceiver<StoreEvent>, max: usize) -> Vec<StoreEvent> {
        if events.len() <= max {
            return vec![];
        }
        // Entries are announced under the state's lock, so this state has exactly those that are taken.
        self.read(|state| {
            let is_in_state =
                |it: &StoreEvent| matches!(it, StoreEvent::Applied { .. } | StoreEvent::Installed(_));
            let others = std::iter::from_fn(|| events.try_recv().ok()).filter(|event| !is_in_state(event));
            std::iter::once(StoreEvent::Installed(Arc::new(state.clone()))).chain(others).collect()
        })
    }
}
