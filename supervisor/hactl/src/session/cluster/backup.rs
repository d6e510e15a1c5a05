//! `hactl backup`: downloads the encrypted state and writes it to disk atomically.

use crate::output::print_stdout;
use crate::session::inventory::with_upgrade_hint;
use crate::session::{CliError, CliResult, Session};
use ha_api::base::files::{self, Access};
use ha_api::security::secrets::{BACKUP_BYTES_MAX, BACKUP_HEADER};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

/// File name pattern. Names sort chronologically.
const NAME: &str = "ha-%Y%m%dT%H%M%SZ.backup";

impl Session {
    pub(crate) async fn back_up(&self, path: &Path, keep: Option<NonZeroUsize>) -> CliResult {
        if keep.is_some() && !path.is_dir() {
            return Err(CliError::Usage(format!("--keep needs a directory, and {} is none", path.display())));
        }
        let name = jiff::Timestamp::now().strftime(NAME).to_string();
        let file = if path.is_dir() { path.join(name) } else { path.to_owned() };
        let bytes = tokio::time::timeout(self.timeout() * 6, self.download()).await;
        let bytes = bytes
            .map_err(|_| CliError::Local("the download stalled; try a longer --timeout".to_owned()))??;
        let failed = |error: files::FileError| CliError::Local(policies::causes(&error));
        if file.exists() && !file.is_file() {
            return Err(CliError::Usage(format!("{} is not a regular file", file.display())));
        }
        files::replace(&file, &bytes, Access::Private).map_err(failed)?;
        if let Some(keep) = keep {
            let old =
                outdated(path, &file, keep).map_err(|error| CliError::local("list the backups", &error))?;
            old.iter().try_for_each(|old| files::remove(old)).map_err(failed)?;
        }
        print_stdout(&format!(
            "Wrote {}. To restore it you also need a copy of the members' seal.key.\n",
            file.display()
        ))
    }

    async fn download(&self) -> Result<Vec<u8>, CliError> {
        let mut response = self.client.stream("/v1/backup").await.map_err(with_upgrade_hint)?;
        let mut bytes = vec![];
        while bytes.len() <= BACKUP_BYTES_MAX
            && let Some(chunk) =
                response.chunk().await.map_err(|error| CliError::local("download the backup", &error))?
        {
            bytes.extend_from_slice(&chunk);
        }
        match bytes.starts_with(BACKUP_HEADER) && bytes.len() <= BACKUP_BYTES_MAX {
            true => Ok(bytes),
            false => Err(CliError::Local("the member's answer is not a backup; upgrade hactl".to_owned())),
        }
    }
}

/// Returns the backups to delete: only files that match `NAME`, and never the new one, even if the clock is wrong.
fn outdated(dir: &Path, new: &Path, keep: NonZeroUsize) -> std::io::Result<Vec<PathBuf>> {
    let mut ours = vec![];
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let is_ours = entry
            .file_name()
            .to_str()
            .is_some_and(|name| jiff::civil::DateTime::strptime(NAME, name).is_ok());
        ours.extend(Some(entry.path()).filter(|path| is_ours && path != new));
    }
    ours.sort();
    ours.truncate(ours.len().saturating_sub(keep.get() - 1));
    Ok(ours)
}
