//! Datasets of shards that exceed the cache, read as a loader does: it lists the members, and then asks for their ranges.

use std::os::unix::fs::FileExt as _;

use super::extents;
use serde_json::json;
use weir_ais::ItemRange;
use weir_ais::direct::{self, Address, Frame, Item, MemberPage, Request, Status, Version};
use weir_archive::tar::{self, Dialect};
use weir_types::{Bucket, BucketName, Provider};

use super::tier::{MIB, Tier, body, shuffled};
use crate::archive_rig::whole;

/// A shard at the origin.
struct Shard {
    key: String,
    version: Version,
}

/// Puts a tar with this many members of this size at the origin.
fn put(tier: &Tier, key: &str, etag: &str, (members, size): (usize, usize)) -> Shard {
    let (mut content, member) = (Vec::new(), body(etag, size));
    for number in 0..members {
        tar::header(&mut content, &format!("{number}.jpg"), size as u64, 0, Dialect::Pax);
        content.extend(&member);
        content.resize(content.len() + tar::padding(size as u64) as usize, 0);
    }
    content.resize(content.len() + tar::END_BYTES, 0);
    let version = Version::of(etag, content.len() as u64, 0);
    tier.origin.put(key, content, etag);
    Shard { key: key.to_owned(), version }
}

/// The content of a direct batch with one range of a shard.
fn ask(
    tier: &Tier,
    path: &str,
    shard: &Shard,
    range: ItemRange,
    crc32c: Option<u32>,
) -> Result<Vec<u8>, Status> {
    let bucket = Bucket::global(Provider::Aws, BucketName::new("b").unwrap());
    let item = Item {
        range: Some(range),
        version: Some(shard.version),
        crc32c,
        ..Item::object(&bucket, &shard.key)
    };
    let answer = tier.of(&format!("POST {path}"), &[], &Request::write([item]));
    assert_eq!(answer.status, 200, "{}", answer.text());
    let frames = if answer.field("content-length").is_some() { answer.body } else { whole(&answer).unwrap() };
    let mut rest = &frames[..];
    loop {
        let (head, after) = rest.split_first_chunk().unwrap();
        let frame = Frame::read(head, 0).unwrap();
        let (content, after) = after.split_at(frame.len as usize);
        match frame.status {
            Status::Wait => rest = after,
            Status::Ok => return Ok(content.to_vec()),
            status => return Err(status),
        }
    }
}

/// The range and the checksum of each member.
fn list(tier: &Tier, shard: &Shard) -> Result<Vec<(ItemRange, Option<u32>)>, Status> {
    let (mut members, mut next) = (Vec::new(), Some(0));
    while let Some(start) = next {
        let page = ask(tier, direct::MEMBERS_PATH, shard, ItemRange { start, len: None }, None)?;
        let page = MemberPage::read(&page).unwrap();
        for member in page.members {
            let Address::Offset(start) = member.address else { panic!("{member:?}") };
            members.push((ItemRange { start, len: Some(member.size) }, member.crc32c));
        }
        next = page.next;
    }
    Ok(members)
}

#[test]
fn the_members_of_a_version_are_listed_without_its_content() {
    let mut tier = Tier::large(1);
    let shard = put(&tier, "train/0.tar", "first", (direct::PAGE_MEMBERS_MAX + 1, 1));
    let members = list(&tier, &shard).unwrap();
    assert_eq!((members.len(), tier.origin.counts().gets), (direct::PAGE_MEMBERS_MAX + 1, 1));
    tier.weir(&["evict", "-r", "s3://b/train/"]);
    tier.restart_without(&[]);
    assert_eq!((list(&tier, &shard), tier.origin.counts().gets), (Ok(members.clone()), 1));

    // A damaged page is made again.
    for (path, _) in tier.files("/extents.0").iter().filter(|(path, _)| path.ends_with("/extents.0")) {
        let file = std::fs::File::options().write(true).open(path).unwrap();
        extents::in_file(path.as_ref())
            .iter()
            .for_each(|page| file.write_all_at(b"damage", page.offset).unwrap());
    }
    tier.restart_without(&[]);
    assert_eq!((list(&tier, &shard), tier.origin.counts().gets), (Ok(members), 2));

    tier.weir(&["evict", "-r", "s3://b/train/"]);
    let replaced = put(&tier, "train/0.tar", "second", (3, 1));
    assert_eq!(list(&tier, &shard), Err(Status::Changed));
    assert_eq!(list(&tier, &replaced).unwrap().len(), 3);
}

#[test]
fn a_rule_against_caching_covers_the_members() {
    let tier = Tier::large(1);
    tier.rule("train/", json!({"no_cache": true}));
    assert_eq!(list(&tier, &put(&tier, "train/0.tar", "e", (3, 1))).unwrap().len(), 3);
    assert_eq!([tier.files("#weir-blocks/"), tier.files("/extents.")], [[], []]);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn the_members_of_a_shard_outlast_a_scan() {
    let Some(tier) = Tier::small() else { return };
    let shard = put(&tier, "train/0.tar", "e", (10, 1000));
    let members = list(&tier, &shard);
    tier.read(&tier.dataset("scan", 2 * tier.size()));
    let gets = tier.origin.counts().gets;
    assert_eq!(tier.files("/train/"), []);
    assert_eq!((list(&tier, &shard), tier.origin.counts().gets), (members, gets));
}

/// Each block has more samples than it may have fragments.
#[test]
#[ignore = "slow: cargo xtask test"]
fn a_sample_beyond_a_budget_costs_its_own_bytes() {
    const SAMPLE: usize = 30_000;
    let tier = Tier::large(1);
    tier.rule("train/", json!({"budget": 8 * MIB}));
    let shards = Vec::from_iter((0..8).map(|n| put(&tier, &format!("train/{n}.tar"), "e", (100, SAMPLE))));
    let of_shard = |shard| list(&tier, shard).unwrap().into_iter().map(move |member| (shard, member));
    let samples = Vec::from_iter(shards.iter().flat_map(of_shard));
    tier.weir(&["evict", "-r", "s3://b/train/"]);
    let numbers = Vec::from_iter((0..samples.len()).map(|number| number.to_string()));
    let [_, later] = [0, 1].map(|epoch| {
        let before = tier.origin.sent();
        for number in shuffled(&numbers, epoch) {
            let (shard, (range, crc32c)) = samples[number.parse::<usize>().unwrap()];
            assert!(ask(&tier, direct::PATH, shard, range, crc32c) == Ok(body("e", SAMPLE)));
        }
        tier.origin.sent() - before
    });
    let beyond = samples.len() * SAMPLE - 8 * MIB;
    assert!(later * 10 <= beyond * 12, "{later} bytes were fetched, and {beyond} do not fit");
}
