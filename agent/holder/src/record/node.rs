//! The one file that holds the records of all instances on the node.
//!
//! A single record is written as release 0.4 wrote it, so that the node can go back to that. Several are a list, which 0.4 cannot read. It
//! then refuses to run, and so never reports as free what it knows nothing of.

use super::HoldRecord;
use core::fmt;
use core::marker::PhantomData;
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use vocabulary::{Epoch, InstanceId};

#[derive(Clone, Debug)]
pub struct NodeRecord<Target> {
    /// Oldest first.
    pub instances: Vec<HoldRecord<Target>>,
}

impl<Target> NodeRecord<Target> {
    pub fn is_empty(&self) -> bool {
        self.instances.is_empty()
    }

    pub fn of(&self, instance: &InstanceId) -> Option<&HoldRecord<Target>> {
        self.instances.iter().find(|it| it.service.instance == *instance)
    }

    /// Drops the instances that have been released since this was saved, and returns whether there was one. That must be saved even if
    /// `current` cannot be: the next holder process would repair such an instance, which may run on another node by then.
    pub fn drop_released(&mut self, current: &NodeRecord<Target>) -> bool {
        let count = self.instances.len();
        self.instances
            .retain(|saved| current.of(&saved.service.instance).is_some_and(|it| it.epoch == saved.epoch));
        self.instances.len() < count
    }

    /// The epoch for the node's heartbeats, which have room for one: that of the oldest instance whose units may run.
    pub fn running_epoch(&self) -> Option<Epoch> {
        self.instances.iter().find_map(HoldRecord::running_epoch)
    }
}

impl<Target> Default for NodeRecord<Target> {
    fn default() -> Self {
        NodeRecord { instances: Vec::new() }
    }
}

impl<Target: Serialize> Serialize for NodeRecord<Target> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.instances.as_slice() {
            [only] => only.serialize(serializer),
            all => all.serialize(serializer),
        }
    }
}

/// An untagged enum would hide what is wrong with a damaged record.
impl<'de, Target: Deserialize<'de>> Deserialize<'de> for NodeRecord<Target> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(OneOrList(PhantomData)).map(|instances| NodeRecord { instances })
    }
}

struct OneOrList<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for OneOrList<T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a record, or a list of records")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Vec<T>, A::Error> {
        T::deserialize(MapAccessDeserializer::new(map)).map(|only| vec![only])
    }

    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Vec<T>, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(list))
    }
}
