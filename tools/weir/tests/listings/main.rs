//! Listings of remote buckets, with real processes and an origin that counts its requests.

mod fresh;
#[path = "../nodes/mod.rs"]
mod nodes;
mod origin;
mod stored;
mod world;
