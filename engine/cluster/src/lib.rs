//! The state that all nodes of a cluster share, and everything that can be calculated from it. This is the
//! cluster map, the buckets with their properties, the configuration, and the placement of names on nodes and
//! mountpaths.
//!
//! This crate does not use disks, sockets, clocks, threads, random numbers or JSON. Times and random bytes
//! are arguments, and settings have the dotted names that `settings` defines. The types derive serde for the
//! Raft log, and must work in both encodings of [`weir_types::tagged`].

mod archive_order;
mod bmd;
mod bucket_props;
mod budgets;
mod cache_rules;
mod clocks;
pub mod config;
mod copy_order;
mod credits;
mod delegations;
mod documents;
mod domains;
mod download_order;
mod effects;
mod entries;
mod error;
mod etl;
mod etl_order;
mod etl_spec;
pub mod failover;
mod file_locks;
mod fill;
mod format;
mod gaps;
mod health;
mod hosts;
pub mod hrw;
mod ids;
mod job;
mod job_order;
mod lease;
mod ledger;
mod me;
pub mod membership;
mod migrate;
mod moved_keys;
mod moving;
mod nearest;
mod node_request;
mod on_demand;
mod owners;
mod prefetch_order;
mod promises;
mod promote_order;
mod removed_dirs;
mod rename_order;
mod replicas;
pub mod sections;
mod settings;
mod smap;
mod sort_order;
pub mod units;
mod users;
mod view;
mod write_back;

pub use archive_order::ArchiveOrder;
pub use bmd::{Bmd, BucketInfo, RESERVED_BUCKET_NAMES, RemovalMark};
pub use bucket_props::{BackendBucket, BucketProps, BucketPropsPatch, Origin};
pub use budgets::{Budgets, BudgetsChange, Quota};
pub use cache_rules::{
    CacheChange, CacheRule, CacheRules, DefaultTtl, Edit, IMMUTABLE, POINTER_FILES, PinCount, PinSizes,
    Policy, is_pointer_file,
};
pub use clocks::{ClockReadings, Clocks};
pub use config::{ClusterConfig, ConfigPatch, Space};
pub use copy_order::{CopyKind, CopyOrder};
pub use credits::Credits;
pub use delegations::Delegations;
pub use documents::{Documents, DocumentsChange, S3Settings};
pub use domains::Domains;
pub use download_order::{DownloadOrder, Links};
pub use entries::Entries;
pub use error::ClusterError;
pub use etl::{Etl, EtlChange, EtlStage, Etls};
pub use etl_order::{EtlOrder, Pipeline};
pub use etl_spec::{EtlCommunication, EtlCounts, EtlFacts, EtlObjectError, EtlSpec, EtlState, EtlWanted};
pub use file_locks::{FileLocks, LockRefusal};
pub use fill::Fill;
pub use format::Format;
pub use gaps::{Gap, Gaps};
pub use health::{Fault, Health, Symptoms};
pub use hosts::Hosts;
pub use ids::{ClusterUuid, JobId, NodeId};
pub use job::{Done, Job, JobCaller, Jobs, Part, Queued};
pub use job_order::{Division, JobOrder, Selection};
pub use lease::Lease;
pub use ledger::{Ledger, Usage};
pub use me::{Me, Roles};
pub use moved_keys::MovedKeys;
pub use moving::PendingMoves;
pub use node_request::{NodeAction, NodeActionKind, What};
pub use on_demand::{Amount, BatchCounts, Demand, DemandedJob, OnDemand, Transformed};
pub use owners::KnownOwners;
pub use prefetch_order::{PrefetchKind, PrefetchOrder};
pub use promises::TERM as PROMISE_TERM;
pub use promote_order::{FileState, Promotable, PromoteOrder};
pub use removed_dirs::RemovedDirs;
pub use rename_order::{RenameOrder, RenamePhase, RenameRefusal};
pub use replicas::{Protected, Replicas};
pub use sections::{Durability, EtagKind, Features};
pub use settings::{Patch, Scalar, Settings};
pub use smap::{NetInfo, Node, NodeFlags, Role, Smap};
pub use sort_order::{
    KeyMapAt, KeyMapSource, KeyType, SortAlgorithm, SortAttempt, SortGap, SortKey, SortNotes, SortOrder,
    SortPhase, SortPlan, SortReaction, SortReactions, SortReport,
};
pub use units::Size;
pub use users::{KeyCreator, Seal, TokenDigest, User, UserKey, Users, UsersChange};
pub use view::ClusterView;
pub use weir_types::Reach;
pub use write_back::{DiscardScope, HeldDeletions, WriteBack, WriteBackChange, WriteBackEdit, WriteBacks};
