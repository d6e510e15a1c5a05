//! `hactl context`: lists and selects clusters. These commands never contact a cluster.

use crate::args::Cli;
use crate::local::context::ContextFile;
use crate::output::{Printer, print_stdout};
use crate::render;
use crate::session::CliResult;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum ContextVerb {
    /// List contexts.
    #[command(after_help = "Example:\n  hactl context list -o wide")]
    List,
    /// Set the current context.
    #[command(after_help = "Example:\n  hactl context use prod")]
    Use {
        /// Context name.
        name: String,
    },
    /// Show a context's addresses and file paths.
    #[command(after_help = "Example:\n  hactl context show\n  hactl context show prod")]
    Show {
        /// Context name (default: the current one).
        name: Option<String>,
    },
}

pub(crate) fn execute(cli: &Cli, verb: &ContextVerb) -> CliResult {
    let printer = Printer::new(cli);
    let file = ContextFile::load(&cli.context)?;
    match verb {
        ContextVerb::List => printer.print(&file.list(), |list| render::contexts(list, &printer.screen())),
        ContextVerb::Use { name } => {
            file.use_context(name)?;
            print_stdout(&format!("{}: {name} is the current context\n", cli.context.display()))
        }
        ContextVerb::Show { name } => {
            let detail = file.show(name.as_deref().or(cli.cluster.as_deref()))?;
            printer.print(&detail, |detail| render::context(detail, &printer.screen()))
        }
    }
}

/// What each verb prints with `-o json`.
#[cfg(test)]
pub(crate) const OUTPUTS: crate::args::schema::Outputs = {
    use crate::args::schema::*;
    &[
        (
            "context list",
            Own(
                "`ContextDetail`, a list: `name`, `current`, `file`, `endpoints`, `ca`, `cert`, `key`, `token_file`",
            ),
        ),
        ("context show", Own("`ContextDetail`")),
        ("context use", Text("one line of text")),
    ]
};
