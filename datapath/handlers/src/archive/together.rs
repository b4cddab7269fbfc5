//! Unpacks a compressed shard once for all items of a batch that are its members.
//!
//! The first item that needs the shard unpacks the members of the later ones too, in the order of the shard. They wait
//! in memory for their turn. If they do not all fit, a later item goes on from where the pass ended, or begins a new
//! pass if the batch goes backwards. An item that gets no memory unpacks the shard alone, as a GET does.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use futures_util::lock::Mutex;
use weir_ais::BatchItem;
use weir_archive::Codec;
use weir_store::CommitId;
use weir_types::{Bucket, ByteRange, ObjectName, limits};

use super::stream::Stream;
use super::{Archive, MemberError, Part, Slot};

/// Memory of the members that all batches of this process hold, in bytes.
static HELD: AtomicUsize = AtomicUsize::new(0);
/// Memory that a member takes in addition to its content, in bytes.
const OVERHEAD_BYTES: usize = 256;

/// The unpacked content of a member.
pub(super) struct Held {
    pub(super) bytes: Vec<u8>,
    /// Its offset in the unpacked archive.
    pub(super) start: u64,
    commit: CommitId,
    #[expect(dead_code, reason = "held for its drop")]
    memory: Memory,
}

/// A part of [`HELD`].
struct Memory(usize);

impl Memory {
    fn take(bytes: usize, most: usize) -> Option<Self> {
        let taken = HELD.fetch_update(Relaxed, Relaxed, |held| Some(held + bytes).filter(|sum| *sum <= most));
        taken.ok().map(|_| Self(bytes))
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        HELD.fetch_sub(self.0, Relaxed);
    }
}

/// The items of one batch that this node reads.
pub(crate) struct Together<'b> {
    items: &'b [BatchItem],
    numbers: &'b [usize],
    /// Made when the first compressed shard is met.
    shards: OnceCell<HashMap<(&'b Bucket, &'b ObjectName), Mutex<Wanted>>>,
    /// The latest pass that ended before the last wanted member of its shard.
    paused: RefCell<Option<Stream>>,
}

/// The items that name one shard, by their numbers.
#[derive(Default)]
struct Wanted {
    waiting: BTreeSet<usize>,
    ready: HashMap<usize, Rc<Held>>,
}

/// The members of one pass by their offsets: the size, the memory, and the items that want it.
type Pass = BTreeMap<u64, (u64, Memory, Vec<usize>)>;

impl<'b> Together<'b> {
    pub(crate) fn new(items: &'b [BatchItem], numbers: &'b [usize]) -> Self {
        Self { items, numbers, shards: OnceCell::new(), paused: RefCell::default() }
    }

    /// Gives the part of item `number` its bytes, if its archive is compressed and other items need it too.
    pub(crate) async fn supply(&self, number: usize, archive: &Archive, part: &mut Part) {
        let Some(codec) = archive.members.format().codec() else { return };
        // Boxed: each item of each batch would hold the state of this future.
        if let Some(held) = Box::pin(self.member(number, archive, codec)).await {
            part.read_from(held);
        }
    }

    async fn member(&self, number: usize, archive: &Archive, codec: Codec) -> Option<Rc<Held>> {
        let item = self.items.get(number)?;
        let mut wanted = self.shards().get(&(&*item.bucket, &item.object))?.lock().await;
        if wanted.waiting.remove(&number) && (!wanted.waiting.is_empty() || self.paused.borrow().is_some()) {
            let pass = self.plan(number, archive, &mut wanted.waiting).await;
            if let Err(error) = self.unpack(pass, archive, codec, &mut wanted).await {
                // Each item meets the fault on its own, and reports it.
                tracing::debug!("the members of a batch are not unpacked together: {error}");
            }
        }
        wanted.ready.remove(&number).filter(|held| held.commit == archive.commit())
    }

    fn shards(&self) -> &HashMap<(&'b Bucket, &'b ObjectName), Mutex<Wanted>> {
        self.shards.get_or_init(|| {
            let mut shards = HashMap::<_, Mutex<Wanted>>::new();
            for &number in self.numbers {
                if let Some(item) = self.items.get(number).filter(|item| item.member().is_some()) {
                    shards.entry((&*item.bucket, &item.object)).or_default().get_mut().waiting.insert(number);
                }
            }
            shards
        })
    }

    /// Chooses the members of item `first` and of the next waiting items, as far as there is memory for them.
    async fn plan(&self, first: usize, archive: &Archive, waiting: &mut BTreeSet<usize>) -> Pass {
        let most = limits::batches_ahead_bytes(archive.shard.shared.inbound.len());
        let (mut pass, mut room, mut next) = (Pass::new(), limits::BATCH_UNPACKED_BYTES_MAX, Some(first));
        while let Some(number) = next {
            let path = self.items.get(number).and_then(BatchItem::member).unwrap_or_default();
            let found = archive.members.find(&archive.shard, &archive.opened, path).await.ok();
            let fits = |size: u64| size <= limits::BATCH_UNPACKED_BYTES_MAX / 2;
            if let Some(entry) = found.filter(|entry| entry.is_file() && entry.size > 0 && fits(entry.size)) {
                if let Some((.., numbers)) = pass.get_mut(&entry.data) {
                    numbers.push(number);
                } else {
                    let memory = Memory::take(entry.size as usize + OVERHEAD_BYTES, most);
                    let Some((memory, left)) = memory.zip(room.checked_sub(entry.size)) else { break };
                    pass.insert(entry.data, (entry.size, memory, vec![number]));
                    room = left;
                }
            }
            waiting.remove(&number);
            next = waiting.first().copied();
        }
        pass
    }

    async fn unpack(
        &self,
        pass: Pass,
        archive: &Archive,
        codec: Codec,
        wanted: &mut Wanted,
    ) -> Result<(), MemberError> {
        let Some(&first) = pass.keys().next() else { return Ok(()) };
        let paused = self.paused.borrow_mut().take_if(|stream| stream.reaches(archive, first));
        // A paused pass waits for the client, so it must not have the slot of a short thread.
        let lasting = || (!wanted.waiting.is_empty()).then(|| Slot::of_stream().ok()).flatten();
        let (mut stream, may_pause) =
            match paused.or_else(|| lasting().map(|slot| Stream::of(archive, codec, Some(slot)))) {
                Some(stream) => (stream, true),
                None => (Stream::of(archive, codec, Some(Slot::short().await?)), false),
            };
        for (start, (len, memory, numbers)) in pass {
            let bytes = stream.load(ByteRange { start, len }).await?;
            let held = Rc::new(Held { bytes, start, commit: archive.commit(), memory });
            wanted.ready.extend(numbers.into_iter().map(|number| (number, held.clone())));
        }
        if may_pause && !wanted.waiting.is_empty() {
            self.paused.replace(Some(stream));
        }
        Ok(())
    }
}
