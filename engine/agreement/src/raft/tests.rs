//! Tests of the Raft member: openraft's storage suite; starts, restarts, crashes and log compaction.

mod cache;
mod life;
mod suite;
