//! Finds the members of an archive once, and shares the result among all requests.
//!
//! A large archive has a stored index, in which one read finds a member. A hot one is loaded into memory. Otherwise one task reads the
//! archive's headers, fills an index in memory, and stores it. Requests wait for the end of the task, because a later
//! member may have the same name, and because the checksum of a compressed archive comes last. The task reads small
//! members on the way, so that each gets a checksum.

use std::any::Any;
use std::cell::{Cell, Ref, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

use weir_archive::pages::Head;
use weir_archive::zip::{Directory, DirectoryReader, TAIL_BYTES_MAX};
use weir_archive::{ArchiveError, Codec, Entry, Format, Index, Scanner};
use weir_shard::object::opened::{self, Derived, Opened};
use weir_shard::object::page_cache;
use weir_shard::object::partial::Pieces;
use weir_shard::{Failure, Shard};
use weir_store::StoreError;
use weir_types::{ByteRange, limits};

use super::{MemberError, Slot, Unpacked, bytes_of, first_bytes};

/// Interval at which a waiting scan checks whether the shard is below its limit of concurrent scans.
const TURN_TICK: Duration = Duration::from_millis(5);

/// A stored index is hot after this many lookups for each page of its list. They have then cost as much as loading it.
const HOT_LOOKUPS_PER_PAGE: u64 = 2;
/// Pages of the largest list that is loaded because it is hot. Each takes about 4 KiB of memory.
const HOT_PAGES_MAX: u64 = 1024;

/// The members of one archive, as far as they are known.
pub(crate) struct Members {
    /// The format that the name or the client states.
    stated: Format,
    /// The scan corrects this if the first bytes show another format.
    format: Cell<Format>,
    stored: Cell<Option<Head>>,
    /// Number of lookups in the stored index.
    lookups: Cell<u64>,
    /// Whether a task has begun to fill `index`.
    has_task: Cell<bool>,
    index: RefCell<Index>,
    /// Set when the scan has found all members, or has failed.
    ///
    /// For a tar, the value is the offset of its end mark.
    ended: RefCell<Option<Result<u64, ScanError>>>,
    waiting: RefCell<Vec<Waker>>,
}

/// Why the members of an archive cannot all be known.
#[derive(Clone, Debug)]
enum ScanError {
    /// The members before the fault can be read.
    Archive(ArchiveError),
    /// A compressed archive was not unpacked to its end, so any of its members may be damaged.
    Unverified(ArchiveError),
    Store(StoreError),
}

impl From<ArchiveError> for ScanError {
    fn from(error: ArchiveError) -> Self {
        Self::Archive(error)
    }
}
impl From<StoreError> for ScanError {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}
impl From<ScanError> for MemberError {
    fn from(error: ScanError) -> Self {
        match error {
            ScanError::Archive(error) | ScanError::Unverified(error) => Self::Archive(error),
            ScanError::Store(error) => error.into(),
        }
    }
}
impl From<MemberError> for ScanError {
    fn from(error: MemberError) -> Self {
        match error {
            MemberError::Archive(error) => Self::Unverified(error),
            MemberError::Failure(Failure::Store(error)) => Self::Store(error),
            _ => Self::Store(StoreError::GivenUp("the archive could not be unpacked")),
        }
    }
}

impl Members {
    /// The members of an open archive.
    pub(super) async fn of(shard: &Shard, opened: &Rc<Opened>, format: Format) -> Rc<Self> {
        let known = || {
            let known: Rc<dyn Any> = opened.derived().borrow().clone()?;
            known.downcast::<Self>().ok().filter(|known| known.stated == format)
        };
        let members = known().unwrap_or_else(|| {
            let members = Rc::new(Self {
                stated: format,
                format: Cell::new(format),
                stored: Cell::new(None),
                lookups: Cell::new(0),
                has_task: Cell::new(false),
                index: RefCell::new(Index::new(limits::SHARD_INDEX_BYTES_MAX)),
                ended: RefCell::default(),
                waiting: RefCell::default(),
            });
            *opened.derived().borrow_mut() = Some(members.clone());
            opened::keep_derived(shard, opened);
            members
        });
        if members.stored.get().is_none() && !members.has_task.get() {
            members.stored.set(Box::pin(opened.object.index_head(format)).await);
        }
        members
    }

    /// The head of the stored index.
    pub(super) fn stored(&self) -> Option<Head> {
        self.stored.get()
    }

    /// Starts the task that fills the index in memory, if nobody has.
    fn fill(self: &Rc<Self>, shard: &Rc<Shard>, opened: &Rc<Opened>) -> Result<(), Failure> {
        if self.has_task.replace(true) {
            return Ok(());
        }
        let scan = Scan { shard: shard.clone(), opened: opened.clone(), members: self.clone() };
        if shard.handle.spawn(scan.run()).is_err() {
            opened.derived().take();
            return Err(Failure::Overloaded("too many tasks"));
        }
        Ok(())
    }

    pub(super) fn format(&self) -> Format {
        self.format.get()
    }

    /// Fails if the archive has another format than was stated. The scan must have ended.
    pub(super) fn expect_stated(&self) -> Result<(), ArchiveError> {
        if self.format() == self.stated { Ok(()) } else { Err(ArchiveError::Misnamed(self.format())) }
    }

    /// The members that are known.
    pub(super) fn index(&self) -> Ref<'_, Index> {
        self.index.borrow()
    }

    /// Finds the last member with the name `path`. In a file of records, a numeric `path` is the index of a record.
    pub(super) async fn find(
        self: &Rc<Self>,
        shard: &Rc<Shard>,
        opened: &Rc<Opened>,
        path: &str,
    ) -> Result<Entry<'static>, MemberError> {
        let place: Option<usize> = self.format().records().and_then(|_| path.parse().ok());
        if let Some(head) = self.stored.get().filter(|_| place.is_none() && self.ended.borrow().is_none()) {
            let (lookups, pages) = (self.lookups.replace(self.lookups.get() + 1), head.list().end);
            if pages <= HOT_PAGES_MAX && lookups == pages * HOT_LOOKUPS_PER_PAGE {
                self.fill(shard, opened)?;
            }
            // Boxed: each lookup in memory would hold the state of this future.
            match Box::pin(opened.object.find_member(self.format(), head, path.as_bytes())).await {
                Some(found) => return found.ok_or(MemberError::Missing),
                None => self.stored.set(None),
            }
        }
        let ended = self.all(shard, opened).await;
        let is_usable = matches!(*self.ended.borrow(), Some(Ok(_) | Err(ScanError::Archive(_))));
        let index = self.index.borrow();
        let number = place.or_else(|| index.find(path.as_bytes())).filter(|_| is_usable);
        match number.and_then(|number| index.get(number)) {
            Some(entry) => Ok(entry.unnamed()),
            None => ended.and(Err(MemberError::Missing)),
        }
    }

    /// Waits until all members are known. Returns where the end mark of a tar begins.
    pub(super) async fn all(
        self: &Rc<Self>,
        shard: &Rc<Shard>,
        opened: &Rc<Opened>,
    ) -> Result<u64, MemberError> {
        self.fill(shard, opened)?;
        poll_fn(|cx| self.poll_ended(cx.waker())).await
    }

    fn poll_ended(&self, waker: &Waker) -> Poll<Result<u64, MemberError>> {
        match &*self.ended.borrow() {
            Some(ended) => Poll::Ready(ended.clone().map_err(MemberError::from)),
            None => {
                let mut waiting = self.waiting.borrow_mut();
                if !waiting.iter().any(|known| known.will_wake(waker)) {
                    waiting.push(waker.clone());
                }
                Poll::Pending
            }
        }
    }
}

impl Derived for Members {
    fn bytes(&self) -> usize {
        self.index.borrow().bytes()
    }
}

/// The task that finds the members of one archive.
struct Scan {
    shard: Rc<Shard>,
    opened: Rc<Opened>,
    members: Rc<Members>,
}

impl Drop for Scan {
    /// Wakes the waiting requests however the task ends, so that none of them waits forever.
    fn drop(&mut self) {
        let gone = || Err(ScanError::Store(StoreError::GivenUp("the archive's members were not all found")));
        self.members.ended.borrow_mut().get_or_insert_with(gone);
        self.members.waiting.take().into_iter().for_each(Waker::wake);
    }
}

/// Permission to run one of the shard's limited number of concurrent scans.
struct Turn(Rc<Cell<usize>>);

impl Turn {
    async fn take(shard: &Shard) -> Self {
        let running = shard.scans.clone();
        while running.get() >= limits::SHARD_SCANS_MAX {
            shard.handle.sleep(TURN_TICK).await;
        }
        running.set(running.get() + 1);
        Self(running)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

impl Scan {
    async fn run(self) {
        let _turn = Turn::take(&self.shard).await;
        let ended = match self.fill().await {
            Err(error @ (ScanError::Archive(_) | ScanError::Unverified(_)))
                if self.members.index().is_empty() =>
            {
                self.fill_by_first_bytes(error).await
            }
            ended => ended,
        };
        self.members.index.borrow_mut().shrink();
        let is_final = !matches!(ended, Err(ScanError::Store(_)));
        *self.members.ended.borrow_mut() = Some(ended);
        if is_final {
            opened::keep_derived(&self.shard, &self.opened);
        } else {
            // The next request tries again.
            self.opened.derived().take();
        }
    }

    async fn fill(&self) -> Result<u64, ScanError> {
        match self.load().await {
            Some(end) => Ok(end),
            None => self.scan().await,
        }
    }

    /// Tries the format that the first bytes show, after the stated one failed with `error`.
    async fn fill_by_first_bytes(&self, error: ScanError) -> Result<u64, ScanError> {
        let first = first_bytes(&self.opened).await?;
        Format::refuse_foreign(&first)?;
        let format = self.members.stated.corrected(&first).ok_or(error)?;
        self.members.format.set(format);
        self.members.stored.set(self.opened.object.index_head(format).await);
        self.fill().await
    }

    /// Takes the members from the stored index.
    async fn load(&self) -> Option<u64> {
        let (object, format) = (&self.opened.object, self.members.format());
        let head = self.members.stored.get()?;
        self.members
            .index
            .replace(object.load_index(format, head, Index::new(limits::SHARD_INDEX_BYTES_MAX)).await?);
        Some(head.end)
    }

    /// Reads the archive to find its members, and stores their index.
    async fn scan(&self) -> Result<u64, ScanError> {
        let end = match (self.members.format(), self.members.format().codec()) {
            (Format::Zip, _) => self.zip().await?,
            (_, Some(codec)) => self.packed(codec).await?,
            (_, None) => self.plain().await?,
        };
        let object = &self.opened.object;
        if let Err(error) = object.store_index(self.members.format(), &self.members.index, end).await {
            tracing::debug!("the index of {} is not stored: {error}", object.name());
        }
        Ok(end)
    }

    async fn plain(&self) -> Result<u64, ScanError> {
        let object = &self.opened.object;
        let size = object.size();
        let mut scanner = Scanner::new(self.members.format(), Some(size));
        page_cache::choose_way(&self.opened, object.all()).map_err(MemberError::from)?;
        let rest = |at: u64| Pieces::of(&self.opened, ByteRange { start: at, len: size - at });
        let mut pieces = rest(0);
        while scanner.at() < size && !scanner.ended() {
            if scanner.skippable() > limits::MEMBER_CHECKED_BYTES_MAX + weir_archive::tar::BLOCK_BYTES {
                scanner.skip(scanner.skippable().min(size - scanner.at()));
                pieces = rest(scanner.at());
                continue;
            }
            let Some(piece) = pieces.next().await? else { break };
            self.feed(&mut scanner, piece.bytes())?;
        }
        Ok(scanner.finish()?)
    }

    async fn packed(&self, codec: Codec) -> Result<u64, ScanError> {
        let all = self.opened.object.all();
        let give_up = self.shard.handle.now() + Duration::from_secs(limits::UNPACK_SECONDS_MAX);
        let begin = |slot| Unpacked::begin(&self.shard, slot, self.opened.clone(), codec, all, 0);
        let mut unpacked = Slot::of_scan().and_then(begin).map_err(MemberError::from)?;
        let mut scanner = Scanner::new(self.members.format(), None);
        let mut fed = Ok(());
        // The stream is read beyond the end of the tar, and beyond a fault in it, to verify the members so far.
        while let Some(piece) = unpacked.next().await? {
            fed = fed.and_then(|()| self.feed(&mut scanner, &piece));
            if fed.is_err() && self.members.index().is_empty() {
                break;
            }
            if self.shard.handle.now() > give_up {
                let what = "it takes too long to unpack";
                return Err(ScanError::Unverified(ArchiveError::Damaged { what, at: scanner.at() }));
            }
        }
        Ok(fed.and_then(|()| scanner.finish())?)
    }

    async fn zip(&self) -> Result<u64, ScanError> {
        let size = self.opened.object.size();
        let len = size.min(TAIL_BYTES_MAX);
        let tail = bytes_of(&self.opened, ByteRange { start: size - len, len }).await?;
        let directory = Directory::locate(&tail, size)?;
        let mut reader = DirectoryReader::new(directory);
        let range = ByteRange { start: directory.offset, len: directory.bytes };
        let mut pieces = Pieces::of(&self.opened, range);
        while let Some(piece) = pieces.next().await? {
            reader.feed(piece.bytes(), &mut self.members.index.borrow_mut())?;
        }
        reader.finish()?;
        Ok(directory.offset)
    }

    fn feed(&self, scanner: &mut Scanner, bytes: &[u8]) -> Result<(), ArchiveError> {
        scanner.feed(bytes, &mut self.members.index.borrow_mut())
    }
}
