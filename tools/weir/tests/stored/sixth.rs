//! The kinds of data that came with the sixth release: cluster format 3, fragments of blocks, and pages of members. Its
//! cluster has a default TTL of 60 s, which that release did not tell from an operator's choice.

use weir_ais::direct::{Item, Request, Version};
use weir_types::{Bucket, BucketName, Provider};

use super::record::text;
use super::world::{ALONE, World};
use crate::nodes::output_of;

const ENTRIES: [usize; 2] = [ALONE, 1];
/// An object of the immutable bucket, of which the cache has only this range.
const SAMPLED: (&str, usize) = ("sampled", 3 << 20);
const RANGE: std::ops::Range<usize> = 1_500_000..1_520_000;
/// A shard of the same bucket, which is evicted while its page of members stays.
const SHARD: &str = "listed.tar";
const MEMBER: &str = "the-only-member.txt";

pub(super) fn store(world: &World) {
    world.origin.put(SAMPLED.0, &text(SAMPLED.0, SAMPLED.1));
    for node in ENTRIES {
        read_range(world, node);
        list_members(world, node);
        output_of(world.client(node).args(["evict", &format!("s3://remote/{SHARD}")]));
    }
    output_of(world.client(1).args(["cache", "default", "1m"]));
}

/// Checks that the fragment and the page are served without a download.
pub(super) fn check(world: &World) {
    let downloads = || ["GET", "RANGE"].map(|kind| world.origin.count(kind));
    let before = downloads();
    for node in ENTRIES {
        read_range(world, node);
        list_members(world, node);
    }
    assert_eq!(downloads(), before, "a fragment or a page of members was read from the origin");
}

fn read_range(world: &World, node: usize) {
    let range = format!("range: bytes={}-{}", RANGE.start, RANGE.end - 1);
    let answer = world.of(node, &format!("GET /remote/{}", SAMPLED.0), &[&range], b"");
    assert!(answer.body == text(SAMPLED.0, SAMPLED.1)[RANGE], "{node}: {}", answer.head);
}

fn list_members(world: &World, node: usize) {
    let shard = shard();
    world.origin.put(SHARD, &shard);
    let head = world.of(node, &format!("HEAD /remote/{SHARD}"), &[], b"");
    let version = Some(Version::of(head.field("etag").unwrap(), shard.len() as u64, 0));
    let bucket = Bucket::global(Provider::Aws, BucketName::new("remote").unwrap());
    let request = Request::write([Item { version, ..Item::object(&bucket, SHARD) }]);
    let page = world.of(node, "POST /v1/ml/direct/members", &[], &request);
    assert!(
        page.status == 200 && String::from_utf8_lossy(&page.body).contains(MEMBER),
        "{node}: {}",
        page.head
    );
}

/// A tar that has the same bytes on every host.
fn shard() -> Vec<u8> {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join(MEMBER), b"text").unwrap();
    let mut tar = std::process::Command::new("tar");
    tar.args([
        "--create",
        "--format=ustar",
        "--mtime=@0",
        "--mode=644",
        "--owner=root:0",
        "--group=root:0",
        MEMBER,
    ]);
    tar.current_dir(dir.path()).output().unwrap().stdout
}
