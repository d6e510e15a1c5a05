//! `hactl order` and `hactl verify`.

use crate::args::Watch;
use crate::render::layout::one_line;
use crate::render::{Screen, Tone, or_dash, user_name};
use crate::session::inventory::with_upgrade_hint;
use crate::session::{CliResult, Exit, Session, segment};
use clap::Subcommand;
use ha_api::base::time;
use ha_api::types::{OrderLine, ReasonRequest, VerifyResponse};

#[derive(Debug, Subcommand)]
pub(crate) enum OrderVerb {
    /// List evacuations, moves, drains, fences and node releases that have not begun.
    #[command(after_help = "Example:\n  hactl order list")]
    List(Watch),
    /// Cancel an order that has not begun.
    ///
    /// An instance's owner cannot cancel an operator's order.
    #[command(
        after_help = "Example:\n  hactl order cancel evacuate web --reason 'wrong instance'\n  hactl order cancel fence node-3 --reason 'false alarm'"
    )]
    Cancel {
        /// What was ordered.
        #[arg(value_parser = ["evacuate", "move", "drain", "fence", "release"])]
        kind: String,
        /// The instance to be evacuated or moved; for other orders, the node.
        name: String,
        /// Reason, recorded in the event log.
        #[arg(long)]
        reason: String,
    },
}

impl Session {
    pub(crate) async fn orders(&self, verb: OrderVerb) -> CliResult {
        match verb {
            OrderVerb::List(watch) => {
                let screen = |list: &Vec<OrderLine>, screen: &Screen| render_orders(list, screen);
                self.show_or_watch(watch, "/v1/orders", screen).await
            }
            OrderVerb::Cancel { kind, name, reason } => {
                let path = format!("/v1/orders/{kind}/{}/cancel", segment(&name));
                self.commit(&path, &ReasonRequest { reason }).await.map(|_| Exit::Success)
            }
        }
    }

    pub(crate) async fn verify(&self) -> CliResult {
        let found: VerifyResponse = self.client.get("/v1/verify").await.map_err(with_upgrade_hint)?;
        self.print(&found, |found| render_comparison(found, &self.printer.screen()))?;
        Ok(if found.differences.is_empty() { Exit::Success } else { Exit::Negative })
    }
}

fn render_orders(orders: &[OrderLine], screen: &Screen) -> String {
    let row = |OrderLine { kind, name, by, reason, at, waiting, until, restore, .. }: &OrderLine| {
        let (given, waiting) = (time::ago(*at, screen.now), or_dash(Some(waiting.join("; "))));
        let expires = or_dash(until.map(|at| format!("in {}", time::length(at.since(screen.now)))));
        let reason =
            restore.map_or_else(|| reason.clone(), |backup| format!("restore from {backup}: {reason}"));
        vec![kind.clone(), name.clone(), user_name(&by.as_str().into()), given, expires, reason, waiting]
    };
    let headers = ["ORDER", "NAME", "BY", "GIVEN", "EXPIRES", "REASON", "WAITING"];
    screen.table(&headers, orders.iter().map(row).collect(), "No orders are pending.")
}

fn render_comparison(VerifyResponse { unverified, differences }: &VerifyResponse, screen: &Screen) -> String {
    let mut text = String::new();
    text.extend(
        unverified.iter().map(|reason| format!("The records may be out of date: {}.\n", one_line(reason))),
    );
    for it in differences {
        text.push_str(&format!("  {}: {}\n", screen.tint(Tone::Strong, &it.about), one_line(&it.what)));
        text.extend(it.next.iter().map(|next| format!("    Next:  {next}\n")));
    }
    if differences.is_empty() {
        text.push_str("Power, heartbeats and volumes agree with the records.\n");
    }
    text.push_str(match (unverified, differences.is_empty()) {
        (None, _) => "",
        (Some(_), true) => "Next:  hactl arm --reason TEXT\n",
        (Some(_), false) => {
            "If no instance runs anywhere but on its recorded node: hactl arm --force --reason TEXT\n"
        }
    });
    screen.fit(&text)
}

/// What each verb prints with `-o json`.
#[cfg(test)]
pub(crate) const OUTPUTS: crate::args::schema::Outputs = {
    use crate::args::schema::*;
    &[("order cancel", COMMITTED), ("order list", Api("get", "/v1/orders"))]
};
