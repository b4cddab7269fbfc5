//! One process of a Weir cluster: configuration, locks, threads and signals.
//!
//! [`Node::start`] starts the parts in the order of their dependencies: identity, disks, origins, control
//! core, shards. [`Node::stop`] stops them in reverse order. Each part has its own crate.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod audit;
mod backend;
mod certificates;
mod cleanup;
mod cluster_https;
mod config;
mod config_file;
mod disk_thread;
mod doubt_file;
mod error;
mod etl;
mod fingerprints;
mod first_buckets;
mod health;
mod issuers;
mod job;
mod kernel_tls;
mod keys;
mod location;
mod lock;
mod memory;
mod memory_bounds;
mod metrics;
mod mount_socket;
mod mounts;
mod node;
mod origin_check;
mod overlap;
mod owner;
mod plan;
mod port;
mod preflight;
mod probes;
mod recovery;
mod registry;
mod signals;
mod socket_owner;
mod starting_shard;
mod strays;
mod usage;
pub mod x509;

pub use certificates::certificates as read_certificates;
pub use config::{
    ANY_CLUSTER, AccessKey, Advertise, AuditConfig, AuditLog, AuthConfig, ClientAuth, KernelUse, LoginConfig,
    NetworkAccess, NodeConfig, Open, OriginConfig, ProviderConfig, TlsConfig, TlsVersion,
    TrustedNetworkConfig,
};
pub use config_file::{join as merge_config, parse_address, read_config, read_configs};
pub use error::NodeError;
pub use etl::{TryEtl, enter_sandbox, etl_definition, etl_of_code, try_etl};
pub use job::JobCache;
pub use location::Location;
pub use mounts::point_of;
pub use node::{Node, STATE_DIR};
pub use origin_check::check_origin;
pub use overlap::check_directories;
pub use plan::{describe_plan, fallback_notice};
pub use preflight::check;
pub use recovery::{keep_backup, restore, salvage};
pub use signals::{StopSignals, ask_to_stop};
pub use socket_owner::is_own as is_own_connection;
pub use weir_agreement::{AllowedGaps, SAVED_BYTES_MAX};
pub use weir_cache::{DEFAULT_RUN, Run};
pub use weir_cluster::Roles;
pub use weir_control::{LogLine, NotInService, check_new_bucket, longest_waits};
pub use weir_ring::sys::{receive_with_file, restrict_name_services, send_with_file};
