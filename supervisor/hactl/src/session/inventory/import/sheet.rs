//! Reads CSV as spreadsheets save it. Picks the header row and separator that yield the most recognized column names.

use super::columns::{ColumnMapping, ColumnOverrides, HeaderStyle, normalize_header};
use super::{ImportRow, ImportTable, ROWS_MAX};

const SEPARATORS: [(u8, &str); 4] = [(b',', "commas"), (b';', "semicolons"), (b'\t', "tabs"), (b'|', "bars")];
/// Maximum number of rows searched for the header.
const TITLE_ROWS_MAX: usize = 50;
/// Excel's column limit.
const COLUMNS_MAX: usize = 16_384;
/// Sentinel row appended to the input. If it is missing after parsing, an unclosed quote has consumed it. Input text never contains NUL.
const END: &str = "\0";

/// A record's first line number and its cells.
type CsvRecord = (u64, Vec<String>);

/// Returns `None` if there is no header row with a name column.
pub(super) fn read(text: &str, columns: &ColumnOverrides) -> Result<Option<ImportTable>, String> {
    let text = format!("{}\n{END}\n", text.replace("\r\n", "\n").replace('\r', "\n"));
    let mut best = (0, 0, b',', "");
    for (separator, word) in SEPARATORS {
        for (at, (_, cells)) in records(&text, separator, TITLE_ROWS_MAX)?.iter().enumerate() {
            let known: Vec<_> = cells
                .iter()
                .map(|cell| columns.mapping(cell, HeaderStyle::FreeForm))
                .filter(|it| *it != ColumnMapping::Unused)
                .collect();
            let has_name =
                known.iter().any(|it| it.key() == Some("name") || *it == ColumnMapping::Unclear("name"));
            let score = known.len() * 2 + usize::from(cells.len() > 1);
            if has_name && score > best.0 {
                best = (score, at, separator, word);
            }
        }
    }
    let (1.., at, separator, word) = best else {
        return Ok(None);
    };
    let mut records = records(&text, separator, ROWS_MAX)?;
    if records.len() == ROWS_MAX {
        return Err(format!("it has {ROWS_MAX} rows or more; split it"));
    }
    if let Some((line, _)) = records.pop().filter(|(_, cells)| *cells != [END]) {
        return Err(format!("line {line}: a quote is never closed; close or remove it"));
    }
    let mut records = records.into_iter().skip(at);
    let (line, header) = records.next().unwrap_or_default();
    let format = format!("CSV with {word}, header on line {line}");
    let mut table = ImportTable { format, headers: headers(&header), ..ImportTable::default() };
    for record in records {
        add(&mut table, &header, record)?;
    }
    if header
        .iter()
        .any(|cell| ["provisionstate", "provisioningstate"].contains(&normalize_header(cell).as_str()))
    {
        table.notes.push(
            "Ironic's BMCs are read only from `openstack baremetal node list --long -f json`".to_owned(),
        );
    }
    Ok(Some(table))
}

/// Names empty headers, so that `--column` can refer to them.
fn headers(cells: &[String]) -> Vec<String> {
    let name = |(number, cell): (usize, &String)| match cell.split_whitespace().collect::<Vec<_>>().join(" ")
    {
        name if name.is_empty() => format!("column {number}"),
        name => name,
    };
    (1..).zip(cells).map(name).collect()
}

fn add(table: &mut ImportTable, header: &[String], (line, cells): CsvRecord) -> Result<(), String> {
    let filled: Vec<&str> = cells.iter().map(|cell| cell.trim()).filter(|cell| !cell.is_empty()).collect();
    let first = filled.first().copied().unwrap_or_default();
    if filled.iter().all(|cell| normalize_header(cell).is_empty()) || cells == header {
        return Ok(());
    }
    let is_comment = first
        .strip_prefix('#')
        .is_some_and(|rest| !rest.starts_with(|c: char| c.is_ascii_uppercase() || c.is_ascii_digit()));
    let is_total =
        ["total", "totals", "subtotal", "grandtotal", "sum"].contains(&normalize_header(first).as_str());
    if is_comment || is_total || header.len() > 1 && filled.len() == 1 && first.contains(' ') {
        table.notes.push(format!("skipped line {line}: a comment, a heading or a total"));
        return Ok(());
    }
    if cells.iter().skip(header.len()).any(|cell| !cell.trim().is_empty()) {
        return Err(format!(
            "line {line} has more cells than the header; quote cells that contain the separator, with no blank before the quote"
        ));
    }
    // Trim cells only if the header is padded too, which shows that spaces are only alignment. Otherwise they may be part of a password.
    let is_padded = header.iter().any(|cell| cell.trim() != cell);
    let cell = |cell: String| match cell.trim() {
        inner if inner.starts_with('"') && !cell.starts_with('"') => {
            Err("has a blank before its opening quote")
        }
        inner if is_padded => Ok(inner.to_owned()),
        _ => Ok(cell),
    };
    let cells =
        cells.into_iter().enumerate().filter(|(_, text)| !text.is_empty()).map(|(at, text)| (at, cell(text)));
    table.rows.push(ImportRow {
        location: format!("line {line}"),
        cells: cells.collect(),
        ..ImportRow::default()
    });
    Ok(())
}

fn records(text: &str, separator: u8, max: usize) -> Result<Vec<CsvRecord>, String> {
    let mut reader = csv::ReaderBuilder::new()
        .delimiter(separator)
        .has_headers(false)
        .flexible(true)
        .from_reader(text.as_bytes());
    let (mut records, mut record) = (vec![], csv::StringRecord::new());
    while records.len() < max && reader.read_record(&mut record).map_err(|error| error.to_string())? {
        // Count back from the record's end, because its start position includes preceding blank lines.
        let line =
            reader.position().line().saturating_sub(1 + record.as_slice().matches('\n').count() as u64);
        let is_open = record.as_slice().ends_with("\0\n");
        if record.len() > COLUMNS_MAX {
            return Err(format!(
                "line {line} has more than {COLUMNS_MAX} cells; check that this is the right file"
            ));
        }
        if record.iter().any(|cell| !cell.is_empty()) {
            records.push((line + u64::from(is_open), record.iter().map(str::to_owned).collect()));
        }
    }
    Ok(records)
}
