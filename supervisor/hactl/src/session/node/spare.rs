//! `hactl spare`.
//!
//! Spares are added and removed as hardware comes and goes. A spare is just a node, so these commands reuse the node commands for
//! adding, deleting and releasing.

use crate::args::{Wait, Watch};
use crate::render::{self, Screen};
use crate::session::node::add::{NewNode, NodeAdd};
use crate::session::node::{NodeDelete, NodeRelease};
use crate::session::{CliResult, Session};
use clap::Subcommand;
use ha_api::types::SpareLine;

#[derive(Debug, Subcommand)]
pub(crate) enum SpareVerb {
    /// List spares and the instances they can take over.
    #[command(after_help = "Example:\n  hactl spare list --watch\n  hactl spare list -o wide")]
    List(Watch),
    /// Add a spare (like `node add --no-agent --no-check`).
    #[command(
        after_help = "Example:\n  hactl spare add node-9 --bmc 10.1.0.9 --user ha --password-file node-9.pw --domain rack=r2 --port rack/sw1/9\n  pass bmc/node-9 | hactl spare add node-9 --bmc 10.1.0.9:7623 --user ha --password-file - --cipher-suite 3"
    )]
    Add(Box<NewNode>),
    /// Test that a spare boots.
    ///
    /// Powers the spare on, waits for its agent or a probe reply, and powers it off. The command always waits for the result, and exits with
    /// 1 unless the test passes.
    #[command(after_help = "Example:\n  hactl spare drill node-9")]
    Drill {
        /// Spare name.
        name: String,
        /// Reason, recorded in the event log.
        #[arg(long, default_value = "routine test")]
        reason: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Remove a spare from the inventory (same as `node delete`).
    #[command(
        after_help = "Example:\n  hactl spare remove node-9 --reason 'sent back, RMA-4711' --yes node-9"
    )]
    Remove(NodeDelete),
    /// End a node's quarantine (same as `node release`).
    #[command(after_help = "Example:\n  hactl spare release node-9 --reason 'disk replaced' --wait")]
    Release(NodeRelease),
}

impl Session {
    pub(crate) async fn spare(&self, verb: SpareVerb) -> CliResult {
        match verb {
            SpareVerb::List(watch) => {
                let screen = |list: &Vec<SpareLine>, screen: &Screen| render::spares(list, screen);
                self.show_or_watch(watch, "/v1/spares", screen).await
            }
            SpareVerb::Add(node) => {
                self.add_node(NodeAdd { node: *node, instance: None, no_agent: true, no_check: true }).await
            }
            SpareVerb::Drill { name, reason, wait } => self.drill(&name, reason, wait.wait).await,
            SpareVerb::Remove(remove) => self.delete_node(remove).await,
            SpareVerb::Release(release) => self.release(release).await,
        }
    }
}

/// What each verb prints with `-o json`.
#[cfg(test)]
pub(crate) const OUTPUTS: crate::args::schema::Outputs = {
    use crate::args::schema::*;
    &[
        ("spare add", Api("post", "/v1/apply")),
        ("spare drill", Api("post", "/v1/nodes/{name}/drill")),
        ("spare list", Api("get", "/v1/spares")),
        ("spare release", Api("post", "/v1/nodes/{name}/release")),
        ("spare remove", Api("delete", "/v1/nodes/{name}")),
    ]
};
