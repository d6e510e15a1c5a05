//! `instance shutdown`, `start`, `reboot` and `nmi`.

use crate::session::follow::wait::POLL_INTERVAL;
use crate::session::node::power::PowerOrder;
use crate::session::{CliResult, Session, segment};
use ha_api::progress::OrderProgress;
use ha_api::types::{Committed, InstancePower, ReasonRequest};
use policies::{EventCode, InstanceKind};
use reqwest::Method;
use std::time::Duration;

/// How long a reboot waits for the shutdown if `--wait` is not given. Equal to the default of `--wait`.
const SHUTDOWN_WAIT: Duration = Duration::from_secs(600);

fn path(name: &str, verb: &str) -> String {
    format!("/v1/instances/{}/{verb}", segment(name))
}

impl Session {
    pub(crate) async fn shut_down_instance(
        &self,
        PowerOrder { name, reason, yes, wait }: PowerOrder,
    ) -> CliResult {
        let warning = match self.kind_of(&name).await? {
            Some(InstanceKind::Service) => "Its service will stop and stay stopped",
            Some(InstanceKind::System) | None => "It will shut down and stay off",
        };
        self.confirm_node_of(&name, yes, warning).await?;
        self.power_instance(&name, "shutdown", &reason, wait.wait).await
    }

    pub(crate) async fn interrupt_instance(
        &self,
        PowerOrder { name, reason, yes, wait }: PowerOrder,
    ) -> CliResult {
        self.confirm_node_of(&name, yes, "Its kernel will crash, and it will fail over").await?;
        self.power_instance(&name, "nmi", &reason, wait.wait).await
    }

    pub(crate) async fn reboot_instance(
        &self,
        PowerOrder { name, reason, yes, wait }: PowerOrder,
    ) -> CliResult {
        let warning = match self.kind_of(&name).await? {
            Some(InstanceKind::Service) => "Its service will stop and start again",
            Some(InstanceKind::System) | None => "It will shut down and start again",
        };
        self.confirm_node_of(&name, yes, warning).await?;
        let request = ReasonRequest { reason: reason.clone() };
        let shutdown: Committed = self.client.order(Method::POST, &path(&name, "shutdown"), &request).await?;
        self.wait_for_power(wait.wait.or(Some(SHUTDOWN_WAIT)), &shutdown, &name).await?;
        self.power_instance(&name, "start", &reason, wait.wait).await
    }

    pub(crate) async fn power_instance(
        &self,
        name: &str,
        verb: &str,
        reason: &str,
        wait: Option<Duration>,
    ) -> CliResult {
        let request = ReasonRequest { reason: reason.to_owned() };
        let order: Committed = self.client.order(Method::POST, &path(name, verb), &request).await?;
        self.print(&order, crate::render::committed)?;
        self.wait_for_power(wait, &order, name).await
    }

    async fn wait_for_power(&self, limit: Option<Duration>, order: &Committed, name: &str) -> CliResult {
        let index = order.index;
        // An NMI is always a plain power command. Stop and start are plain power commands only below cluster level 3.
        let is_stop_or_start =
            order.events.iter().any(|it| it.index == index && it.code() == Some(EventCode::ProtectionPaused));
        let poll = async || {
            if is_stop_or_start {
                return self.order_state(index).await.map(OrderProgress::from);
            }
            let power: InstancePower = self.client.get(&path(name, "power")).await?;
            let Some(order) = power.orders.iter().find(|order| order.index == index) else {
                return Ok(OrderProgress::Ended(
                    vec![],
                    format!("{name} has left its node; see `hactl explain {name}`"),
                ));
            };
            let what = format!("{} of {name}", order.what);
            let next = match power.paused {
                Some(_) => format!("; it is not protected until `hactl instance start {name}` succeeds"),
                None => String::new(),
            };
            Ok(match &order.trouble {
                Some(trouble) => OrderProgress::Ended(vec![], format!("{what} failed: {trouble}{next}")),
                None if order.done => OrderProgress::Done(vec![format!("{what}: done")]),
                None => OrderProgress::UnderWay(vec![format!("{what}: in progress")]),
            })
        };
        // Poll more often than usual, because a tenant gets no event when a power command ends.
        self.wait(limit, POLL_INTERVAL / 5, poll).await
    }
}
