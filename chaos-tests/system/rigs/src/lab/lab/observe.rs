//! Queries and wait conditions for a lab.
//!
//! Why it exists: trials, benches and soaks look at the same things. What it never does: change anything.

use super::{Lab, node, number};
use crate::lab::client::{InstanceResponse, ask_until};
use crate::lab::ledger::{self, CounterRecord};
use crate::trials::observed_cluster::{PATIENCE, format_nodes};
use demo::harness::error::{HarnessError, system, tail};
use demo::harness::wait::WaitStatus;
use ha_api::types::{NodeDetail, SpareLine};
use policies::{Epoch, NodeState, Verdict, causes};
use tokio::time::timeout;

impl Lab {
    pub(crate) async fn node(&self, machine: u8) -> Result<NodeDetail, HarnessError> {
        self.members.cluster.get("ask for a node", &format!("/v1/nodes/node-{machine}")).await
    }

    /// Where an instance is, by the cluster.
    pub(crate) async fn placed(&self, instance: u8) -> Result<(u8, Epoch), HarnessError> {
        let (node, epoch) = self.members.placed(&format!("web-{instance}")).await?;
        let machine = number(&node);
        let machine = machine.ok_or_else(|| HarnessError::Unexpected(format!("{node} has no number")))?;
        Ok((machine, epoch))
    }

    /// Waits until a spare waits hot.
    pub(crate) async fn waits_hot(&self, machine: u8) -> Result<(), HarnessError> {
        let name = node(machine)?;
        self.members
            .look(&format!("{name} to wait hot"), async || {
                let spares = match self
                    .members
                    .cluster
                    .get::<Vec<SpareLine>>("ask for the spares", "/v1/spares")
                    .await
                {
                    Ok(spares) => spares,
                    Err(error) => return Ok(WaitStatus::NotYet(causes(&error))),
                };
                Ok(match spares.iter().find(|spare| spare.name == name) {
                    Some(spare) if spare.waits_hot => WaitStatus::There(()),
                    Some(spare) => WaitStatus::NotYet(format!("its power reads {:?}", spare.power)),
                    None => WaitStatus::NotYet("it is no spare".to_owned()),
                })
            })
            .await
    }

    /// What stands on an instance's volume.
    pub(crate) fn ledger(&self, instance: u8) -> Result<Vec<CounterRecord>, HarnessError> {
        let bytes = match self.layout.local_disks {
            None => self.storage.read(instance)?,
            Some(_) if instance == 1 => self.read_ledger(&self.storage.copy_file()?)?,
            Some(_) => self.read_ledger(&self.storage.file(instance))?,
        };
        ledger::entries(&bytes)
            .map_err(|why| HarnessError::Unexpected(format!("the volume of web-{instance}: {why}")))
    }

    /// Waits until an instance serves and says what is wished for.
    pub(crate) async fn served(
        &self,
        instance: u8,
        condition: impl Fn(&InstanceResponse) -> bool,
    ) -> Result<InstanceResponse, HarnessError> {
        let mut seen = Err("nothing".to_owned());
        match timeout(PATIENCE, ask_until(instance, self.layout.ask_every, condition, &mut seen)).await {
            Ok(served) => Ok(served),
            Err(_) => {
                let (what, log) = (format!("web-{instance} to serve"), self.members.log());
                let seen = format!("{seen:?}; {}", self.members.under_way().await);
                Err(HarnessError::Late { what, within: PATIENCE, seen, tail: tail(&log), log })
            }
        }
    }

    pub(crate) async fn await_health(&self) -> Result<(), HarnessError> {
        self.members
            .look("all instances to be healthy", async || {
                let nodes = match self.members.nodes().await {
                    Ok(nodes) => nodes,
                    Err(error) => return Ok(WaitStatus::NotYet(causes(&error))),
                };
                let healthy = nodes.iter().filter(|line| {
                    matches!(line.state, NodeState::Active { .. }) && line.verdict == Verdict::Healthy
                });
                Ok(match healthy.count() == usize::from(self.layout.instances) {
                    true => WaitStatus::There(()),
                    false => WaitStatus::NotYet(format_nodes(&nodes)),
                })
            })
            .await
    }

    /// Where a machine's console is kept, of all its lives.
    pub(crate) fn console(&self, machine: u8) -> Result<String, HarnessError> {
        let file = self.dir.join(format!("rack/machines/node-{machine}/console"));
        let bytes = std::fs::read(&file).map_err(system(format!("read {}", file.display())))?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}
