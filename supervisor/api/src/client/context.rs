//! The context file `hactl.toml`: where a cluster is, and how to authenticate to it.

use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The endpoints and credentials that `hactl` uses for a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Context {
    /// `https://host:port` of one or more members.
    pub endpoints: Vec<String>,
    /// Certificate of the cluster's CA; a relative path is relative to this file.
    pub ca: PathBuf,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cert: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<PathBuf>,
    /// File that holds a token, instead of a certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
}

impl Context {
    /// A context for a directory that holds `ca.pem`, `NAME.pem` and `NAME.key`.
    pub fn with_certificate(name: &str, endpoints: Vec<String>) -> Context {
        let [cert, key] = ["pem", "key"].map(|kind| Some(format!("{name}.{kind}").into()));
        Context { endpoints, ca: "ca.pem".into(), cert, key, token_file: None }
    }
}

/// Formats a context as the content of `hactl.toml`.
pub fn context_text(context: &Context) -> Result<String, toml::ser::Error> {
    let toml_text = toml::to_string(context)?;
    Ok(format!("# Where hactl finds the cluster: `hactl --context FILE` or HACTL_CONFIG=FILE.\n{toml_text}"))
}
