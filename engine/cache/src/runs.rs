//! The programs that share the node of `weir run`. Each reads under its own TTLs, which replace those of the cluster.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};
use weir_cluster::{CacheChange, CacheRules};
use weir_types::{Bucket, OriginKind};

use crate::cache::Moment;
use crate::waits::WaitTally;

/// The ID of the run for all work that names none.
pub const DEFAULT_RUN: u64 = 0;

/// The rules of one program.
#[derive(Debug, Default)]
pub struct Run {
    /// The name under which its requests are counted.
    pub user: String,
    /// Its TTLs.
    pub rules: CacheRules,
    /// Runs with the same number may use each other's [proofs](crate::Proof).
    pub class: u64,
    /// Under a TTL, knowledge from before this time counts for nothing.
    pub began: Moment,
    /// Since when the cache has had the same credentials for a kind of origin. Older objects were read by another identity, so the
    /// origin must allow them once more.
    pub trusted_since: Vec<(OriginKind, Moment)>,
    /// The waits of its own reads.
    pub waits: WaitTally,
    /// The IDs of the prefetch jobs that it has started.
    pub prefetches: Mutex<Vec<String>>,
}

impl Run {
    pub(crate) fn trusted_since(&self, bucket: &Bucket) -> Moment {
        let found = self.trusted_since.iter().find(|(kind, _)| bucket.origin_kind() == Some(*kind));
        found.map_or(0, |(_, since)| *since)
    }

    /// The cluster's rules with the TTLs of this run.
    pub fn over(&self, cluster: &CacheRules) -> CacheRules {
        let mut all = cluster.clone();
        all.set_default_ttl(self.rules.default_ttl());
        for bucket in self.rules.buckets() {
            for (rule, ttl) in self.rules.rules(bucket).iter().filter_map(|rule| Some((rule, rule.max_age?)))
            {
                // Beyond the limit on rules, some are not shown.
                drop(all.apply(&CacheChange::of_ttl(bucket.clone(), rule.prefix.clone(), ttl)));
            }
        }
        all
    }
}

/// The runs by their IDs. The table of a cluster's node never exists, so its reads take no lock.
#[derive(Debug, Default)]
pub struct Runs(OnceLock<RwLock<BTreeMap<u64, Arc<Run>>>>);

impl Runs {
    /// The run with this ID, or else the default one.
    #[inline]
    pub fn get(&self, id: u64) -> Option<Arc<Run>> {
        let all = self.0.get()?.read();
        all.get(&id).or_else(|| all.get(&DEFAULT_RUN)).cloned()
    }

    /// Adds a run.
    pub fn insert(&self, id: u64, run: Arc<Run>) {
        self.0.get_or_init(RwLock::default).write().insert(id, run);
    }

    /// Removes a run.
    pub fn remove(&self, id: u64) {
        self.0.get().into_iter().for_each(|all| drop(all.write().remove(&id)));
    }
}
