//! The AIS API as pure functions. They turn request heads into typed operations and action messages into
//! typed actions. They turn the state of the cluster and the store into the headers, JSON and msgpack that
//! AIS clients read.
//!
//! This crate knows no sockets, files, clocks or threads, and does not decide who may do what. It follows
//! AIS's public behaviour as the sources of version 5.0 show it.

mod action;
pub mod activity;
mod admission;
mod append;
mod archive;
mod archive_action;
mod batch;
mod browse;
mod bucket_action;
mod budgets;
mod cache;
mod cache_json;
mod class;
mod cluster_action;
mod copy_action;
pub mod direct;
mod documents;
mod download;
mod error;
mod etl;
mod head_props;
pub mod headers;
pub mod hosts;
mod inventory;
mod jobs;
mod json_fields;
mod list;
mod list_msg;
pub mod live;
mod message;
pub mod mount;
mod mountpath_action;
mod multipart;
mod node_action;
mod node_json;
mod object_action;
mod op;
mod pending;
mod promote_action;
mod query;
mod redirect;
mod render;
mod route;
mod selection_action;
mod settings_json;
mod shapes;
mod sort;
mod sort_info;
mod status;
mod summary;
mod times;
mod users;

pub use action::ActionMsg;
pub use admission::{Marker, admit_direct};
pub use append::AppendHandle;
pub use archive::{Append, Members, Pick};
pub use archive_action::BucketPut;
pub use batch::{BatchItem, BatchOut, BatchRequest, BatchResponse, BatchRoute, ItemRange};
pub use browse::{BrowseOp, CachedPart, EntriesQuery, EntryJson, Names};
pub use bucket_action::{BucketDelete, BucketGet, BucketPatch, BucketPost};
pub use budgets::{BudgetsOp, QuotaJson, QuotaMsg, RateJson, RateMsg};
pub use cache::{CacheOp, CacheOrder, CacheRuleJson, CacheRuleMsg, DefaultTtlMsg, WriteBackOrder};
pub use cache_json::{CacheBucketJson, CacheJson, Cached, DefaultTtlJson, FeesJson, FiguresJson, WaitsJson};
pub use cluster_action::{ClusterPut, DaemonPut, FinalizedJson};
pub use documents::S3SettingsJson;
pub use download::*;
pub use error::{AisError, Cname, Unsupported};
pub use etl::{EtlDetails, EtlInfo, EtlLog, EtlMessage, EtlObjectError, EtlOp, EtlProblem, read_pipeline};
pub use head_props::HeadProps;
pub use headers::{ChunkFacts, EcFacts, HeaderSink, Location, ObjectFacts, PutHeaders};
pub use inventory::{INVENTORY_HEADER, INVENTORY_NAME_HEADER, InventoryInfo, InventoryMsg};
pub use jobs::{JobBuckets, JobMsg, JobQuery, JobStatus, LeftOut, Snap, SnapStats, StartMsg, running_name};
pub use list::{EntryFacts, EntryFlags, LsoEntry, LsoRes};
pub use list_msg::{LsoFlags, LsoMsg, Shown, member_token};
pub use message::MessageSize;
pub use mountpath_action::MountpathMsg;
pub use multipart::PartRef;
pub use node_json::{
    Capacity, CapacityMountpath, CapacityWithDisks, DiskStat, FsInfo, LoadAvg, MemCpu, MemStat, Mountpaths,
    NodeHealth, NodeStateFlags, NodeStateInfo, NodeStats, NodeStatus, Primary, ProcCpu, ProcMem, ProcStat,
    SmapState, TargetSysInfo, Version, Vitals,
};
pub use object_action::{DeleteAction, PostAction, custom_patch};
pub use op::{
    AisOp, BucketQuery, BucketScope, GetArgs, HeadArgs, HeadSummary, HealthQuery, ObjectOp, Presence,
};
pub use pending::{
    ChangeJson, ChangesJson, DiscardJson, PendingAction, PendingJson, PendingMsg, PendingOrder, PendingQuery,
    StuckJson, WriteBackJson, WriteBacksJson,
};
pub use promote_action::{ObjectsPost, PromoteMsg};
pub use query::Query;
pub use redirect::{Redirect, RedirectBase};
pub use render::{CONTENT_JSON, CONTENT_MSGPACK, Where, accepts_msgpack, json};
pub use route::{HUB_PATH, claims, route};
pub use selection_action::{SelectionAction, SelectionMsg};
pub use settings_json::{Document, assignments, read_settings, settings_json};
pub use shapes::{
    BckJson, HostNet, LocalConfig, NetJson, NsJson, RemoteClusterJson, RemoteClustersJson, SmapJson,
    SnodeJson, TestPaths, bmd_json, bprops_json, cluster_config_json, node_config_json,
};
pub use sort::{SortOp, SortSpec};
pub use sort_info::{SortEnd, SortInfo};
pub use summary::{BucketSummary, ObjectCount, ObjectSize, ShardSummary, SummaryMsg, TotalSize};
pub use times::{RFC3339_LAYOUT, rfc3339};
pub use users::{
    KeyJson, KeyMsg, KeyOrder, NewKeyJson, Right, RotateMsg, TokenList, UserJson, UserMsg, UsersOp,
    UsersOrder, bucket_named, rights, rules,
};
pub use weir_cluster::{NodeAction, NodeActionKind, Pipeline, What};

/// The AIS version whose API this crate implements. The `ais` command line compares this version with its
/// own.
pub const AIS_VERSION: &str = "5.3.0";
