//! The kinds of jobs, and the details of their work.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use weir_types::limits::SELECTION_ENTRIES_MAX;
use weir_types::{Bucket, Template};

use crate::{
    ArchiveOrder, CopyOrder, DownloadOrder, Entries, EtlOrder, NodeId, PrefetchOrder, PromoteOrder,
    RenameOrder, Smap, SortOrder, hrw,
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
    /// Remove the objects and uploads that the lifecycle rules of a bucket have ended.
    Expire {
        /// The bucket.
        bucket: Bucket,
        /// ID of the bucket.
        bid: u64,
    },
    /// Rename a directory.
    RenamePrefix(Box<RenameOrder>),
}

/// How a job's work is divided among the targets. It decides what becomes of the part of a target that is away.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Division<'o> {
    /// Each part has a share of the names, and any target can work on it.
    Shares,
    /// Like `Shares`. In a protected bucket the job also begins again when the owners change.
    Walk,
    /// The parts wait for each other. They do the work of a missing target, or name the gap.
    Together,
    /// Each target works on the files and disks of its host.
    Hosts,
    /// Only this target has a part.
    One(&'o NodeId),
    /// Like `One`, for a job that the target begins by itself, and begins again.
    Own(&'o NodeId),
    /// There is one part, and any target can work on it.
    Any,
    /// Each target that may hold objects of other owners has a part.
    Rebalance,
    /// Each target that may hold replicas has a part.
    Sync,
}

/// The facts about a job that the cluster needs, whatever its kind.
struct Facts<'o> {
    kind: &'static str,
    bucket: Option<&'o Bucket>,
    division: Division<'o>,
}

impl JobOrder {
    fn facts(&self) -> Facts<'_> {
        use Division::{Hosts, One, Own, Shares, Together, Walk};
        let copying = |copy: &CopyOrder| if copy.is_rename() { Shares } else { Walk };
        let (kind, bucket, division) = match self {
            Self::RemoveObjects { bucket, .. } if bucket.is_remote() => {
                ("evict-listrange", Some(bucket), Walk)
            }
            Self::RemoveObjects { bucket, .. } => ("delete-listrange", Some(bucket), Walk),
            Self::DeleteAtOrigin { bucket, .. } => ("delete-listrange", Some(bucket), Shares),
            Self::CopyObjects(order) => (order.kind(), Some(&order.from), copying(order)),
            Self::Transform(order) => (order.kind(), Some(&order.copy.from), copying(&order.copy)),
            Self::Prefetch(order) => (order.kind(), Some(&order.bucket), Shares),
            Self::IndexShards { bucket, .. } => ("index-shard", Some(bucket), Walk),
            Self::Expire { bucket, .. } => ("expire", Some(bucket), Walk),
            Self::RenamePrefix(order) => ("rename-prefix", Some(&order.bucket), Division::Any),
            Self::Download(order) => ("download", Some(&order.bucket), Together),
            Self::Archive(order) => ("archive", Some(&order.from), Together),
            Self::Sort(order) => ("dsort", Some(&order.from), Together),
            Self::Promote(order) => {
                ("promote", Some(&order.bucket), order.target.as_ref().map_or(Hosts, One))
            }
            Self::MakeCopies { bucket, thorough: false, .. } => ("make-n-copies", Some(bucket), Hosts),
            Self::MakeCopies { bucket, thorough: true, .. } => ("scrub", Some(bucket), Hosts),
            Self::EvictCold { .. } => ("lru", None, Hosts),
            Self::CleanUp => ("cleanup-store", None, Hosts),
            Self::CreateInventory { bucket, target, .. } => ("create-inventory", Some(bucket), One(target)),
            Self::MakeRoom { target } => ("lru", None, Own(target)),
            Self::Resilver { target } => ("resilver", None, Own(target)),
            Self::EvenCopies { target } => ("put-copies", None, Own(target)),
            Self::Rebalance { .. } => ("rebalance", None, Division::Rebalance),
            Self::SyncReplicas { .. } => ("ec-encode", None, Division::Sync),
        };
        Facts { kind, bucket, division }
    }

    /// AIS's name for this kind of job.
    pub fn kind(&self) -> &'static str {
        self.facts().kind
    }

    /// The bucket that the job works on, if it is a single one.
    pub fn bucket(&self) -> Option<&Bucket> {
        self.facts().bucket
    }

    /// How the work is divided among the targets.
    pub fn division(&self) -> Division<'_> {
        self.facts().division
    }

    /// The job's bucket, if its division is [`Division::Walk`].
    pub fn walks(&self) -> Option<&Bucket> {
        self.bucket().filter(|_| self.division() == Division::Walk)
    }

    /// The only target that takes part; `None` if all do.
    pub fn target(&self) -> Option<&NodeId> {
        let (Division::One(target) | Division::Own(target)) = self.division() else { return None };
        Some(target)
    }

    /// The active targets that may own the job's objects. A job on a few keys neither occupies nor awaits the others.
    pub fn owners<'m>(&self, smap: &'m Smap) -> BTreeSet<&'m NodeId> {
        let active = || smap.active_targets().map(|target| &target.id);
        match self.key_digests() {
            Some(keys) => keys.filter_map(|digest| hrw::pick_node(active(), digest)).collect(),
            None => active().collect(),
        }
    }

    /// The digests of the job's keys, if it names few enough for the state machine to find their owners.
    pub fn key_digests(&self) -> Option<impl Iterator<Item = u64>> {
        let bucket = self.bucket()?;
        let (names, template) = match self.selection().or(self.copies().map(|copy| &copy.selection))? {
            Selection::Names(names) => (names.as_slice(), None),
            Selection::Entries(entries) if entries.prefixes.is_empty() => (entries.names.as_slice(), None),
            Selection::Template(text) => (&[][..], Template::parse(text)),
            Selection::Entries(_) | Selection::Prefix(_) => return None,
        };
        let count = template.as_ref().map_or(names.len() as u64, Template::count);
        let expanded = (0..count).filter_map(move |number| Some(template.as_ref()?.name(number)));
        let digests =
            names.iter().cloned().chain(expanded).map(move |name| hrw::object_digest(bucket, &name));
        (1..=SELECTION_ENTRIES_MAX as u64).contains(&count).then_some(digests)
    }

    /// The bucket that the job reads and the one that it writes, if AIS's clients see both.
    pub fn from_and_to(&self) -> Option<(&Bucket, &Bucket)> {
        match self {
            Self::CopyObjects(order) => Some((&order.from, &order.to)),
            Self::Archive(order) => Some((&order.from, &order.to)),
            Self::Sort(order) => Some((&order.from, &order.to)),
            Self::Transform(_)
            | Self::RemoveObjects { .. }
            | Self::DeleteAtOrigin { .. }
            | Self::Prefetch(_)
            | Self::Download(_)
            | Self::IndexShards { .. }
            | Self::Expire { .. }
            | Self::Promote(_)
            | Self::MakeCopies { .. }
            | Self::EvictCold { .. }
            | Self::CleanUp
            | Self::CreateInventory { .. }
            | Self::MakeRoom { .. }
            | Self::Resilver { .. }
            | Self::EvenCopies { .. }
            | Self::Rebalance { .. }
            | Self::RenamePrefix(_)
            | Self::SyncReplicas { .. } => None,
        }
    }

    /// The number of the plan that the job carries out, if the job syncs replicas.
    pub fn syncs(&self) -> Option<u64> {
        let Self::SyncReplicas { plan, .. } = self else { return None };
        Some(*plan)
    }

    /// Drops the lists of names, which the record of a finished job does not need.
    pub(crate) fn forget_names(&mut self) {
        let selection = match self {
            Self::RemoveObjects { selection, .. } | Self::DeleteAtOrigin { selection, .. } => selection,
            Self::CopyObjects(order) => &mut order.selection,
            Self::Prefetch(order) => &mut order.selection,
            Self::Download(order) => return order.forget(),
            Self::Transform(order) => &mut order.copy.selection,
            Self::Archive(order) => &mut order.selection,
            Self::Sort(order) => return order.forget(),
            Self::IndexShards { .. }
            | Self::Expire { .. }
            | Self::Promote(_)
            | Self::MakeCopies { .. }
            | Self::EvictCold { .. }
            | Self::CleanUp
            | Self::CreateInventory { .. }
            | Self::MakeRoom { .. }
            | Self::Resilver { .. }
            | Self::EvenCopies { .. }
            | Self::Rebalance { .. }
            | Self::RenamePrefix(_)
            | Self::SyncReplicas { .. } => return,
        };
        match selection {
            Selection::Names(names) => *names = Vec::new(),
            Selection::Entries(entries) => entries.keep_first(),
            Selection::Template(_) | Selection::Prefix(_) => {}
        }
    }

    /// The objects of a job that deletes, evicts or prefetches.
    pub fn selection(&self) -> Option<&Selection> {
        match self {
            Self::RemoveObjects { selection, .. } | Self::DeleteAtOrigin { selection, .. } => Some(selection),
            Self::Prefetch(order) => Some(&order.selection),
            _ => None,
        }
    }

    /// The map version, if the job is a rebalance.
    pub fn rebalances(&self) -> Option<u64> {
        let Self::Rebalance { version } = self else { return None };
        Some(*version)
    }

    /// The details, if the job renames a directory.
    pub fn renames_prefix(&self) -> Option<&RenameOrder> {
        let Self::RenamePrefix(order) = self else { return None };
        Some(order)
    }

    /// The details, if the job copies or transforms objects.
    pub fn copies(&self) -> Option<&CopyOrder> {
        match self {
            Self::CopyObjects(order) => Some(order),
            Self::Transform(order) => Some(&order.copy),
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
    /// Objects and folders. Only for a job that deletes, evicts or prefetches.
    Entries(Entries),
}

impl Selection {
    /// The first of [`Self::prefixes`].
    pub fn first_prefix(&self) -> &str {
        self.prefixes().next().unwrap_or_default()
    }

    /// Texts of which each selected name begins with one.
    pub fn prefixes(&self) -> impl Iterator<Item = &str> {
        let (one, lists): (_, [&[String]; 2]) = match self {
            Self::Names(names) => (names.is_empty().then_some(""), [names, &[]]),
            Self::Template(text) => (text.split('{').next(), [&[], &[]]),
            Self::Prefix(prefix) => (Some(prefix.as_str()), [&[], &[]]),
            Self::Entries(entries) => (None, [&entries.prefixes, &entries.names]),
        };
        one.into_iter().chain(lists.into_iter().flatten().map(String::as_str))
    }
}
