//! Generates keys, and defines how secrets appear in documents and backups. Only the daemon seals and opens secrets.

use rand::TryRng;
use rand::rngs::SysError;
use rand::rngs::SysRng;
use zeroize::Zeroizing;

/// Prefix of every sealed text. In an incoming document, a field without it holds the plain secret.
pub const SEALED: &str = "sealed:";

pub const SEALED_V1: &str = "sealed:v1:";

/// Replaces a sealed secret in responses. In an incoming document it means "keep the stored secret".
pub const UNCHANGED: &str = "sealed:unchanged";

/// Lower-case hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    let digit = |nibble: u8| char::from(if nibble < 10 { b'0' + nibble } else { b'a' + nibble - 10 });
    bytes.iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]).collect()
}

/// The first line of every backup.
pub const BACKUP_HEADER: &[u8] = b"ha-supervisor backup 1\n";

/// Maximum size of a backup; the same as for a snapshot.
pub const BACKUP_BYTES_MAX: usize = 1 << 30;

pub const KEY_BYTES: usize = 32;

/// Generates a sealing key or an agent key, as the text of a key file.
pub fn generate_key() -> Result<Zeroizing<String>, SysError> {
    let mut key = Zeroizing::new([0; KEY_BYTES]);
    SysRng.try_fill_bytes(key.as_mut())?;
    Ok(Zeroizing::new(hex(key.as_ref())))
}
