//! `hactl node join-code`: puts together the one command that sets up a server's agent.

use crate::session::follow::wait::ProgressLog;
use crate::session::{CliError, CliResult, Session, segment};
use futures::future::join_all;
use ha_api::base::address::host_port;
use ha_api::types::{HeartbeatAddress, JoinCodeRequest, JoinCodeResponse, MemberLine, MemberList};
use policies::{Millis, Wall};
use reqwest::Method;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// A join code's default lifetime: long enough to add a rack of servers first and visit them afterwards.
pub(crate) const TTL: Millis = Millis::secs(3600);

#[derive(Serialize, Deserialize)]
pub(crate) struct JoinCommand {
    node: String,
    command: String,
    expires: Wall,
    /// The `--allow-*` options that the existing services need. They are not part of `command`, because a node no longer starts an allowed
    /// unit by itself.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    allow: String,
}

impl Session {
    pub(crate) async fn join_code(&self, name: &str, ttl: Millis) -> CliResult {
        let join = self.join_command(name, ttl, &self.heartbeat_addresses().await?).await?;
        self.print(&join, |join| self.render_join(join))
    }

    pub(crate) async fn join_command(
        &self,
        name: &str,
        ttl: Millis,
        members: &str,
    ) -> Result<JoinCommand, CliError> {
        let allow =
            crate::session::inventory::allow_options(&self.exported("instance", false).await?.instances);
        let path = format!("/v1/nodes/{}/join-code", segment(name));
        let created = self.client.order(Method::POST, &path, &JoinCodeRequest { ttl }).await;
        let JoinCodeResponse { code, expires } =
            created.map_err(crate::session::inventory::with_upgrade_hint)?;
        let command = format!("ha-agent join {name} --members {members} --code {code}");
        Ok(JoinCommand { node: name.to_owned(), command, expires, allow })
    }

    pub(crate) fn render_join(&self, JoinCommand { node, command, expires, allow }: &JoinCommand) -> String {
        let until = ha_api::base::time::local(*expires, &self.printer.screen().zone);
        let allow = if allow.is_empty() { "--allow-unit UNIT --allow-path PATH" } else { allow };
        format!(
            "Run this as root on {node}. The code works once, until {until}:\n\n  {command}\n\n\
             To let the cluster start services there, add: {allow}\n"
        )
    }

    /// The value of `--members`, ready for a shell. Every member is asked, because only the member itself knows its heartbeat address.
    pub(crate) async fn heartbeat_addresses(&self) -> Result<String, CliError> {
        const PATH: &str = "/v1/heartbeat-address";
        let any: HeartbeatAddress =
            self.client.get(PATH).await.map_err(crate::session::inventory::with_upgrade_hint)?;
        let MemberList { members, .. } = self.client.get("/v1/members").await?;
        let query_address = async |member: &MemberLine| {
            let own_host = async |like: &str| {
                let (host, port) =
                    (host_port(&member.address).unwrap_or_default().0, host_port(like).unwrap_or_default().1);
                resolve(host, port).await
            };
            match self.client.at(&member.api, self.timeout())?.get_once(PATH).await {
                Ok(HeartbeatAddress { address }) => {
                    let (host, port) = host_port(&address).unwrap_or_default();
                    let found = resolve(host, port).await?;
                    if found.ip().is_unspecified() { own_host(&address).await } else { Ok(found) }
                }
                // Guess the address instead of omitting the member, which would otherwise get no heartbeats and consider the node dead.
                Err(error) => {
                    let (id, guess) = (member.id, own_host(&any.address).await?);
                    let hint = format!("Assuming {guess}; correct --members if that is wrong");
                    ProgressLog::default().print(vec![format!(
                        "warning: cannot get the heartbeat address of {id}: {error}. {hint}"
                    )])?;
                    Ok(guess)
                }
            }
        };
        let all = join_all(members.iter().map(query_address)).await.into_iter();
        let list = all.map(|it| it.map(|it| it.to_string())).collect::<Result<Vec<_>, CliError>>()?.join(",");
        Ok(if list.contains('[') { format!("'{list}'") } else { list })
    }
}

/// Agents need IP addresses. Loopback addresses come last, because a machine's own name often resolves to one too.
async fn resolve(host: &str, port: u16) -> Result<SocketAddr, CliError> {
    let failed = |reason: String| {
        CliError::Local(format!(
            "cannot resolve member {host:?}: {reason}; check this machine's name service"
        ))
    };
    let found = tokio::net::lookup_host((host, port)).await.map_err(|error| failed(error.to_string()))?;
    let best = found
        .min_by_key(|it| (it.ip().is_loopback(), it.is_ipv6()))
        .ok_or_else(|| failed("no address".into()))?;
    if best.ip().is_loopback() && best.ip().to_string() != host {
        ProgressLog::default().print(vec![format!(
            "warning: {host} resolves to {best} here; put its real address into --members"
        )])?;
    }
    Ok(best)
}
