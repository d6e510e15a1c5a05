//! The answers to what an engine asks of servers, BMCs and providers.

use crate::{Cluster, Server};
use policies::{Input, Millis, NodeId, Output, ProbeRequest};

/// How long a PDU takes to read its outlets.
pub const OUTLETS_READ: Millis = Millis(300);

impl<Event> Cluster<Event> {
    /// The answer as things are now. A node without a server answers nothing.
    ///
    /// # Panics
    /// The output is not a question.
    pub fn answer<'a>(&self, question: Output, server_of: impl Fn(&NodeId) -> Option<&'a Server>) -> Input {
        match question {
            Output::Probe(ProbeRequest { node, .. }) => {
                let answers = server_of(&node).is_some_and(Server::kernel_answers);
                Input::ProbeDone { node, answers: Ok(answers) }
            }
            Output::ProbeHttp { node, .. } => {
                let answers = server_of(&node).is_some_and(|it| it.kernel_answers() && !it.http_fails);
                Input::HttpProbed { node, answers }
            }
            Output::ReadPower(at) => {
                let power = server_of(&at.node.name).and_then(|it| it.read_power(&at.node));
                Input::PowerRead { node: at.node.name.clone(), power, took: Millis(0) }
            }
            Output::ReadOutlets { at, ticket } => {
                let outlets = server_of(&at.node.name).and_then(|it| it.bmc.read_outlets(it.power(), &at));
                Input::OutletsRead { ticket, outlets, took: OUTLETS_READ }
            }
            Output::CheckFence { node, levels, .. } => {
                let checks = server_of(&node).map(|it| it.bmc.check_levels(it.power(), &levels));
                Input::FenceChecked { node, levels: checks.unwrap_or_default() }
            }
            Output::Check { check, .. } => {
                let finding = self.providers.finding(&check.to_string());
                Input::ProviderChecked { check, finding }
            }
            Output::CheckBatch { provider, checks } => {
                let results = checks.into_iter().map(|(check, _)| {
                    let finding = self.providers.finding(&check.to_string());
                    (check, Some(finding))
                });
                Input::BatchChecked { provider: provider.name, results: results.collect() }
            }
            Output::Propose { .. }
            | Output::Execute { .. }
            | Output::HandOver(_)
            | Output::Resign
            | Output::Incapable(_)
            | Output::Broadcast(_)
            | Output::Watch { .. }
            | Output::Unwatch { .. } => unreachable!("{question:?} is not a question"),
        }
    }
}
