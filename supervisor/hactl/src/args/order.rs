//! Arguments of `hactl order`.

use super::Watch;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum OrderVerb {
    /// List evacuations, moves, drains, fences and releases that have not begun.
    #[command(after_help = "Example:\n  hactl order list")]
    List(Watch),
    /// Cancel an order that has not begun.
    ///
    /// An owner cannot cancel an operator's order.
    #[command(
        after_help = "Example:\n  hactl order cancel evacuate web --reason 'wrong instance'\n  hactl order cancel fence node-3 --reason 'false alarm'"
    )]
    Cancel {
        /// What was ordered.
        #[arg(value_parser = ["evacuate", "move", "drain", "fence", "release"])]
        kind: String,
        /// The instance to be evacuated or moved, or the node.
        name: String,
        /// Reason, recorded in the event log.
        #[arg(long)]
        reason: String,
    },
}
