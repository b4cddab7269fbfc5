//! Reads, space and damage, one case at a time.

use weir_extents::{Class, EXTENT_BYTES_MAX, Extent, Geometry, Key, Live, METADATA_BYTES_MAX, Refused};
use weir_store::Disk as _;
use weir_store::sim::{Crash, block_on};

use crate::rig::{Rig, SMALL, bytes, healthy, key, path};

const MEDIUM: Geometry = Geometry { segment_bytes: 512 << 10, file_slots: 4 };

fn names(count: usize) -> Vec<String> {
    Vec::from_iter((0..count).map(|number| format!("sample-{number}")))
}

/// A store with three objects in each of its first segments, and with their footers.
fn filled(count: usize, slots: u32) -> Rig {
    let mut rig = Rig::new(SMALL, slots);
    names(count).iter().for_each(|name| assert!(rig.put(key(name), 0, name.as_bytes())));
    block_on(rig.keeper.checkpoint()).unwrap();
    rig
}

fn present(rig: &Rig, count: usize) -> Vec<usize> {
    let names = names(count);
    Vec::from_iter(
        (0..count).filter(|at| {
            rig.get(&names[*at]).inspect(|data| assert_eq!(data, names[*at].as_bytes())).is_some()
        }),
    )
}

#[test]
fn a_read_returns_the_wanted_bytes_with_one_request() {
    let mut rig = Rig::new(MEDIUM, 4);
    let (name, metadata) = ("n".repeat(1024), bytes(0, METADATA_BYTES_MAX));
    for len in [0, 1, 255, 256, 32 << 10, (32 << 10) + 1, 110_000, EXTENT_BYTES_MAX] {
        let (key, data, offset) = (Key::of_block(1, &name, 7, len as u64), bytes(len as u64, len), 1000);
        let before = Extent {
            key: Key::of_object(1, "shifts the next one"),
            offset: 0,
            metadata: &[],
            data: &[1],
            usage: 0,
        };
        assert_eq!(
            rig.append(
                Class(0),
                &[before, Extent { key, offset, metadata: &metadata, data: &data, usage: 0 }]
            ),
            Ok(2)
        );
        for (start, end) in [(0, len), (0, len / 3), (len / 2, len + 5), (len.saturating_sub(1), len)] {
            let expected = Some([metadata.clone(), data[start..end.min(len)].to_vec()]);
            let calls = rig.calls(|rig| {
                assert!(rig.read(key, offset + start..offset + end).unwrap() == expected, "{len} {start}")
            });
            assert_eq!(calls, 1);
        }
        assert_eq!(
            [offset - 1, offset + len.max(1)].map(|at| rig.read(key, at..at + 1).unwrap()),
            [None, None]
        );
    }
}

#[test]
fn keys_differ_in_bucket_name_version_and_block() {
    let rig = Rig::new(SMALL, 4);
    let of_block = [(1, "a", 0, 0), (2, "a", 0, 0), (1, "b", 0, 0), (1, "a", 1 << 100, 0), (1, "a", 0, 1)];
    let keys = Vec::from_iter(
        of_block
            .map(|(id, name, version, block)| Key::of_block(id, name, version, block))
            .into_iter()
            .chain([key("a")]),
    );
    for (at, key) in keys.iter().enumerate() {
        assert_eq!(rig.read(*key, 0..1), Ok(None));
        assert!(rig.put(*key, 0, &[at as u8]));
    }
    assert!(keys.iter().zip(0..).all(|(key, at)| rig.read(*key, 0..1).unwrap().unwrap()[1] == [at]));
    // As if two keys had the same digest.
    let found = rig.keeper.extents().find(&keys[0], 0, |usage| usage).unwrap();
    assert!(keys[1..].iter().all(|other| {
        block_on(rig.keeper.extents().read(&rig.disk, (other, found), 0..1)).unwrap().is_none()
    }));
    assert_eq!(rig.keeper.extents().damaged(), 0);
}

#[test]
fn a_range_replaces_those_within_it_and_a_lookup_takes_the_longest() {
    let (mut rig, block) = (Rig::new(SMALL, 4), Key::of_block(1, "a", 1, 0));
    for range in [100..200, 300..400, 900..950, 150..500] {
        assert!(rig.put(block, range.start, &bytes(0, 1000)[range]));
    }
    block_on(rig.keeper.checkpoint()).unwrap();
    for rig in [rig.restarted(Crash::Kept).loaded(), rig] {
        let store = rig.keeper.extents();
        let found = [99, 100, 160, 350, 500]
            .map(|at| store.find(&block, at, |usage| usage).map(|found| found.range()));
        assert_eq!(found, [None, Some(100..200), Some(150..500), Some(150..500), None]);
        assert_eq!([0, 500, 900].map(|at| store.next_after(&block, at)), [Some(100), Some(900), None]);
        assert_eq!(store.size().0, 3);
    }
}

#[test]
fn a_batch_refuses_what_exceeds_a_limit() {
    let (rig, large) = (Rig::new(MEDIUM, 1), vec![0; EXTENT_BYTES_MAX + 1]);
    let mut batch = rig.keeper.extents().batch(block_on(rig.disk.buffer(1 << 20)).unwrap());
    let (plain, name) =
        (Extent { key: key("a"), offset: 0, metadata: &[], data: &large[1..], usage: 0 }, "n".repeat(1025));
    for extent in [
        Extent { data: &large, ..plain },
        Extent { metadata: &large[..=METADATA_BYTES_MAX], ..plain },
        Extent { key: key(&name), ..plain },
        Extent { offset: 900 << 10, ..plain },
        Extent { offset: usize::MAX, data: &[], ..plain },
    ] {
        assert_eq!(batch.push(&extent), Err(Refused::TooLarge));
    }
    assert_eq!([batch.push(&plain), batch.push(&plain)], [Ok(()), Err(Refused::Full)]);
}

#[test]
fn a_full_store_writes_nothing_until_a_segment_is_reclaimed() {
    let mut rig = filled(6, 2);
    assert_eq!(rig.calls(|rig| assert!(!rig.put(key("more"), 0, b"x"))), 0);
    let stale = rig.keeper.extents().find(&key("sample-0"), 0, |usage| usage).unwrap();
    assert_eq!(block_on(rig.keeper.reclaim(0, |_| false)), Ok(true));
    assert_eq!(block_on(rig.keeper.reclaim(0, |_| false)), Ok(false));
    assert_eq!(present(&rig, 6), [3, 4, 5]);
    // The new extent has the place of the old one.
    assert!(rig.put(key("sample-0"), 0, b"sample-0"));
    assert!(
        block_on(rig.keeper.extents().read(&rig.disk, (&key("sample-0"), stale), 0..9)).unwrap().is_none()
    );
    assert_eq!((present(&rig, 6), rig.keeper.extents().damaged()), (vec![0, 3, 4, 5], 0));
}

#[test]
fn survivors_keep_their_usage_and_their_class() {
    let mut rig = Rig::new(SMALL, 4);
    for (usage, name) in (0..).zip(&names(4)) {
        let extent = Extent { key: key(name), offset: 0, metadata: &[], data: name.as_bytes(), usage };
        assert_eq!(rig.append(Class(9), &[extent]), Ok(1));
        assert!(usage > 0 || rig.put(key("of another class"), 0, b"x"));
    }
    assert_eq!(block_on(rig.keeper.survey(0)), Ok(None));
    block_on(rig.keeper.seal()).unwrap();
    rig.keeper.extents().find(&key("sample-0"), 0, |usage| usage + 7);
    let live = |usages: &[u32]| {
        Ok(Some((Class(9), Vec::from_iter(usages.iter().map(|usage| Live { bytes: 512, usage: *usage })))))
    };
    assert_eq!(block_on(rig.keeper.survey(0)), live(&[7, 1, 2]));
    assert_eq!(block_on(rig.keeper.reclaim(0, |live| live.usage > 1)), Ok(true));
    assert_eq!(present(&rig, 4), [0, 2, 3]);
    let filler = Extent { key: key("filler"), offset: 0, metadata: &[], data: &[0; 6000], usage: 0 };
    assert_eq!(rig.append(Class(9), &[filler]), Ok(1));
    block_on(rig.keeper.seal()).unwrap();
    assert_eq!(block_on(rig.keeper.survey(2)), live(&[3, 7, 2]));
}

#[test]
fn the_files_shrink_with_the_store() {
    let mut rig = filled(12, 4);
    let stored = |rig: &Rig| {
        rig.disk
            .inner()
            .files()
            .iter()
            .filter(|(name, _)| name.starts_with("segments"))
            .map(|(_, all)| all.len())
            .sum()
    };
    assert_eq!(block_on(rig.keeper.reclaim(1, |_| false)), Ok(true));
    assert_eq!(block_on(rig.keeper.shrink(|_| true)), Ok(true));
    assert_eq!(
        (present(&rig, 12), rig.keeper.slots(), stored(&rig)),
        (vec![0, 1, 2, 6, 7, 8, 9, 10, 11], (3, 0), 3 * SMALL.segment_bytes)
    );
    while block_on(rig.keeper.shrink(|_| true)).unwrap() {}
    assert_eq!((rig.keeper.extents().size().0, stored(&rig)), (0, 0));
}

#[test]
fn a_store_serves_and_invalidates_while_it_loads() {
    let mut rig = filled(300, 100).restarted(Crash::Kept);
    block_on(rig.keeper.invalidate(&[key("sample-0"), key("sample-1"), key("sample-299")])).unwrap();
    assert!(block_on(rig.keeper.grow()).unwrap() && rig.put(key("sample-1"), 0, b"sample-1"));
    assert_eq!(block_on(rig.keeper.load(0)), Ok(false));
    assert_eq!(present(&rig, 300), Vec::from_iter([1].into_iter().chain(108..299)));
    assert_eq!(present(&rig.restarted(Crash::Dropped).loaded(), 300), Vec::from_iter(2..299));
    assert_eq!(present(&rig.loaded(), 300), Vec::from_iter(1..299));
}

#[test]
fn only_the_invalidation_of_a_stored_key_needs_the_disk() {
    let mut rig = filled(2, 1);
    let mut calls = |name| rig.calls(|rig| block_on(rig.keeper.invalidate(&[key(name)])).unwrap());
    assert_eq!(["other", "sample-0", "sample-0"].map(&mut calls), [0, 2, 0]);
}

#[test]
fn the_log_of_tombstones_stays_small_and_keeps_those_that_are_needed() {
    let mut rig = filled(3, 3);
    block_on(rig.keeper.invalidate(&[key("sample-1")])).unwrap();
    let extents = [Extent { key: key("again"), offset: 0, metadata: &[], data: &[], usage: 0 }; 32];
    for _ in 0..400 {
        assert_eq!(rig.append(Class(0), &extents), Ok(32));
        block_on(rig.keeper.checkpoint()).unwrap();
        for slot in 1..3 {
            block_on(rig.keeper.reclaim(slot, |_| false)).unwrap();
        }
    }
    assert!(rig.disk.inner().files()["tombstones"].len() <= 128 << 10);
    assert_eq!(present(&rig.restarted(Crash::Kept).loaded(), 3), [0, 2]);
}

#[test]
fn damage_costs_only_its_own_extent_or_segment() {
    let end = SMALL.segment_bytes;
    let in_extent = [0, 8, 12, 24, 60, 255, 256, 263].map(|byte| (byte, vec![1, 2, 3, 4, 5]));
    let in_footer = [end - 1, end - 5, end - 9, end - 22, end - 40].map(|byte| (byte, vec![3, 4, 5]));
    for (byte, left) in in_extent.into_iter().chain(in_footer) {
        let mut rig = filled(6, 2);
        assert!(rig.disk.inner().flip_bit(&path("segments-0"), byte));
        let next = rig.restarted(Crash::Kept).loaded();
        assert_eq!(
            (present(&next, 6), next.keeper.extents().damaged()),
            (left.clone(), u64::from(left.len() == 5)),
            "{byte}"
        );
        assert_eq!(block_on(rig.keeper.reclaim(0, |_| false)), Ok(true));
        assert_eq!(rig.keeper.extents().size().0, 3, "{byte}");
    }
}

#[test]
fn a_footer_that_was_unreadable_once_stays_lost() {
    let flip = |rig: &Rig| assert!(rig.disk.inner().flip_bit(&path("segments-0"), SMALL.segment_bytes - 9));
    let rig = filled(6, 2);
    flip(&rig);
    let mut next = rig.restarted(Crash::Flushed).loaded();
    block_on(next.keeper.invalidate(&[key("sample-0")])).unwrap();
    flip(&next);
    assert_eq!(present(&next.restarted(Crash::Flushed).loaded(), 6), [3, 4, 5]);
}

#[test]
fn segments_after_a_short_file_stay_lost() {
    let rig = filled(12, 4);
    let file = block_on(rig.disk.reopen(&path("segments-0"), true)).unwrap();
    block_on(rig.disk.truncate(&file, 2 * SMALL.segment_bytes as u64 + 100)).unwrap();
    let mut next = rig.restarted(Crash::Flushed).loaded();
    block_on(next.keeper.invalidate(&[key("sample-11")])).unwrap();
    assert_eq!(block_on(next.keeper.grow()), Ok(true));
    assert_eq!(present(&next.restarted(Crash::Flushed).loaded(), 12), [0, 1, 2, 3, 4, 5]);
}

#[test]
fn a_store_that_has_lost_its_tombstones_begins_empty() {
    let losses: [fn(&mut Rig); 4] = [
        |rig| assert!(rig.disk.inner().flip_bit(&path("tombstones"), 70)),
        |rig| block_on(rig.disk.unlink(&path("tombstones"))).unwrap(),
        |rig| {
            block_on(async {
                rig.disk.truncate(&rig.disk.reopen(&path("tombstones"), false).await?, 0).await
            })
            .unwrap()
        },
        |rig| rig.geometry.file_slots = 4,
    ];
    for lose in losses {
        let mut rig = filled(6, 2);
        block_on(rig.keeper.invalidate(&[key("sample-0")])).unwrap();
        lose(&mut rig);
        // The first restart ends before it loads anything.
        let mut next = rig.restarted(Crash::Kept).restarted(Crash::Flushed).loaded();
        assert_eq!((present(&next, 6), next.keeper.slots()), (vec![], (2, 2)));
        assert!(next.put(key("sample-1"), 0, b"sample-1"));
        block_on(next.keeper.checkpoint()).unwrap();
        assert_eq!(present(&next.restarted(Crash::Kept).loaded(), 6), [1]);
    }
}

#[test]
fn threads_read_and_append_beside_reclaims_and_invalidations() {
    let mut rig = Rig::new(SMALL, 6);
    let (store, disk, names) = (rig.keeper.extents().clone(), healthy(rig.disk.inner().clone()), names(20));
    let client = |seed: usize| {
        let mut hits = 0;
        while hits < 300 {
            let name = &names[(seed + hits * 7) % names.len()];
            let found = store.find(&key(name), 0, |usage| usage + 1);
            match found.and_then(|found| block_on(store.read(&disk, (&key(name), found), 0..99)).unwrap()) {
                Some(hit) => {
                    assert_eq!(&hit.buf[hit.data], name.as_bytes());
                    hits += 1;
                }
                None => {
                    let mut batch = store.batch(block_on(disk.buffer(4096)).unwrap());
                    batch
                        .push(&Extent {
                            key: key(name),
                            offset: 0,
                            metadata: &[],
                            data: name.as_bytes(),
                            usage: 0,
                        })
                        .unwrap();
                    block_on(store.append(&disk, Class(0), batch)).unwrap();
                    std::thread::yield_now();
                }
            }
        }
    };
    std::thread::scope(|scope| {
        let clients = [0, 1, 2].map(|seed| scope.spawn(move || client(seed)));
        for turn in (0..).take_while(|_| !clients.iter().all(|client| client.is_finished())) {
            block_on(rig.keeper.invalidate(&[key(&names[turn % names.len()])])).unwrap();
            block_on(rig.keeper.seal()).unwrap();
            block_on(rig.keeper.reclaim(turn as u32 % 6, |live| live.usage % 2 == 1)).unwrap();
            std::thread::yield_now();
        }
    });
    assert_eq!(store.damaged(), 0);
}
