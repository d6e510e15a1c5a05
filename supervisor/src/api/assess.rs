//! Gets the engine's view and the assessment of the cluster when somebody asks, and shares them between requests.
//!
//! Observations may be a moment old. The state never is: an assessment has every entry that was applied when it was asked for.

use crate::api::ApiState;
use crate::api::cache::shared::Expires;
use crate::api::routes::cluster::members;
use crate::api::views::assessment::Assessment;
use crate::runtime::RuntimeQuery;
use ha_api::Problem;
use policies::View;
use std::sync::Arc;
use std::time::Duration;

/// How long a view or an assessment is shared, per node (1 s at 10,000 nodes). Lower: requests can take more time from the loop, which
/// builds the view. Higher: answers show older observations.
const AGE_PER_NODE_MAX: Duration = Duration::from_micros(100);

impl Expires for View {
    fn age_max(&self) -> Duration {
        AGE_PER_NODE_MAX * u32::try_from(self.nodes.len()).unwrap_or(u32::MAX)
    }
}

impl Expires for Assessment {
    fn age_max(&self) -> Duration {
        self.view.age_max()
    }
}

impl ApiState {
    /// This member's observations and its reasons for waiting.
    pub(crate) async fn view(&self) -> Result<Arc<View>, Problem> {
        self.cache.view.get(|_, _| true, build_view(self.clone())).await
    }

    /// Makes every later [`ApiState::view`] show what the engine knows now.
    pub(crate) async fn refresh_view(&self) -> Result<(), Problem> {
        self.cache.view.get(|_, age| age.is_zero(), build_view(self.clone())).await.map(drop)
    }

    /// Calls `read` with the current assessment. It runs on a blocking thread, because the first reader computes what it asks for.
    pub(crate) async fn assess<T: Send + 'static>(
        &self,
        read: impl FnOnce(Arc<Assessment>) -> T + Send + 'static,
    ) -> Result<T, Problem> {
        let assessment = self.assessment().await?;
        let answer = tokio::task::spawn_blocking(move || read(assessment)).await;
        answer.map_err(|error| Problem::internal(format!("cannot assess the cluster: {error}")))
    }

    pub(crate) async fn assessment(&self) -> Result<Arc<Assessment>, Problem> {
        let applied = self.store.read(|committed| committed.applied);
        self.cache.assessment.get(|it, _| it.state.applied >= applied, build_assessment(self.clone())).await
    }
}

async fn build_view(state: ApiState) -> Result<View, Problem> {
    state.query_runtime(RuntimeQuery::View).await
}

async fn build_assessment(state: ApiState) -> Result<Assessment, Problem> {
    let view = state.view().await?;
    let committed = state.store.read(Clone::clone);

    let members = members::lines(&state, &view);
    let faults = members::faults(&state, &committed, &view);
    Ok(Assessment::new(committed, view, members, faults))
}
