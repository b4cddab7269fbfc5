//! Reads a range of a remote object in order. Each stretch comes from the first of these that has it: a block or fragment on a disk,
//! the whole copy that has replaced the blocks, a previous owner, a block that is arriving, the origin.

mod anchor;
mod plan;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;

use weir_disks::RingFile;
use weir_origin::OriginError;
use weir_store::{Flight, FlightError, StoreError};
use weir_types::limits::{BLOCKS_OF_REQUEST_MAX, CACHE_BLOCK_BYTES};
use weir_types::{ByteRange, block_count, blocks_of_bytes, is_fragment, number_within};

use self::anchor::Anchor;
use super::download::Wanted;
use super::kept::KeptBlocks;
use super::progress::BlockRead;
use super::{REQUEST_BYTES_MAX, Remote, complete, download, open_block};
use crate::fail::Failure;
use crate::object::feed::Feed;
use crate::object::flight_file::Arrived;
use crate::object::flights::Joined;
use crate::object::opened::{self, Opened};
use crate::object::place::Place;
use crate::object::prefix_sum::PrefixSum;
use crate::object::{counts, evict, flight_file, migration, room};

/// The most blocks of a gap that one request reads past the disks. The cursor looks for each of them first.
const GAP_BLOCKS_MAX: u64 = 256;
/// An open answer is used if at most this many of its bytes come before the wanted ones.
const SKIPPED_BYTES_MAX: u64 = 2 * CACHE_BLOCK_BYTES;

/// The next bytes of a range.
pub(crate) enum Step {
    /// A range of a file on this node. If reading it fails, call [`Cursor::recover`].
    File { opened: Rc<Opened>, range: ByteRange },
    /// Bytes in memory.
    Bytes(Arrived),
}

/// Bytes that have one source.
struct Stretch {
    source: Source,
    /// Position in the object of the source's first byte.
    base: u64,
    /// Position in the object after the last byte to read from it.
    end: u64,
    is_hit: bool,
}

enum Source {
    File(Rc<Opened>, Place),
    /// A download of this many bytes.
    Arriving(Arc<Flight<RingFile>>, u64, Place),
    Origin(Feed),
}

/// A position in a range.
pub(crate) struct Cursor {
    pub(crate) remote: Rc<Remote>,
    /// The whole range.
    pub(crate) range: ByteRange,
    at: u64,
    /// The stretches from `at` on that are open.
    open: VecDeque<Stretch>,
    /// Whether a client reads. Then missing blocks are kept, and the bytes are counted.
    is_clients: bool,
    /// Whether this read has caused the download of its first blocks.
    is_first: bool,
    /// The place of the last [`Step::File`], and its position in the object.
    last_file: Option<(Place, u64)>,
    /// Whether a previous owner has sent bytes of the range.
    is_migrating: Cell<bool>,
    /// The later blocks and fragments, once this read has asked for just the rest of its range.
    requested: OnceCell<Vec<u64>>,
    anchor: Option<Box<Anchor>>,
    /// The responses that were opened ahead, each for one gap.
    of_gaps: RefCell<Vec<Feed>>,
    _kept: Option<KeptBlocks>,
}

impl Cursor {
    pub(super) fn new(remote: Rc<Remote>, range: ByteRange, is_clients: bool) -> Self {
        Self {
            // A client's shorter read opens all its blocks before its first byte.
            _kept: (!is_clients || blocks_of_bytes(range).count() as u64 > BLOCKS_OF_REQUEST_MAX)
                .then(|| KeptBlocks::of(&remote))
                .flatten(),
            remote,
            range,
            at: range.start,
            open: VecDeque::new(),
            is_clients,
            is_first: false,
            last_file: None,
            is_migrating: Cell::new(false),
            requested: OnceCell::new(),
            anchor: None,
            of_gaps: RefCell::default(),
        }
    }

    /// Reads the range from the origin, even if the node has a copy. With the bytes that were `sent` before the range,
    /// the origin sends the whole object, because its checksum also covers those. Fails if they differ.
    pub(crate) async fn at_origin(mut self, sent: Option<&PrefixSum>) -> Result<Self, Failure> {
        if let Some(sent) = sent.filter(|_| self.range.len > 0) {
            let (mut feed, second) =
                (self.remote.ask_whole().await.map_err(retried)?, Box::<PrefixSum>::default());
            while let Some(bytes) = feed.next(0, self.at).await? {
                second.update(&bytes);
            }
            sent.verify(&second)?;
            let source = Source::Origin(feed);
            self.open.push_back(Stretch { source, base: 0, end: self.end(), is_hit: false });
        } else if self.range.len > 0 {
            self.open.push_back(self.origin(self.at).await.map_err(retried)?);
        }
        Ok(self)
    }

    /// Marks the read as the one that made the object's header.
    pub(crate) fn first(self) -> Self {
        Self { is_first: true, ..self }
    }

    /// Ends the read before its first byte. An answer of the origin that it has opened is left for the next read.
    pub(crate) fn give_back(mut self) -> Rc<Remote> {
        if let Some(Stretch { source: Source::Origin(feed), .. }) = self.open.pop_back() {
            *self.remote.unread.borrow_mut() = Some(feed);
        }
        self.remote
    }

    /// The stored block or fragment that has all bytes of a prepared `range`, and their position in it.
    pub(crate) fn only_block(&self, range: ByteRange) -> Option<(&Place, ByteRange)> {
        let Stretch { source: Source::File(_, place), base, end, is_hit: true } = self.open.front()? else {
            return None;
        };
        let is_all = range == self.range && self.at == range.start && *end == self.end();
        (is_all && place.bucket.holds_blocks())
            .then(|| (place, ByteRange { start: range.start - base, ..range }))
    }

    fn end(&self) -> u64 {
        self.range.start + self.range.len
    }

    /// Opens the first stretches, up to the first one that needs the origin. So a failure of the origin, or a new
    /// version there, is known before the answer's head is sent. Returns whether the node had all these bytes.
    pub(crate) async fn prepare(&mut self) -> Result<bool, Failure> {
        let (mut at, mut is_warm, is_long) = (self.at, true, self.range.len >= REQUEST_BYTES_MAX);
        self.remote.asking.begin(if is_long { self.end() } else { 0 });
        while is_warm && at < self.end() && self.open.len() < BLOCKS_OF_REQUEST_MAX as usize {
            let stretch = self.stretch(at).await?;
            (at, is_warm) = (stretch.end, stretch.is_hit);
            self.open.push_back(stretch);
        }
        if is_long && at < self.end() {
            Box::pin(self.secure_version(at)).await?;
        }
        self.remote.asking.end();
        Ok(is_warm)
    }

    /// The next bytes, or `None` at the end of the range. Before it takes bytes into memory, it asks `room` how many of those that
    /// are left the reader can take.
    pub(crate) async fn next(
        &mut self,
        room: impl AsyncFn(u64) -> Result<u64, Failure>,
    ) -> Result<Option<Step>, Failure> {
        if let Some(anchor) = &mut self.anchor
            && !Box::pin(anchor.keep_alive(self.at, self.remote.shard.handle.now())).await
        {
            self.anchor = None;
        }
        loop {
            let step = self.step(&room).await;
            let is_changed = matches!(step, Err(Failure::Origin(OriginError::Changed { .. })));
            let Some(anchor) = self.anchor.take_if(|_| is_changed) else { return step.map_err(retried) };
            self.open = [anchor.into_stretch()].into();
        }
    }

    async fn step(
        &mut self,
        room: &impl AsyncFn(u64) -> Result<u64, Failure>,
    ) -> Result<Option<Step>, Failure> {
        while self.at < self.end() {
            let Stretch { source, base, end, is_hit } = match self.open.pop_front() {
                Some(stretch) => stretch,
                None => self.stretch(self.at).await?,
            };
            let (start, len) = (self.at - base, end - self.at);
            let (buf, source) = match source {
                Source::File(opened, place) => {
                    self.last_file = Some((place, self.at));
                    self.advance(len, is_hit);
                    return Ok(Some(Step::File { opened, range: ByteRange { start, len } }));
                }
                Source::Arriving(flight, size, place) => {
                    let wanted = ByteRange { start, len: room(len).await? };
                    match flight_file::read(&flight, place.volume().disk(), size, wanted).await {
                        Ok(buf) => (buf, Source::Arriving(flight, size, place)),
                        Err(failure) if flight_file::is_of_this_node(&failure) => {
                            self.open = [Box::pin(self.without_block(self.at)).await?].into();
                            continue;
                        }
                        Err(failure) => return Err(failure),
                    }
                }
                Source::Origin(mut feed) => {
                    let most = room(len).await?;
                    feed.follow_client(most as usize);
                    let bytes = feed.next(self.at, self.at + most).await?.ok_or(OriginError::Stopped)?;
                    (Arrived::Shared(bytes), Source::Origin(feed))
                }
            };
            self.advance(buf.len() as u64, false);
            if self.at < end {
                self.open.push_front(Stretch { source, base, end, is_hit });
            }
            return Ok(Some(Step::Bytes(buf)));
        }
        Ok(None)
    }

    fn advance(&mut self, bytes: u64, is_hit: bool) {
        let count = if self.at == self.range.start { counts::read } else { counts::more };
        self.at += bytes;
        if self.is_clients {
            count(&self.remote.shard, &self.remote.place, bytes, is_hit);
        }
    }

    /// Drops the file of the last step, of which only `good` bytes could be read. The origin sends the others.
    pub(crate) async fn recover(&mut self, good: u64, error: StoreError) -> Result<(), Failure> {
        let Some((place, start)) = self.last_file.take() else { return Err(error.into()) };
        evict::damaged(&self.remote.shard, &place, &error).await;
        self.at = start + good;
        self.open.clear();
        if self.at < self.end() {
            self.open.push_back(self.origin(self.at).await.map_err(retried)?);
        }
        Ok(())
    }

    /// Opens the source of the bytes at `at`.
    async fn stretch(&self, at: u64) -> Result<Stretch, Failure> {
        let (remote, number) = (&self.remote, at / CACHE_BLOCK_BYTES);
        if remote.id().is_none() {
            return match self.is_migrating.get() {
                // The whole object may have arrived meanwhile.
                true => Box::pin(self.without_block(at)).await,
                false => self.origin(at).await,
            };
        }
        let mut found = self.stored(at).await;
        if found.is_none() && Box::pin(remote.recall()).await {
            found = self.stored(at).await;
        }
        let Some((stored, opened, block)) = found else {
            // Boxed: a warm read would hold the state of this future.
            return Box::pin(self.missing(at)).await;
        };
        // The table of readers has a lock. Small reads take it once for each block.
        let ahead = (stored == number && (at.is_multiple_of(CACHE_BLOCK_BYTES) || self.is_first))
            .then(|| self.ahead(number, false))
            .flatten();
        let is_hit = ahead.is_none()
            && !self.is_first
            && self.requested.get().is_none_or(|later| !later.contains(&stored));
        // The download of a block counts as its first read, also if it came ahead of its reader.
        if self.is_clients && is_hit && !remote.place.is_counted.get() {
            room::note_read(&remote.shard, &block);
        }
        if !is_hit {
            room::note_reached(&block);
        }
        if let Some(ahead) = ahead.filter(|ahead| !ahead.is_empty()) {
            Box::pin(download::request(remote, None, None, Wanted { exact: Vec::new(), ahead })).await;
        }
        Ok(self.of_block(stored, Source::File(opened, block), is_hit))
    }

    /// The number of the block or fragment with just the bytes from `at` on that the range has in their block.
    fn exact(&self, at: u64) -> u64 {
        let rest = ByteRange { start: at, len: self.end() - at };
        number_within(at / CACHE_BLOCK_BYTES, rest, self.remote.record.size)
    }

    /// Opens the block or fragment with the bytes at `at`, if a disk has one.
    async fn stored(&self, at: u64) -> Option<(u64, Rc<Opened>, Place)> {
        let (remote, exact) = (&self.remote, self.exact(at));
        let open = async |number| {
            let place = remote.block(number)?;
            place.reads_all.set(number == exact);
            place.sends_at_once.set(remote.place.sends_at_once.get() && remote.bytes(number) == self.range);
            Some((number, open_block(&remote.shard, &place).await?, place))
        };
        let known = remote.cover(exact).first().copied();
        if let Some(number) = known
            && let Some(found) = open(number).await
        {
            return Some(found);
        }
        if let Some(found) = open(at / CACHE_BLOCK_BYTES).await {
            return Some(found);
        }
        let found = open(Some(exact).filter(|exact| is_fragment(*exact) && known != Some(*exact))?).await?;
        remote.fragments()?.add(exact);
        Some(found)
    }

    fn of_block(&self, number: u64, source: Source, is_hit: bool) -> Stretch {
        let block = self.remote.bytes(number);
        Stretch { source, base: block.start, end: self.end().min(block.start + block.len), is_hit }
    }

    /// Notes the read of a block. Returns the blocks to download ahead, or `None` if nothing is to be downloaded.
    fn ahead(&self, number: u64, is_missing: bool) -> Option<std::ops::Range<u64>> {
        let id = self.remote.id().filter(|_| self.is_clients)?;
        let (request, count) = (blocks_of_bytes(self.range), block_count(self.remote.record.size));
        let ahead =
            self.remote.shard.shared.partials.read(id, &BlockRead { number, is_missing, request, count });
        ahead.filter(|_| self.remote.place.keeps_copies())
    }

    /// The source for bytes that are not on the disks.
    async fn missing(&self, at: u64) -> Result<Stretch, Failure> {
        let remote = &self.remote;
        let current = remote.current().await;
        if let Some(whole) = self.whole(current.as_ref()) {
            return Ok(whole);
        }
        if let Some(stretch) = self.previous_owner(at).await {
            return Ok(stretch);
        }
        if let Some(header) = current {
            complete::mark(remote, header.object.record(), false).await;
        }
        let Some((number, place, joined)) = self.download(at).await else { return self.origin(at).await };
        match joined {
            Some(Joined::Present) => {
                if let Some(opened) = open_block(&remote.shard, &place).await {
                    return Ok(self.of_block(number, Source::File(opened, place), false));
                }
            }
            Some(Joined::Follows(flight)) => match flight.head().await.map_err(Failure::from) {
                Ok(_) => {
                    opened::note_fill(&remote.shard, &place, remote.bytes(number).len);
                    let source = Source::Arriving(flight, remote.bytes(number).len, place);
                    return Ok(self.of_block(number, source, false));
                }
                Err(failure) if flight_file::is_of_this_node(&failure) => {}
                Err(failure) => return Err(failure),
            },
            Some(Joined::Leads(_)) | None => {}
        }
        self.without_block(at).await
    }

    async fn without_block(&self, at: u64) -> Result<Stretch, Failure> {
        match self.whole(self.remote.current().await.as_ref()) {
            Some(whole) => Ok(whole),
            None => self.origin(at).await,
        }
    }

    /// The rest of the range in the whole copy, if that has replaced the blocks.
    fn whole(&self, current: Option<&Rc<Opened>>) -> Option<Stretch> {
        let opened = current.filter(|opened| opened.object.record().partial().is_none())?;
        let source = Source::File(opened.clone(), Place::clone(&self.remote.place));
        Some(Stretch { source, base: 0, end: self.end(), is_hit: true })
    }

    /// The bytes from `at` to the end of their block, if they have not migrated yet. The rebalance stores them later.
    async fn previous_owner(&self, at: u64) -> Option<Stretch> {
        let Remote { shard, place, record, unread, .. } = &*self.remote;
        if self.is_first || unread.borrow().is_some() {
            return None;
        }
        let end = self.end().min((at / CACHE_BLOCK_BYTES + 1) * CACHE_BLOCK_BYTES);
        let bytes = migration::read(shard, place, record, ByteRange { start: at, len: end - at }).await?;
        self.is_migrating.set(true);
        Some(Stretch { source: Source::Origin(Feed::of_bytes(at, bytes)), base: 0, end, is_hit: false })
    }

    /// The bytes from `at` up to the next cached block, straight from the origin.
    async fn origin(&self, at: u64) -> Result<Stretch, Failure> {
        if let Some(stretch) = self.previous_owner(at).await {
            return Ok(stretch);
        }
        if let Some(feed) =
            self.of_gaps.borrow_mut().extract_if(.., |feed| (feed.at..feed.end).contains(&at)).next()
        {
            return Ok(Stretch { end: feed.end, source: Source::Origin(feed), base: 0, is_hit: false });
        }
        let (remote, mut end) = (&self.remote, self.end());
        if remote.id().is_some() {
            let mut number = at / CACHE_BLOCK_BYTES + 1;
            let most = block_count(end).min(number + GAP_BLOCKS_MAX);
            while number < most && !remote.has(number).await {
                number += 1;
            }
            end = end.min(number * CACHE_BLOCK_BYTES);
        }
        // Only an ETag can show that a further request reads the same version.
        let may_continue = remote.id().is_some();
        let has_bytes = |feed: &Feed| {
            (feed.at..feed.end).contains(&at)
                && at - feed.at <= SKIPPED_BYTES_MAX
                && (may_continue || feed.end >= end)
        };
        let feed = match remote.unread.take().filter(has_bytes) {
            Some(feed) => feed,
            None => remote.ask(ByteRange { start: at, len: end - at }).await?,
        };
        Ok(Stretch { end: end.min(feed.end), source: Source::Origin(feed), base: 0, is_hit: false })
    }
}

/// Turns the origin's refusal of an old version into an error that clients retry.
pub(crate) fn retried(failure: Failure) -> Failure {
    if matches!(failure, Failure::Origin(OriginError::Changed { .. })) { changed() } else { failure }
}

/// The error for an object that changed after the answer began. No condition of the client failed, so the same request
/// may succeed.
pub(crate) fn changed() -> Failure {
    FlightError::Origin("the object changed while it was read: read it again".into()).into()
}
