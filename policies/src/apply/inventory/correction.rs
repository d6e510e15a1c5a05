//! Which parts of a node's or instance's configuration may change while a failover involves it.
//!
//! A wrong password or a volume that no longer exists must be correctable, or the failover never ends. But a change must not alter what
//! a completed step refers to, or add anything that the old node was not cut off from.

use crate::model::{Phase, Plan};
use crate::state::ClusterState;
use vocabulary::{Action, FenceDevice, Instance, LevelRule, Node};

impl ClusterState {
    /// The reason that the node's configuration cannot change like this now, if any.
    pub(in crate::apply) fn node_change_blocker(
        &self,
        plan: &Plan,
        old: &Node,
        new: &Node,
    ) -> Option<String> {
        let did = |is: &dyn Fn(&Action) -> bool| {
            plan.intents.iter().any(|it| it.is_done() && *it.action.node() == old.name && is(&it.action))
        };
        let places = |node: &Node| Vec::from_iter(node.fencing.iter().map(FenceDevice::place));
        let is_fenced = old.name == plan.decision.from && plan.phase >= Phase::Moving;
        let is_port_used = |name: &String| {
            did(
                &|it| matches!(it, Action::ClosePort { port, .. } | Action::OpenPort { port, .. } | Action::AttachVif { port, .. } if port == name),
            )
        };
        let mut ports = old.ports.iter().zip(&new.ports);
        let fixed = [
            (
                "fence device",
                (places(old) != places(new) || old.identity != new.identity)
                    && did(&|it| matches!(it, Action::PowerOff { .. } | Action::PowerOn { .. })),
            ),
            (
                "ports",
                old.ports.len() != new.ports.len()
                    || ports.any(|(old, new)| old != new && (is_fenced || is_port_used(&old.port))),
            ),
            (
                "initiator",
                old.initiator != new.initiator
                    && did(&|it| matches!(it, Action::Revoke { .. } | Action::Attach { .. })),
            ),
            (
                "storage addresses",
                old.storage_addresses != new.storage_addresses
                    && did(&|it| matches!(it, Action::Revoke { .. } | Action::Attach { .. })),
            ),
            ("member", old.member != new.member),
            ("standby image", old.standby != new.standby),
        ];
        self.first_fixed(plan, &fixed)
    }

    pub(in crate::apply) fn instance_change_blocker(
        &self,
        plan: &Plan,
        old: &Instance,
        new: &Instance,
    ) -> Option<String> {
        // No further isolation step runs once the old node's holder process is ordered to release the service, or once the fence proof is
        // complete.
        let is_cut_off = plan.phase >= Phase::Moving || plan.service_stop().is_some();
        let provider = |it: &Instance| it.boot.as_ref().map(|boot| boot.provider.clone());
        let is_boot_set =
            plan.intents.iter().any(|it| it.is_done() && matches!(it.action, Action::SetBoot { .. }));
        let adds_volume = new.volumes.iter().any(|it| !old.volumes.contains(it));
        let adds_address =
            new.addresses.iter().any(|new| old.addresses.iter().all(|old| old.address.ip != new.address.ip));
        let fixed = [
            ("volumes, other than by removing one", adds_volume && is_cut_off),
            ("addresses, other than by removing one", adds_address && is_cut_off),
            (
                "networks",
                old.networks.len() != new.networks.len() || old.networks != new.networks && is_cut_off,
            ),
            ("boot source", provider(old) != provider(new) || old.boot != new.boot && is_boot_set),
            ("kind", old.kind() != new.kind()),
            ("member", old.member != new.member),
        ];
        self.first_fixed(plan, &fixed)
    }

    fn first_fixed(&self, Plan { id, .. }: &Plan, fixed: &[(&str, bool)]) -> Option<String> {
        if !self.level.has(LevelRule::CorrectionInFailover) {
            return Some(format!("it is part of failover {id}; wait for it to finish"));
        }
        let (what, _) = fixed.iter().find(|(_, is_fixed)| *is_fixed)?;
        Some(format!(
            "failover {id} depends on its {what}; wait for it to finish, or run `hactl failover abort {id}`"
        ))
    }
}
