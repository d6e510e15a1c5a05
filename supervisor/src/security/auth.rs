//! Authentication: identifies the caller of a request and its permissions.
//!
//! The caller's name is logged with each command. Every request needs a certificate or a bearer token. This module neither stores tokens nor
//! reveals why one was refused.
//!
//! Tokens are 256 random bits, so a plain hash protects them at rest; BLAKE3's key-derivation mode makes the hash useless elsewhere.
//! Comparison timing can leak at most information about a hash.

use crate::security::tls;
use ha_api::base::document::{self, DocumentError};
use ha_api::base::files::{self, Access, FileError};
use ha_api::security::secrets::hex;
use parking_lot::Mutex;
pub use policies::model::access::Role;
use policies::model::access::{Credential, User};
use policies::{Actor, MemberId, TenantId, UserId, Wall};
use rand::TryRng;
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use tokio::time::Instant;
use zeroize::Zeroizing;

const TOKEN_PREFIX: &str = "hat_";
const TOKEN_BYTES: usize = 32;
/// Longer strings cannot be valid tokens and are not hashed.
const TOKEN_CHARS_MAX: usize = TOKEN_PREFIX.len() + 2 * TOKEN_BYTES;
/// Maximum number of tokens in one file. Each request is compared with all of them; 1,000 comparisons take about 10 µs.
const TOKENS_MAX: usize = 1000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// For the log: `admin`, `operator-eve`, `member-2`, `user/anna`, `token/ci`, `tenant/PROJECT/USER`.
    pub name: String,
    pub role: Role,
    pub scope: Scope,
}

/// The objects that a caller's role applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    Cluster,
    /// Only the tenant's own objects, and only the operations open to tenants.
    Tenant {
        tenant: TenantId,
        /// When the caller's token must be validated again.
        until: Instant,
    },
}

#[derive(Debug, thiserror::Error)]
pub enum AuthError {
    #[error("cannot use the tokens file")]
    File(#[source] FileError),
    #[error("cannot read the tokens file")]
    Document(#[source] DocumentError),
    #[error("{file}: {reason}")]
    Value { file: String, reason: String },
    #[error("cannot get random bytes for a token")]
    Random(#[source] rand::rngs::SysError),
}

impl Caller {
    /// Whether the caller may read the consoles in its scope. A console can show anything, including secrets.
    pub(crate) fn reads_consoles(&self) -> bool {
        self.role >= Role::Operator
    }

    /// The caller, as its orders record it.
    pub(crate) fn actor(&self) -> Actor {
        Actor::from(self.name.as_str())
    }

    /// Rewrites a text for this caller. An owner reads `ann`, where operators read `tenant/shop/user/ann`.
    pub(crate) fn shorten_names(&self, text: &mut String) {
        if let Scope::Tenant { tenant, .. } = &self.scope {
            let prefix = format!("tenant/{tenant}/");
            *text = text.replace(&format!("{prefix}user/"), "").replace(&prefix, "");
        }
    }

    /// The caller's name in a message to the caller.
    pub(crate) fn short_name(&self) -> String {
        let mut name = self.name.clone();
        self.shorten_names(&mut name);
        name
    }

    pub(crate) fn of_user(name: &UserId, user: &User) -> Caller {
        let (name, scope) = match user.project.clone() {
            None => (format!("user/{name}"), Scope::Cluster),
            Some(tenant) => (
                format!("tenant/{tenant}/user/{name}"),
                Scope::Tenant { tenant, until: Instant::now() + crate::security::tenants::CACHE_TTL_MAX },
            ),
        };
        Caller { name, role: user.role, scope }
    }
}

/// Returns the caller for the name in a CA-issued certificate; `None` if the name has no role.
pub(crate) fn caller_named(name: &str) -> Option<Caller> {
    let role = match name.strip_prefix("operator-") {
        Some(who) => (!who.is_empty()).then_some(Role::Operator),
        None => (name == "admin" || member_named(name).is_some()).then_some(Role::Admin),
    };
    Some(Caller { name: name.to_owned(), role: role?, scope: Scope::Cluster })
}

pub(crate) fn member_named(name: &str) -> Option<MemberId> {
    name.strip_prefix("member-")?.parse().ok().map(MemberId)
}

/// The name in a certificate, if it has a role. `tls` accepts such a name only from the cluster's CA.
pub(crate) fn name_with_role(cert: &CertificateDer<'_>) -> Option<String> {
    tls::common_name(cert).filter(|name| caller_named(name).is_some())
}

/// SHA-256 of a certificate, as `openssl x509 -fingerprint -sha256` shows it.
pub(crate) fn fingerprint(cert: &CertificateDer<'_>) -> String {
    hex(&Sha256::digest(cert))
}

pub(crate) fn generate_token() -> Result<Zeroizing<String>, AuthError> {
    let mut bytes = Zeroizing::new([0; TOKEN_BYTES]);
    rand::rngs::SysRng.try_fill_bytes(bytes.as_mut()).map_err(AuthError::Random)?;
    Ok(Zeroizing::new(format!("{TOKEN_PREFIX}{}", *Zeroizing::new(hex(bytes.as_ref())))))
}

/// Returns the hashed form in which the cluster stores a token.
pub(crate) fn credential_of(token: &str) -> Credential {
    Credential::Token(hash(token).to_hex().to_string())
}

/// One line of a tokens file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct TokenEntry {
    name: String,
    role: Role,
    blake3: String,
    created: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct TokenFile {
    #[serde(default)]
    token: Vec<TokenEntry>,
}

/// The tokens of a member. The file is read again when it has changed, so a removed token stops working at once.
#[derive(Debug)]
pub struct Tokens {
    path: PathBuf,
    cache: Mutex<Option<CachedTokens>>,
}

#[derive(Clone, Debug)]
struct CachedTokens {
    stamp: (SystemTime, u64),
    tokens: Vec<(Caller, blake3::Hash)>,
}

impl Tokens {
    /// Loads the tokens in this file. A missing file means no tokens.
    ///
    /// # Errors
    /// [`AuthError`] if the file exists but is invalid.
    pub fn open(path: PathBuf) -> Result<Tokens, AuthError> {
        let tokens = Tokens { path, cache: Mutex::new(None) };
        tokens.refresh()?;
        Ok(tokens)
    }

    /// Returns the caller that this token identifies; `None` if the token is unknown.
    ///
    /// # Errors
    /// [`AuthError`] if the file has become invalid; then no token is accepted.
    pub fn caller(&self, token: &str) -> Result<Option<Caller>, AuthError> {
        if token.len() > TOKEN_CHARS_MAX {
            return Ok(None);
        }
        let presented = hash(token);
        let tokens = self.refresh()?;
        // `blake3::Hash` compares in constant time, and all entries are compared, so timing does not reveal which one matched.
        let matching =
            tokens.iter().filter(|(_, hash)| *hash == presented).fold(None, |_, (caller, _)| Some(caller));
        Ok(matching.cloned())
    }

    pub(crate) fn callers(&self) -> Result<Vec<Caller>, AuthError> {
        Ok(self.refresh()?.into_iter().map(|(caller, _)| caller).collect())
    }

    fn refresh(&self) -> Result<Vec<(Caller, blake3::Hash)>, AuthError> {
        let mut read = self.cache.lock();
        let Ok(meta) = std::fs::metadata(&self.path) else {
            *read = None;
            return files::exists(&self.path).map(|_| vec![]).map_err(AuthError::File);
        };
        let stamp = (meta.modified().unwrap_or(SystemTime::UNIX_EPOCH), meta.len());
        if let Some(read) = read.as_ref().filter(|read| read.stamp == stamp) {
            return Ok(read.tokens.clone());
        }
        *read = None;
        let tokens = parse(&self.path, &files::read_text(&self.path).map_err(AuthError::File)?)?;
        *read = Some(CachedTokens { stamp, tokens: tokens.clone() });
        Ok(tokens)
    }
}

pub(crate) fn parse(path: &Path, text: &str) -> Result<Vec<(Caller, blake3::Hash)>, AuthError> {
    let file = path.display().to_string();
    let invalid = |reason: String| AuthError::Value { file: file.clone(), reason };
    let read: TokenFile = document::read(&file, text).map_err(AuthError::Document)?;
    if read.token.len() > TOKENS_MAX {
        return Err(invalid(format!("{} tokens; at most {TOKENS_MAX} are allowed", read.token.len())));
    }
    let one = |token: TokenEntry| {
        let hash = blake3::Hash::from_hex(&token.blake3)
            .map_err(|_| invalid(format!("token {:?}: blake3 must be 64 hexadecimal digits", token.name)))?;
        Ok((Caller { name: format!("token/{}", token.name), role: token.role, scope: Scope::Cluster }, hash))
    };
    read.token.into_iter().map(one).collect()
}

/// Adds a token to a member's file. Returns the token, which cannot be retrieved later, and its entry for the other members' files.
///
/// # Errors
/// [`AuthError`]; the file is then unchanged.
pub fn create_token(
    path: &Path,
    name: &str,
    role: Role,
    now: Wall,
) -> Result<(Zeroizing<String>, String), AuthError> {
    let file = path.display().to_string();
    let invalid = |reason: String| AuthError::Value { file: file.clone(), reason };
    name.parse::<UserId>().map_err(|error| invalid(error.to_string()))?;
    let has_file = files::exists(path).map_err(AuthError::File)?;
    let text = if has_file { files::read_text(path).map_err(AuthError::File)? } else { String::new() };
    let read: TokenFile = document::read(&file, &text).map_err(AuthError::Document)?;
    if read.token.iter().any(|token| token.name == name) {
        return Err(invalid(format!(
            "token {name:?} already exists; choose another name, or delete its entry to revoke it"
        )));
    }
    if read.token.len() >= TOKENS_MAX {
        return Err(invalid(format!("at most {TOKENS_MAX} tokens are allowed")));
    }
    let token = generate_token()?;
    let created = ha_api::base::time::utc(now);
    let entry = format!(
        "[[token]]\nname = \"{name}\"\nrole = \"{role}\"\nblake3 = \"{}\"\ncreated = \"{created}\"\n",
        hash(&token).to_hex()
    );
    let gap = if text.is_empty() { "" } else { "\n" };
    files::replace(path, format!("{text}{gap}{entry}").as_bytes(), Access::Member)
        .map_err(AuthError::File)?;
    Ok((token, entry))
}

fn hash(token: &str) -> blake3::Hash {
    blake3::Hash::from(blake3::derive_key("ha-supervisor 2026-11 API token v1", token.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_with_a_role_are_callers() {
        for (name, role) in
            [("admin", Role::Admin), ("operator-eve", Role::Operator), ("member-2", Role::Admin)]
        {
            assert_eq!(caller_named(name).map(|caller| caller.role), Some(role), "{name}");
        }
        for name in ["", "operator-", "member-", "member-x", "Admin", "admin2", "root", "localhost"] {
            assert_eq!(caller_named(name), None, "{name}");
        }
    }

    #[test]
    fn a_token_is_accepted_until_its_entry_is_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tokens.toml");
        let tokens = Tokens::open(path.clone()).unwrap();
        assert_eq!(tokens.caller("hat_0").unwrap(), None);
        let (reader, _) = create_token(&path, "prometheus", Role::Reader, Wall(0)).unwrap();
        let (operator, entry) = create_token(&path, "ci", Role::Operator, Wall(0)).unwrap();
        let is = |token: &str| tokens.caller(token).unwrap().map(|caller| (caller.name, caller.role));
        assert_eq!(is(&reader), Some(("token/prometheus".into(), Role::Reader)));
        assert_eq!(is(&operator), Some(("token/ci".into(), Role::Operator)));
        assert_eq!(is(&format!("{}0", &reader[..reader.len() - 1])).is_some(), reader.ends_with('0'));
        assert_eq!(is(&"x".repeat(10_000)), None);
        let file = std::fs::read_to_string(&path).unwrap();
        assert!(!file.contains(&*reader) && file.contains(&entry));
        std::fs::write(&path, &entry).unwrap();
        assert_eq!(is(&reader), None);
        assert!(is(&operator).is_some());
    }

    #[test]
    fn a_broken_file_lets_nobody_in() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tokens.toml");
        let (token, _) = create_token(&path, "ci", Role::Operator, Wall(0)).unwrap();
        let tokens = Tokens::open(path.clone()).unwrap();
        assert!(tokens.caller(&token).unwrap().is_some());
        std::fs::write(&path, "[[tokens]]\n").unwrap();
        assert!(tokens.caller(&token).is_err());
        assert!(create_token(&path, "other", Role::Reader, Wall(0)).is_err());
    }

    #[test]
    fn a_name_is_used_once() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tokens.toml");
        create_token(&path, "ci", Role::Reader, Wall(0)).unwrap();
        let again = create_token(&path, "ci", Role::Operator, Wall(0)).unwrap_err();
        assert!(again.to_string().contains("token \"ci\" already exists"));
        assert!(create_token(&path, "C I", Role::Reader, Wall(0)).is_err());
    }
}
