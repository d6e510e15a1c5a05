//! `hactl import`: a spreadsheet or an Ansible inventory becomes nodes and instances.
//!
//! Both are read into a [`Table`]. `columns` says which key each column holds, `cells` reads the values, and `servers` lays them
//! over the nodes that exist. Whatever could mean two things is named and never guessed.

mod ansible;
mod cells;
mod columns;
mod servers;
mod sheet;
#[cfg(test)]
mod tests;

use super::formats::{Syntax, Text};
use super::{edit, edits, printable, read_secret, tell, usage};
use crate::args::Import;
use crate::confirm::ask;
use crate::render::{self, Screen};
use crate::run::{Done, Failure, Session};
use columns::{Columns, Meaning};
use policies::{Documents, first_of};
use serde_json::Value;
use servers::Server;
use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal;
use std::path::Path;
use supervisor::client::ClientError;

/// Names or mistakes that a message lists before it counts the rest.
const LISTED_MAX: usize = 20;
/// Five times the nodes that a cluster takes, for `--limit` may pick from them.
const ROWS_MAX: usize = 50_000;

#[derive(Default)]
struct Table {
    format: String,
    headers: Vec<String>,
    rows: Vec<Row>,
    /// What was skipped.
    notes: Vec<String>,
}

#[derive(Default)]
struct Row {
    /// `line 7` or `host db-1`.
    place: String,
    /// By column: the text, or why it has none that can be used.
    cells: BTreeMap<usize, Result<String, &'static str>>,
    groups: BTreeSet<String>,
    /// Where Ansible would connect: the probe of a new node that is given no other.
    ssh: Option<String>,
}

impl Session {
    pub(crate) async fn import(&self, import: Import) -> Done {
        let Import { file, column, default, limit, yes, writing } = import;
        let asks = !yes && std::io::stdin().is_terminal();
        let text = Text::read(&file).map_err(usage)?;
        let columns = Columns::parse(&column).map_err(usage)?;
        let dir = file.parent().filter(|_| file != Path::new("-"));
        let Some(mut table) = read(&text, dir, &columns).map_err(usage)? else {
            if !(column.is_empty() && default.is_empty() && limit.is_empty()) {
                return Err(usage(
                    "this file holds documents, which are applied as they are; leave out --column, --default and --limit",
                ));
            }
            let documents = text.documents().map_err(usage)?;
            if asks && !writing.dry_run {
                self.confirm_import(&documents).await?;
            }
            return self.replace(documents, writing).await;
        };
        let mut meanings = columns.meanings(&table.headers).map_err(usage)?;
        table.limit(&meanings, &limit).map_err(usage)?;
        if asks {
            ask_unclear(&table, &mut meanings)?;
        }
        tell(&format!(
            "{}: {}, {}\n{}",
            text.file,
            table.format,
            text.encoding.name(),
            table.understood(&meanings)
        ))?;
        let defaults = edits(&default)?;
        let known = self.exported("node,instance", true).await?;
        let failed = |mistakes: Vec<String>| {
            usage(format!(
                "{}: nothing was imported\n  {}",
                text.file,
                first_of(mistakes, LISTED_MAX).join("\n  ")
            ))
        };
        let mut servers = servers::read(&table, &meanings, &known, text.is_unicode()).map_err(failed)?;
        servers::fill(&mut servers, &defaults).map_err(usage)?;
        if asks {
            ask_missing(&mut servers)?;
        }
        let amending = servers::documents(servers, &known).map_err(failed)?;
        tell(&servers::warnings(&amending))?;
        if asks && !writing.dry_run {
            self.confirm_import(&amending.documents).await?;
        }
        self.amend(amending, writing).await
    }

    async fn confirm_import(&self, documents: &Documents) -> Result<(), Failure> {
        // Forced, because the real request asks about lost coverage.
        let tried = self.dry_run(documents.clone(), true).await?;
        tell(&render::diff(
            &tried.objects,
            " (dry run)",
            &Screen { colour: false, ..self.printer.screen() },
        ))?;
        match tried.refused {
            Some(problem) => Err(ClientError::Refused(problem).into()),
            None if agrees("Import this?")? => Ok(()),
            None => Err(Failure::Ended("nothing was imported".to_owned())),
        }
    }
}

/// `None` if the file holds our own documents. `dir` is where Ansible's `group_vars` and `host_vars` are.
fn read(text: &Text, dir: Option<&Path>, columns: &Columns) -> Result<Option<Table>, String> {
    let has_extension = |all: &[&str]| all.iter().any(|it| text.file.to_lowercase().ends_with(it));
    let sheet = || sheet::read(&text.text, columns).map(Some).map_err(|why| format!("{}: {why}", text.file));
    if has_extension(&[".csv", ".tsv"]) {
        return sheet();
    }
    let trees: Result<Vec<Value>, String> = match text.syntax() {
        Syntax::Json => Ok(vec![text.json()?]),
        Syntax::Yaml => text.yaml(),
        Syntax::Toml if has_extension(&[".toml"]) || text.lines().any(|line| line.starts_with("[[")) => {
            return Ok(None);
        }
        Syntax::Toml => Ok(vec![]),
    };
    let tops = || trees.iter().flatten().filter_map(Value::as_object).flat_map(|top| top.values());
    if tops().any(Value::is_array) {
        return Ok(None);
    }
    let is_yaml = has_extension(&[".yml", ".yaml"])
        || text.lines().next().is_some_and(|line| line == "---" || line == "all:");
    let is_ini = has_extension(&[".ini"]) || text.lines().any(|line| ansible::section(line).is_some());
    let inventory = if is_yaml || tops().any(Value::is_object) {
        ansible::Inventory::of_yaml(&trees?)
    } else if is_ini {
        ansible::Inventory::of_ini(&text.text)
    } else {
        match sheet() {
            Err(_) if text.lines().any(ansible::is_host_with_variables) => {
                ansible::Inventory::of_ini(&text.text)
            }
            table => return table,
        }
    };
    inventory
        .and_then(|inventory| inventory.table(dir))
        .map(Some)
        .map_err(|why| format!("{}: {why}", text.file))
}

impl Table {
    fn limit(&mut self, meanings: &[Meaning], limit: &[String]) -> Result<(), String> {
        let column = meanings.iter().position(|meaning| meaning.key() == Some("name"));
        let matches = |row: &Row, name: &String| {
            let cell = column.and_then(|column| row.cells.get(&column)?.as_ref().ok());
            row.groups.contains(name) || cell.is_some_and(|cell| cell.trim().eq_ignore_ascii_case(name))
        };
        if let Some(name) = limit.iter().find(|name| !self.rows.iter().any(|row| matches(row, name))) {
            return Err(format!(
                "--limit {name} matches no host; give a host or group name as the file has it"
            ));
        }
        self.rows.retain(|row| limit.is_empty() || limit.iter().any(|name| matches(row, name)));
        Ok(())
    }

    /// Shows no values: an unused column may hold passwords.
    fn understood(&self, meanings: &[Meaning]) -> String {
        let line = |(column, (header, meaning)): (usize, (&String, &Meaning))| {
            let cells = || self.rows.iter().filter_map(|row| row.cells.get(&column));
            let filled = cells().flatten().filter(|cell| !cells::is_blank(cell)).count();
            let unread = cells().find_map(|cell| cell.as_ref().err());
            let meaning = match meaning {
                Meaning::Key(key) => {
                    unread.map_or_else(|| key.clone(), |why| format!("{key} (skipped where it {why})"))
                }
                Meaning::Unclear(key) => format!("unclear, not used; perhaps --column '{header}={key}'"),
                Meaning::Unused => "not used".to_owned(),
            };
            vec![header.clone(), format!("{filled} of {}", self.rows.len()), meaning]
        };
        let notes =
            first_of(self.notes.clone(), LISTED_MAX).into_iter().map(|note| format!("note: {note}\n"));
        render::import_columns(self.headers.iter().zip(meanings).enumerate().map(line).collect())
            + &notes.collect::<String>()
    }
}

fn agrees(question: &str) -> Result<bool, Failure> {
    Ok(["y", "yes"].contains(&ask(&format!("{} [y/N] ", printable(question)))?.to_lowercase().as_str()))
}

fn ask_unclear(table: &Table, meanings: &mut [Meaning]) -> Result<(), Failure> {
    for (header, meaning) in table.headers.iter().zip(meanings) {
        if let Meaning::Unclear(key) = *meaning {
            let holds = agrees(&format!("Does column {header:?} hold {key}?"))?;
            *meaning = if holds { Meaning::Key(key.to_owned()) } else { Meaning::Unused };
        }
    }
    Ok(())
}

/// An empty answer for one node ends the questions; what is still missing is reported later.
fn ask_missing(servers: &mut [Server]) -> Result<(), Failure> {
    for (key, may_be_shared) in servers::REQUIRED {
        let ask = if edit::is_secret(key) { read_secret } else { ask };
        let lacking: Vec<_> = servers.iter_mut().filter(|server| server.lacks(key)).collect();
        let shared = match lacking.len() {
            count @ 2.. if may_be_shared => {
                ask(&format!("{key} of {count} nodes (Enter to give one for each): "))?
            }
            _ => String::new(),
        };
        for server in lacking {
            let answer = if shared.is_empty() {
                ask(&format!("{key} of {}: ", server.node.name))?
            } else {
                shared.clone()
            };
            if answer.is_empty() {
                return Ok(());
            }
            server.values.insert(key.to_owned(), answer);
        }
    }
    Ok(())
}
