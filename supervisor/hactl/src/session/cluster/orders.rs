//! `hactl order` and `hactl verify`.

use crate::args::OrderVerb;
use crate::render::{self, Screen};
use crate::session::inventory::with_upgrade_hint;
use crate::session::{CliResult, Session, segment};
use ha_api::types::{OrderLine, ReasonRequest, VerifyResponse};
use std::process::ExitCode;

impl Session {
    pub(crate) async fn orders(&self, verb: OrderVerb) -> CliResult {
        match verb {
            OrderVerb::List(watch) => {
                let screen = |list: &Vec<OrderLine>, screen: &Screen| render::orders(list, screen);
                self.show_or_watch(watch, "/v1/orders", screen).await
            }
            OrderVerb::Cancel { kind, name, reason } => {
                let path = format!("/v1/orders/{kind}/{}/cancel", segment(&name));
                self.commit(&path, &ReasonRequest { reason }).await.map(|_| ExitCode::SUCCESS)
            }
        }
    }

    pub(crate) async fn verify(&self) -> CliResult {
        let found: VerifyResponse = self.client.get("/v1/verify").await.map_err(with_upgrade_hint)?;
        self.print(&found, |found| render::comparison(found, &self.printer.screen()))?;
        Ok(if found.differences.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}
