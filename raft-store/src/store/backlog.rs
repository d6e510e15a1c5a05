//! Bounds the event queue of a member's main loop: a loop that is far behind skips to the current state.

use crate::base::event::StoreEvent;
use crate::store::Store;
use std::sync::Arc;
use tokio::sync::mpsc::UnboundedReceiver;

impl Store {
    /// If more than `max` events are queued, drains them and returns a short equivalent list. Otherwise returns an empty list.
    pub fn skip_backlog(&self, events: &mut UnboundedReceiver<StoreEvent>, max: usize) -> Vec<StoreEvent> {
        if events.len() <= max {
            return vec![];
        }
        // Events are sent under the state lock, so this state reflects exactly the drained entries.
        self.read(|state| {
            let is_in_state =
                |it: &StoreEvent| matches!(it, StoreEvent::Applied { .. } | StoreEvent::Installed(_));
            let others = std::iter::from_fn(|| events.try_recv().ok()).filter(|event| !is_in_state(event));
            std::iter::once(StoreEvent::Installed(Arc::new(state.clone()))).chain(others).collect()
        })
    }
}
