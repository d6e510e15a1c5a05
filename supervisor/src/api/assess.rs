//! Gets the engine's view and the assessment of the cluster when somebody asks, and shares them between requests.
//!
//! Observations may be a moment old. The state never is: an assessment has every entry that was applied when it was asked for.

use crate::api::ApiState;
use crate::api::cache::shared::Expires;
use crate::api::routes::cluster::members;
use crate::api::views::assessment::Assessment;
use crate::runtime::RuntimeQuery;
use ha_api::{ErrorCode, Problem};
use policies::{LogIndex, View};
use std::sync::Arc;
use std::time::Duration;

/// How long a view or an assessment is shared, per node (1 s at 10,000 nodes). Lower: requests can take more time from the loop, which
/// builds the view. Higher: answers show older observations.
const AGE_PER_NODE_MAX: Duration = Duration::from_micros(100);

/// How long a request waits for the loop's view. Lower: requests fail while a large inventory is applied. Higher: a scrape of a member
/// whose loop hangs runs into Prometheus's default timeout of 10 s.
const VIEW_WAIT_MAX: Duration = Duration::from_secs(5);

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

/// What a caller requires of a shared view. One that is built after the call always qualifies.
#[derive(Clone, Copy)]
enum Freshness {
    Unexpired,
    HasSeen(LogIndex),
    New,
}

impl ApiState {
    /// This member's observations and its reasons for waiting.
    pub(crate) async fn view(&self) -> Result<Arc<View>, Problem> {
        self.view_with(Freshness::Unexpired).await
    }

    /// Makes every later [`ApiState::view`] show what the engine knows now.
    pub(crate) async fn refresh_view(&self) -> Result<(), Problem> {
        self.view_with(Freshness::New).await.map(drop)
    }

    /// Calls `read` with the current assessment, on a blocking thread.
    pub(crate) async fn assess<T: Send + 'static>(
        &self,
        read: impl FnOnce(Arc<Assessment>) -> T + Send + 'static,
    ) -> Result<T, Problem> {
        let assessment = self.assessment().await?;
        compute(move || read(assessment)).await
    }

    /// Like [`ApiState::assess`], for deciding on an order: it reuses no view that is older than the state, and lists no problems.
    pub(crate) async fn assess_order<T: Send + 'static>(
        &self,
        decide: impl FnOnce(&Assessment) -> T + Send + 'static,
    ) -> Result<T, Problem> {
        let applied = self.store.read(|committed| committed.applied);
        let (state, view) = (self.clone(), self.view_with(Freshness::HasSeen(applied)).await?);

        let is_current = |it: &Assessment, _| it.state.applied >= applied && it.view.applied >= applied;
        let assessment =
            self.cache.assessment.get(is_current, async move { Ok(state.new_assessment(view)) }).await?;
        compute(move || decide(&assessment)).await
    }

    pub(crate) async fn assessment(&self) -> Result<Arc<Assessment>, Problem> {
        let applied = self.store.read(|committed| committed.applied);
        let (state, view) = (self.clone(), self.view().await?);

        // Finding the problems is part of the build, so that callers queue and share it even while entries arrive all the time.
        let build = compute(move || {
            let assessment = state.new_assessment(view);
            assessment.problems();
            assessment
        });
        self.cache.assessment.get(|it, _| it.state.applied >= applied, build).await
    }

    fn new_assessment(&self, view: Arc<View>) -> Assessment {
        let committed = self.store.read(Clone::clone);
        let members = members::lines(self, &view);
        let faults = members::faults(self, &committed, &view);
        Assessment::new(committed, view, members, faults)
    }

    async fn view_with(&self, freshness: Freshness) -> Result<Arc<View>, Problem> {
        let is_fresh = |view: &View, age: Duration| match freshness {
            Freshness::Unexpired => true,
            Freshness::HasSeen(index) => view.applied >= index || age.is_zero(),
            Freshness::New => age.is_zero(),
        };
        let state = self.clone();
        let view =
            self.cache.view.get(is_fresh, async move { state.query_runtime(RuntimeQuery::View).await });

        tokio::time::timeout(VIEW_WAIT_MAX, view).await.map_err(|_| {
            let error =
                format!("the engine of member {} does not answer; nothing was changed", self.config.me());
            Problem::new(ErrorCode::NotYet, error, "try again; if this lasts, restart ha-supervisord there")
        })?
    }
}

/// Runs a pass over the whole cluster on a blocking thread.
pub(super) async fn compute<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Problem> {
    let answer = tokio::task::spawn_blocking(work).await;
    answer.map_err(|error| Problem::internal(format!("cannot assess the cluster: {error}")))
}
