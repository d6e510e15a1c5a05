//! Shell completion. The script calls `hactl` back on each Tab, which asks the cluster for names.
//!
//! It never prompts and never prints an error into a half-typed line: without an answer it offers no names.

use crate::args::Cli;
use crate::context::ContextFile;
use crate::output::say;
use crate::run::{Done, Failure, Session};
use clap::{Arg, Command, CommandFactory, Parser};
use clap_complete::env::Shells;
use clap_complete::{ArgValueCandidates, CompleteEnv, CompletionCandidate, Shell};
use futures::future::{join_all, select_ok};
use serde_json::Value;
use std::time::Duration;

/// Set by the script when it calls back.
const VARIABLE: &str = "HACTL_COMPLETE";
/// The shell is frozen meanwhile.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

/// If a shell is asking for completions, prints them and exits.
pub(crate) fn answer_shell() {
    CompleteEnv::with_factory(command).var(VARIABLE).complete();
}

/// `hactl completion`.
pub(crate) fn script(shell: Shell) -> Done {
    let (shells, mut script) = (Shells::builtins(), vec![]);
    let unknown = || Failure::Usage(format!("{shell} is not supported; use bash, zsh or fish"));
    let completer = shells.completer(&shell.to_string()).ok_or_else(unknown)?;
    let written = completer.write_registration(VARIABLE, "hactl", "hactl", "hactl", &mut script);
    written.map_err(|error| Failure::local("write the completion script", &error))?;
    if shell == Shell::Zsh {
        // Installed as `_hactl` in $fpath, the script is first run by a Tab, which it has to answer too.
        script.extend(b"if [[ $funcstack[1] == _hactl ]]; then $_comps[hactl]; fi\n");
    }
    say(&String::from_utf8_lossy(&script))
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
    // Bash inserts a candidate unquoted.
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
        let members = Session::open(&cli).ok()?.client.each(ANSWER_TIME_MAX);
        let list = async |list: &&str| {
            let path = format!("/v1/{list}?local=true");
            let asked = members.iter().map(|member| {
                Box::pin(async {
                    let names = names_in(&member.get_once(&path).await.map_err(drop)?);
                    // A member that has not joined yet knows no names.
                    if names.is_empty() { Err(()) } else { Ok(names) }
                })
            });
            select_ok(asked).await.map(|(names, _)| names).unwrap_or_default()
        };
        Some(join_all(lists.iter().map(list)).await.concat())
    })
}

fn names_in(answer: &Value) -> Vec<String> {
    let (rows, prefix) = answer.get("members").map_or((answer, "f"), |members| (members, ""));
    let name = |row: &Value| match row.get("name") {
        Some(name) => name.as_str().map(str::to_owned),
        None => Some(format!("{prefix}{}", row.get("id")?)),
    };
    rows.as_array().into_iter().flatten().filter_map(name).collect()
}

/// The options that choose the cluster, from the line being typed. `None` for a tenant, whose login may prompt.
fn typed_options() -> Option<Cli> {
    // Bash splits `--cluster=lab` into three words.
    let mut words = std::env::args_os().map(|it| it.to_string_lossy().into_owned()).filter(|it| it != "=");
    let mut line = vec!["hactl".to_owned(), "status".to_owned()];
    while let Some(word) = words.next() {
        let (option, value) =
            word.split_once('=').map_or((&*word, None), |(option, value)| (option, Some(value)));
        match option {
            "--os-cloud" => return None,
            "--context" | "--cluster" => {
                let value = value.map(str::to_owned).or_else(|| words.next())?;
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
