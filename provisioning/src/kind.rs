//! What a kind of provider declares about itself, and finding the kind of a configured provider.

use crate::providers::KINDS;
use crate::{Backend, ProviderError};
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use vocabulary::{GenericProvider, ProviderCapability, ProviderKind, Refusal, Sealed};
use zeroize::Zeroizing;

/// An entry of [`KINDS`].
pub(crate) struct Kind {
    /// The value of the key `kind`.
    pub(crate) name: &'static str,
    /// Stored with each generic provider of this kind. `vocabulary` knows those of the other kinds.
    pub(crate) capabilities: &'static [ProviderCapability],
    /// Where the provider is, as URLs or `host:port`. Two providers of volumes with a common address are taken to be the same storage.
    pub(crate) addresses: fn(&ProviderKind) -> Vec<String>,
    /// Validates the settings and secrets, and builds the client. Contacts nothing.
    pub(crate) build: fn(&ProviderConfig) -> Result<Backend, ProviderError>,
}

/// What back ends need to know about our cluster.
#[derive(Clone, Copy, Debug)]
pub struct ClusterContext<'a> {
    /// The id of our cluster, in whose name a cloud's nodes are claimed.
    pub cluster: &'a str,
    /// Where the programs of `exec` providers are.
    pub programs: &'a Path,
}

impl ClusterContext<'_> {
    /// A context without a cluster or programs.
    pub fn placeholder() -> ClusterContext<'static> {
        ClusterContext { cluster: "nobody", programs: Path::new("/nowhere") }
    }
}

/// Decrypts one of a provider's secrets.
pub(crate) type Unseal<'a> = &'a dyn Fn(&Sealed) -> Result<Zeroizing<Vec<u8>>, Refusal>;

/// What a back end is built from.
pub(crate) struct ProviderConfig<'a> {
    pub(crate) kind: &'a ProviderKind,
    pub(crate) context: ClusterContext<'a>,
    pub(crate) unseal: Unseal<'a>,
}

impl ProviderConfig<'_> {
    /// The secret in plain text; empty if there is none.
    pub(crate) fn secret(&self, sealed: Option<&Sealed>) -> Result<Zeroizing<Vec<u8>>, ProviderError> {
        let opened = sealed.map(self.unseal).transpose();
        let refused = |reason| ProviderError::Refused { doing: "read its secret".to_owned(), reason };
        Ok(opened.map_err(refused)?.unwrap_or_default())
    }

    /// The table `secrets` of a generic provider, in plain text. `known` lists the keys that it may have.
    pub(crate) fn secrets(
        &self,
        known: &[&str],
    ) -> Result<BTreeMap<String, Zeroizing<String>>, ProviderError> {
        let open = |(key, sealed): (&String, &Sealed)| {
            let invalid =
                |reason| ProviderError::Configuration(format!("secrets.{} {reason}", key.escape_debug()));
            if !known.contains(&key.as_str()) {
                return Err(invalid(format!("is unknown; expected {}", known.join(" or "))));
            }
            let plain = self.secret(Some(sealed))?;
            let text = std::str::from_utf8(&plain).map_err(|_| invalid("is not UTF-8".to_owned()))?;
            Ok((key.clone(), Zeroizing::new(text.to_owned())))
        };
        generic(self.kind)?.secrets.iter().map(open).collect()
    }
}

fn generic(kind: &ProviderKind) -> Result<&GenericProvider, ProviderError> {
    if let ProviderKind::Generic(generic) = kind { Ok(generic) } else { Err(unknown(kind)) }
}

/// Parses the settings of a generic provider.
pub(crate) fn settings<T: DeserializeOwned>(kind: &ProviderKind) -> Result<T, ProviderError> {
    let table = serde_json::Value::Object(generic(kind)?.settings.clone().into_iter().collect());
    serde_path_to_error::deserialize(table).map_err(|error| ProviderError::Configuration(error.to_string()))
}

/// The error for a configuration that no kind accepts.
pub(crate) fn unknown(kind: &ProviderKind) -> ProviderError {
    let (name, known) = (kind.name().escape_debug(), Vec::from_iter(kind_names()).join(", "));
    ProviderError::Configuration(format!("unknown kind `{name}`; this member knows {known}"))
}

pub(crate) fn find(kind: &ProviderKind) -> Result<&'static Kind, ProviderError> {
    KINDS.iter().find(|it| it.name == kind.name()).ok_or_else(|| unknown(kind))
}

/// The kinds that this program knows.
pub fn kind_names() -> impl Iterator<Item = &'static str> {
    KINDS.iter().map(|it| it.name)
}

/// Where the provider is, as URLs or `host:port`. A URL may contain a password.
pub fn addresses(kind: &ProviderKind) -> Vec<String> {
    find(kind).map_or(vec![], |found| (found.addresses)(kind))
}

/// Validates a generic provider before it enters the log, and returns the capabilities to store with it.
///
/// # Errors
/// [`ProviderError`] if the kind is unknown, or a setting or secret cannot be used.
pub fn validate(
    kind: &ProviderKind,
    unseal: Unseal<'_>,
) -> Result<BTreeSet<ProviderCapability>, ProviderError> {
    Backend::new(kind, unseal, ClusterContext::placeholder())?;
    Ok(find(kind)?.capabilities.iter().copied().collect())
}
