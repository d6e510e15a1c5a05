//! `hactl spare` and `hactl provider`.
//!
//! Spares are added and removed as hardware comes and goes. A spare is just a node, so these commands reuse the node commands for
//! adding, deleting and releasing.

use crate::args::{NodeAdd, ProviderVerb, SpareVerb};
use crate::render::{self, Screen};
use crate::session::{CliResult, Session, segment};
use ha_api::types::{Committed, ProviderLine, ReasonRequest, SpareLine};
use reqwest::Method;

impl Session {
    pub(crate) async fn spare(&self, verb: SpareVerb) -> CliResult {
        match verb {
            SpareVerb::List(watch) => {
                let screen = |list: &Vec<SpareLine>, screen: &Screen| render::spares(list, screen);
                self.show_or_watch(watch, "/v1/spares", screen).await
            }
            SpareVerb::Add(node) => {
                self.add_node(NodeAdd { node: *node, instance: None, no_agent: true, no_check: true }).await
            }
            SpareVerb::Drill { name, reason, wait } => self.drill(&name, reason, wait.wait).await,
            SpareVerb::Remove(remove) => self.delete_node(remove).await,
            SpareVerb::Release(release) => self.release(release).await,
        }
    }

    pub(crate) async fn provider(&self, verb: ProviderVerb) -> CliResult {
        match verb {
            ProviderVerb::List(watch) => {
                let screen = |list: &Vec<ProviderLine>, screen: &Screen| render::providers(list, screen);
                self.show_or_watch(watch, "/v1/providers", screen).await
            }
            ProviderVerb::Delete { name, reason } => {
                let path = format!("/v1/providers/{}", segment(&name));
                let committed: Committed =
                    self.client.order(Method::DELETE, &path, &ReasonRequest { reason }).await?;
                self.print(&committed, render::committed)
            }
        }
    }
}
