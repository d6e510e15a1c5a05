//! Takes Neutron ports from one node and gives them to another.
//!
//! Neutron reports its database, not the switch. With Ironic's default network interface, `flat`, no switch is ever configured. With the
//! interface `neutron` the switch is configured, but a failure at the switch is only logged, and the port still reads as unbound
//! (`update_port` in neutron/plugins/ml2/plugin.py). So an unbound port proves isolation only where the operator vouches for that.

use super::*;
use ::openstack::{NodePort, PortGroup};

/// Key in an unbound port's `binding:profile`: the node that it was taken from.
const FROM: &str = "ha_from";

impl Openstack {
    pub(super) async fn check_nic(
        &self,
        nic: &PortUuid,
        deadline: Instant,
    ) -> Result<Finding, ProviderError> {
        let Some(nic) = self.cloud.baremetal().nic(nic, deadline).await? else {
            return Ok(Finding::Absent(no_nic(nic)));
        };
        let node = self.cloud.baremetal().node(&nic.node_uuid, deadline).await?;
        if node.network_interface.as_deref() == Some("noop") {
            let reason = "the node has network_interface=noop, which ignores VIFs; set it to flat or neutron";
            return Ok(Finding::Faulty(reason.to_owned()));
        }
        Ok(self.unbinding_caveat(&node).map_or(Finding::Fine, Finding::Unprovable))
    }

    pub(super) async fn nics(
        &self,
        node: &NodeUuid,
        deadline: Instant,
    ) -> Result<(Vec<NodePort>, Vec<PortGroup>), CallError> {
        let nics = self.cloud.baremetal().ports(Some(node), deadline).await?;
        let groups = match nics.iter().any(|nic| nic.portgroup_uuid.is_some()) {
            true => self.cloud.baremetal().port_groups(Some(node), deadline).await?,
            false => vec![],
        };
        Ok((nics, groups))
    }

    /// The Neutron ports that Ironic has attached to the node. They are read from the node's NICs, because `GET /nodes/N/vifs` needs the
    /// conductor and takes seconds if the conductor is busy.
    async fn vifs(&self, node: &NodeUuid, deadline: Instant) -> Result<Vec<PortId>, CallError> {
        let (nics, groups) = self.nics(node, deadline).await?;
        let vifs = nics.iter().filter_map(NodePort::vif).chain(groups.iter().filter_map(PortGroup::vif));
        // Ironic also accepts names as VIF ids, but none of our instances is configured with one.
        Ok(vifs.filter_map(|vif| vif.parse().ok()).collect())
    }

    /// Why the node might still reach the network although no port is bound to it.
    fn unbinding_caveat(&self, node: &Node) -> Option<String> {
        match node.network_interface.as_deref() {
            Some("neutron") if self.trust.port_unbinding => None,
            Some("neutron") => Some(
                "Neutron reports a port as unbound even if it could not configure the switch; \
                 to accept that risk, set the provider's trust.port_unbinding"
                    .to_owned(),
            ),
            other => Some(format!(
                "the node has network_interface={}, so unbinding closes no switch port; that takes network_interface=neutron",
                other.unwrap_or("unknown").escape_debug()
            )),
        }
    }

    pub(super) async fn is_closed(
        &self,
        holder: Option<&str>,
        deadline: Instant,
    ) -> Result<ProviderReading, ProviderError> {
        let node = id(holder.ok_or_else(no_ironic_device)?)?;
        let open = |how: &str, ports: &[Port]| {
            let ids: Vec<&str> = ports.iter().map(|port| port.id.as_str()).collect();
            Ok(ProviderReading::new(false, format!("{how} to the node: {}", ids.join(", "))))
        };
        let bound = self.cloud.network().bound_to(&node, deadline).await?;
        if !bound.is_empty() {
            return open("bound", &bound);
        }
        let pending = self.pending(&node, deadline).await?;
        if !pending.is_empty() {
            return open("attached", &pending);
        }
        let node = self.cloud.baremetal().node(&node, deadline).await?;
        Ok(isolated("nothing is bound to the node".to_owned(), self.unbinding_caveat(&node)))
    }

    /// Unbinds the node's ports. Bound ports are handled first, because that works while Ironic is down.
    pub(super) async fn close(
        &self,
        holder: Option<&str>,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        let node = id(holder.ok_or_else(no_ironic_device)?)?;
        for port in self.cloud.network().bound_to(&node, deadline).await? {
            self.unbind(&port, &node, permit, deadline).await?;
        }
        for port in self.pending(&node, deadline).await? {
            self.unbind(&port, &node, permit, deadline).await?;
        }
        Ok(())
    }

    /// Unbound ports that Ironic has attached to the node but that lack the [`FROM`] marker for it, as on a spare whose deployment failed or
    /// never began. Without the marker, the ports would not be detached in Ironic before the next spare gets them.
    async fn pending(&self, node: &NodeUuid, deadline: Instant) -> Result<Vec<Port>, ProviderError> {
        let mut pending = vec![];
        for vif in self.vifs(node, deadline).await? {
            let port = match self.cloud.network().port(&vif, deadline).await {
                Err(error) if error.is_absent() => continue,
                port => port?,
            };
            if host(&port).is_none() && taken_from(&port) != Some(node.as_str()) {
                pending.push(port);
            }
        }
        Ok(pending)
    }

    /// Unbinds the port if it is unchanged since it was read. Ironic still has the port attached to a node, so that node is recorded in the
    /// port's profile.
    async fn unbind(
        &self,
        port: &Port,
        from: &NodeUuid,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        let (host_id, profile) = (Some(String::new()), Some([(FROM.to_owned(), json!(from))].into()));
        let change = PortChange { host_id, profile, ..PortChange::default() };
        self.cloud.network().update_port(&port.id, &change, port.revision_number, permit, deadline).await?;
        Ok(())
    }

    pub(super) async fn has_vif(
        &self,
        node: &NodeUuid,
        vif: &PortId,
        deadline: Instant,
    ) -> Result<ProviderReading, ProviderError> {
        let (port, baremetal) = (self.cloud.network().port(vif, deadline).await?, self.cloud.baremetal());
        let is_attached = self.vifs(node, deadline).await?.contains(vif);
        // Up to 2025.1, Ironic binds a port at once only for an active node (`vif_attach` in ironic/drivers/modules/network/common.py). For
        // any other node, an attached but unbound port counts as done.
        if is_attached
            && host(&port).is_none()
            && baremetal.node(node, deadline).await?.provision_state != ProvisionState::Active
        {
            return Ok(ProviderReading::new(true, "attached; the deployment will bind it".to_owned()));
        }
        let reading = format!("bound to {}, {}", host(&port).unwrap_or("nothing"), port.status);
        Ok(ProviderReading::new(is_attached && host(&port) == Some(node.as_str()), reading))
    }

    pub(super) async fn attach_vif(
        &self,
        desired: Change<'_>,
        (node, nic): (&NodeUuid, &PortUuid),
        vif: &PortId,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        let (port, baremetal) = (self.cloud.network().port(vif, deadline).await?, self.cloud.baremetal());
        if let Some(other) = host(&port).filter(|host| *host != node.as_str()) {
            let reason = Refusal::HeldByOther(format!("node {other}"));
            return Err(ProviderError::Refused { doing: desired.to_string(), reason });
        }
        self.detach_from_previous(desired, &port, permit, deadline).await?;
        let nic =
            baremetal.nic(nic, deadline).await?.ok_or_else(|| ProviderError::Configuration(no_nic(nic)))?;
        Ok(baremetal.attach_vif(node, vif, Some(&nic), permit, deadline).await?)
    }

    /// Detaches the port from its previous node in Ironic. Otherwise Ironic would unbind the port when it undeploys that node, even if
    /// another node has the port by then. The detach must finish before another node gets the port. So no request is sent while the previous
    /// node is locked: the request would wait for the lock and could run too late.
    async fn detach_from_previous(
        &self,
        desired: Change<'_>,
        port: &Port,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        let Some(from) = taken_from(port) else { return Ok(()) };
        let (from, baremetal) = (id::<NodeUuid>(from)?, self.cloud.baremetal());
        let attached = match self.vifs(&from, deadline).await {
            Err(error) if error.is_absent() => return Ok(()),
            attached => attached?,
        };
        if !attached.contains(&port.id) {
            return Ok(());
        }
        if let Some(holder) = baremetal.node(&from, deadline).await?.reservation {
            let reason = format!("cannot detach it from node {from}, which is locked by {holder}");
            return Err(ProviderError::Refused {
                doing: desired.to_string(),
                reason: Refusal::DeviceRefused(reason),
            });
        }
        Ok(baremetal.detach_vif(&from, &port.id, permit, deadline).await?)
    }
}

/// Where the port is bound.
fn host(port: &Port) -> Option<&str> {
    port.host_id.as_deref().filter(|host| !host.is_empty())
}

fn taken_from(port: &Port) -> Option<&str> {
    port.profile.get(FROM).and_then(Value::as_str)
}

fn no_nic(nic: &PortUuid) -> String {
    format!("Ironic has no port or port group {nic}")
}
