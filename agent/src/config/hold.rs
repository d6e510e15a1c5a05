//! The section `[hold]`: what the cluster may start, mount and ask on this node.
//!
//! Without these limits, an operator of the cluster would be root on every node.

use serde::Deserialize;
use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use vocabulary::{HttpUrl, MountOptions, MountPath, UnitName};

const RUN_DIR: &str = "/run/ha";

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HoldConfig {
    pub units: Vec<UnitName>,
    /// Volumes may be mounted at or below these paths.
    pub paths: Vec<MountPath>,
    /// Mount options beyond the ordinary ones, each with its value.
    pub mount_options: Vec<MountOptions>,
    /// Where an HTTP check may connect, besides its instance's addresses. `None` limits only the instances of tenants.
    pub check_servers: Option<Vec<CheckServer>>,
    run_dir: Option<MountPath>,
}

/// The host and port of a URL: `localhost:8080`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct CheckServer(String);

impl CheckServer {
    pub fn of(url: &HttpUrl) -> CheckServer {
        CheckServer(match url.host().parse() {
            Ok(ip) => SocketAddr::new(ip, url.port()).to_string(),
            Err(_) => format!("{}:{}", url.host().to_ascii_lowercase(), url.port()),
        })
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for CheckServer {
    type Error = String;

    fn try_from(text: String) -> Result<CheckServer, String> {
        let has_port = text.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        match format!("http://{text}").parse::<HttpUrl>() {
            Ok(url) if has_port && url.authority() == text => Ok(CheckServer::of(&url)),
            Ok(_) | Err(_) => {
                Err(format!("{text:?} is not a host and a port; write it as in localhost:8080"))
            }
        }
    }
}

impl HoldConfig {
    /// The directory for the holder's state, which a reboot must erase.
    pub fn run_dir(&self) -> &Path {
        Path::new(self.run_dir.as_ref().map_or(RUN_DIR, MountPath::as_str))
    }

    pub fn epoch_file(&self) -> PathBuf {
        self.run_dir().join("epoch")
    }

    pub fn allows_path(&self, path: &MountPath) -> bool {
        self.paths.iter().any(|allowed| path.is_within(allowed))
    }

    /// Whether a check may ask a server that is not its instance. Release 0.3 has no `check_servers`, and lets it ask any.
    pub fn allows_check_of(&self, server: &CheckServer, has_tenant: bool) -> bool {
        match &self.check_servers {
            Some(listed) => listed.contains(server),
            None => !has_tenant,
        }
    }

    pub fn allows_nothing(&self) -> bool {
        self.units.is_empty() && self.paths.is_empty()
    }

    /// The section as `ha-agent join` writes it.
    pub fn to_toml(&self) -> String {
        format!("[hold]\n{}\n{}\n", toml_list("units", &self.units), toml_list("paths", &self.paths))
    }
}

/// The line `key = [...]`.
pub(crate) fn toml_list(key: &str, items: impl IntoIterator<Item: fmt::Display>) -> String {
    format!("{key} = {}", toml::Value::from(Vec::from_iter(items.into_iter().map(|it| it.to_string()))))
}
