//! What the leader orders a node's holder process to do: something for each instance, and tasks for the instances that it may get.
//!
//! An order is built as a [`NodeOrder`], and read through the methods of [`HolderOrder`]. The variants of that are only its encodings.

use super::{DependencyTest, Handover, Service, ServiceAssignment};
use crate::base::primitives::InstanceId;
use crate::message::reservation::ReservationTask;
use crate::message::used_elsewhere::UsedElsewhere;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeOrder {
    /// The holder releases every instance that is not listed.
    pub instances: BTreeMap<InstanceId, InstanceOrder>,
    /// Services that the node may be assigned later. The holder reports what is missing for each.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub prepare: Vec<Service>,
    /// The holder reports the result of each in [`HolderStatus::reservations`](crate::HolderStatus::reservations).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reservations: Vec<ReservationTask>,
    /// The holder reports the results in [`HolderStatus::tested`](crate::HolderStatus::tested).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tests: Vec<DependencyTest>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InstanceOrder {
    Hold(Box<ServiceAssignment>),
    /// Release it for a planned move, and confirm that.
    HandOver(Box<Handover>),
    /// Keep what is set up of it, and start nothing.
    Wait {
        why: String,
        /// For its repairs. `None`: what an earlier order has said still holds.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        used_elsewhere: Option<UsedElsewhere>,
    },
}

/// An order as it is sent: in the oldest encoding that can say it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HolderOrder {
    /// Run this assignment and nothing else.
    Hold(Box<ServiceAssignment>),
    /// Release everything: units, addresses and volumes. The lists are those of [`NodeOrder`].
    Release {
        /// Set in a planned move.
        handover: Option<Box<Handover>>,
        prepare: Vec<Service>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        reservations: Vec<ReservationTask>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        tests: Vec<DependencyTest>,
    },
    /// [`InstanceOrder::Wait`] for every instance.
    Wait {
        why: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        used_elsewhere: Option<UsedElsewhere>,
    },
    /// Only a holder with [`Feature::SeveralInstances`](crate::Feature::SeveralInstances) can read this.
    Each(Box<NodeOrder>),
}

/// What an order means for one instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Duty<'a> {
    Hold(&'a ServiceAssignment),
    Release(Option<&'a Handover>),
    Wait { why: &'a str, used_elsewhere: Option<&'a UsedElsewhere> },
}

impl From<NodeOrder> for HolderOrder {
    fn from(order: NodeOrder) -> HolderOrder {
        if order.instances.len() > 1 {
            return HolderOrder::Each(Box::new(order));
        }

        let NodeOrder { mut instances, prepare, reservations, tests } = order;
        let has_tasks = !(prepare.is_empty() && reservations.is_empty() && tests.is_empty());
        match instances.pop_first() {
            None => HolderOrder::Release { handover: None, prepare, reservations, tests },
            Some((_, InstanceOrder::HandOver(handover))) => {
                HolderOrder::Release { handover: Some(handover), prepare, reservations, tests }
            }
            Some(only) if has_tasks => HolderOrder::Each(Box::new(NodeOrder {
                instances: [only].into(),
                prepare,
                reservations,
                tests,
            })),
            Some((_, InstanceOrder::Hold(assignment))) => HolderOrder::Hold(assignment),
            Some((_, InstanceOrder::Wait { why, used_elsewhere })) => {
                HolderOrder::Wait { why, used_elsewhere }
            }
        }
    }
}

impl InstanceOrder {
    pub fn duty(&self) -> Duty<'_> {
        match self {
            InstanceOrder::Hold(assignment) => Duty::Hold(assignment),
            InstanceOrder::HandOver(handover) => Duty::Release(Some(handover)),
            InstanceOrder::Wait { why, used_elsewhere } => {
                Duty::Wait { why, used_elsewhere: used_elsewhere.as_ref() }
            }
        }
    }
}

impl HolderOrder {
    /// An order for the whole node to wait, which says nothing about other nodes.
    pub fn wait(why: impl Into<String>) -> HolderOrder {
        HolderOrder::Wait { why: why.into(), used_elsewhere: None }
    }

    pub fn duty(&self, instance: &InstanceId) -> Duty<'_> {
        match self {
            HolderOrder::Hold(assignment) if assignment.service.instance == *instance => {
                Duty::Hold(assignment)
            }
            HolderOrder::Hold(_) => Duty::Release(None),
            HolderOrder::Release { handover, .. } => {
                Duty::Release(handover.as_deref().filter(|it| it.service.instance == *instance))
            }
            HolderOrder::Wait { why, used_elsewhere } => {
                Duty::Wait { why, used_elsewhere: used_elsewhere.as_ref() }
            }
            HolderOrder::Each(order) => {
                order.instances.get(instance).map_or(Duty::Release(None), InstanceOrder::duty)
            }
        }
    }

    /// The duties that the order spells out.
    pub fn duties(&self) -> impl Iterator<Item = Duty<'_>> + Clone {
        let (only, each) = match self {
            HolderOrder::Hold(assignment) => (Some(Duty::Hold(assignment)), None),
            HolderOrder::Release { handover, .. } => {
                (handover.as_deref().map(|it| Duty::Release(Some(it))), None)
            }
            HolderOrder::Wait { why, used_elsewhere } => {
                (Some(Duty::Wait { why, used_elsewhere: used_elsewhere.as_ref() }), None)
            }
            HolderOrder::Each(order) => (None, Some(order.instances.values().map(InstanceOrder::duty))),
        };
        only.into_iter().chain(each.into_iter().flatten())
    }

    pub fn assignments(&self) -> impl Iterator<Item = &ServiceAssignment> + Clone {
        self.duties().filter_map(|it| if let Duty::Hold(assignment) = it { Some(assignment) } else { None })
    }

    pub fn assignments_mut(&mut self) -> Vec<&mut ServiceAssignment> {
        match self {
            HolderOrder::Hold(assignment) => vec![assignment],
            HolderOrder::Release { .. } | HolderOrder::Wait { .. } => vec![],
            HolderOrder::Each(order) => {
                let orders = order.instances.values_mut();
                orders
                    .filter_map(|it| if let InstanceOrder::Hold(it) = it { Some(&mut **it) } else { None })
                    .collect()
            }
        }
    }

    pub fn handovers(&self) -> impl Iterator<Item = &Handover> + Clone {
        self.duties().filter_map(|it| if let Duty::Release(handover) = it { handover } else { None })
    }

    /// True if any instance has to wait.
    pub fn has_wait(&self) -> bool {
        self.duties().any(|it| matches!(it, Duty::Wait { .. }))
    }

    /// As in [`NodeOrder::prepare`].
    pub fn prepare(&self) -> &[Service] {
        self.tasks().0
    }

    /// As in [`NodeOrder::reservations`].
    pub fn reservations(&self) -> &[ReservationTask] {
        self.tasks().1
    }

    /// As in [`NodeOrder::tests`].
    pub fn tests(&self) -> &[DependencyTest] {
        self.tasks().2
    }

    fn tasks(&self) -> (&[Service], &[ReservationTask], &[DependencyTest]) {
        match self {
            HolderOrder::Release { prepare, reservations, tests, .. } => (prepare, reservations, tests),
            HolderOrder::Each(order) => (&order.prepare, &order.reservations, &order.tests),
            HolderOrder::Hold(_) | HolderOrder::Wait { .. } => (&[], &[], &[]),
        }
    }
}
