//! Shell completion. On each Tab the script calls `hactl`, which queries the cluster for names.
//!
//! Completion never prompts or prints an error into a half-typed line. If the query fails, it offers no names.

use crate::args::Cli;
use crate::local::context::ContextFile;
use crate::output::print_stdout;
use crate::session::{CliError, CliResult, Session};
use clap::{Arg, Command, CommandFactory, Parser};
use clap_complete::env::Shells;
use clap_complete::{ArgValueCandidates, CompleteEnv, CompletionCandidate, Shell};
use futures::future::{join_all, select_ok};
use serde_json::Value;
use std::time::Duration;

/// The environment variable that the completion script sets when it calls `hactl`.
const VARIABLE: &str = "HACTL_COMPLETE";
/// Timeout for the query of names. It is short because the shell blocks while it waits.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(2);

/// If a shell is asking for completions, prints them and exits.
pub(crate) fn complete_if_requested() {
    CompleteEnv::with_factory(command).var(VARIABLE).complete();
}

pub(crate) fn script(shell: Shell) -> CliResult {
    let (shells, mut script) = (Shells::builtins(), vec![]);
    let unknown = || CliError::Usage(format!("{shell} is not supported; use bash, zsh or fish"));
    let completer = shells.completer(&shell.to_string()).ok_or_else(unknown)?;
    let written = completer.write_registration(VARIABLE, "hactl", "hactl", "hactl", &mut script);
    written.map_err(|error| CliError::local("write the completion script", &error))?;
    if shell == Shell::Zsh {
        // When installed as `_hactl` in $fpath, the script is only loaded by the first Tab, so it must also perform that first completion.
        script.extend(b"if [[ $funcstack[1] == _hactl ]]; then $_comps[hactl]; fi\n");
    }
    print_stdout(&String::from_utf8_lossy(&script))
}

pub(crate) fn command() -> Command {
    let command = Cli::command().mut_arg("cluster", |arg| offer(arg, &["contexts"]));
    command.mut_subcommands(|verb| {
        let group = verb.get_name().to_owned();
        with_names(verb, &group)
    })
}

fn with_names(verb: Command, group: &str) -> Command {
    let name = verb.get_name().to_owned();
    verb.mut_subcommands(|verb| with_names(verb, group)).mut_args(|arg| {
        let lists: &[&str] = match (group, name.as_str(), arg.get_id().as_str()) {
            ("instance", "add", "node") | ("instance", "move", "to") => &["spares"],
            (_, "add", _) => return arg,
            (_, _, "node") | ("node", _, "name") | ("spare", "release", "name") => &["nodes"],
            (_, _, "instance") | ("instance", _, "name") => &["instances"],
            (_, _, "provider") | ("provider", _, "name") => &["providers"],
            ("spare", _, "name") => &["spares"],
            ("policy", _, "name") => &["policies"],
            ("context", _, "name") => &["contexts"],
            ("failover", _, "id") => &["failovers"],
            ("member", _, "id") => &["members"],
            ("explain", _, "name") => &["nodes", "instances", "failovers"],
            _ => return arg,
        };
        offer(arg, lists)
    })
}

fn offer(arg: Arg, lists: &'static [&'static str]) -> Arg {
    // Offer only names that need no quoting, because Bash inserts a candidate unquoted.
    let is_plain = |name: &String| name.chars().all(|it| it.is_alphanumeric() || "-_.".contains(it));
    arg.add(ArgValueCandidates::new(move || {
        names(lists).into_iter().flatten().filter(is_plain).map(CompletionCandidate::new).collect::<Vec<_>>()
    }))
}

fn names(lists: &[&str]) -> Option<Vec<String>> {
    let cli = typed_options()?;
    if lists == ["contexts"] {
        return Some(
            ContextFile::load(&cli.context).ok()?.list().into_iter().filter_map(|it| it.name).collect(),
        );
    }
    tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?.block_on(async {
        let members = Session::open(&cli).ok()?.client.each(RESPONSE_TIME_MAX);
        let list = async |list: &&str| {
            let path = format!("/v1/{list}?local=true");
            let requests = members.iter().map(|member| {
                Box::pin(async {
                    let names = names_in(&member.get_once(&path).await.map_err(drop)?);
                    // A member that has not joined yet knows no names.
                    if names.is_empty() { Err(()) } else { Ok(names) }
                })
            });
            select_ok(requests).await.map(|(names, _)| names).unwrap_or_default()
        };
        Some(join_all(lists.iter().map(list)).await.concat())
    })
}

fn names_in(response: &Value) -> Vec<String> {
    let (rows, prefix) = response.get("members").map_or((response, "f"), |members| (members, ""));
    let name = |row: &Value| match row.get("name") {
        Some(name) => name.as_str().map(str::to_owned),
        None => Some(format!("{prefix}{}", row.get("id")?)),
    };
    rows.as_array().into_iter().flatten().filter_map(name).collect()
}

/// Parses the options that select the cluster from the line being completed. `None` for a tenant, whose login may prompt.
fn typed_options() -> Option<Cli> {
    // Drop the `=`, because Bash splits `--cluster=lab` into three words.
    let mut args = std::env::args_os().map(|it| it.to_string_lossy().into_owned()).filter(|it| it != "=");
    let mut line = vec!["hactl".to_owned(), "status".to_owned()];
    while let Some(word) = args.next() {
        let (option, value) =
            word.split_once('=').map_or((&*word, None), |(option, value)| (option, Some(value)));
        match option {
            "--os-cloud" => return None,
            "--context" | "--cluster" => {
                let value = value.map(str::to_owned).or_else(|| args.next())?;
                let value = value.trim_matches(['"', '\'']);
                line.push(match value.strip_prefix("~/") {
                    Some(path) => format!("{option}={}", std::env::home_dir()?.join(path).display()),
                    None => format!("{option}={value}"),
                });
            }
            _ => {}
        }
    }
    Cli::try_parse_from(line).ok()
}
