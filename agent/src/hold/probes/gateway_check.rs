//! The part of a spare's advance check that asks the addresses' gateways.

use super::ProbeContext;
use crate::hold::network::{GatewayError, GatewayProbe, GatewayRequest, Network, NodeRole, Target};
use vocabulary::Address;

/// Asks each gateway once, however many addresses have it.
pub struct GatewayCheck<'a> {
    context: &'a ProbeContext,
    probe: GatewayProbe,
    results: Vec<(GatewayRequest, Option<String>)>,
}

impl<'a> GatewayCheck<'a> {
    pub fn new(context: &'a ProbeContext) -> GatewayCheck<'a> {
        GatewayCheck { context, probe: GatewayProbe::default(), results: Vec::new() }
    }

    /// A sentence if the address has a `gateway` that does not answer. One that cannot be asked must not cost the instance its spare.
    pub fn lack(&mut self, network: &Network, address: &Address) -> Option<String> {
        let gateway = address.gateway?;
        let placed = network.locate(address).ok().filter(|it| network.expect_link(it).is_ok())?;
        let request =
            GatewayRequest::new(network, &placed, Target::Gateway(gateway), NodeRole::Spare).ok()?;
        if let Some((_, lack)) = self.results.iter().find(|(asked, _)| *asked == request) {
            return lack.clone();
        }

        let lack = match self.probe.run(&request, &self.context.gateways) {
            Err(silent @ GatewayError::Silent { .. }) => {
                Some(format!("{silent}; check the router, the switch port and the address's `gateway`"))
            }
            Ok(()) | Err(GatewayError::NotTested { .. }) => None,
        };
        self.results.push((request, lack.clone()));
        lack
    }
}
