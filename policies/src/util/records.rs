//! The map that holds nodes, instances and plans in the state.
//!
//! It clones in O(1), and tracks which records were written and which need reconciling, so callers need not scan all of them. Every
//! record is either indexed or listed as touched, so no write can leave an index out of date.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet, btree_map};
use std::sync::Arc;
use std::{fmt, iter, ops};
use vocabulary::{InstanceId, LogIndex, NodeId};

/// A property by which [`Records::tagged`] finds records. Several records can have the same tag.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tag {
    /// An instance whose dependencies this spare tests.
    TestedOn(NodeId),
    /// A running plan with this source or spare.
    Involves(NodeId),
    /// A running plan of this instance.
    Moves(InstanceId),
    /// A node that has strays of this instance.
    StraysOf(InstanceId),
    /// A node that has leftovers.
    Leftovers,
    /// A node whose holder process is silent.
    SilentHolder,
    /// An instance with an approval.
    Approved,
    /// A node that can take an instance: an empty spare, or a shared node in service.
    MayTakeInstances,
    /// A spare whose holder process has covered this revision of its watch list.
    SpareInspected(LogIndex),
    /// The same for a node that is neither a spare nor active.
    OutOfServiceInspected(LogIndex),
}

/// A value that [`Records`] can index.
pub trait Indexed: Clone {
    /// True if the planner or the fencing limits may have to examine this record.
    fn needs_reconcile(&self) -> bool;

    fn is_spare(&self) -> bool {
        false
    }

    /// The fencing tokens of the record's operations.
    fn tokens(&self) -> impl Iterator<Item = LogIndex>;

    /// The node by which [`Records::on`] finds this record.
    fn node(&self) -> Option<&NodeId> {
        None
    }

    fn tags(&self) -> impl Iterator<Item = Tag> {
        iter::empty()
    }
}

/// Reads, compares and serializes like a `BTreeMap`. The first write after a clone copies one pointer for each record.
#[derive(Clone)]
pub struct Records<K, V>(Arc<RecordsInner<K, V>>);

#[derive(Clone)]
struct RecordsInner<K, V> {
    all: BTreeMap<K, Arc<V>>,
    /// Written, and in no index. Every lookup examines all of these.
    touched: BTreeSet<K>,
    /// Written and indexed again, but not yet returned by [`Records::reindex`].
    written: BTreeSet<K>,
    to_reconcile: BTreeSet<K>,
    spares: BTreeSet<K>,
    /// Each list is sorted. Most have one key, for which a set would take ten times the memory.
    by_node: BTreeMap<NodeId, Vec<K>>,
    by_tag: BTreeMap<Tag, BTreeSet<K>>,
    by_token: BTreeMap<LogIndex, K>,
}

pub type Iter<'a, K, V> =
    iter::Map<btree_map::Iter<'a, K, Arc<V>>, fn((&'a K, &'a Arc<V>)) -> (&'a K, &'a V)>;

impl<K: Ord + Clone, V: Indexed> Records<K, V> {
    pub fn len(&self) -> usize {
        self.0.all.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.all.is_empty()
    }

    pub fn contains_key(&self, key: &K) -> bool {
        self.0.all.contains_key(key)
    }

    pub fn get(&self, key: &K) -> Option<&V> {
        self.0.all.get(key).map(Arc::as_ref)
    }

    pub fn get_key_value(&self, key: &K) -> Option<(&K, &V)> {
        self.0.all.get_key_value(key).map(|(key, record)| (key, &**record))
    }

    pub fn iter(&self) -> Iter<'_, K, V> {
        self.0.all.iter().map(|(key, record)| (key, record))
    }

    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &K> + ExactSizeIterator + Clone {
        self.0.all.keys()
    }

    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> + ExactSizeIterator + Clone {
        self.0.all.values().map(Arc::as_ref)
    }

    /// The records that need reconciling, in key order.
    pub fn to_reconcile(&self) -> impl Iterator<Item = &V> {
        let keys = self.0.to_reconcile.union(&self.0.touched);
        keys.filter_map(|key| self.get(key)).filter(|record| record.needs_reconcile())
    }

    /// The spares, in key order.
    pub fn spares(&self) -> impl Iterator<Item = &V> {
        let keys = self.0.spares.union(&self.0.touched);
        keys.filter_map(|key| self.get(key)).filter(|record| record.is_spare())
    }

    /// The records of this node, in key order.
    pub fn on<'a>(&'a self, node: &NodeId) -> impl Iterator<Item = &'a V> + Clone + use<'a, K, V> {
        let mut indexed = self.0.by_node.get(node).into_iter().flatten().peekable();
        let mut touched = self.0.touched.iter().peekable();
        let keys = iter::from_fn(move || match (indexed.peek(), touched.peek()) {
            (Some(one), Some(other)) if other < one => touched.next(),
            (Some(_), _) => indexed.next(),
            (None, _) => touched.next(),
        });

        let node = node.clone();
        keys.filter_map(|key| self.get(key)).filter(move |record| record.node() == Some(&node))
    }

    /// The records with this tag, in key order.
    pub(crate) fn tagged(&self, tag: Tag) -> impl Iterator<Item = &V> + Clone {
        let touched = &self.0.touched;
        let keys = self.0.by_tag.get(&tag).unwrap_or(touched).union(touched);
        keys.filter_map(|key| self.get(key)).filter(move |record| record.tags().any(|it| it == tag))
    }

    /// The first wanted record, in key order, that has a tag in this range.
    pub(crate) fn find_tagged(&self, tags: &ops::Range<Tag>, is_wanted: impl Fn(&V) -> bool) -> Option<&V> {
        let fits = |record: &V| record.tags().any(|it| tags.contains(&it)) && is_wanted(record);

        let groups = self.0.by_tag.range(tags.clone()).map(|(_, keys)| keys).chain([&self.0.touched]);
        let firsts = groups.filter_map(|keys| keys.iter().find(|key| self.get(key).is_some_and(fits)));
        self.get(firsts.min()?)
    }

    /// The record that has the operation with this fencing token.
    pub fn owner_of(&self, token: LogIndex) -> Option<&V> {
        let keys = self.0.by_token.get(&token).into_iter().chain(&self.0.touched);
        keys.filter_map(|key| self.get(key)).find(|record| record.tokens().any(|it| it == token))
    }

    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.touch(key).get_mut(key).map(Arc::make_mut)
    }

    pub fn insert(&mut self, key: K, record: V) {
        self.touch(&key).insert(key, Arc::new(record));
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        self.touch(key).remove(key).map(Arc::unwrap_or_clone)
    }

    /// Marks all records as touched, so index lookups are slow until the next entry is applied.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        let inner = Arc::make_mut(&mut self.0);
        inner.touched.extend(inner.all.keys().cloned());
        inner.to_reconcile.clear();
        inner.spares.clear();
        inner.by_node.clear();
        inner.by_tag.clear();
        inner.by_token.clear();
        inner.all.values_mut().map(Arc::make_mut)
    }

    /// Shares the allocation of each record that is equal to its counterpart in `other`, to save memory.
    pub(crate) fn share(&mut self, other: &Self)
    where
        V: Eq,
    {
        for (key, own) in &mut Arc::make_mut(&mut self.0).all {
            if let Some(same) = other.0.all.get(key).filter(|theirs| *theirs == own) {
                *own = Arc::clone(same);
            }
        }
    }

    fn touch(&mut self, key: &K) -> &mut BTreeMap<K, Arc<V>> {
        let inner = Arc::make_mut(&mut self.0);
        if inner.touched.insert(key.clone()) {
            inner.to_reconcile.remove(key);
            inner.spares.remove(key);
            if let Some(node) = inner.all.get(key).and_then(|record| record.node())
                && let Some(keys) = inner.by_node.get_mut(node)
            {
                keys.retain(|it| it != key);
                if keys.is_empty() {
                    inner.by_node.remove(node);
                }
            }
            for token in inner.all.get(key).into_iter().flat_map(|record| record.tokens()) {
                inner.by_token.remove(&token);
            }
            for tag in inner.all.get(key).into_iter().flat_map(|record| record.tags()) {
                let Some(keys) = inner.by_tag.get_mut(&tag) else { continue };
                keys.remove(key);
                if keys.is_empty() {
                    inner.by_tag.remove(&tag);
                }
            }
        }
        &mut inner.all
    }

    /// Brings the indexes up to date. Returns the keys written since the last call, including those of removed records.
    pub(crate) fn reindex(&mut self) -> BTreeSet<K> {
        self.index_touched();
        if self.0.written.is_empty() {
            return BTreeSet::new();
        }
        std::mem::take(&mut Arc::make_mut(&mut self.0).written)
    }

    /// Makes lookups fast again in the middle of a series of writes.
    pub(crate) fn index_touched(&mut self) {
        if self.0.touched.is_empty() {
            return;
        }

        let inner = Arc::make_mut(&mut self.0);
        for (key, record) in inner.touched.iter().filter_map(|key| inner.all.get_key_value(key)) {
            inner.to_reconcile.extend(record.needs_reconcile().then(|| key.clone()));
            inner.spares.extend(record.is_spare().then(|| key.clone()));
            inner.by_token.extend(record.tokens().map(|token| (token, key.clone())));
            if let Some(node) = record.node() {
                let keys = inner.by_node.entry(node.clone()).or_insert_with(|| Vec::with_capacity(1));
                keys.insert(keys.partition_point(|it| it < key), key.clone());
            }
            for tag in record.tags() {
                inner.by_tag.entry(tag).or_default().insert(key.clone());
            }
        }
        inner.written.extend(std::mem::take(&mut inner.touched));
    }
}

impl<K, V> Default for Records<K, V> {
    fn default() -> Self {
        let (all, touched, written, to_reconcile, spares, by_node, by_tag, by_token) = Default::default();
        Records(Arc::new(RecordsInner {
            all,
            touched,
            written,
            to_reconcile,
            spares,
            by_node,
            by_tag,
            by_token,
        }))
    }
}

impl<K: PartialEq, V: Eq> PartialEq for Records<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.0.all == other.0.all
    }
}

impl<K: Eq, V: Eq> Eq for Records<K, V> {}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for Records<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.all.fmt(f)
    }
}

impl<K: Ord, V> ops::Index<&K> for Records<K, V> {
    type Output = V;
    fn index(&self, key: &K) -> &V {
        self.0.all.index(key)
    }
}

impl<'a, K: Ord + Clone, V: Indexed> IntoIterator for &'a Records<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;
    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<K: Ord + Clone, V: Indexed> Extend<(K, V)> for Records<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, records: I) {
        records.into_iter().for_each(|(key, record)| self.insert(key, record));
    }
}

impl<K: Ord + Clone, V: Indexed> FromIterator<(K, V)> for Records<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(all: I) -> Self {
        let mut records = Records::default();
        records.extend(all);
        records.reindex();
        records
    }
}

impl<K: Serialize, V: Serialize> Serialize for Records<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.all.serialize(serializer)
    }
}

impl<'de, K: Ord + Clone + Deserialize<'de>, V: Indexed + Deserialize<'de>> Deserialize<'de>
    for Records<K, V>
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut records = Records::default();
        for (key, record) in BTreeMap::<K, Arc<V>>::deserialize(deserializer)? {
            records.touch(&key).insert(key, record);
        }

        records.reindex();
        Ok(records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    impl Indexed for (NodeId, bool) {
        fn tokens(&self) -> impl Iterator<Item = LogIndex> {
            self.0.as_str()[1..].parse().into_iter().map(LogIndex)
        }
        fn needs_reconcile(&self) -> bool {
            self.1
        }
        fn is_spare(&self) -> bool {
            !self.1
        }
        fn node(&self) -> Option<&NodeId> {
            Some(&self.0)
        }
        fn tags(&self) -> impl Iterator<Item = Tag> {
            self.tokens().map(Tag::SpareInspected).chain(self.1.then_some(Tag::Leftovers))
        }
    }

    #[test]
    fn only_equal_records_are_shared() {
        let record = |host: &str, flag| (host.parse::<NodeId>().unwrap(), flag);
        let mut own = Records::from_iter([(1, record("n1", true)), (2, record("n2", true))]);
        let other =
            Records::from_iter([(1, record("n1", true)), (2, record("n2", false)), (3, record("n3", true))]);
        let before = own.clone();
        own.share(&other);
        assert!(own == before && std::ptr::eq(&own[&1], &other[&1]));
    }

    proptest! {
        #[test]
        fn indexes_and_clones_agree_with_a_plain_map(
            writes in prop::collection::vec((0..6u8, 0..4u8, 0..6u8, any::<bool>()), 0..60)
        ) {
            let node = |number: u8| format!("n{number}").parse::<NodeId>().unwrap();
            let (mut records, mut plain) = (Records::default(), BTreeMap::<u8, (NodeId, bool)>::new());
            let mut settled = plain.clone();
            for (write, key, host, flag) in writes {
                let (copy, record) = ((records.clone(), plain.clone()), (node(host), flag));
                match write {
                    0 | 1 if plain.values().any(|it| it.0 == record.0) => {}
                    0 => {
                        records.insert(key, record.clone());
                        plain.insert(key, record);
                    }
                    1 => records.get_mut(&key).into_iter().chain(plain.get_mut(&key)).for_each(|it| *it = record.clone()),
                    2 => prop_assert_eq!(records.remove(&key), plain.remove(&key)),
                    3 => records.values_mut().chain(plain.values_mut()).for_each(|it| it.1 = flag),
                    4 => records.index_touched(),
                    _ => {
                        let touched = records.reindex();
                        prop_assert!((0..4).all(|key| touched.contains(&key) || settled.get(&key) == plain.get(&key)));
                        settled = plain.clone();
                    }
                }
                prop_assert!(records.iter().eq(&plain) && copy.0.iter().eq(&copy.1));
                prop_assert!(records.to_reconcile().eq(plain.values().filter(|it| it.1)));
                prop_assert!(records.spares().eq(plain.values().filter(|it| !it.1)));
                prop_assert!((0..6).map(node).all(|host| records.on(&host).eq(plain.values().filter(|it| it.0 == host))));
                prop_assert!(records.tagged(Tag::Leftovers).eq(plain.values().filter(|it| it.1)));
                let below_home = Tag::SpareInspected(LogIndex(0))..Tag::SpareInspected(LogIndex(host.into()));
                prop_assert_eq!(records.find_tagged(&below_home, |it| it.1), plain.values().find(|it| it.1 && it.0 < node(host)));
                prop_assert!((0..6u8).all(|host| records.owner_of(LogIndex(host.into())) == records.on(&node(host)).next()));
            }
        }
    }
}
