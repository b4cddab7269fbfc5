//! The kinds of jobs, and the details of their work.

use serde::{Deserialize, Serialize};
use weir_types::Bucket;

use crate::{
    ArchiveOrder, CopyOrder, DownloadOrder, EtlOrder, NodeId, PrefetchOrder, PromoteOrder, SortOrder,
};

/// The work of a job. New variants and fields may only be added at the end.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum JobOrder {
    /// Remove objects of a bucket. For a remote bucket, remove only the cached copies.
    RemoveObjects {
        /// The bucket.
        bucket: Bucket,
        /// ID of the bucket. A later bucket with the same name has another ID.
        bid: u64,
        /// The objects to remove.
        selection: Selection,
    },
    /// Copy objects to another bucket.
    CopyObjects(Box<CopyOrder>),
    /// Move every object to its owner according to one version of the map. The job ends as soon as the owners
    /// change again.
    Rebalance {
        /// The map version.
        version: u64,
    },
    /// Evict copies of remote objects from disks above the high watermark.
    EvictCold {
        /// The buckets to evict from. An empty list stands for all.
        buckets: Vec<Bucket>,
    },
    /// Remove the leftovers of failed work.
    CleanUp,
    /// Move a target's objects to the mountpaths where they belong.
    Resilver {
        /// The target.
        target: NodeId,
    },
    /// Create objects from files on the targets' hosts.
    Promote(Box<PromoteOrder>),
    /// Create or remove copies of a bucket's objects, until each has as many as the bucket's properties say.
    MakeCopies {
        /// The bucket.
        bucket: Bucket,
        /// ID of the bucket.
        bid: u64,
        /// Whether to read and verify every byte of every copy as well.
        thorough: bool,
    },
    /// Repair the copies on a target that may be out of sync.
    EvenCopies {
        /// The target.
        target: NodeId,
    },
    /// Evict objects from a target's disks above the high watermark. Only buckets with `lru.enabled` lose
    /// objects.
    MakeRoom {
        /// The target.
        target: NodeId,
    },
    /// Download objects of a remote bucket.
    Prefetch(Box<PrefetchOrder>),
    /// Create objects from URLs.
    Download(Box<DownloadOrder>),
    /// Bring the replicas of protected buckets to the targets where they belong. The job ends as soon as the
    /// replica plan changes again.
    SyncReplicas {
        /// The plan that the job carries out: the value of [`Replicas::plan`](crate::Replicas::plan) at its start.
        plan: u64,
        /// The map version at which the job began. It is set when the job begins.
        map_version: u64,
    },
    /// Put objects into one archive.
    Archive(Box<ArchiveOrder>),
    /// Sort the samples of shards into new shards.
    Sort(Box<SortOrder>),
    /// Delete objects of a remote bucket at its origin.
    DeleteAtOrigin {
        /// The bucket.
        bucket: Bucket,
        /// ID of the bucket.
        bid: u64,
        /// The objects to delete.
        selection: Selection,
    },
    /// Transform objects into another bucket.
    Transform(Box<EtlOrder>),
    /// Build the indexes that shards lack.
    IndexShards {
        /// The bucket.
        bucket: Bucket,
        /// ID of the bucket.
        bid: u64,
        /// The prefix of the shards.
        prefix: String,
    },
    /// Save the listing of a remote bucket as its inventory.
    CreateInventory {
        /// The bucket.
        bucket: Bucket,
        /// ID of the bucket.
        bid: u64,
        /// The inventory's name.
        name: String,
        /// Only names with this prefix.
        prefix: String,
        /// The target that lists the origin and keeps the inventory.
        target: NodeId,
    },
}

impl JobOrder {
    /// AIS's name for this kind of job.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::RemoveObjects { bucket, .. } if bucket.is_remote() => "evict-listrange",
            Self::RemoveObjects { .. } | Self::DeleteAtOrigin { .. } => "delete-listrange",
            Self::CopyObjects(order) => order.kind(),
            Self::Rebalance { .. } => "rebalance",
            Self::EvictCold { .. } | Self::MakeRoom { .. } => "lru",
            Self::CleanUp => "cleanup-store",
            Self::Resilver { .. } => "resilver",
            Self::Promote(_) => "promote",
            Self::MakeCopies { thorough: false, .. } => "make-n-copies",
            Self::MakeCopies { thorough: true, .. } => "scrub",
            Self::EvenCopies { .. } => "put-copies",
            Self::Prefetch(order) => order.kind(),
            Self::Download(_) => "download",
            Self::Transform(order) => order.kind(),
            Self::SyncReplicas { .. } => "ec-encode",
            Self::Archive(_) => "archive",
            Self::Sort(_) => "dsort",
            Self::IndexShards { .. } => "index-shard",
            Self::CreateInventory { .. } => "create-inventory",
        }
    }

    /// The number of the plan that the job carries out, if the job syncs replicas.
    pub fn syncs(&self) -> Option<u64> {
        match self {
            Self::SyncReplicas { plan, .. } => Some(*plan),
            _ => None,
        }
    }

    pub(crate) fn forget_names(&mut self) {
        let selection = match self {
            Self::RemoveObjects { selection, .. } | Self::DeleteAtOrigin { selection, .. } => selection,
            Self::CopyObjects(order) => &mut order.selection,
            Self::Prefetch(order) => &mut order.selection,
            Self::Download(order) => return order.forget(),
            Self::Transform(order) => &mut order.copy.selection,
            Self::Archive(order) => &mut order.selection,
            Self::Sort(order) => return order.forget(),
            _ => return,
        };
        if let Selection::Names(names) = selection {
            *names = Vec::new();
        }
    }

    /// The map version, if the job is a rebalance.
    pub fn rebalances(&self) -> Option<u64> {
        match self {
            Self::Rebalance { version } => Some(*version),
            _ => None,
        }
    }

    /// The details, if the job copies or transforms objects.
    pub fn copies(&self) -> Option<&CopyOrder> {
        match self {
            Self::CopyObjects(order) => Some(order),
            Self::Transform(order) => Some(&order.copy),
            _ => None,
        }
    }

    /// The bucket that the job reads and the one that it writes, if it has both.
    pub fn from_and_to(&self) -> Option<(&Bucket, &Bucket)> {
        match self {
            Self::CopyObjects(order) => Some((&order.from, &order.to)),
            Self::Archive(order) => Some((&order.from, &order.to)),
            Self::Sort(order) => Some((&order.from, &order.to)),
            _ => None,
        }
    }

    /// The bucket that the job works on, if it is a single one.
    pub fn bucket(&self) -> Option<&Bucket> {
        match self {
            Self::RemoveObjects { bucket, .. }
            | Self::DeleteAtOrigin { bucket, .. }
            | Self::IndexShards { bucket, .. }
            | Self::CreateInventory { bucket, .. }
            | Self::MakeCopies { bucket, .. } => Some(bucket),
            Self::CopyObjects(order) => Some(&order.from),
            Self::Promote(order) => Some(&order.bucket),
            Self::Prefetch(order) => Some(&order.bucket),
            Self::Download(order) => Some(&order.bucket),
            Self::Transform(order) => Some(&order.copy.from),
            Self::Archive(order) => Some(&order.from),
            Self::Sort(order) => Some(&order.from),
            _ => None,
        }
    }

    /// The bucket that the job walks over, if each target works on the names that it owns and any other
    /// target could repeat that work. `None` for all other jobs.
    pub fn walks(&self) -> Option<&Bucket> {
        match self {
            Self::RemoveObjects { bucket, .. } | Self::IndexShards { bucket, .. } => Some(bucket),
            _ => self.copies().filter(|copy| !copy.is_rename()).map(|copy| &copy.from),
        }
    }

    /// The only target that takes part; `None` if all do.
    pub fn target(&self) -> Option<&NodeId> {
        match self {
            Self::Resilver { target }
            | Self::EvenCopies { target }
            | Self::MakeRoom { target }
            | Self::CreateInventory { target, .. } => Some(target),
            Self::Promote(order) => order.target.as_ref(),
            _ => None,
        }
    }
}

/// A selection of objects.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Selection {
    /// Objects with these names.
    Names(Vec<String>),
    /// A template: names with number ranges in braces.
    Template(String),
    /// All objects with this prefix.
    Prefix(String),
}
