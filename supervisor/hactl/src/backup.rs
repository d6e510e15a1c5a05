//! `hactl backup`: fetches the encrypted state and puts it on disk in one step.

use crate::inventory::with_upgrade_hint;
use crate::output::say;
use crate::run::{Done, Failure, Session};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use supervisor::backup::{BYTES_MAX, HEAD};
use supervisor::files::{self, Access};

/// Sorts by time.
const NAME: &str = "ha-%Y%m%dT%H%M%SZ.backup";

impl Session {
    pub(crate) async fn back_up(&self, path: &Path, keep: Option<NonZeroUsize>) -> Done {
        if keep.is_some() && !path.is_dir() {
            return Err(Failure::Usage(format!("--keep needs a directory, and {} is none", path.display())));
        }
        let name = jiff::Timestamp::now().strftime(NAME).to_string();
        let file = if path.is_dir() { path.join(name) } else { path.to_owned() };
        let bytes = tokio::time::timeout(self.timeout() * 6, self.download()).await;
        let bytes = bytes
            .map_err(|_| Failure::Local("the download stalled; try a longer --timeout".to_owned()))??;
        let failed = |error: files::FileError| Failure::Local(policies::causes(&error));
        if file.exists() && !file.is_file() {
            return Err(Failure::Usage(format!("{} is not a regular file", file.display())));
        }
        files::replace(&file, &bytes, Access::Private).map_err(failed)?;
        if let Some(keep) = keep {
            let old =
                outdated(path, &file, keep).map_err(|error| Failure::local("list the backups", &error))?;
            old.iter().try_for_each(|old| files::remove(old)).map_err(failed)?;
        }
        say(&format!(
            "Wrote {}. To restore it you also need a copy of the members' seal.key.\n",
            file.display()
        ))
    }

    async fn download(&self) -> Result<Vec<u8>, Failure> {
        let mut response = self.client.stream("/v1/backup").await.map_err(with_upgrade_hint)?;
        let mut bytes = vec![];
        while bytes.len() <= BYTES_MAX
            && let Some(chunk) =
                response.chunk().await.map_err(|error| Failure::local("download the backup", &error))?
        {
            bytes.extend_from_slice(&chunk);
        }
        match bytes.starts_with(HEAD) && bytes.len() <= BYTES_MAX {
            true => Ok(bytes),
            false => Err(Failure::Local("the member's answer is not a backup; upgrade hactl".to_owned())),
        }
    }
}

/// Only files with our names, and never the new one, whatever the clock says.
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
