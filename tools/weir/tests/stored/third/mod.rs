//! The kinds of data that came with the third release: partial objects, rules of the cache, inventories, documents of
//! buckets, long tags and backups.

pub(super) mod backup;
mod cache;
mod documents;
pub(super) mod files;
mod long_tags;

use super::answers::Recorded;
use super::record::change;
use super::world::{ALONE, World};

/// The standalone node and one node of the cluster. The data is stored and checked through both.
const ENTRIES: [usize; 2] = [ALONE, 1];

/// Stores the data. The data of the earlier releases must be there already.
pub(super) fn store(world: &World) {
    for node in ENTRIES {
        cache::store(world, node);
        documents::store(world, node);
        long_tags::store(world, node);
    }
    long_tags::store_protected(world);
    ENTRIES.into_iter().for_each(|node| backup::store(world, node));
}

/// Requests for that data.
pub(super) fn ask_for_all(world: &World) -> Vec<Recorded> {
    let of_node = |node| {
        [cache::ask_for_all, documents::ask_for_all, long_tags::ask_for_all].map(|ask| ask(world, node))
    };
    ENTRIES.into_iter().flat_map(of_node).flatten().chain(long_tags::ask_for_protected(world)).collect()
}

/// Checks that the data takes effect. It changes the data, so the recorded answers do not hold afterwards.
pub(super) fn check(world: &World) {
    for node in ENTRIES {
        cache::check(world, node);
        documents::check(world, node);
        long_tags::check(world, node);
    }
}

/// Checks the long tags of the protected buckets, after a target has died.
pub(super) fn check_after_loss(world: &World) {
    long_tags::check_protected(world);
}

fn create(world: &World, node: usize, bucket: &str) {
    // S3's CreateBucket would find the name at the test's origin, which has every bucket.
    change(
        world,
        node,
        &format!("POST /v1/buckets/{bucket}?provider=ais&dont_head_remote_bck=true"),
        &[],
        // With one copy, its uploads outlast a restore.
        br#"{"action":"create-bck","value":{"ec":{"enabled":false},"mirror":{"enabled":false}}}"#,
    );
}

/// The content of the first XML element with this name.
fn element<'x>(xml: &'x str, name: &str) -> &'x str {
    let content = xml.split_once(&format!("<{name}>")).and_then(|(_, rest)| rest.split('<').next());
    content.unwrap_or_else(|| panic!("expected {name} in {xml}"))
}
