//! The common row and column form of all import formats, with row filters and a report of the column mapping.

use super::columns::{ColumnMapping, HeaderStyle, normalize_header};
use super::{ROWS_MAX, ansible, cells};
use crate::render;
use crate::session::inventory::{LISTED_MAX, listed};
use policies::first_of;
use policies::util::text::printable;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum length of a field path. Deeper fields are skipped.
const PATH_BYTES_MAX: usize = 253;
/// Memory limit for all cells. Shared values are copied for each server.
const CELL_BYTES_MAX: usize = 256 << 20;

/// The cell's text, or the reason why it is unusable.
pub(super) type Cell = Result<String, &'static str>;
/// Cells by dotted path.
pub(super) type Fields = BTreeMap<String, Cell>;

#[derive(Default)]
pub(super) struct ImportTable {
    pub(super) format: String,
    pub(super) naming: HeaderStyle,
    pub(super) headers: Vec<String>,
    pub(super) rows: Vec<ImportRow>,
    /// Notes about skipped input.
    pub(super) notes: Vec<String>,
    /// A warning that applies to every server in this format.
    pub(super) warning: Option<&'static str>,
}

#[derive(Default)]
pub(super) struct ImportRow {
    /// The row's place in the file, such as `line 7` or `host db-1`.
    pub(super) location: String,
    /// Cells by column index.
    pub(super) cells: BTreeMap<usize, Cell>,
    pub(super) groups: BTreeSet<String>,
    /// The address that Ansible would connect to. It is the default probe of a new node.
    pub(super) ssh: Option<String>,
    /// The node name to use if no cell has one.
    pub(super) name: Option<String>,
    /// The BMC's protocol, if the format specifies it.
    pub(super) driver: Option<&'static str>,
    pub(super) warnings: Vec<String>,
    pub(super) skip_reason: Option<String>,
}

/// Mappings become dotted paths, and the items of a list are joined by commas.
pub(super) fn fields(record: &Value) -> Fields {
    fn add(fields: &mut Fields, path: &str, value: &Value) {
        match value {
            _ if path.len() > PATH_BYTES_MAX => {}
            Value::Null => {}
            Value::Object(table) => table.iter().for_each(|(key, value)| {
                add(fields, &if path.is_empty() { key.clone() } else { format!("{path}.{key}") }, value);
            }),
            Value::Array(list) => list.iter().for_each(|item| add(fields, path, item)),
            Value::Bool(_) | Value::Number(_) | Value::String(_) => {
                match (fields.get_mut(path), ansible::scalar(value)) {
                    (Some(Ok(text)), Ok(more)) => text.extend([",", &more]),
                    (Some(Err(_)), _) => {}
                    (_, cell) => drop(fields.insert(path.to_owned(), cell)),
                }
            }
        }
    }
    let mut fields = Fields::new();
    add(&mut fields, "", record);
    fields
}

impl ImportTable {
    /// Builds a table from a format with fixed field names. `key` maps a field to its key.
    pub(super) fn of_records(
        format: &str,
        key: fn(&str) -> Option<&str>,
        records: impl Iterator<Item = (ImportRow, Fields)>,
    ) -> Result<ImportTable, String> {
        let mut table = ImportTable {
            format: format.to_owned(),
            naming: HeaderStyle::Fixed(key),
            ..ImportTable::default()
        };
        let (mut columns, mut bytes) = (BTreeMap::new(), 0);
        for (mut row, fields) in records {
            bytes += ansible::size(fields.iter())
                + row.warnings.iter().chain(&row.skip_reason).map(String::len).sum::<usize>();
            if table.rows.len() == ROWS_MAX || bytes > CELL_BYTES_MAX {
                return Err("it has too many servers and fields; split it".to_owned());
            }
            for (path, cell) in fields {
                let column = columns.entry(path).or_insert_with_key(|path| {
                    table.headers.push(path.clone());
                    table.headers.len() - 1
                });
                row.cells.insert(*column, cell);
            }
            table.rows.push(row);
        }
        Ok(table)
    }

    pub(super) fn limit(&mut self, mappings: &[ColumnMapping], limit: &[String]) -> Result<(), String> {
        let column = mappings.iter().position(|mapping| mapping.key() == Some("name"));
        let matches = |row: &ImportRow, name: &String| {
            let cell = column.and_then(|column| row.cells.get(&column)?.as_ref().ok()).or(row.name.as_ref());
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

    /// Keeps the rows that meet a `--where`: `COLUMN=A,B` or `COLUMN!=A,B`.
    pub(super) fn filter_rows(&mut self, condition: &str) -> Result<(), String> {
        let (header, wanted) = condition.split_once('=').ok_or_else(|| {
            format!("--where {condition:?}: write COLUMN=VALUE or COLUMN!=VALUE, like Status=active")
        })?;
        let (header, is_equal) = header.strip_suffix('!').map_or((header, true), |header| (header, false));
        let named = normalize_header(header);
        let columns = BTreeSet::from_iter(
            (0..).zip(&self.headers).filter(|(_, it)| normalize_header(it) == named).map(|(at, _)| at),
        );
        if columns.is_empty() {
            return Err(format!(
                "--where: there is no column {header:?}; choose from: {}",
                self.headers.join(", ")
            ));
        }
        let items = |text: &str| BTreeSet::from_iter(text.split(',').map(|item| item.trim().to_lowercase()));
        let (wanted, mut picked) = (items(wanted.trim_start_matches('=')), vec![]);
        for row in std::mem::take(&mut self.rows) {
            let cell = row
                .cells
                .iter()
                .find(|(column, _)| columns.contains(column))
                .map_or(Ok(""), |(_, cell)| cell.as_deref());
            let cell = cell.map_err(|reason| {
                format!("--where: {}, column {header:?}: it {reason}; pick by another column", row.location)
            })?;
            let is_wanted = !items(cell).is_disjoint(&wanted) || wanted.contains("") && cells::is_blank(cell);
            picked.extend((is_wanted == is_equal).then_some(row));
        }
        self.rows = picked;
        match self.rows.is_empty() {
            true => Err(format!("--where {condition:?} leaves no row; give a value as the file has it")),
            false => Ok(()),
        }
    }

    /// Reports how the columns were mapped. Shows no values, because an unused column may contain passwords.
    pub(super) fn mapping_report(&self, mappings: &[ColumnMapping]) -> String {
        let mut counts = BTreeMap::<usize, (usize, Option<&str>)>::new();
        for (column, cell) in self.rows.iter().flat_map(|row| &row.cells) {
            let (filled, unread) = counts.entry(*column).or_default();
            *filled += usize::from(cell.as_ref().is_ok_and(|cell| !cells::is_blank(cell)));
            *unread = unread.or(cell.as_ref().err().copied());
        }
        let (mut lines, mut unused) = (vec![], vec![]);
        for (column, (header, mapping)) in self.headers.iter().zip(mappings).enumerate() {
            let (filled, unread) = counts.get(&column).copied().unwrap_or_default();
            let mapping = match mapping {
                ColumnMapping::Key(key) => {
                    unread.map_or_else(|| key.clone(), |reason| format!("{key} (skipped where it {reason})"))
                }
                ColumnMapping::Unclear(key) => {
                    format!("unclear, not used; perhaps --column '{header}={key}'")
                }
                // Other tools' records have dozens of unused fields, so list them on one line.
                ColumnMapping::Unused if matches!(self.naming, HeaderStyle::Fixed(_)) => {
                    unused.push(header);
                    continue;
                }
                ColumnMapping::Unused => "not used".to_owned(),
            };
            lines.push(vec![header.clone(), format!("{filled} of {}", self.rows.len()), mapping]);
        }
        let unused = listed(unused).map(|headers| format!("not used: {headers}\n"));
        let notes = first_of(self.notes.clone(), LISTED_MAX)
            .into_iter()
            .map(|note| format!("note: {}\n", printable(&note)));
        let warning = self.warning.map(|warning| format!("warning: {warning}\n"));
        [render::import_columns(lines)].into_iter().chain(unused).chain(notes).chain(warning).collect()
    }

    /// Removes the rows that cannot be imported, and returns a warning for each.
    pub(super) fn remove_skipped(&mut self) -> String {
        let left_out = self.rows.extract_if(.., |row| row.skip_reason.is_some());
        left_out
            .map(|row| {
                format!(
                    "warning: {} is not imported: {}\n",
                    printable(&row.location),
                    printable(&row.skip_reason.unwrap_or_default())
                )
            })
            .collect()
    }
}
