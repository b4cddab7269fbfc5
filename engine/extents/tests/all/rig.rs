//! A store with small segments, and calls that wait for their results.

use std::ops::Range;

use weir_extents::{Class, Extent, Geometry, Keeper, Key, Options};
use weir_store::sim::{Crash, Fault, Faulty, Random, SimDisk, block_on};
use weir_store::{Disk as _, DiskError, DiskPath};

/// Three slots to a file, so that a few of them need several files.
pub(crate) const SMALL: Geometry = Geometry { segment_bytes: 16 << 10, file_slots: 3 };

pub(crate) struct Rig {
    pub(crate) disk: Faulty,
    pub(crate) keeper: Keeper<Faulty>,
    pub(crate) geometry: Geometry,
    pub(crate) epoch: u32,
}

pub(crate) fn key(name: &str) -> Key<'_> {
    Key::of_object(1, name)
}

pub(crate) fn bytes(seed: u64, len: usize) -> Vec<u8> {
    let mut random = Random::new(seed);
    let mut bytes = Vec::from_iter((0..len.div_ceil(8)).flat_map(|_| random.any().to_le_bytes()));
    bytes.truncate(len);
    bytes
}

pub(crate) fn path(name: &str) -> DiskPath {
    DiskPath::root().join(name).unwrap()
}

pub(crate) fn healthy(disk: SimDisk) -> Faulty {
    Faulty::new(disk, 0, Fault::NoSpace)
}

impl Rig {
    pub(crate) fn open(disk: Faulty, geometry: Geometry, epoch: u32) -> Result<Self, DiskError> {
        let options = Options { dir: DiskPath::root(), geometry, epoch, extents_max: usize::MAX };
        Ok(Self { keeper: block_on(Keeper::open(disk.clone(), options))?, disk, geometry, epoch })
    }

    /// A loaded store with this many free slots.
    pub(crate) fn new(geometry: Geometry, slots: u32) -> Self {
        let mut rig = Self::open(healthy(SimDisk::new()), geometry, 1).unwrap().loaded();
        (0..slots).for_each(|_| assert!(block_on(rig.keeper.grow()).unwrap()));
        rig
    }

    /// The next process, before it has loaded anything.
    pub(crate) fn restarted(&self, crash: Crash) -> Self {
        Self::open(healthy(self.disk.inner().crash(crash, 1)), self.geometry, self.epoch + 1).unwrap()
    }

    pub(crate) fn loaded(mut self) -> Self {
        while !block_on(self.keeper.load(0)).unwrap() {}
        self
    }

    pub(crate) fn append(&self, class: Class, extents: &[Extent<'_>]) -> Result<usize, DiskError> {
        let store = self.keeper.extents();
        let mut batch = store.batch(block_on(self.disk.buffer(256 << 10))?);
        extents.iter().for_each(|extent| batch.push(extent).unwrap());
        block_on(store.append(&self.disk, class, batch))
    }

    /// Stores one extent, and returns whether there was room.
    pub(crate) fn put(&self, key: Key<'_>, offset: usize, data: &[u8]) -> bool {
        self.append(Class(0), &[Extent { key, offset, metadata: b"record", data, usage: 0 }]).unwrap() == 1
    }

    /// The metadata and the data.
    pub(crate) fn read(&self, key: Key<'_>, wanted: Range<usize>) -> Result<Option<[Vec<u8>; 2]>, DiskError> {
        let Some(found) = self.keeper.extents().find(&key, wanted.start, |usage| usage) else {
            return Ok(None);
        };
        let hit = block_on(self.keeper.extents().read(&self.disk, (&key, found), wanted))?;
        Ok(hit.map(|hit| [hit.metadata, hit.data].map(|range| hit.buf[range].to_vec())))
    }

    pub(crate) fn get(&self, name: &str) -> Option<Vec<u8>> {
        self.read(key(name), 0..usize::MAX).unwrap().map(|[_, data]| data)
    }

    /// The disk calls of some work.
    pub(crate) fn calls(&mut self, work: impl FnOnce(&mut Self)) -> u64 {
        let before = self.disk.calls();
        work(self);
        self.disk.calls() - before
    }
}
