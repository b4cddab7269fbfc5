//! The files that hold the segments, and the counters of each slot.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU16, AtomicU32, AtomicU64, Ordering};

use super::place::{Place, SEGMENT_BYTES_MAX, SLOTS_MAX, UNIT_BYTES};
use super::{EXTENT_BYTES_MAX, PAGE_BYTES};
use crate::DiskPath;
use crate::layout::work_dir;

/// The most files of a disk. All stay open.
const FILES_MAX: u32 = 256;
/// A disk gets segments of the full size if it has room for this many.
const SLOTS_OF_LARGE_DISK: u64 = 256;
/// A disk with room for fewer gets no extents, because one segment would be too much of it.
const SLOTS_MIN: u64 = 32;

/// The sizes of segments and files. A store that is opened with other sizes begins empty.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Geometry {
    pub(super) segment_bytes: usize,
    /// The slots of one file.
    pub(super) file_slots: u32,
}

impl Geometry {
    pub(crate) fn new(segment_bytes: usize) -> Self {
        assert!(
            segment_bytes.is_power_of_two() && (8 * PAGE_BYTES..=SEGMENT_BYTES_MAX).contains(&segment_bytes)
        );
        // Small segments, which only tests have, get small files.
        let file_slots = if segment_bytes > EXTENT_BYTES_MAX { SLOTS_MAX / FILES_MAX } else { 4 };
        Self { segment_bytes, file_slots }
    }

    /// The sizes for a disk of `total` bytes, and whether it should get new extents.
    pub(crate) fn of_disk(total: u64, segment_bytes_max: usize) -> (Self, bool) {
        let slots = total / segment_bytes_max as u64;
        (Self::new(segment_bytes_max >> u32::from(slots < SLOTS_OF_LARGE_DISK)), slots >= SLOTS_MIN)
    }

    /// The most data of an extent. It leaves an empty segment room for a header and a footer.
    pub(crate) fn extent_bytes_max(self) -> usize {
        EXTENT_BYTES_MAX.min(self.segment_bytes / 2)
    }

    pub(super) fn stamp(self) -> u64 {
        (self.segment_bytes as u64) << 32 | u64::from(self.file_slots)
    }

    pub(super) fn slots_max(self) -> u32 {
        self.file_slots * FILES_MAX
    }

    /// The number of a slot's file.
    pub(super) fn file_of(self, slot: u32) -> usize {
        (slot / self.file_slots) as usize
    }
}

/// The start of the names of the store's files.
pub(super) const PREFIX: &str = "extents.";

/// The files are in the work directory, because releases without extents empty that at their start. So after a rollback they
/// neither keep their space, nor come back although their objects have changed.
pub(super) fn path_of(name: &str) -> DiskPath {
    work_dir().join(format!("{PREFIX}{name}")).expect("the names of the store's files are short and plain")
}

/// One file, opened in three ways.
pub(super) struct Handles<F> {
    pub(super) writer: F,
    pub(super) direct: F,
    /// It reads through the page cache.
    pub(super) cached: F,
}

#[derive(Default)]
struct Slot {
    /// The serial number of its segment. It is 0 if the slot has none, or is not loaded.
    serial: AtomicU64,
    /// The open objects in it. Its space stays while there is one, as that of an open file does.
    pins: AtomicU32,
    /// The units of its extents in the index.
    live: AtomicU16,
    /// The units of all its extents.
    filled: AtomicU16,
}

struct SlotFile<F> {
    handles: Handles<F>,
    slots: Box<[Slot]>,
}

pub(super) struct Slots<F> {
    pub(super) geometry: Geometry,
    files: Box<[OnceLock<SlotFile<F>>]>,
}

impl<F> Slots<F> {
    pub(super) fn new(geometry: Geometry) -> Self {
        Self { geometry, files: (0..FILES_MAX).map(|_| OnceLock::new()).collect() }
    }

    pub(super) fn file(&self, number: usize) -> Option<&Handles<F>> {
        Some(&self.files.get(number)?.get()?.handles)
    }

    pub(super) fn add_file(&self, number: usize, handles: Handles<F>) {
        let slots = (0..self.geometry.file_slots).map(|_| Slot::default()).collect();
        assert!(self.files[number].set(SlotFile { handles, slots }).is_ok(), "file {number} is opened twice");
    }

    /// The file of a slot, and the slot's offset in it.
    pub(super) fn at(&self, slot: u32) -> (&Handles<F>, u64) {
        let offset = u64::from(slot % self.geometry.file_slots) * self.geometry.segment_bytes as u64;
        (self.file(self.geometry.file_of(slot)).expect("a slot has a file"), offset)
    }

    fn slot(&self, slot: u32) -> Option<&Slot> {
        let file = self.files.get(self.geometry.file_of(slot))?.get()?;
        file.slots.get((slot % self.geometry.file_slots) as usize)
    }

    fn known(&self, slot: u32) -> &Slot {
        self.slot(slot).expect("a slot has a file")
    }

    /// The serial number of a slot's segment, or 0.
    pub(super) fn serial(&self, slot: u32) -> u64 {
        self.slot(slot).map_or(0, |slot| slot.serial.load(Ordering::Acquire))
    }

    /// Gives a slot an empty segment, or none with the serial number 0.
    pub(super) fn begin(&self, slot: u32, serial: u64) {
        self.known(slot).filled.store(0, Ordering::Relaxed);
        self.known(slot).serial.store(serial, Ordering::Release);
    }

    pub(super) fn note_filled(&self, place: &Place) {
        self.known(place.slot).filled.fetch_add(units(place), Ordering::Relaxed);
    }

    pub(super) fn note_live(&self, place: &Place) {
        self.known(place.slot).live.fetch_add(units(place), Ordering::Relaxed);
    }

    pub(super) fn note_dead(&self, place: &Place) {
        self.known(place.slot).live.fetch_sub(units(place), Ordering::Relaxed);
    }

    /// The bytes of a slot's extents in the index, and of all its extents.
    pub(super) fn usage(&self, slot: u32) -> (u64, u64) {
        let bytes = |units: &AtomicU16| u64::from(units.load(Ordering::Relaxed)) * UNIT_BYTES as u64;
        (bytes(&self.known(slot).live), bytes(&self.known(slot).filled))
    }

    /// The caller holds the lock of an extent in the slot, so an empty slot gets no new pin.
    pub(super) fn pin(&self, slot: u32) {
        self.known(slot).pins.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn unpin(&self, slot: u32) {
        self.known(slot).pins.fetch_sub(1, Ordering::Release);
    }

    pub(super) fn is_pinned(&self, slot: u32) -> bool {
        self.known(slot).pins.load(Ordering::Acquire) > 0
    }
}

fn units(place: &Place) -> u16 {
    (place.stored_bytes() / UNIT_BYTES) as u16
}
