//! Replicates the cluster state with openraft. The log, the vote and the snapshots are in one redb file.
//!
//! A cluster of one process uses the same code: it is the only voter, and has no network.

pub(crate) mod absence;
pub(crate) mod admission;
pub(crate) mod ballot;
pub(crate) mod command;
mod copies;
pub(crate) mod db;
mod etls;
pub(crate) mod feed;
pub(crate) mod history;
mod jobs;
pub(crate) mod log;
pub(crate) mod machine;
pub(crate) mod migrate;
pub(crate) mod network;
pub(crate) mod node;
mod owners;
pub(crate) mod pure_cache;
pub(crate) mod recovery;
mod replicas;
mod runtime;
mod slices;
mod snapshot;
mod sorts;
pub(crate) mod state;
#[cfg(test)]
mod tests;
pub(crate) mod types;
pub(crate) mod vitals;
mod write_back;
