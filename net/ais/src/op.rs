//! The typed operations of the AIS API, as the router returns them.

use weir_cluster::What;
use weir_types::{Bucket, BucketName, Namespace, ObjectName, Provider};

use crate::error::Unsupported;
use crate::{
    AppendHandle, BrowseOp, BudgetsOp, CacheOp, DownloadOp, EtlOp, HeadProps, Marker, Members, Pipeline,
    SortOp, UsersOp,
};

/// The operation that a request head asks for. Some operations are named after their method (`BucketGet`,
/// `Delete`, …), because the action message in the body decides what they do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AisOp {
    /// A question about the requests that the cluster has served.
    Activity(crate::activity::ActivityOp),
    /// An operation on one object. Shards serve it.
    Object {
        /// Its bucket.
        bucket: Bucket,
        /// Its name.
        object: ObjectName,
        /// The operation.
        op: ObjectOp,
        /// The gateway's mark, if a gateway redirected the request.
        marker: Option<Marker>,
    },
    /// GET of `/v1/buckets[/B]`: the body decides, see [`crate::BucketGet`].
    BucketGet(BucketQuery),
    /// HEAD of a bucket.
    BucketHead {
        /// The bucket.
        bucket: Bucket,
        /// Do not add an unknown remote bucket to the cluster's metadata.
        dont_add: bool,
        /// Which buckets to include.
        presence: Presence,
        /// Set if the request also asks for a summary.
        summary: Option<HeadSummary>,
    },
    /// POST to a bucket: see [`crate::BucketPost`].
    BucketPost {
        /// The bucket.
        bucket: Bucket,
        /// The destination bucket of a copy or a rename.
        to: Option<Bucket>,
        /// Which objects to include, if the client says so.
        presence: Option<Presence>,
        /// Create the entry of a remote bucket without asking its origin.
        dont_head_remote: bool,
    },
    /// POST to a bucket's objects without an object name: see [`crate::ObjectsPost`].
    ObjectsPost {
        /// The bucket.
        bucket: Bucket,
    },
    /// PUT of a bucket: see [`crate::BucketPut`].
    BucketPut {
        /// The bucket.
        bucket: Bucket,
    },
    /// PATCH of a bucket: see [`crate::BucketPatch`].
    BucketPatch {
        /// The bucket.
        bucket: Bucket,
    },
    /// DELETE of a bucket: see [`crate::BucketDelete`].
    BucketDelete {
        /// The bucket.
        bucket: Bucket,
        /// Evict the objects but keep the bucket's entry.
        keep_md: bool,
    },
    /// `/v1/health`.
    Health(HealthQuery),
    /// GET of this node: `/v1/daemon?what=`.
    Daemon(What),
    /// PUT to this node: see [`crate::DaemonPut`].
    DaemonPut {
        /// Assignments in the path form `set-config?name=value`; `None` if an action message in the body has
        /// them.
        assignments: Option<Vec<(String, String)>>,
    },
    /// GET of the node in the header `Ais-Node-Id`, passed on by a gateway.
    Reverse(What),
    /// PUT to the node in the header `Ais-Node-Id`, passed on by a gateway.
    ReversePut {
        /// As in `DaemonPut`.
        assignments: Option<Vec<(String, String)>>,
    },
    /// `/v1/daemon/mountpaths`, or `/v1/reverse/daemon/mountpaths` through a gateway: see
    /// [`crate::MountpathMsg`].
    Mountpaths {
        /// Whether the request is for the node in the header `Ais-Node-Id`.
        reverse: bool,
        /// Do not start a resilver.
        no_resilver: bool,
        /// The mountpath's label.
        label: String,
    },
    /// `/v1/cluster?what=`.
    Cluster(What),
    /// PUT to the cluster: see [`crate::ClusterPut`].
    ClusterPut {
        /// Assignments in the path form `set-config?name=value`; `None` if an action message in the body has
        /// them.
        assignments: Option<Vec<(String, String)>>,
        /// Do not keep the change across a restart.
        transient: bool,
    },
    /// PUT `/v1/cluster/attach`: attach the cluster that the headers name.
    Attach,
    /// PUT `/v1/cluster/detach`.
    Detach,
    /// `GET /v1/cluster/backup`: the agreed state as a file. Weir's own.
    Backup,
    /// PUT `/v1/cluster/proxy/<id>`: make this gateway the leader.
    SetPrimary {
        /// The gateway's ID as sent.
        gateway: String,
    },
    /// PUT `/v1/cluster/load-x509[/<id>]`: read the files of the certificate again.
    LoadCertificate {
        /// The ID of one node as sent; `None` for all nodes.
        node: Option<String>,
    },
    /// Check whether the caller's own token is accepted.
    TokenCheck,
    /// A mount's report about this bucket, if it concerns unsaved files or asks for the free space.
    MountReport(Bucket),
    /// `/metrics`.
    Metrics,
    /// A request about sorts.
    Sort(SortOp),
    /// A request to the downloader.
    Download(DownloadOp),
    /// A request about transformers.
    Etl(EtlOp),
    /// A request about quotas or request rates.
    Budgets(BudgetsOp),
    /// A request about the rules or the figures of the cache.
    Cache(CacheOp),
    /// A question of the console.
    Browse(BrowseOp),
    /// A use of a document of a bucket, such as its policy.
    Document {
        /// The bucket.
        bucket: Bucket,
        /// The kind of document.
        kind: weir_types::DocumentKind,
        /// The use.
        of: weir_types::DocumentUse,
    },
    /// Shows the cluster's settings for the S3 API.
    S3Settings {
        /// Whether the body changes some first.
        changes: bool,
    },
    /// A request about the cluster's users, their keys, or withdrawn tokens.
    Users(UsersOp),
    /// A feature that AIS has and this server does not.
    Unsupported(Unsupported),
}

/// An operation on one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ObjectOp {
    /// Read the object.
    Get(GetArgs),
    /// Read members of the object, which is an archive.
    GetMembers(Members),
    /// Read the object through transformers.
    GetTransformed(Pipeline, GetArgs),
    /// Read the object's properties.
    Head(HeadArgs),
    /// Read the properties of a member of the object, which is an archive.
    HeadMember(Members),
    /// Write the object.
    Put {
        /// Do not load the metadata of the previous version first.
        skip_vc: bool,
    },
    /// Add a member to the object, which is an archive, or create the archive: see [`crate::Append`].
    PutMember {
        /// Path of the member.
        path: String,
        /// The archive's MIME type; empty if the client states none.
        mime: String,
    },
    /// Write one part of a multipart upload.
    PutPart {
        /// The upload.
        upload: String,
        /// The part's number, from 1.
        part: u32,
    },
    /// Append data. It stays invisible until a flush.
    Append {
        /// The handle from the previous append; `None` starts a new one.
        handle: Option<AppendHandle>,
    },
    /// Make the appended data visible as an object.
    Flush {
        /// The handle from the last append.
        handle: AppendHandle,
    },
    /// Copy the object. The request has no body.
    Copy {
        /// Destination bucket.
        to: Bucket,
        /// Destination name.
        name: ObjectName,
        /// Compare the object with its origin first.
        latest: bool,
    },
    /// Store the object's transformed content as another object. The request has no body.
    Transform {
        /// Destination bucket.
        to: Bucket,
        /// Destination name.
        name: ObjectName,
        /// The transformers.
        pipeline: Pipeline,
        /// ID of the job that asks; empty for a client.
        job: String,
    },
    /// Delete the object, evict it, or abort an upload: see [`crate::DeleteAction`].
    Delete {
        /// The upload to abort.
        upload: Option<String>,
    },
    /// Change the object's custom metadata: see [`crate::custom_patch`].
    Patch {
        /// Replace all custom metadata instead of adding to it.
        replace: bool,
    },
    /// Rename, check the lock, or work on a multipart upload: see [`crate::PostAction`].
    Post {
        /// The upload.
        upload: Option<String>,
    },
}

/// The options of GET of an object, except the range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct GetArgs {
    /// Compare the object with its origin first.
    pub latest: bool,
    /// The client expects that the object may be missing: do not log it.
    pub silent: bool,
}

/// The options of HEAD of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeadArgs {
    /// Which objects to include.
    pub presence: Presence,
    /// Compare the object with its origin first.
    pub latest: bool,
    /// The properties in the `props` parameter. `None` if the request has no such parameter: HEAD returns all headers.
    pub props: Option<HeadProps>,
}

/// A summary that HEAD of a bucket asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeadSummary {
    /// Also count objects that are only at the origin.
    pub remote: bool,
    /// Count only names with this prefix.
    pub prefix: String,
    /// ID of the job that counts; `None` starts one.
    pub uuid: Option<String>,
}

/// Where an object or bucket must exist for a request to include it (AIS: `presence`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Presence {
    /// Anywhere, and return its properties.
    #[default]
    Exists,
    /// Anywhere; return only the status.
    ExistsNoProps,
    /// In the cluster, at its proper place.
    Present,
    /// In the cluster, at its proper place; return only the status.
    PresentNoProps,
    /// Anywhere in the cluster.
    PresentInCluster,
    /// Only outside the cluster.
    ExistsOutside,
}

impl Presence {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        Some(match text {
            "0" => Self::Exists,
            "1" => Self::ExistsNoProps,
            "2" => Self::Present,
            "3" => Self::PresentNoProps,
            "4" => Self::PresentInCluster,
            "5" => Self::ExistsOutside,
            _ => return None,
        })
    }

    /// Whether only objects in the cluster are included.
    pub fn in_cluster_only(self) -> bool {
        matches!(self, Self::Present | Self::PresentNoProps | Self::PresentInCluster)
    }

    /// Whether the client asks only for the status.
    pub fn status_only(self) -> bool {
        matches!(self, Self::ExistsNoProps | Self::PresentNoProps)
    }
}

/// Provider and namespace as a filter; `None` matches all.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BucketScope {
    /// The provider.
    pub provider: Option<Provider>,
    /// The namespace.
    pub namespace: Option<Namespace>,
}

impl BucketScope {
    /// The UUID in a filter for the buckets of all attached clusters (`ais://@`).
    pub const ANY_CLUSTER: &str = "@";

    /// Whether the filter matches `bucket`.
    pub fn admits(&self, bucket: &Bucket) -> bool {
        let own = &bucket.namespace;
        let is_inside = match &self.namespace {
            // As in AIS, `ais://` means the buckets of this cluster.
            None => self.provider.is_none() || own.uuid.is_empty(),
            Some(wanted) if wanted.uuid == Self::ANY_CLUSTER => !own.uuid.is_empty(),
            Some(wanted) if !wanted.uuid.is_empty() && wanted.name.is_empty() => wanted.uuid == own.uuid,
            Some(wanted) => wanted == own,
        };
        is_inside && self.provider.is_none_or(|p| p == bucket.provider)
    }
}

/// The options of GET of buckets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketQuery {
    /// Filter.
    pub scope: BucketScope,
    /// The name of one bucket; `None` for all that match the filter.
    pub name: Option<BucketName>,
    /// Which buckets or objects to include.
    pub presence: Presence,
}

impl BucketQuery {
    /// The one bucket that the request names, if it gives a name.
    pub fn bucket(&self) -> Option<Bucket> {
        let name = self.name.clone()?;
        let provider = self.scope.provider.unwrap_or_default();
        Some(Bucket { provider, namespace: self.scope.namespace.clone().unwrap_or_default(), name })
    }
}

impl AisOp {
    /// Whether it is a health check that a node answers from memory.
    pub fn is_probe(&self) -> bool {
        matches!(self, Self::Health(query) if !matches!(query, HealthQuery::State { .. } | HealthQuery::Problems))
    }
}

/// The questions about a node's health.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HealthQuery {
    /// Whether the node runs.
    Alive,
    /// Whether the node is ready.
    Ready,
    /// Whether the cluster has started and its leader could start a rebalance.
    PrimaryReady,
    /// Whether clients should be sent to this node. That outlasts the loss of the quorum. AIS has no such query.
    Serving,
    /// Whether the node does its full share of the work, so that the next node may restart. AIS has no such query.
    InService,
    /// Whether the node is the leader.
    IsPrimary,
    /// Whether the cluster is free of critical problems. AIS has no such query.
    Problems,
    /// The node's state as JSON.
    State {
        /// Whether only the leader may answer.
        primary: bool,
    },
}
