//! Keeps the stream of a compressed archive for a moment after a member, so that reading its members in order unpacks it once.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::{Duration, Instant};

use weir_shard::Shard;
use weir_shard::object::opened::Opened;
use weir_store::CommitId;
use weir_types::{ByteRange, ObjectName};

use super::Slot;
use super::unpack::Unpacked;

/// How long a stream waits for its next reader.
const PAUSE_MAX: Duration = Duration::from_secs(1);

thread_local! {
    /// The oldest is first. Each has the end of its pause.
    static PAUSED: RefCell<VecDeque<(Instant, Packed, Unpacked, Slot)>> = RefCell::default();
    /// Whether a task ends the pauses.
    static IS_SWEPT: Cell<bool> = const { Cell::new(false) };
}

/// The compressed bytes of one version of an archive.
#[derive(PartialEq)]
pub(super) struct Packed(Option<ObjectName>, CommitId, u64, ByteRange);

impl Packed {
    /// `None` for a part of an object, such as a member of a zip archive, and for a copy that has no version of its own.
    pub(super) fn of(opened: &Opened, range: ByteRange) -> Option<Self> {
        let record = opened.object.record();
        let is_whole = range == opened.object.all() && record.commit != CommitId::default();
        is_whole.then(|| Self(record.name.clone(), record.commit, record.modified_ns, range))
    }

    /// Takes the paused stream that is nearest before the unpacked position `from`.
    pub(super) fn resume(&self, from: u64) -> Option<Unpacked> {
        PAUSED.with_borrow_mut(|all| {
            let fitting = all
                .iter()
                .enumerate()
                .filter(|(_, (_, packed, stream, _))| packed == self && stream.position() <= from);
            let (at, _) = fitting.max_by_key(|(_, (.., stream, _))| stream.position())?;
            all.remove(at).map(|(.., stream, _)| stream.skipping_to(from))
        })
    }

    pub(super) fn pause(self, shard: &Rc<Shard>, stream: Unpacked) {
        let oldest = || PAUSED.with_borrow_mut(VecDeque::pop_front).map(|(.., slot)| slot);
        let Some(slot) = Slot::of_pause().or_else(oldest) else { return };
        if !IS_SWEPT.get() {
            IS_SWEPT.set(shard.handle.spawn(sweep(shard.clone())).is_ok());
        }
        if IS_SWEPT.get() {
            PAUSED.with_borrow_mut(|all| all.push_back((shard.handle.now() + PAUSE_MAX, self, stream, slot)));
        }
    }
}

async fn sweep(shard: Rc<Shard>) {
    while let Some(end) = PAUSED.with_borrow(|all| all.front().map(|(end, ..)| *end)) {
        shard.handle.sleep_until(end).await;
        PAUSED.with_borrow_mut(|all| all.retain(|(other, ..)| *other > end));
    }
    IS_SWEPT.set(false);
}
