//! Listings of remote buckets, with real processes and an origin that counts its requests.

mod fresh;
mod inventories;
#[path = "../nodes/mod.rs"]
mod nodes;
mod origin;
mod partial;
mod stored;
mod world;
