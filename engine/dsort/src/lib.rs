//! Sorts the samples of shards into new shards (AIS: dSort): which members belong together, in which order the
//! samples come, and which new shard gets them. Pure: callers read and write the bytes.
//!
//! ```text
//! members of a shard -> [group] -> samples with keys -> [Blocks] -> sorted runs
//! sorted runs of all targets -> [Merge] -> samples in order -> [Planner] -> plan and its directory
//! ```
//!
//! A sample takes about as much memory as the names of its members. Only the samples of one run, and one block of
//! each run, are in memory at a time.

mod blocks;
mod error;
mod key;
mod key_map;
mod merge;
mod names;
mod plan;
mod sample;

pub use blocks::{BlockReader, BlockWriter};
pub use error::SortError;
pub use key::key_of;
pub use key_map::{KeyMap, Lookup};
pub use merge::{Merge, Merged, sort};
pub use names::OutputNames;
pub use plan::{Cut, Planned, Planner};
pub use sample::{Grouped, InputShard, Member, Position, Sample, group, records, stem};
