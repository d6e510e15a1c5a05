//! `hactl order list` and `hactl verify`.

use super::layout::one_line;
use super::{Screen, Tone, or_dash};
use ha_api::base::time;
use ha_api::types::{OrderLine, VerifyResponse};

pub(crate) fn orders(orders: &[OrderLine], screen: &Screen) -> String {
    let row = |OrderLine { kind, name, by, reason, at, waiting, until, restore, .. }: &OrderLine| {
        let (given, waiting) = (time::ago(*at, screen.now), or_dash(Some(waiting.join("; "))));
        let expires = or_dash(until.map(|at| format!("in {}", time::length(at.since(screen.now)))));
        let reason =
            restore.map_or_else(|| reason.clone(), |backup| format!("restore from {backup}: {reason}"));
        vec![kind.clone(), name.clone(), by.clone(), given, expires, reason, waiting]
    };
    let headers = ["ORDER", "NAME", "BY", "GIVEN", "EXPIRES", "REASON", "WAITING"];
    screen.table(&headers, orders.iter().map(row).collect(), "No orders are pending.")
}

pub(crate) fn comparison(
    VerifyResponse { unverified, differences }: &VerifyResponse,
    screen: &Screen,
) -> String {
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
