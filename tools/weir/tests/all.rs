//! Tests that run the `weir` program. They form one program, so that the rigs are compiled once.

mod answers;
mod archive_jobs;
mod archive_origin;
mod archives;
mod batches;
mod bucket_jobs;
mod cache_command;
mod client;
mod clocks;
mod clouds;
mod cluster;
mod commands;
mod copies;
mod disks;
mod documented;
mod download;
mod dsort;
mod end_to_end;
mod etl;
mod eviction;
mod fallback;
mod hosts;
mod intra_tls;
mod listing;
mod listings;
mod load;
mod mirror;
mod node_life;
mod page;
mod playground;
mod prefetch;
mod promote;
mod rebalance;
mod redirected;
mod relay;
mod remote_cluster;
mod remote_jobs;
mod stored;
mod tls;
mod upgrade;
mod users;
mod write_through;

// The rigs that these tests share.
mod archive_rig;
#[path = "../../../datapath/origin/tests/clouds/blobs.rs"]
mod blobs;
#[path = "../../../datapath/origin/tests/clouds/google.rs"]
mod google;
mod nodes;
#[path = "../../../datapath/origin/tests/support/origin.rs"]
mod origin;
#[path = "../../../ci/seccomp.rs"]
mod seccomp;
#[path = "../../../datapath/origin/tests/clouds/server.rs"]
mod server;
mod signed;
#[path = "../../../ci/skip.rs"]
mod skip;
