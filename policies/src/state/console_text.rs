use super::ClusterState;
use crate::model::Plan;

impl ClusterState {
    /// Hides the console text in all failovers. Call this on the copy of the state from which responses are built.
    pub fn hide_console_text(&mut self) {
        for id in Vec::from_iter(self.plans.values().filter(|it| it.has_console_text()).map(|it| it.id)) {
            self.plans.get_mut(&id).into_iter().for_each(Plan::hide_console_text);
        }
        self.plans.reindex();
    }
}
