//! `hactl openstack import` and `drift`: import a cloud's nodes and instances, or compare them with the inventory.

use crate::args::Force;
use crate::output::print_stdout;
use crate::render;
use crate::session::{CliError, CliResult, Exit, Session, segment};
use clap::Subcommand;
use ha_api::types::{ApplyRequest, ApplyResponse, ProviderInventory, RemarkLine, SLOW_REQUEST_MAX};
use policies::Documents;
use reqwest::Method;

#[derive(Debug, Subcommand)]
pub(crate) enum OpenstackVerb {
    /// Preview an import of nodes and instances; --apply performs it.
    #[command(
        after_help = "Example:\n  hactl openstack import cloud --spares trait=CUSTOM_SPARE\n  hactl openstack import cloud --spares available --document > cloud.toml\n  hactl openstack import cloud --spares trait=CUSTOM_SPARE --apply\n  hactl openstack import cloud --apply --change node/n1 --change instance/web"
    )]
    Import {
        /// Name of a provider of kind `openstack`.
        provider: String,
        /// Which of the cloud's free nodes become spares: none, available, resource-class=CLASS or trait=TRAIT.
        #[arg(long, value_name = "RULE", default_value = "none")]
        spares: String,
        /// Print new objects as a document for `hactl apply -f`.
        #[arg(long, conflicts_with = "apply")]
        document: bool,
        /// Add new objects; existing ones stay unchanged.
        #[arg(long)]
        apply: bool,
        /// With --apply: also update this object from the cloud, e.g. node/n1.
        #[arg(long, value_name = "OBJECT", requires = "apply")]
        change: Vec<String>,
        #[command(flatten)]
        force: Force,
    },
    /// List objects that differ from the cloud; exits with 1 if any do.
    #[command(
        after_help = "Example:\n  hactl openstack drift cloud\n  hactl openstack drift cloud || page-somebody"
    )]
    Drift {
        /// Name of a provider of kind `openstack`.
        provider: String,
    },
}

impl Session {
    pub(crate) async fn openstack(&self, verb: OpenstackVerb) -> CliResult {
        match verb {
            OpenstackVerb::Import { provider, spares, document, apply, change, force } => {
                let inventory = self.inventory(&provider, &spares).await?;
                match (document, apply) {
                    (true, _) => print_stdout(&self::document(&inventory)?),
                    (false, true) => self.apply_import(inventory, &change, force.force).await,
                    (false, false) => {
                        self.print(&inventory, |inventory| render::import(inventory, &self.printer.screen()))
                    }
                }
            }
            OpenstackVerb::Drift { provider } => {
                let inventory = self.inventory(&provider, "none").await;
                let inventory = inventory.map_err(|failure| CliError::NoResult(Box::new(failure)))?;
                self.print(&inventory, |inventory| render::drift(inventory, &self.printer.screen()))?;
                Ok(if inventory.drifted() == 0 { Exit::Success } else { Exit::Negative })
            }
        }
    }

    async fn inventory(&self, provider: &str, spares: &str) -> Result<ProviderInventory, CliError> {
        let path = format!("/v1/providers/{}/inventory?spares={}", segment(provider), segment(spares));
        // Send a cheap request first, so that an unresponsive cluster fails within the normal timeout.
        self.client.get::<serde::de::IgnoredAny>("/v1/providers").await?;
        Ok(self.client.with_extra_timeout(SLOW_REQUEST_MAX).get(&path).await?)
    }

    /// Applies the new objects, and the changed objects that are named in `change`.
    async fn apply_import(&self, inventory: ProviderInventory, change: &[String], force: bool) -> CliResult {
        let documents = select_documents(inventory, change)?;
        if documents == Documents::default() {
            return print_stdout("Nothing new to import; nothing was changed.\n");
        }
        let applied: ApplyResponse =
            self.order_gated(Method::POST, "/v1/apply", &ApplyRequest { documents }, force).await?;
        self.print(&applied, |applied| render::applied(applied, &self.printer.screen()))
    }
}

fn select_documents(inventory: ProviderInventory, change: &[String]) -> Result<Documents, CliError> {
    let ProviderInventory { additions: mut documents, changes, .. } = inventory;
    let nodes = changes.nodes.into_iter().map(|it| (format!("node/{}", it.name), it));
    let instances = changes.instances.into_iter().map(|it| (format!("instance/{}", it.name), it));
    let (nodes, instances): (Vec<_>, Vec<_>) = (nodes.collect(), instances.collect());
    let known = |object: &String| {
        nodes.iter().any(|(name, _)| name == object) || instances.iter().any(|(name, _)| name == object)
    };
    if let Some(unknown) = change.iter().find(|object| !known(object)) {
        return Err(CliError::Usage(format!(
            "--change {unknown}: it has no difference that can be imported; nothing was changed"
        )));
    }
    documents.nodes.extend(nodes.into_iter().filter(|(name, _)| change.contains(name)).map(|(_, node)| node));
    let instances = instances.into_iter().filter(|(name, _)| change.contains(name));
    documents.instances.extend(instances.map(|(_, instance)| instance));
    Ok(documents)
}

/// Formats the new objects as TOML, preceded by remarks as comments.
fn document(inventory: &ProviderInventory) -> Result<String, CliError> {
    let documents = crate::session::inventory::toml_text(&inventory.additions);
    let documents = documents.map_err(|error| CliError::local("write TOML", &error))?;
    let line = |it: &RemarkLine| format!("# {}: {}\n", single_line(&it.about), single_line(&it.text));
    let refused = inventory
        .refused
        .iter()
        .map(|reason| format!("# `hactl apply` would refuse this: {}\n", single_line(reason)));
    let head = format!("# New objects in {}.\n", inventory.provider);
    let remarks = inventory.left_out.iter().chain(&inventory.notes).map(line);
    Ok([head].into_iter().chain(refused).chain(remarks).chain(["\n".to_owned(), documents]).collect())
}

/// Replaces control characters, so that text from the cloud cannot break out of a comment.
fn single_line(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// What each verb prints with `-o json`.
#[cfg(test)]
pub(crate) const OUTPUTS: crate::args::schema::Outputs = {
    use crate::args::schema::*;
    &[
        ("openstack drift", Api("get", "/v1/providers/{name}/inventory")),
        (
            "openstack import",
            Own(
                "`ProviderInventory`; with `--apply`, `Described`; with `--document`, TOML for `hactl apply`",
            ),
        ),
    ]
};
