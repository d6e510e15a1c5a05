//! `ha-agent allow`: adds units and paths to `[hold]` in the configuration file.
//!
//! It only inserts text, so the file keeps its comments and layout. It starts nothing: the holder notices the change by itself.

use super::{staging, warnings};
use crate::config::{Allowance, ConfigError, FILE_MAX, HoldConfig, parse_hold, read_bounded, toml_list};
use atomic_file::StagedFile;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use toml::de::DeTable;
use vocabulary::{MountPath, UnitName};
use zeroize::Zeroizing;

#[derive(Debug, thiserror::Error)]
pub enum AllowError {
    #[error("{} does not exist; run `ha-agent join` first, or name the file with --config", .0.display())]
    NotJoined(PathBuf),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("cannot add to [hold] in {}; write that section below a line `[hold]`, or edit it yourself", .0.display())]
    Layout(PathBuf),
    #[error("{} would be larger than {FILE_MAX} bytes; remove what it no longer needs", .0.display())]
    TooLarge(PathBuf),
    #[error("cannot change {}: {reason}; run this as root, and check the disk", file.display())]
    Io { file: PathBuf, reason: io::Error },
}

/// Adds what the file lacks, and returns the text for the operator.
///
/// # Errors
/// The file cannot be read, is invalid, or cannot be replaced. It is then unchanged.
pub fn allow(asked: &Allowance, file: &Path) -> Result<String, AllowError> {
    let mut text = add_missing(asked, file)?;

    for warning in warnings::about_system_entries(&asked.units, &asked.paths, file) {
        text.push_str(&warning);
        text.push('\n');
    }
    Ok(text)
}

fn add_missing(asked: &Allowance, file: &Path) -> Result<String, AllowError> {
    let failed = |reason| AllowError::Io { file: file.to_owned(), reason };
    let target = fs::canonicalize(file).map_err(|error| match error.kind() {
        ErrorKind::NotFound => AllowError::NotJoined(file.to_owned()),
        _ => failed(error),
    })?;

    // Two commands at once must not lose each other's entries. The file itself cannot carry the lock, because it is replaced.
    let directory = File::open(target.with_file_name(".")).map_err(failed)?;
    directory.lock().map_err(failed)?;

    let old = read_bounded(file, "configuration")?;
    let present = parse_hold(file, &old)?;
    let missing = asked.missing_from(&present.clone().unwrap_or_default());
    if missing.is_empty() {
        return Ok(format!("{} already allows {}.\n", file.display(), asked.names()));
    }

    let new = edit(&missing, file, &old, present)?;
    staging::replacement(&target, &new).and_then(StagedFile::put_in_place).map_err(failed)?;
    directory.sync_all().map_err(failed)?;

    let guard =
        if missing.units.is_empty() { "" } else { " Only the cluster can then start an allowed unit." };
    Ok(format!("Allowed {}. The holder applies this within seconds.{guard}\n", missing.names()))
}

/// Returns the file's new text, which has been read back.
fn edit(
    missing: &Allowance,
    file: &Path,
    old: &str,
    present: Option<HoldConfig>,
) -> Result<Zeroizing<String>, AllowError> {
    let has_section = present.is_some();
    let mut expected = present.unwrap_or_default();
    expected.units.extend(missing.units.iter().cloned());
    expected.paths.extend(missing.paths.iter().cloned());

    let mut text = Zeroizing::new(old.to_owned());
    if !text.ends_with('\n') {
        text.push('\n');
    }
    if has_section {
        extend_list(&mut text, "paths", &Vec::from_iter(missing.paths.iter().map(MountPath::as_str)));
        extend_list(&mut text, "units", &Vec::from_iter(missing.units.iter().map(UnitName::as_str)));
    } else {
        text.push('\n');
        text.push_str(&expected.to_toml());
    }

    if text.len() as u64 > FILE_MAX {
        return Err(AllowError::TooLarge(file.to_owned()));
    }
    match parse_hold(file, &text) {
        Ok(Some(found)) if found == expected => Ok(text),
        Err(conflict @ ConfigError::Invalid { .. }) => Err(conflict.into()),
        Ok(_) | Err(_) => Err(AllowError::Layout(file.to_owned())),
    }
}

/// Appends `items` to the list `key` of `[hold]`. Changes nothing if there is no place for them.
fn extend_list(text: &mut String, key: &str, items: &[&str]) {
    if items.is_empty() {
        return;
    }
    if let Some((position, addition)) = find_insertion(text, key, items) {
        text.insert_str(position, &addition);
    }
}

fn find_insertion(text: &str, key: &str, items: &[&str]) -> Option<(usize, String)> {
    let document = DeTable::parse(text).ok()?;
    let (name, section) = document.get_ref().get_key_value("hold")?;

    let Some(list) = section.get_ref().as_table()?.get(key) else {
        let header = name.span().end;
        let next_line = header + text.get(header..)?.find('\n')? + 1;
        return Some((next_line, toml_list(key, items) + "\n"));
    };

    let quoted = Vec::from_iter(items.iter().map(|it| toml::Value::from(*it).to_string())).join(", ");
    Some(match list.get_ref().as_array()?.last() {
        Some(last) => (last.span().end, format!(", {quoted}")),
        None => (list.span().start + "[".len(), quoted),
    })
}
