//! Answers whether the owners of a bucket's objects have changed between two views.

use serde::{Deserialize, Serialize};
use weir_types::Bucket;

use crate::{ClusterView, Replicas};

/// The owners under one view. Take it before work that relies on them, and compare it afterwards, on any node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KnownOwners {
    /// The log index of the view.
    index: u64,
    /// The sum of the digests of the active targets' IDs.
    digest: u64,
    /// `None` in a positional message.
    #[serde(default, with = "weir_types::tagged::added")]
    versions: Option<OwnerVersions>,
}

/// The map versions of the last changes. Unlike the digest, they also show a change that was undone.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct OwnerVersions {
    /// Of the set of active targets.
    targets: u64,
    /// Of the owners of replicated objects, if the bucket is protected.
    protected: Option<u64>,
    /// The same, if the bucket has write-back.
    write_back: Option<u64>,
}

impl KnownOwners {
    /// Whether `now` is from a newer view, and objects have had other owners in between.
    pub fn are_outdated_by(self, now: Self) -> bool {
        let differ = |(then, now): (OwnerVersions, OwnerVersions)| {
            // The sync that ends a protection may change owners. Write-back ends only while that changes none.
            now.targets > then.targets || now.protected != then.protected || now.write_back > then.write_back
        };
        now.index > self.index
            && (now.digest != self.digest || self.versions.zip(now.versions).is_some_and(differ))
    }
}

impl ClusterView {
    /// The owners of a bucket's objects.
    pub fn owners(&self, bucket: &Bucket) -> KnownOwners {
        self.known_owners(self.bmd.is_protected(bucket), !self.write_back.rules(bucket).is_empty())
    }

    /// The owners in all buckets that have neither protection nor write-back.
    pub fn plain_owners(&self) -> KnownOwners {
        self.known_owners(false, false)
    }

    /// Whether the owners of a bucket's objects have changed since they were `known`.
    pub fn owners_changed(&self, bucket: &Bucket, known: KnownOwners) -> bool {
        self.index > known.index && known.are_outdated_by(self.owners(bucket))
    }

    fn known_owners(&self, is_protected: bool, has_write_back: bool) -> KnownOwners {
        // Only a finalized cluster records the change. Before that, its rebalance shows it.
        let targets = self.smap.targets_changed.or_else(|| {
            let rebalances = self.jobs.iter().filter_map(|job| job.order.rebalances());
            rebalances.chain(self.moving.iter().map(|moving| moving.version)).max()
        });
        let replicas = self.bmd.replicas().map(Replicas::changed);
        let versions = OwnerVersions {
            targets: targets.unwrap_or(0),
            protected: replicas.filter(|_| is_protected),
            write_back: replicas.filter(|_| has_write_back),
        };
        let digest = self.smap.active_targets().map(|target| target.id.digest()).fold(0, u64::wrapping_add);
        KnownOwners { index: self.index, digest, versions: Some(versions) }
    }
}
