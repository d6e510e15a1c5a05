//! The backup file: the whole replicated state, encrypted with a key derived from `seal.key`.
//!
//! It consists of a format line, a random nonce, and JSON encrypted with XChaCha20-Poly1305. It contains no key, so it can be stored
//! anywhere.

use crate::base::config::Cluster;
use crate::security::seal::Seal;
use chacha20poly1305::XNonce;
use chacha20poly1305::aead::{Aead, AeadInOut, Payload};
use ha_api::security::secrets::BACKUP_HEADER;
use policies::{ClusterState, Wall};
use raft_store::Member;
use rand::TryRng;
use serde::{Deserialize, Serialize};

const NONCE_BYTES: usize = 24;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Backup {
    pub cluster: Cluster,
    pub taken: Wall,
    pub members: Vec<Member>,
    #[serde(with = "raft_store::state_json")]
    pub state: ClusterState,
}

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("it is not a cluster backup from `hactl backup`, or a newer version wrote it")]
    UnknownFormat,
    #[error(
        "it is damaged, or the key is not the seal.key of the cluster that made it, or is older than its last `rotate-ca`"
    )]
    Decrypt,
    #[error("its content cannot be read; use the version that made it, or a newer one")]
    Content(#[source] serde_json::Error),
    #[error("cannot encrypt the backup")]
    Encrypt,
    #[error("cannot get random bytes for a nonce")]
    Random(#[source] rand::rngs::SysError),
}

impl Backup {
    pub fn seal(&self, seal: &Seal) -> Result<Vec<u8>, BackupError> {
        let mut nonce = [0; NONCE_BYTES];
        rand::rngs::SysRng.try_fill_bytes(&mut nonce).map_err(BackupError::Random)?;

        // Encrypt in place, because the state can have tens of megabytes.
        let mut file = serde_json::to_vec(self).map_err(BackupError::Content)?;
        let sealed =
            seal.keys().current.backups.encrypt_in_place(&XNonce::from(nonce), BACKUP_HEADER, &mut file);
        sealed.map_err(|_| BackupError::Encrypt)?;

        file.splice(..0, [BACKUP_HEADER, &nonce].concat());
        Ok(file)
    }

    pub fn open(file: &[u8], seal: &Seal) -> Result<Backup, BackupError> {
        let rest = file.strip_prefix(BACKUP_HEADER).ok_or(BackupError::UnknownFormat)?;
        let (nonce, msg) = rest.split_first_chunk::<NONCE_BYTES>().ok_or(BackupError::Decrypt)?;
        let json = seal.keys().all().find_map(|key| {
            key.backups.decrypt(&XNonce::from(*nonce), Payload { msg, aad: BACKUP_HEADER }).ok()
        });
        serde_json::from_slice(&json.ok_or(BackupError::Decrypt)?).map_err(BackupError::Content)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_opens_only_whole_and_with_its_key() {
        let (seal, other) = (Seal::new(&[1; 32], "a").unwrap(), Seal::new(&[2; 32], "a").unwrap());
        let cluster = Cluster { name: "prod".into(), id: "a".into() };
        let backup =
            Backup { cluster, taken: Wall(7), members: vec![], state: crate::fixture::healthy().state };
        let file = backup.seal(&seal).unwrap();
        assert_eq!(Backup::open(&file, &seal).unwrap(), backup);
        assert!(!String::from_utf8_lossy(&file).contains("prod"));
        assert!(matches!(Backup::open(&file, &other), Err(BackupError::Decrypt)));
        for length in [0, 5, BACKUP_HEADER.len(), BACKUP_HEADER.len() + NONCE_BYTES, file.len() - 1] {
            assert!(Backup::open(&file[..length], &seal).is_err());
        }
    }
}
