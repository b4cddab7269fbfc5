//! Tests the store of extents on real file systems, with direct I/O. `--nocapture` prints the figures of decision 122.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Instant;

use weir_disks::{RingDisk, Role};
use weir_extents::{Class, Extent, Geometry, Keeper, Key, Options};
use weir_store::{Disk as _, DiskPath};

use crate::real::{Bench, bytes};
use crate::ring_disk::everywhere;

/// The most objects that are read back.
const READS_MAX: usize = 20_000;

async fn open(disk: &RingDisk, epoch: u32) -> Keeper<RingDisk> {
    let options =
        Options { dir: DiskPath::root(), geometry: Geometry::default(), epoch, extents_max: usize::MAX };
    Keeper::open(disk.clone(), options).await.unwrap()
}

/// Stores objects of 1,000 bytes with records of the usual size, ends without a shutdown, and reads them in a second start.
/// Returns the bytes that an object takes on the disk and in memory.
fn store_and_restart(dir: &Path, role: Role, count: usize) -> [usize; 2] {
    let (record, all) = (bytes(1, 376), bytes(2, 2000));
    let (name, data) = (
        |number: usize| format!("train/{:04}/{number:09}.json", number / 1000),
        |number: usize| &all[number % 1000..][..1000],
    );
    let bench = Bench::new(dir, role);
    bench.reactor.block_on(async {
        let (mut keeper, mut numbers) = (open(&bench.disk, 1).await, (0..count).peekable());
        while numbers.peek().is_some() {
            let mut batch = keeper.extents().batch(bench.disk.buffer(256 << 10).await.unwrap());
            let mut push = |number: &usize| {
                batch.push(&Extent {
                    key: Key::of_object(1, &name(*number)),
                    offset: 0,
                    metadata: &record,
                    data: data(*number),
                    usage: 0,
                })
            };
            while numbers.next_if(|number| push(number).is_ok()).is_some() {}
            if keeper.slots().1 == 0 {
                keeper.seal().await.unwrap();
                assert!(keeper.grow().await.unwrap());
            }
            assert!(keeper.extents().append(&bench.disk, Class(0), batch).await.unwrap() > 0);
        }
        keeper.checkpoint().await.unwrap();
        keeper.invalidate(&[Key::of_object(1, &name(0))]).await.unwrap();
        drop(keeper);

        let began = Instant::now();
        let mut keeper = open(&bench.disk, 2).await;
        while !keeper.load(0).await.unwrap() {}
        let (loaded, store) = (began.elapsed(), keeper.extents());
        for number in (0..count).step_by(count.div_ceil(READS_MAX)) {
            let name = name(number);
            let key = Key::of_object(1, &name);
            let found = store.find(&key, 0, |usage| usage);
            assert_eq!(found.is_some(), number > 0, "{name}");
            let Some(found) = found else { continue };
            let hit = store.read(&bench.disk, (&key, found), 0..1000).await.unwrap().unwrap();
            assert!(hit.buf[hit.data] == *data(number) && hit.buf[hit.metadata] == record, "{name}");
        }
        let blocks: u64 =
            std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().metadata().unwrap().blocks()).sum();
        let ((stored, memory), on_disk) = (store.size(), blocks as usize * 512);
        assert_eq!(stored, count - 1);
        eprintln!(
            "{count} objects: {} bytes of disk and {} of memory each, loaded in {loaded:.2?}",
            on_disk / count,
            memory / count
        );
        [on_disk / count, memory / count]
    })
}

#[test]
#[ignore = "needs root: cargo xtask test"]
fn extents_survive_a_restart_on_each_file_system() {
    everywhere(|dir, role| _ = store_and_restart(dir, role, 3000));
}

/// `WEIR_EXTENTS` sets another number of objects.
#[test]
#[ignore = "slow: cargo xtask test"]
fn an_object_of_1_kb_takes_2_kb_of_disk_and_32_bytes_of_memory_at_most() {
    let count = std::env::var("WEIR_EXTENTS").map_or(100_000, |count| count.parse().unwrap());
    let [on_disk, memory] =
        store_and_restart(tempfile::tempdir().unwrap().path(), Role::Shard { of: 1 }, count);
    assert!(on_disk <= 2000 && memory <= 32, "{on_disk} and {memory}");
}
