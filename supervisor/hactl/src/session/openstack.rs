//! `hactl openstack import` and `drift`: import a cloud's nodes and instances, or compare them with the inventory.

use crate::args::OpenstackVerb;
use crate::output::print_stdout;
use crate::render;
use crate::session::{CliError, CliResult, Session, segment};
use ha_api::types::{ApplyRequest, ApplyResponse, INVENTORY_TIME_MAX, ProviderInventory, RemarkLine};
use policies::Documents;
use reqwest::Method;
use std::process::ExitCode;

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
                Ok(if inventory.drifted() == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
            }
        }
    }

    async fn inventory(&self, provider: &str, spares: &str) -> Result<ProviderInventory, CliError> {
        let path = format!("/v1/providers/{}/inventory?spares={}", segment(provider), segment(spares));
        // Send a cheap request first, so that an unresponsive cluster fails within the normal timeout.
        self.client.get::<serde::de::IgnoredAny>("/v1/providers").await?;
        Ok(self.client.with_extra_timeout(INVENTORY_TIME_MAX).get(&path).await?)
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
