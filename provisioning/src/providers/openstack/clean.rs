//! Returns a fenced node to its cloud: removes its resources and has Ironic erase it.
//!
//! Why it exists: Ironic only cleans nodes that are out of maintenance. It would also detach every volume recorded for the node, even a
//! volume that another node now uses. What it never does: undeploy a node in use, or end a maintenance that somebody else started.
//!
//! The steps: end our maintenance, delete the volume targets once the node is off, undeploy (from `clean failed`: `manage`, then `provide`),
//! and wait until the node is available and free. An unanswered undeploy is repeated only by the next attempt, because a late copy could
//! hit the node's next user.

use super::*;
use ::openstack::{PowerState, PowerTarget};

/// Ironic's fault name for the maintenance caused by a failed cleaning (`ironic/common/faults.py`).
const CLEAN_FAILURE: &str = "clean failure";
/// Timeout for Ironic to power a node off before cleaning. With a lower value, a node with a slow BMC stays quarantined. With a higher one,
/// a dead BMC is reported later.
const SWITCH_OFF_MAX: Duration = Duration::from_secs(60);

impl Openstack {
    /// Whether the node is free, as after a cleaning.
    pub(super) async fn is_clean(
        &self,
        holder: &str,
        deadline: Instant,
    ) -> Result<ProviderReading, ProviderError> {
        let node = self.node(Some(holder), deadline).await?;
        let reading = describe_node(&node);
        Ok(match (&node.provision_state, node.is_settled()) {
            (ProvisionState::Available, true) => {
                ProviderReading::new(!node.maintenance && self.claimant.other(&node).is_none(), reading)
            }
            (ProvisionState::CleanFailed | ProvisionState::Error, true) => ProviderReading::failed(reading),
            _ => ProviderReading::new(false, reading),
        })
    }

    /// Starts or resumes cleaning. A step that is already in progress is left alone.
    pub(super) async fn clean(
        &self,
        desired: Change<'_>,
        holder: &str,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        let (mut node, baremetal) = (self.node(Some(holder), deadline).await?, self.cloud.baremetal());
        if let Some(reason) = cleaning_refusal(&node, &self.claimant) {
            return Err(ProviderError::Refused { doing: desired.to_string(), reason });
        }
        if node.is_fenced() && node.power_state != Some(PowerState::Off) {
            node = self.power_off_and_wait(desired, &node, permit, deadline).await?;
        }
        // End the maintenance first: while a node is in maintenance, Ironic ignores the agent that erases it.
        if node.maintenance {
            baremetal.clear_maintenance(&node.uuid, permit, deadline).await?;
        }
        let targets: &[ProvisionTarget] = match node.provision_state {
            ProvisionState::Active
            | ProvisionState::Error
            | ProvisionState::DeployWait
            | ProvisionState::DeployFailed => {
                self.delete_volume_targets(&node, permit, deadline).await?;
                &[ProvisionTarget::Deleted]
            }
            ProvisionState::Manageable => &[ProvisionTarget::Provide],
            ProvisionState::CleanFailed => &[ProvisionTarget::Manage, ProvisionTarget::Provide],
            ProvisionState::Available
            | ProvisionState::Deleting
            | ProvisionState::Cleaning
            | ProvisionState::CleanWait
            | ProvisionState::Enroll
            | ProvisionState::Verifying
            | ProvisionState::Deploying
            | ProvisionState::Other(_) => &[],
        };
        for target in targets {
            baremetal.set_provision(&node.uuid, target, permit, deadline).await?;
        }
        Ok(())
    }

    /// Has Ironic power off a node that Ironic records as on, whatever the BMC reads. Such a record remains if Ironic crashed during the
    /// fence. Without this step, Ironic would power the node on after maintenance and refuse to remove its volume targets.
    async fn power_off_and_wait(
        &self,
        desired: Change<'_>,
        node: &Node,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<Node, ProviderError> {
        self.cloud.baremetal().set_power(&node.uuid, PowerTarget::Off, permit, deadline).await?;
        let (started, until) = (Instant::now(), deadline.min(Instant::now() + SWITCH_OFF_MAX));
        loop {
            let node = self.node(Some(node.uuid.as_str()), deadline).await?;
            if node.is_settled() && node.power_state == Some(PowerState::Off) {
                return Ok(node);
            }
            if !wait_for_next_poll(started, until).await {
                let reason = Refusal::DeviceRefused(format!(
                    "Ironic did not power it off in time: it is {}",
                    describe_node(&node)
                ));
                return Err(ProviderError::Refused { doing: desired.to_string(), reason });
            }
        }
    }

    /// Deletes the node's volume targets, which now belong to its successor. Ironic allows this only while the node is off.
    async fn delete_volume_targets(
        &self,
        node: &Node,
        permit: &dyn Permit,
        deadline: Instant,
    ) -> Result<(), ProviderError> {
        let baremetal = self.cloud.baremetal();
        if node.power_state != Some(PowerState::Off) {
            return Ok(());
        }
        for target in baremetal.volume_targets(Some(&node.uuid), deadline).await? {
            baremetal.delete_volume_target(&target.uuid, permit, deadline).await?;
        }
        Ok(())
    }
}

/// Why the node must not be cleaned, or cannot be.
fn cleaning_refusal(node: &Node, claimant: &Claimant) -> Option<Refusal> {
    let refused = |reason: String| Some(Refusal::DeviceRefused(reason));
    if node.maintenance && !node.is_fenced() && node.fault.as_deref() != Some(CLEAN_FAILURE) {
        return refused(format!("someone else put it in maintenance: {}", maintenance_reason(node)));
    }
    if node.protected {
        return refused("it is protected in Ironic".to_owned());
    }
    match &node.provision_state {
        ProvisionState::Available => claimant.other(node).map(|claim| claim::claimed_by_other(claim)),
        // A node that we fenced is off. A node that is powered on and not in maintenance is in use.
        ProvisionState::Active | ProvisionState::DeployWait
            if !node.is_fenced() && node.power_state != Some(PowerState::Off) =>
        {
            refused(
                "it is on and was not fenced by this cluster; if it is not in use, run `hactl node \
                 power off` first"
                    .to_owned(),
            )
        }
        ProvisionState::Enroll
        | ProvisionState::Verifying
        | ProvisionState::Deploying
        | ProvisionState::Other(_) => refused(format!("it is {}", describe_node(node))),
        ProvisionState::Active
        | ProvisionState::DeployWait
        | ProvisionState::DeployFailed
        | ProvisionState::Error
        | ProvisionState::Manageable
        | ProvisionState::CleanFailed
        | ProvisionState::Deleting
        | ProvisionState::Cleaning
        | ProvisionState::CleanWait => None,
    }
}

#[cfg(test)]
mod tests {
    use super::claim::tests::node;
    use super::*;

    #[test]
    fn only_what_we_have_fenced_and_nobody_uses_is_cleaned() {
        let claimant = Claimant::new("c1");
        let ours = json!("fenced by ha-supervisord, token i3");
        for entries in [
            json!({ "maintenance": true, "maintenance_reason": ours }),
            // An earlier cleaning attempt ended our maintenance, or the node was fenced by isolation only.
            json!({}),
            json!({ "maintenance": true, "maintenance_reason": ours, "power_state": "power on" }),
            json!({ "maintenance": true, "maintenance_reason": "x", "fault": "clean failure",
                "provision_state": "clean failed" }),
            json!({ "provision_state": "available" }),
            json!({ "provision_state": "cleaning", "reservation": "conductor-1" }),
        ] {
            assert_eq!(cleaning_refusal(&node(&entries), &claimant), None, "{entries}");
        }
        for (entries, reason) in [
            (
                json!({ "maintenance": true, "maintenance_reason": "new DIMMs" }),
                "the device refused: someone else put it in maintenance: new DIMMs",
            ),
            (
                json!({ "maintenance": true, "fault": "power failure" }),
                "the device refused: someone else put it in maintenance: no reason given",
            ),
            (json!({ "protected": true }), "the device refused: it is protected in Ironic"),
            (
                json!({ "power_state": "power on" }),
                "the device refused: it is on and was not fenced by this cluster; if it is not in use, run `hactl node power off` first",
            ),
            (
                json!({ "power_state": null }),
                "the device refused: it is on and was not fenced by this cluster; if it is not in use, run `hactl node power off` first",
            ),
            (
                json!({ "provision_state": "available", "instance_uuid": "a7" }),
                "held by another Ironic user (instance_uuid a7)",
            ),
            (json!({ "provision_state": "rescue" }), "the device refused: it is Other(\"rescue\")"),
        ] {
            assert_eq!(
                cleaning_refusal(&node(&entries), &claimant).map(|reason| reason.to_string()),
                Some(reason.to_owned()),
                "{entries}"
            );
        }
    }
}
