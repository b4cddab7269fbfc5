//! The key prefixes that were written at their origin without invalidating a target's cache (decision 115).
//!
//! A write-through normally deletes the cached object first. If its target is down or its disk has failed, the writer
//! opens a *bypass* in the cluster state instead, and the target revalidates the objects under that prefix.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use weir_types::Bucket;

use crate::{Bmd, NodeId, Smap};

/// Prefixes of one bucket at one target. Beyond them, the two closest ones are merged into their common prefix.
const PREFIXES_MAX: usize = 16;

/// The state of one prefix. The greater of two states demands more of the target.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Bypass {
    /// The target must revalidate each object that it has last validated before this time.
    Closed {
        /// Nanoseconds since 1970, on the target's own clock.
        until_ns: u64,
    },
    /// Any node may write without telling the target, which must therefore revalidate every read.
    Open {
        /// The log index from which that holds.
        index: u64,
    },
}

/// A change of [`Bypasses`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BypassChange {
    /// Opens a prefix at these targets, unless it is open.
    Open {
        /// The targets that may have cached objects of the prefix.
        targets: Vec<NodeId>,
        /// The bucket.
        bucket: Bucket,
        /// The prefix.
        prefix: String,
    },
    /// Closes the prefixes of a target, which sends this itself.
    Close {
        /// The target.
        target: NodeId,
        /// The prefixes that were opened after this log index stay open.
        index: u64,
        /// The target's version of the map. If that has changed, the target may have been frozen since it read its clock,
        /// and nothing is closed.
        map_version: u64,
        /// See [`Bypass::Closed`].
        until_ns: u64,
    },
}

type Prefixes = BTreeMap<String, Bypass>;

/// The bypasses of all targets. They are a part of the replicated state, so they outlast the restart of any node.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Bypasses(BTreeMap<NodeId, BTreeMap<Bucket, Prefixes>>);

impl Bypasses {
    /// Whether no write has bypassed any target.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The strictest bypass of a target that covers the key.
    #[inline]
    pub fn of(&self, target: &NodeId, bucket: &Bucket, key: &str) -> Option<Bypass> {
        covering(self.0.get(target)?.get(bucket)?, key)
    }

    /// The log index at which the target's latest open bypass was opened.
    pub fn last_opened(&self, target: &NodeId) -> Option<u64> {
        match self.0.get(target)?.values().flat_map(Prefixes::values).max()? {
            Bypass::Open { index } => Some(*index),
            Bypass::Closed { .. } => None,
        }
    }

    /// Applies the change of log entry `at`.
    pub fn apply(&mut self, change: BypassChange, at: u64, smap: &Smap) {
        match change {
            BypassChange::Open { targets, bucket, prefix } => {
                for target in targets {
                    open(self.0.entry(target).or_default().entry(bucket.clone()).or_default(), &prefix, at);
                }
            }
            BypassChange::Close { map_version, .. } if map_version != smap.version => {}
            BypassChange::Close { target, index, until_ns, .. } => {
                let buckets = self.0.get_mut(&target).into_iter().flat_map(BTreeMap::values_mut);
                for bypass in buckets.flat_map(Prefixes::values_mut) {
                    if matches!(bypass, Bypass::Open { index: opened } if *opened <= index) {
                        *bypass = Bypass::Closed { until_ns };
                    }
                }
            }
        }
    }

    /// Forgets the targets and buckets that are gone, together with their cached objects.
    pub fn follow(&mut self, smap: &Smap, bmd: &Bmd) {
        self.0.retain(|target, buckets| {
            buckets.retain(|bucket, _| bmd.get(bucket).is_some());
            smap.targets.contains_key(target) && !buckets.is_empty()
        });
    }
}

fn covering(prefixes: &Prefixes, key: &str) -> Option<Bypass> {
    prefixes.iter().filter(|(prefix, _)| key.starts_with(*prefix)).map(|(_, bypass)| *bypass).max()
}

fn open(prefixes: &mut Prefixes, prefix: &str, index: u64) {
    if matches!(covering(prefixes, prefix), Some(Bypass::Open { .. })) {
        return;
    }
    merge(prefixes, prefix, Bypass::Open { index });
    if prefixes.len() > PREFIXES_MAX {
        let neighbors = prefixes.keys().zip(prefixes.keys().skip(1));
        let closest = neighbors.map(|(one, next)| common_prefix(one, next)).max_by_key(|common| common.len());
        let common = closest.unwrap_or_default().to_owned();
        let within = prefixes.iter().filter(|(prefix, _)| prefix.starts_with(&common));
        let merged = match within.map(|(_, bypass)| *bypass).max() {
            Some(closed @ Bypass::Closed { .. }) => closed,
            // The keys between the merged prefixes are open only from this entry on.
            _ => Bypass::Open { index },
        };
        merge(prefixes, &common, merged);
    }
}

/// Replaces all prefixes within this one.
fn merge(prefixes: &mut Prefixes, prefix: &str, bypass: Bypass) {
    prefixes.retain(|other, _| !other.starts_with(prefix));
    prefixes.insert(prefix.to_owned(), bypass);
}

fn common_prefix<'p>(one: &'p str, other: &str) -> &'p str {
    let differs = one.char_indices().zip(other.chars()).find(|((_, own), theirs)| own != theirs);
    differs.map_or(one, |((at, _), _)| &one[..at])
}

#[cfg(test)]
mod tests {
    use weir_types::{BucketName, Provider};

    use super::*;
    use crate::{ClusterUuid, NetInfo, Node, Role};

    struct Rig(Bypasses, Smap, NodeId, Bucket);

    impl Rig {
        fn new() -> Self {
            let gateway = Node::new(NodeId::new("gateway0").unwrap(), Role::Gateway, NetInfo::new("h", 1));
            let smap = Smap::new(ClusterUuid::generate(Default::default()), 0, gateway);
            let bucket = Bucket::global(Provider::Aws, BucketName::new("b").unwrap());
            Self(Bypasses::default(), smap, NodeId::new("target01").unwrap(), bucket)
        }

        fn open(&mut self, prefix: &str, at: u64) {
            let (targets, bucket) = (vec![self.2.clone()], self.3.clone());
            self.0.apply(BypassChange::Open { targets, bucket, prefix: prefix.into() }, at, &self.1);
        }

        fn close(&mut self, index: u64, map_version: u64) {
            let change = BypassChange::Close { target: self.2.clone(), index, map_version, until_ns: 70 };
            self.0.apply(change, 99, &self.1);
        }

        fn of(&self, key: &str) -> Option<Bypass> {
            self.0.of(&self.2, &self.3, key)
        }
    }

    #[test]
    fn a_target_closes_only_the_prefixes_that_it_has_seen() {
        let (mut rig, open) = (Rig::new(), |index| Some(Bypass::Open { index }));
        [("a/", 1), ("a/b/", 2), ("c/", 3)].into_iter().for_each(|(prefix, at)| rig.open(prefix, at));
        assert_eq!(["a/b/k", "c/k", "data/k"].map(|key| rig.of(key)), [open(1), open(3), None]);
        rig.close(3, rig.1.version + 1);
        assert_eq!(rig.of("a/k"), open(1), "the map has changed since the target read its clock");
        rig.close(2, rig.1.version);
        rig.open("a/b/", 4);
        let closed = Some(Bypass::Closed { until_ns: 70 });
        assert_eq!(["a/k", "a/b/k", "c/k"].map(|key| rig.of(key)), [closed, open(4), open(3)]);
        assert_eq!(rig.0.last_opened(&rig.2), Some(4));
    }

    #[test]
    fn many_prefixes_merge_without_losing_one_or_reaching_other_trees() {
        let (mut rig, prefix) = (Rig::new(), |at: u64| format!("läufe/é{:x}/", crate::hrw::mix(at)));
        for at in 1..=500 {
            rig.open(&prefix(at), at);
            assert!(matches!(rig.of(&prefix(at)), Some(Bypass::Open { .. })));
            if at % 7 == 0 {
                rig.close(at, rig.1.version);
            }
        }
        assert!((1..=500).all(|at| rig.of(&prefix(at)).is_some()) && rig.of("data/k").is_none());
        assert!(rig.0.0[&rig.2][&rig.3].len() <= PREFIXES_MAX);
    }
}
