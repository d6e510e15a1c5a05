//! `hactl context`: lists and selects clusters. These commands never contact a cluster.

use crate::args::{Cli, ContextVerb};
use crate::local::context::ContextFile;
use crate::output::{Printer, print_stdout};
use crate::render;
use crate::session::CliResult;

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
