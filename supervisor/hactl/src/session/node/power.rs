//! `hactl node power`.

use crate::args::{Wait, Yes};
use crate::render;
use crate::session::follow::wait::{OrderKind, POLL_INTERVAL};
use crate::session::{CliError, CliResult, Exit, Session, segment};
use clap::{Args, Subcommand};
use ha_api::progress::OrderProgress;
use ha_api::types::{NodeDetail, NodePower, PowerRequest, ReasonRequest};
use policies::{Action, Intent};
use std::time::Duration;

#[derive(Debug, Subcommand)]
pub(crate) enum PowerVerb {
    /// Read the power state from each fence device.
    #[command(after_help = "Example:\n  hactl node power status node-3")]
    Status {
        /// Node name.
        name: String,
    },
    /// Power on a free spare, or a node that is in maintenance or whose instance is stopped.
    ///
    /// A quarantined node must be released first. With --wait, a shutdown that is in progress ends first.
    #[command(after_help = "Example:\n  hactl node power on node-3 --reason 'new DIMMs are in' --wait")]
    On(PowerOn),
    /// Shut down a node's operating system.
    ///
    /// For free spares, and nodes that are in maintenance or whose instance is stopped.
    /// Fails if the node is still on after the policy's takeover.shutdown_deadline. It never cuts the power.
    #[command(after_help = "Example:\n  hactl node power shutdown node-3 --reason 'new DIMMs' --wait")]
    Shutdown(PowerOrder),
    /// Power off a node immediately, without a shutdown.
    ///
    /// For free spares, and nodes that are quarantined, in maintenance or whose instance is stopped.
    /// Use `node power shutdown` if its system still works, and `node drain` for a node in service.
    #[command(
        after_help = "Example:\n  hactl node power off node-3 --reason 'it hangs' --wait\n  hactl node power off node-3 --reason 'it hangs' --yes node-3"
    )]
    Off(PowerOrder),
}

// `PowerOn` and `PowerOrder` are also used for instances.
#[derive(Debug, Args)]
pub(crate) struct PowerOn {
    /// Name of the node, or of the instance in `hactl instance`.
    pub(crate) name: String,
    /// Reason, recorded in the event log.
    #[arg(long)]
    pub(crate) reason: String,
    #[command(flatten)]
    pub(crate) wait: Wait,
}

#[derive(Debug, Args)]
pub(crate) struct PowerOrder {
    /// Name of the node, or of the instance in `hactl instance`.
    pub(crate) name: String,
    /// Reason, recorded in the event log.
    #[arg(long)]
    pub(crate) reason: String,
    #[command(flatten)]
    pub(crate) yes: Yes,
    #[command(flatten)]
    pub(crate) wait: Wait,
}

impl Session {
    pub(crate) async fn power(&self, verb: PowerVerb) -> CliResult {
        let path = |name: &str| format!("/v1/nodes/{}/power", segment(name));
        let (name, request, wait) = match verb {
            PowerVerb::Status { name } => {
                let power: NodePower = self.client.get(&path(&name)).await?;
                self.print(&power, |power| render::power(power, &self.printer.screen()))?;
                let is_read = power.levels.iter().any(|level| level.power.is_some());
                return Ok(if is_read { Exit::Success } else { Exit::Negative });
            }
            PowerVerb::On(PowerOn { name, reason, wait }) => {
                if let Some(limit) = wait.wait {
                    self.wait_for_shutdown(&name, limit).await?;
                }
                (name, PowerRequest { on: true, reason }, wait)
            }
            PowerVerb::Shutdown(PowerOrder { name, reason, yes, wait }) => {
                self.warn_if_shared(&name).await?;
                self.confirm_node(&name, yes, "Its operating system will shut down").await?;
                let order = self
                    .commit(&format!("/v1/nodes/{}/shutdown", segment(&name)), &ReasonRequest { reason })
                    .await?;
                return self.wait_for_order(wait.wait, order, OrderKind::Power, &name).await;
            }
            PowerVerb::Off(PowerOrder { name, reason, yes, wait }) => {
                self.warn_if_shared(&name).await?;
                self.confirm_node(&name, yes, "It will be powered off immediately, without a shutdown")
                    .await?;
                (name, PowerRequest { on: false, reason }, wait)
            }
        };
        let order = self.commit(&path(&name), &request).await?;
        self.wait_for_order(wait.wait, order, OrderKind::Power, &name).await
    }

    /// Waits until no shutdown of the node is in progress, whatever its result. After `limit` it is left to the cluster to refuse the next order.
    async fn wait_for_shutdown(&self, name: &str, limit: Duration) -> Result<(), CliError> {
        let is_open_shutdown = |it: &Intent| matches!(it.action, Action::ShutDown { .. }) && it.end.is_none();
        let poll = async || {
            let NodeDetail { record, .. } = self.client.get(&format!("/v1/nodes/{}", segment(name))).await?;

            Ok(if record.operations.iter().any(|it| is_open_shutdown(&it.intent)) {
                OrderProgress::UnderWay(vec![format!("waiting for the shutdown of {name} to end")])
            } else {
                OrderProgress::Done(vec![])
            })
        };

        match self.wait(Some(limit), POLL_INTERVAL, poll).await {
            Ok(_) | Err(CliError::TimedOut { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
