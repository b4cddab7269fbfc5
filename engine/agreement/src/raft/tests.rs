//! Tests of the Raft member: openraft's storage suite; starts, restarts, crashes and log compaction.

mod cache;
mod format;
mod jobs;
mod life;
mod names;
mod samples;
mod suite;
