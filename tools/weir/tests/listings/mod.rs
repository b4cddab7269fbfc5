//! Listings of remote buckets, with real processes and an origin that counts its requests.

mod fresh;
mod inventories;
mod origin;
mod partial;
mod stored;
mod world;
