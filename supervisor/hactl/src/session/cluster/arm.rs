//! `hactl arm`: arms the cluster, and names the instances that still would not fail over.

use crate::session::follow::wait::ProgressLog;
use crate::session::{CliResult, Exit, Session};
use ha_api::types::ReasonRequest;
use policies::{Cover, Coverage, Waiting, first_of};

/// Maximum number of instances named in warnings; `hactl coverage` lists all.
const NAMED_MAX: usize = 5;

impl Session {
    pub(crate) async fn arm(&self, reason: String, force: bool) -> CliResult {
        self.commit(if force { "/v1/arm?force=true" } else { "/v1/arm" }, &ReasonRequest { reason }).await?;
        ProgressLog::default().print(match self.client.get("/v1/coverage").await {
            Ok(coverage) => warnings(&coverage),
            Err(error) => {
                vec![format!("warning: cannot check what is protected: {error}; run `hactl status`")]
            }
        })?;
        Ok(Exit::Success)
    }
}

fn warnings(coverage: &Coverage) -> Vec<String> {
    let lines = coverage.instances.iter().filter_map(|(name, cover)| match cover {
        Cover::Uncovered(Waiting::NothingToIsolate { .. }) => Some(format!(
            "warning: {name} would not fail over: it has no volume or port to revoke, and its policy does not accept power-off \
             alone. To accept it: hactl policy set POLICY fencing.power_alone=true --reason TEXT"
        )),
        Cover::Uncovered(reason) => Some(format!("warning: {name} would not fail over: {reason}. See `hactl status`")),
        Cover::Spare(_) | Cover::Lesser { .. } | Cover::Moving(_) => None,
    });
    first_of(lines, NAMED_MAX).into_iter().chain(crate::render::power_on_only_warning(coverage)).collect()
}
