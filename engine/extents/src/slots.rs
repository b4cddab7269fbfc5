//! The files that hold the segments, and the segments that are being written.
//!
//! A slot is *free*, holds an *open* segment, or holds a *sealed* one. An open segment takes batches until it is full. The keeper
//! seals it with its last footer, once no write to it is in progress.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use weir_store::DiskPath;
use weir_types::limits::IO_BUFFER_BYTES;

use crate::PAGE_BYTES;
use crate::footer::{self, Footer};
use crate::place::{Place, SEGMENT_BYTES_MAX, SLOTS_MAX};

/// The most files of a disk. All stay open.
const FILES_MAX: u32 = 256;

/// The sizes of segments and files. A store that is opened with other sizes begins empty.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Geometry {
    /// A multiple of 8 KiB, from 16 KiB to 4 MiB.
    pub segment_bytes: usize,
    /// The slots of one file, at most 65,536.
    pub file_slots: u32,
}

impl Default for Geometry {
    fn default() -> Self {
        Self { segment_bytes: SEGMENT_BYTES_MAX, file_slots: SLOTS_MAX / FILES_MAX }
    }
}

impl Geometry {
    pub(crate) fn stamp(self) -> u64 {
        (self.segment_bytes as u64) << 32 | u64::from(self.file_slots)
    }

    pub(crate) fn slots_max(self) -> u32 {
        self.file_slots * FILES_MAX
    }

    /// The largest batch, in bytes. It leaves an empty segment room for its footer.
    pub(crate) fn batch_bytes_max(self) -> usize {
        IO_BUFFER_BYTES.min(self.segment_bytes / 2)
    }

    /// The number of a slot's file, and the slot's offset in it.
    pub(crate) fn locate(self, slot: u32) -> (usize, u64) {
        ((slot / self.file_slots) as usize, u64::from(slot % self.file_slots) * self.segment_bytes as u64)
    }
}

/// Extents that are evicted by the same rule, such as the pinned ones. A segment has extents of one class.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Class(pub u16);

pub(crate) fn path_in(dir: &DiskPath, name: &str) -> DiskPath {
    dir.join(name).expect("the names of the store's files are short and plain")
}

struct SlotFile<F> {
    file: F,
    /// The serial number of each slot's segment. It is 0 if the slot is free or not loaded.
    serials: Box<[AtomicU64]>,
}

pub(crate) struct Slots<F> {
    pub(crate) geometry: Geometry,
    files: Box<[OnceLock<SlotFile<F>>]>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    free: BTreeSet<u32>,
    open: BTreeMap<u32, Open>,
    next_serial: u64,
}

struct Open {
    /// The extents that have entered the index.
    footer: Footer,
    /// How many of them the footer on the disk has.
    saved: usize,
    /// The bytes and the extents of all batches that have got a position.
    taken: (usize, usize),
    writes: usize,
    is_full: bool,
}

impl<F> Slots<F> {
    pub(crate) fn new(geometry: Geometry, first_serial: u64) -> Self {
        let Geometry { segment_bytes, file_slots } = geometry;
        let is_valid = (4 * PAGE_BYTES..=SEGMENT_BYTES_MAX).contains(&segment_bytes)
            && segment_bytes.is_multiple_of(2 * PAGE_BYTES);
        assert!(is_valid && (1..=SLOTS_MAX / FILES_MAX).contains(&file_slots), "{geometry:?}");
        let files = (0..FILES_MAX).map(|_| OnceLock::new()).collect();
        Self { geometry, files, state: Mutex::new(State { next_serial: first_serial, ..State::default() }) }
    }

    pub(crate) fn has_file(&self, number: usize) -> bool {
        self.files[number].get().is_some()
    }

    pub(crate) fn add_file(&self, number: usize, file: F) {
        let serials = (0..self.geometry.file_slots).map(|_| AtomicU64::new(0)).collect();
        assert!(self.files[number].set(SlotFile { file, serials }).is_ok(), "file {number} is opened twice");
    }

    /// The file of a slot, and the offset of a position within the slot.
    pub(crate) fn at(&self, slot: u32, position: usize) -> (&F, u64) {
        let (number, offset) = self.geometry.locate(slot);
        (&self.files[number].get().expect("a slot has a file").file, offset + position as u64)
    }

    fn serial_cell(&self, slot: u32) -> Option<&AtomicU64> {
        self.files
            .get(self.geometry.locate(slot).0)?
            .get()?
            .serials
            .get((slot % self.geometry.file_slots) as usize)
    }

    /// The serial number of a slot's segment, or 0.
    pub(crate) fn serial(&self, slot: u32) -> u64 {
        self.serial_cell(slot).map_or(0, |serial| serial.load(Ordering::Acquire))
    }

    pub(crate) fn set_serial(&self, slot: u32, serial: u64) {
        self.serial_cell(slot).expect("a slot has a file").store(serial, Ordering::Release);
    }

    pub(crate) fn is_sealed(&self, slot: u32) -> bool {
        let state = self.state.lock();
        self.serial(slot) != 0 && !state.open.contains_key(&slot)
    }

    pub(crate) fn free_count(&self) -> usize {
        self.state.lock().free.len()
    }

    /// Offers a slot without a footer to new segments.
    pub(crate) fn free(&self, slot: u32) {
        self.set_serial(slot, 0);
        self.state.lock().free.insert(slot);
    }

    /// Withdraws a slot if it is free, and returns whether it was. An open segment in it takes no further batch.
    pub(crate) fn withdraw(&self, slot: u32) -> bool {
        let mut state = self.state.lock();
        state.open.entry(slot).and_modify(|open| open.is_full = true);
        state.free.remove(&slot)
    }

    /// Gives a batch its position in the open segment of its class. `None` if that is full, and no slot is free.
    pub(crate) fn reserve(&self, class: Class, bytes: usize, extents: usize) -> Option<Writing<'_, F>> {
        let state = &mut *self.state.lock();
        let mut current = state.open.iter_mut().find(|(_, open)| open.footer.class == class && !open.is_full);
        if let Some((_, open)) = &mut current {
            let (end, count) = (open.taken.0 + bytes, open.taken.1 + extents);
            open.is_full = count > footer::EXTENTS_MAX
                || end + footer::padded_bytes(count) > self.geometry.segment_bytes;
        }
        let (slot, open) = match current.filter(|(_, open)| !open.is_full) {
            Some((slot, open)) => (*slot, open),
            None => {
                let (slot, serial) = (state.free.pop_first()?, state.next_serial);
                state.next_serial += 1;
                self.set_serial(slot, serial);
                let footer = Footer { serial, class, places: Vec::new() };
                (
                    slot,
                    state.open.entry(slot).or_insert(Open {
                        footer,
                        saved: 0,
                        taken: (0, 0),
                        writes: 0,
                        is_full: false,
                    }),
                )
            }
        };
        let position = open.taken.0;
        (open.taken, open.writes) = ((position + bytes, open.taken.1 + extents), open.writes + 1);
        Some(Writing { slots: self, slot, position, serial: open.footer.serial, indexed: Vec::new() })
    }

    /// The footers that are due: those that seal a segment, and with `all` each one that has new extents.
    pub(crate) fn unsaved(&self, all: bool) -> Vec<(u32, Footer)> {
        let state = self.state.lock();
        let is_due =
            |open: &Open| open.is_full && open.writes == 0 || all && open.saved < open.footer.places.len();
        state
            .open
            .iter()
            .filter(|(_, open)| is_due(open))
            .map(|(slot, open)| (*slot, open.footer.clone()))
            .collect()
    }

    /// Notes that a slot has got a footer with this many extents.
    pub(crate) fn note_saved(&self, slot: u32, count: usize) {
        let mut state = self.state.lock();
        let open = state.open.get_mut(&slot).expect("only the keeper seals segments");
        open.saved = count;
        if open.is_full && open.writes == 0 && count == open.footer.places.len() {
            state.open.remove(&slot);
        }
    }
}

/// A batch on its way to its segment, which stays open until this is dropped.
pub(crate) struct Writing<'s, F> {
    slots: &'s Slots<F>,
    pub(crate) slot: u32,
    pub(crate) position: usize,
    pub(crate) serial: u64,
    /// The extents that have entered the index. Only those get into the footer.
    pub(crate) indexed: Vec<Place>,
}

impl<F> Drop for Writing<'_, F> {
    fn drop(&mut self) {
        let mut state = self.slots.state.lock();
        let open = state.open.get_mut(&self.slot).expect("a segment with a write stays open");
        open.footer.places.append(&mut self.indexed);
        open.writes -= 1;
    }
}
