//! `hactl debug bundle`: collects troubleshooting data from the cluster and writes it to one archive.
//!
//! Bundles are made when something is broken, so unavailable parts are listed and skipped. The command never uploads anything and never
//! overwrites a file without `--force`.

use crate::local::archive::Bundle;
use crate::local::context::ContextDetail;
use crate::session::{CliError, CliResult, Session, segment};
use crate::{encode, render};
use clap::{Args, Subcommand};
use ha_api::base::files::{self, Access};
use ha_api::base::time;
use ha_api::client::{Client, ClientError};
use ha_api::types::MemberLine;
use policies::PlanId;
use serde_json::Value;
use std::path::PathBuf;
use std::time::Duration;

/// Maximum number of nodes, instances and failovers (each) whose details are collected. This limits the load on a struggling cluster;
/// the lists are always complete.
const DETAILS_MAX: usize = 100;
/// Timeout for requests to a single member, so that a dead member does not delay the bundle.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Subcommand)]
pub(crate) enum DebugVerb {
    /// Save status, events and metrics to a local archive, without secrets.
    #[command(
        after_help = "Example:\n  hactl debug bundle\n  hactl debug bundle INC-4711.tar.gz --events 5000"
    )]
    Bundle(BundleArgs),
}

#[derive(Debug, Args)]
pub(crate) struct BundleArgs {
    /// Archive to write (default: named after the cluster and the time).
    #[arg(value_name = "FILE.tar.gz")]
    pub(crate) file: Option<PathBuf>,
    /// Maximum number of events; the newest are saved.
    #[arg(long, value_name = "COUNT", default_value_t = 1000)]
    pub(crate) events: usize,
    /// Overwrite the archive.
    #[arg(long)]
    pub(crate) force: bool,
}

impl Session {
    pub(crate) async fn bundle(&self, context: &ContextDetail, bundling: BundleArgs) -> CliResult {
        let BundleArgs { file, events, force } = bundling;
        if let Some(file) = file.as_ref().filter(|file| !force && file.exists()) {
            return Err(exists(file));
        }
        let mut bundle = Bundle::new(self.client.secrets());
        // Fail if no member responds. Without a quorum, fall back to one member's local state.
        let status = self.read_whole_status().await?;
        let source = if status.local { BundleSource::LocalState } else { BundleSource::Leader };
        add_response(&mut bundle, "status.json", Ok(encode::json_value(&status)))?;
        self.collect_lists(&mut bundle, source, events).await?;
        self.collect_members(&mut bundle, &status.members).await?;
        let now = time::system_now();
        let at = time::utc(now).replace(['-', ':'], "");
        let folder = format!("hactl-debug-{}-{at}", segment(&status.cluster));
        add_client_info(&mut bundle, context, source)?;
        let archive = bundle.archive(&folder, now.0 / 1000);
        let archive = archive.map_err(|error| CliError::local("create the archive", &error))?;
        let file = file.unwrap_or_else(|| PathBuf::from(format!("{folder}.tar.gz")));
        let written = match force {
            true => files::replace(&file, &archive, Access::Private),
            false => files::create(&file, &archive, Access::Private),
        };
        written.map_err(|error| CliError::Local(policies::causes(&error)))?;
        let contents = bundle.contents(file, archive.len() as u64);
        self.print(&contents, render::bundle)
    }

    async fn collect_lists(
        &self,
        bundle: &mut Bundle,
        source: BundleSource,
        events: usize,
    ) -> Result<(), CliError> {
        let detailed = [("nodes", "name"), ("instances", "name"), ("failovers", "id")];
        let plain = [("policies", ""), ("spares", ""), ("providers", ""), ("webhook", "")];
        for (kind, key) in detailed.into_iter().chain(plain) {
            let list = self.client.get::<Value>(&source.path(&format!("/v1/{kind}"))).await;
            let list = add_response(bundle, &format!("{kind}.json"), list.map(Ok))?;
            let lines = list.as_ref().and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
            for name in lines.iter().filter_map(|line| name_in(line, key)).take(DETAILS_MAX) {
                let name = segment(&name);
                let detail = self.client.get::<Value>(&source.path(&format!("/v1/{kind}/{name}"))).await;
                // After one failure, the remaining requests would only time out as well.
                if add_response(bundle, &format!("{kind}/{name}.json"), detail.map(Ok))?.is_none() {
                    break;
                }
            }
        }
        let path = format!("/v1/events?limit={events}");
        add_response(bundle, "events.json", self.client.get::<Value>(&path).await.map(Ok)).map(drop)
    }

    async fn collect_members(&self, bundle: &mut Bundle, members: &[MemberLine]) -> Result<(), CliError> {
        for line in members {
            let folder = format!("members/{}", line.id);
            match self.client.at(&line.api, MEMBER_TIMEOUT) {
                Ok(member) => collect_member(bundle, &folder, &member).await?,
                Err(error) => bundle.add_missing(&folder, policies::causes(&error)),
            }
        }
        Ok(())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BundleSource {
    /// The leader, confirmed by a quorum.
    Leader,
    /// One member's local state, not confirmed by a quorum.
    LocalState,
}

impl BundleSource {
    fn path(self, path: &str) -> String {
        match self {
            BundleSource::Leader => path.to_owned(),
            BundleSource::LocalState => format!("{path}?local=true"),
        }
    }

    fn description(self) -> &'static str {
        match self {
            BundleSource::Leader => "the leader",
            BundleSource::LocalState => "one member's local state, not confirmed by a quorum",
        }
    }
}

async fn collect_member(bundle: &mut Bundle, folder: &str, member: &Client) -> Result<(), CliError> {
    let members = member.get::<Value>("/v1/members").await;
    if add_response(bundle, &format!("{folder}/members.json"), members.map(Ok))?.is_none() {
        // The member is unreachable; each further request would time out too.
        return Ok(());
    }
    // Keep only the version from the OpenAPI document; the rest is not specific to this member.
    let openapi = member.get::<Value>("/openapi.json").await;
    let version = openapi.map(|openapi| Ok(openapi.pointer("/info/version").cloned().unwrap_or_default()));
    add_response(bundle, &format!("{folder}/version.json"), version)?;
    match member.get_text("/metrics").await {
        Ok(text) => bundle.add(&format!("{folder}/metrics.txt"), &text),
        Err(error) => bundle.add_missing(&format!("{folder}/metrics.txt"), policies::causes(&error)),
    }
    Ok(())
}

/// Returns the name or id of a list item, as used in a URL path.
fn name_in(line: &Value, key: &str) -> Option<String> {
    let name = line.get(key)?;
    name.as_str().map(str::to_owned).or_else(|| Some(PlanId(name.as_u64()?).to_string()))
}

/// Adds a response to the bundle and returns it. A failed request is recorded as missing.
fn add_response(
    bundle: &mut Bundle,
    name: &str,
    response: Result<serde_json::Result<Value>, ClientError>,
) -> Result<Option<Value>, CliError> {
    match response {
        Ok(response) => {
            let mut response = response.map_err(|error| failed(&error))?;
            // Remove serial console text, because bundles are shared with others.
            policies::hide_console_text(&mut response);
            bundle.add(name, &serde_json::to_string_pretty(&response).map_err(|error| failed(&error))?);
            Ok(Some(response))
        }
        Err(error) => {
            bundle.add_missing(name, policies::causes(&error));
            Ok(None)
        }
    }
}

/// Adds `hactl`'s own data: its version, the context and the list of missing parts.
fn add_client_info(
    bundle: &mut Bundle,
    context: &ContextDetail,
    source: BundleSource,
) -> Result<(), CliError> {
    let own = serde_json::json!({
        "hactl": env!("CARGO_PKG_VERSION"),
        "answered_by": source.description(),
        "context": context,
        "missing": bundle.missing(),
    });
    bundle.add("hactl.json", &serde_json::to_string_pretty(&own).map_err(|error| failed(&error))?);
    Ok(())
}

fn failed(error: &serde_json::Error) -> CliError {
    CliError::local("write JSON", error)
}

fn exists(file: &std::path::Path) -> CliError {
    let message = "already exists; choose another name, or use --force";
    CliError::Usage(format!("{} {message}", file.display()))
}

/// What each verb prints with `-o json`.
#[cfg(test)]
pub(crate) const OUTPUTS: crate::args::schema::Outputs = {
    use crate::args::schema::*;
    &[(
        "debug bundle",
        Own("`BundleContents`: `file`, `bytes`, `parts` (`name`, `bytes`), `missing` (`name`, `why`)"),
    )]
};
