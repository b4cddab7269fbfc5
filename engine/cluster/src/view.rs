//! The cluster view: an immutable snapshot of the replicated state that every request reads.

use std::borrow::Cow;
use std::sync::Arc;

use weir_types::Bucket;

use crate::{
    Bmd, Budgets, CacheRules, ClusterConfig, ClusterError, Documents, Etls, Jobs, Ledger, Me, Node, NodeId,
    PendingMoves, Smap, Users, hrw,
};

/// The replicated state up to one log index. A view never changes: each change of the state creates a new
/// one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterView {
    /// The last log index that the view includes.
    pub index: u64,
    /// The format of the state and of messages.
    pub format: crate::Format,
    /// The cluster map.
    pub smap: Arc<Smap>,
    /// The buckets.
    pub bmd: Arc<Bmd>,
    /// The configuration.
    pub config: Arc<ClusterConfig>,
    /// Number of changes of the configuration so far.
    pub config_version: u64,
    /// Time of the last change of the configuration, nanoseconds since 1970.
    pub config_updated_ns: u64,
    /// The running jobs, and those that ended last.
    pub jobs: Arc<Jobs>,
    /// The transformers.
    pub etls: Arc<Etls>,
    /// State of the current move of objects between targets; `None` if every object is at its owner.
    pub moving: Option<Arc<PendingMoves>>,
    /// Users, their access keys, and withdrawn tokens.
    pub users: Arc<Users>,
    /// Quotas of buckets and request rates of users.
    pub budgets: Arc<Budgets>,
    /// The rules of the cache.
    pub cache: Arc<CacheRules>,
    /// The rules for write-back.
    pub write_back: Arc<crate::WriteBacks>,
    /// The prefixes that were written without invalidating a target's cache.
    pub bypasses: Arc<crate::failover::Bypasses>,
    /// The policies and other documents of buckets.
    pub documents: Arc<Documents>,
    /// The node IDs of this process.
    pub me: Arc<Me>,
    /// This process's counters: usage and requests for the budgets, and the requests that clients see as jobs.
    pub ledger: Arc<Ledger>,
    /// The faults that this process observes.
    pub health: Arc<crate::Health>,
}

impl ClusterView {
    /// The first view of a cluster with these nodes and buckets, and with defaults for all else.
    pub fn new(smap: Smap, bmd: Bmd) -> Self {
        Self {
            index: 1,
            format: crate::Format::NEWEST,
            smap: Arc::new(smap),
            bmd: Arc::new(bmd),
            config_version: 1,
            config_updated_ns: 0,
            moving: None,
            config: Arc::default(),
            jobs: Arc::default(),
            etls: Arc::default(),
            users: Arc::default(),
            budgets: Arc::default(),
            cache: Arc::default(),
            write_back: Arc::default(),
            bypasses: Arc::default(),
            documents: Arc::default(),
            me: Arc::default(),
            ledger: Arc::default(),
            health: Arc::default(),
        }
    }

    /// Whether the key is at or below the source or the destination of a running directory rename.
    pub fn is_renaming(&self, bucket: &Bucket, key: &str) -> bool {
        self.jobs.prefix_renames().any(|(_, rename)| rename.covers(bucket, key))
    }

    /// The log index of a bucket's last directory rename, or 0.
    pub fn last_rename(&self, bucket: &Bucket) -> u64 {
        let renames = self.jobs.iter().filter_map(|job| job.order.renames_prefix());
        renames.filter(|rename| rename.bucket == *bucket).map(|rename| rename.copied_index).max().unwrap_or(0)
    }

    /// The key to which directory renames after the log index `since` have moved `key`, if there were any.
    pub fn renamed_since(&self, bucket: &Bucket, key: &str, since: u64) -> Option<String> {
        if since >= self.index {
            return None;
        }
        let renames = self.jobs.iter().filter_map(|job| job.order.renames_prefix());
        let mut later =
            Vec::from_iter(renames.filter(|rename| rename.copied_index > since && rename.bucket == *bucket));
        later.sort_unstable_by_key(|rename| rename.copied_index);
        later.into_iter().fold(None, |moved: Option<String>, rename| {
            let rest = moved.as_deref().unwrap_or(key).strip_prefix(&rename.from);
            rest.map(|rest| [&rename.to, rest].concat()).or(moved)
        })
    }

    /// The target that owns the object; `None` if no target is active.
    pub fn owner(&self, bucket: &Bucket, object: &str) -> Option<&Node> {
        self.owner_of(bucket, object, hrw::object_digest(bucket, object))
    }

    /// The targets that take turns as the owner of a name: those of a protected object, or those with the pending changes
    /// of a remote one. `None` if the cluster map decides.
    #[inline]
    pub fn witnessed(&self, bucket: &Bucket, object: &str, digest: u64) -> Option<crate::Protected<'_>> {
        self.bmd.protected(self.write_back.of(bucket, object).map_or(bucket, |rule| &rule.entries), digest)
    }

    /// Whether every name has the same owner with witnesses and without. Only then can write-back begin or end. `active`
    /// are the targets that own names by the map.
    pub fn has_same_owners(&self, active: &std::collections::BTreeSet<NodeId>) -> bool {
        self.moving.is_none() && self.bmd.replicas().is_none_or(|replicas| replicas.follows(active))
    }

    /// Like [`Self::owner`], for a caller that has the name's digest.
    pub fn owner_of(&self, bucket: &Bucket, object: &str, digest: u64) -> Option<&Node> {
        match self.witnessed(bucket, object, digest) {
            Some(name) => name.owner().and_then(|id| self.smap.targets.get(id)),
            // A slice has no owner, so no client reaches it and no rebalance moves it.
            None if bucket.slices_of().is_some() => None,
            None => self.smap.owner(digest),
        }
    }

    /// Whether this process owns the object.
    pub fn is_own(&self, bucket: &Bucket, object: &str) -> bool {
        self.is_own_digest(bucket, object, hrw::object_digest(bucket, object))
    }

    /// Whether this process owns the name with this digest in a bucket. In a protected bucket, a target that
    /// is marked away or faulty owns nothing, because another target may have taken over its names.
    pub fn is_own_digest(&self, bucket: &Bucket, object: &str, digest: u64) -> bool {
        let is_me = |owner: &&Node| self.me.target.as_ref() == Some(&owner.id);
        let owner = self.owner_of(bucket, object, digest).filter(is_me);
        owner.is_some_and(|owner| owner.holds_replicas() || self.witnessed(bucket, object, digest).is_none())
    }

    /// Whether another target than the owner may hold the object. Always false for remote objects: they can
    /// be fetched from their origin again. Always false in protected buckets: the owner knows the state of its names.
    pub fn may_be_elsewhere(&self, bucket: &Bucket, object: &str) -> bool {
        let digest = hrw::object_digest(bucket, object);
        self.moving.is_some()
            && !bucket.is_remote()
            && self.bmd.protected(bucket, digest).is_none()
            && !self.holders_of(digest).is_empty()
    }

    /// Whether objects are still moving because of a change after this map version.
    pub fn has_moves_since(&self, version: u64) -> bool {
        self.moving.as_ref().is_some_and(|moving| moving.version > version)
    }

    /// The targets besides the owner that may hold the object with this digest. Not for protected buckets.
    pub fn holders_of(&self, object_digest: u64) -> Vec<&NodeId> {
        let (Some(moving), Some(owner)) = (&self.moving, self.smap.owner(object_digest)) else {
            return Vec::new();
        };
        moving.holders_of(object_digest, &owner.id)
    }

    /// The bucket that has the objects of `bucket`: itself, or the remote bucket that it stands for.
    pub fn behind<'b>(&self, bucket: &'b Bucket) -> Cow<'b, Bucket> {
        let mut behind = self.bmd.behind(bucket).map_or(Cow::Borrowed(bucket), Cow::Owned);
        if !behind.namespace.uuid.is_empty() {
            self.use_alias(&mut behind.to_mut().namespace);
        }
        behind
    }

    /// Replaces the UUID of an attached cluster by its alias. Clients may use either, but buckets are stored
    /// under the alias.
    pub fn use_alias(&self, namespace: &mut weir_types::Namespace) {
        if let Some(alias) = self.config.backend.alias(&namespace.uuid) {
            alias.clone_into(&mut namespace.uuid);
        }
    }

    /// The address of a remote bucket's origin, as `datapath/origin` reads it. Empty if the node's settings apply.
    pub fn origin_address(&self, bucket: &Bucket, props: &crate::BucketProps) -> String {
        match bucket.provider {
            weir_types::Provider::Ais => {
                Vec::from_iter(self.config.backend.urls(&bucket.namespace.uuid)).join(",")
            }
            _ => props.origin().address(),
        }
    }

    /// The metadata of `bucket`. Fails if the bucket does not exist.
    pub fn bucket(&self, bucket: &Bucket) -> Result<&crate::BucketInfo, ClusterError> {
        self.bmd.expect(bucket)
    }
}
