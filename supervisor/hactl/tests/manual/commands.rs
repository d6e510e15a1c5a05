//! Gives each command on a page to its program's own parser.
//!
//! Capitals (`NODE`, `node-N`) and shell variables are placeholders. A command in a sentence or in a program's output, or one with `...`,
//! may lack required arguments.

use super::page::Page;
use super::shell;
use clap::CommandFactory;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use ha_agent::cli::Invocation;

const PROGRAMS: [&str; 5] = ["hactl", "ha-supervisord", "ha-agent", "ha-storage", "make"];
/// What is tried in place of a placeholder that the parser rejects.
const SAMPLES: [&str; 5] = ["1", "1h", "192.0.2.1", "192.0.2.1:7301", "/srv/data"];

#[derive(Clone, Copy, PartialEq)]
enum Form {
    /// To be typed as it stands.
    Complete,
    /// A mention, which may lack required arguments.
    Partial,
}

pub(super) fn faults(page: &Page, makefile: &str) -> Vec<String> {
    let mut lines = Vec::from_iter(page.spans.iter().map(|(at, text)| (*at, text.clone(), Form::Partial)));
    for block in &page.blocks {
        let mut rest = (block.line + 1..).zip(block.text.lines());
        while let Some((at, line)) = rest.next() {
            let mut line = line.to_owned();
            while let Some(start) = line.strip_suffix('\\') {
                line = format!("{start}{}", rest.next().unwrap_or_default().1);
            }
            lines.push(match (block.language.as_str(), shell::after_prompt(&line)) {
                ("console", Some(command)) => (at, command.to_owned(), Form::Complete),
                ("sh", _) => (at, line, Form::Complete),
                _ => (at, line, Form::Partial),
            });
        }
    }
    let fault = |(at, line, form): &(usize, String, Form)| {
        check_line(line, *form, makefile).err().map(|why| page.fault(*at, format!("`{line}`: {why}")))
    };
    lines.iter().filter_map(fault).collect()
}

fn check_line(line: &str, form: Form, makefile: &str) -> Result<(), String> {
    let Some(commands) = shell::commands(line) else {
        let is_ours = |word: &str| PROGRAMS.contains(&word);
        let considered = if form == Form::Complete { usize::MAX } else { 1 };
        return match line.split_whitespace().take(considered).any(is_ours) {
            true => Err("a quote is not closed".to_owned()),
            false => Ok(()),
        };
    };
    for mut words in commands {
        let form = if words.iter().any(|word| word == "...") { Form::Partial } else { form };
        words.retain(|word| word != "...");
        // The path of a program counts only with arguments: `/etc/ha-agent` is a directory.
        let program = words.first().and_then(|first| first.rsplit('/').next());
        match program.filter(|program| words.len() > 1 || *program == words[0]) {
            Some("hactl") => {
                check_policy_keys(&words)?;
                check_with_clap(&crate::args::Cli::command(), &words, form)?;
            }
            Some("ha-supervisord") => check_with_clap(&supervisor::cli::command(), &words, form)?,
            Some("ha-storage") => check_with_clap(&provisioning::storage::Cli::command(), &words, form)?,
            Some("ha-agent") => check_agent(&words[1..], form)?,
            Some("make") => check_make(&words[1..], makefile)?,
            _ => {}
        }
    }
    Ok(())
}

fn is_placeholder(word: &str) -> bool {
    let is_capitals = |part: &str| part.contains(char::is_uppercase) && !part.contains(char::is_lowercase);
    word.contains('$') || word.split(|c: char| !c.is_alphabetic()).any(is_capitals)
}

fn check_with_clap(parser: &clap::Command, words: &[String], form: Form) -> Result<(), String> {
    let Err(error) = parser.clone().try_get_matches_from(words) else { return Ok(()) };
    let context = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => vec![text.as_str()],
        Some(ContextValue::Strings(texts)) => texts.iter().map(String::as_str).collect(),
        _ => vec![],
    };
    let value = context(ContextKind::InvalidValue).concat();
    let is_accepted = match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => true,
        ErrorKind::MissingRequiredArgument
        | ErrorKind::MissingSubcommand
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => form == Form::Partial,
        // An option without its value.
        ErrorKind::InvalidValue if value.is_empty() => form == Form::Partial,
        ErrorKind::InvalidSubcommand => is_placeholder(&context(ContextKind::InvalidSubcommand).concat()),
        ErrorKind::InvalidValue | ErrorKind::ValueValidation if is_placeholder(&value) => {
            let holds_value = |word: &String| *word == value || word.ends_with(&format!("={value}"));
            // The same placeholder may also stand for a free text, which takes any sample.
            let with = |sample: &str| {
                let replaced = |word: &String| match holds_value(word) {
                    true => word.replace(&value, sample),
                    false => word.clone(),
                };
                Vec::from_iter(words.iter().map(replaced))
            };
            let samples = context(ContextKind::ValidValue).into_iter().chain(SAMPLES);
            samples.map(with).any(|again| again != words && check_with_clap(parser, &again, form).is_ok())
        }
        _ => false,
    };
    let message = error.to_string();
    let first_paragraph = message.split("\n\n").next().unwrap_or_default().split_whitespace();
    if is_accepted { Ok(()) } else { Err(Vec::from_iter(first_paragraph).join(" ")) }
}

/// The parser takes any `KEY=VALUE`; only the cluster would refuse an unknown key.
fn check_policy_keys(words: &[String]) -> Result<(), String> {
    let is_change = words.windows(2).any(|it| it[0] == "policy" && (it[1] == "set" || it[1] == "plan"));
    let keys = words.iter().filter_map(|word| Some(word.split_once('=')?.0));
    let mut keys = keys.filter(|key| is_change && !key.starts_with('-') && !is_placeholder(key));
    let unknown = keys.find(|key| policies::KEYS.iter().all(|known| known.name != *key));
    unknown.map_or(Ok(()), |key| Err(format!("a policy has no key {key}")))
}

fn check_agent(words: &[String], form: Form) -> Result<(), String> {
    let filled = words.iter().enumerate().map(|(at, word)| match words[..at].last().map(String::as_str) {
        _ if !is_placeholder(word) => word.as_str(),
        Some("--members") => "192.0.2.1:7301",
        Some("--allow-unit" | "--unit") => "sample.service",
        Some("--allow-path" | "--path") => "/srv/data",
        Some("--timeout") => "1s",
        Some("--uuid") => "none",
        _ => "sample",
    });
    let filled = Vec::from_iter(filled);
    let parse = |ending: &&str| {
        let words = filled.iter().copied().chain(ending.split_whitespace()).map(str::to_owned);
        match Invocation::parse(&Vec::from_iter(words)) {
            // A page cannot show a real join code. It is checked after all other arguments.
            Err(why) if !why.starts_with("the code is incomplete") => Err(why),
            _ => Ok(()),
        }
    };
    let endings = [
        "inventory",
        "enable",
        "--config file",
        "--unit sample.service",
        "--panic --config file",
        "--members 192.0.2.1:7301 --code code",
        "node --members 192.0.2.1:7301 --code code",
    ];
    match form == Form::Partial && endings.iter().any(|ending| parse(ending).is_ok()) {
        true => Ok(()),
        false => parse(&""),
    }
}

fn check_make(words: &[String], makefile: &str) -> Result<(), String> {
    let rules = makefile.lines().filter(|line| !line.starts_with(['\t', '#']));
    let targets = Vec::from_iter(rules.filter_map(|line| Some(line.split_once(':')?.0)));
    let exists = |word: &str| {
        let matches =
            |target: &&str| target.strip_suffix('%').map_or(*target == word, |it| word.starts_with(it));
        targets.iter().any(matches)
    };
    let mut named = words.iter().filter(|word| !word.contains('=') && !word.starts_with('-'));
    let unknown = named.find(|word| !is_placeholder(word) && !exists(word));
    unknown.map_or(Ok(()), |target| Err(format!("the Makefile has no target {target}")))
}
