//! Probes, adds and announces an instance's addresses, and removes them.

use super::HeldInstance;
use crate::hold::reconciler::NodeContext;
use crate::hold::record::{HoldStage, TakenAddress};
use crate::hold::task::Task;
use crate::hold::{log_line, network};
use std::net::IpAddr;
use std::time::Duration;
use vocabulary::Address;

/// A machine that has the address replies to the first probe within this time. On the first attempt, mounting waits only this long for the
/// probe; the rest of the probe runs in parallel with the file system check.
const VETO_WAIT: Duration = Duration::from_millis(20);

/// The addresses on this node's interfaces.
pub(crate) fn present() -> Result<Vec<IpAddr>, String> {
    let all = nix::ifaddrs::getifaddrs()
        .map_err(|error| format!("cannot list the addresses: {error}; check `ip address`"))?;
    let ip = |it: nix::sys::socket::SockaddrStorage| {
        it.as_sockaddr_in().map(|it| IpAddr::from(it.ip())).or(it.as_sockaddr_in6().map(|it| it.ip().into()))
    };
    Ok(all.filter_map(|it| ip(it.address?)).collect())
}

impl HeldInstance {
    /// Finds the interfaces of new addresses, and starts probing whether another machine has them.
    pub(crate) fn start_probe(&mut self, node: &NodeContext) -> Result<(), String> {
        for wanted in self.record.service.addresses.clone() {
            if !self.record.addresses.iter().any(|it| it.wanted == wanted) {
                let placed = network::Network::read()
                    .and_then(|it| it.locate(&wanted))
                    .map_err(|it| it.to_string())?;
                self.record.addresses.push(TakenAddress { wanted, placed, is_probed: false });
            }
        }
        let new = Vec::from_iter(
            self.record.addresses.iter().filter(|it| !it.is_probed).map(|it| it.placed.clone()),
        );
        if !new.is_empty() {
            self.may_take(node)?;
            self.commit(node)?;
            self.probe = Some(Task::start(&node.exchange, "probe", move || network::probe(&new, || ())));
        }
        Ok(())
    }

    /// Fails if the probe finds another machine with one of the addresses: that machine may still have the volumes too.
    pub(crate) fn check_for_duplicate(&mut self) -> Result<(), String> {
        self.finish_probe(if self.record.trouble.is_some() { Duration::MAX } else { VETO_WAIT })
    }

    /// Waits up to `limit` for the probe. An unfinished probe keeps running.
    pub(crate) fn finish_probe(&mut self, limit: Duration) -> Result<(), String> {
        if let Some(result) = Task::finish_within(&mut self.probe, limit) {
            self.is_vetoed = matches!(result, Err(network::ProbeError::Taken(_)));
            result.map_err(|error| error.to_string())?;
            self.record.addresses.iter_mut().for_each(|it| it.is_probed = true);
        }
        Ok(())
    }

    pub(crate) fn add_addresses(&mut self, node: &NodeContext) -> Result<(), String> {
        let probed = self.finish_probe(Duration::MAX);
        let mut result = Ok(());
        let is_repair = self.record.stage == HoldStage::Holding;
        let (present, mut placed) = (present()?, vec![]);
        for taken in self.record.addresses.iter().filter(|it| it.is_probed) {
            let Address { address, .. } = taken.wanted;
            let is_present = present.contains(&address.ip);
            let permitted = match (is_present, is_repair) {
                (true, _) => Ok(()),
                (false, true) => self.may_repair(node, &format!("address {address} is gone")),
                (false, false) => self.may_take(node),
            };
            let ensured = permitted.and_then(|()| match is_repair && self.limits(node).is_none() {
                true => Ok(false),
                false => network::ensure(&taken.placed).map_err(|it| it.to_string()),
            });
            if ensured == Ok(true) && is_repair {
                log_line(format_args!("address {address} was changed or removed, and is put back"));
                node.announcer.again();
            }
            placed.extend((is_present || ensured.is_ok()).then(|| taken.placed.clone()));
            result = result.and(ensured.map(drop));
        }
        self.announce(node, placed);
        probed.and(result)
    }

    pub(crate) fn announce(&mut self, node: &NodeContext, placed: Vec<network::PlacedAddress>) {
        if placed != self.announced {
            node.announcer.set(placed.clone());
            self.announced = placed;
        }
    }

    pub(crate) fn drop_surplus_addresses(&mut self, node: &NodeContext) -> Result<(), String> {
        while let Some(at) =
            self.record.addresses.iter().rposition(|it| !self.record.service.addresses.contains(&it.wanted))
        {
            let Some(placed) = self.record.addresses.get(at).map(|it| it.placed.clone()) else { break };
            self.announce(node, self.announced.iter().filter(|it| **it != placed).cloned().collect());
            network::remove(&placed).map_err(|it| it.to_string())?;
            self.record.addresses.remove(at);
            self.commit(node)?;
        }
        Ok(())
    }
}
