//! Reads one version of a file. The file server confirms the version after each piece, before anybody gets its bytes.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use rustix::fs::{Advice, FileType, OFlags};
use rustix::io::Errno;
use weir_ring::Fd;
use weir_types::{ByteRange, CacheCounts, RangeSpec};

use super::files::Version;
use super::root::Asking;
use crate::backend::Accepts;
use crate::flow::{Memory, Rank};
use crate::rest::About;
use crate::stream::{Chunks, Demand};
use crate::{OriginError, OriginObject, OriginStream};

/// The bytes of one read, and of one without a share of the node's memory.
const PIECE_BYTES: usize = 2 << 20;
const SMALL_PIECE_BYTES: usize = 64 << 10;
/// The pieces that are read in parallel.
const PIECES_MAX: usize = 8;
/// How often a file is opened if it changes before its first byte is sent.
const TRIES_MAX: usize = 3;

/// An open file. A `close` can wait for the server too, so it happens on the directory's threads.
struct OpenFile {
    asking: Arc<Asking>,
    /// `None` after the drop.
    fd: Option<Fd>,
    version: Version,
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        let fd = self.fd.take();
        self.asking.root.spawn(move || drop(fd));
    }
}

/// Bytes with their share of the node's memory.
struct Piece(Vec<u8>, #[expect(dead_code, reason = "held for its drop")] Option<Memory>);

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

fn reading() -> CacheCounts {
    CacheCounts { origin_reads: 1, ..CacheCounts::default() }
}

/// Opens the file, because only that checks the permission, and makes NFS look its name up again.
pub(super) async fn head(asking: &Arc<Asking>) -> Result<OriginObject, OriginError> {
    let _waiter = asking.admit(reading())?;
    asking.call(|asking| Ok(asking.facts(&OpenFile::open(asking, Version::current)?.version))).await
}

pub(super) async fn get(
    asking: Arc<Asking>,
    range: Option<RangeSpec>,
    accepts: Accepts,
) -> Result<OriginStream, OriginError> {
    let _waiter = asking.admit(reading())?;
    let (file, range, first) = asking.call(move |asking| begin(asking, range, &accepts)).await?;
    let (facts, demand) = (asking.facts(&file.version), Arc::<Demand>::default());
    let (next, end) = (range.start + first.len() as u64, range.start + range.len);
    let reader = Reader {
        file: Arc::new(file),
        held: first,
        ahead: VecDeque::new(),
        width: 0,
        next,
        end,
        demand: demand.clone(),
    };
    let source =
        stream::try_unfold(reader, async |mut reader| Ok(reader.next().await?.map(|chunk| (chunk, reader))));
    let runtime = Some(asking.root.shared.threads.near().clone());
    let chunks = Chunks { source: Some(source.boxed()), runtime, request: None, left: range.len, demand };
    Ok(OriginStream { facts, range, ignores_ranges: false, chunks })
}

/// Opens the file, and reads the first piece of the range.
fn begin(
    asking: &Arc<Asking>,
    range: Option<RangeSpec>,
    accepts: &Accepts,
) -> Result<(OpenFile, ByteRange, Bytes), OriginError> {
    let about = About { if_match: accepts.only(), ..asking.about() };
    for tries in 0..TRIES_MAX {
        // The confirmation of the first piece shows whether the kernel's attributes were current.
        let may_be_cached = tries == 0 && *accepts == Accepts::All && range.is_none();
        let file = OpenFile::open(asking, if may_be_cached { Version::cached } else { Version::current })?;
        accepts.check(about, asking.facts(&file.version).etag.as_deref())?;
        let size = file.version.size;
        let range = range.map_or(Ok(ByteRange { start: 0, len: size }), |range| range.resolve(size));
        let range = range.map_err(|_| OriginError::Range { place: about.place(), size })?;
        std::thread::sleep(file.version.settles_in(SystemTime::now()));
        let (len, memory) = file.needed_piece(range.len);
        match file.read(range.start, len, memory) {
            Err(OriginError::Changed { .. }) => {}
            first => return Ok((file, range, first?)),
        }
    }
    Err(about.changed())
}

impl OpenFile {
    fn open(asking: &Arc<Asking>, version_of: fn(&Fd) -> io::Result<Version>) -> Result<Self, OriginError> {
        // Without `O_NONBLOCK`, a named pipe would wait for a writer.
        let opened =
            asking.open_root()?.open(&asking.key, OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY);
        match opened.and_then(|fd| Ok((version_of(&fd)?, fd))) {
            Ok((version, fd)) if version.kind == FileType::RegularFile => {
                // The kernel would read beyond a range, whose next block another host may own.
                _ = rustix::fs::fadvise(&fd, 0, None, Advice::Random);
                Ok(Self { asking: asking.clone(), fd: Some(fd), version })
            }
            // A socket cannot be opened.
            Err(error) if Errno::from_io_error(&error) != Some(Errno::NXIO) => Err(asking.failure(&error)),
            _ => Err(asking.about().absent()),
        }
    }

    /// The length and the memory of a piece that a reader waits for, if it still wants `left` bytes.
    fn needed_piece(&self, left: u64) -> (usize, Option<Memory>) {
        let len = left.min(PIECE_BYTES as u64) as usize;
        let memory = self.asking.root.shared.budget.memory_for_chunk(len);
        (if memory.is_some() { len } else { len.min(SMALL_PIECE_BYTES) }, memory)
    }

    fn read(&self, offset: u64, len: usize, memory: Option<Memory>) -> Result<Bytes, OriginError> {
        let Self { asking, fd: Some(fd), version } = self else { return Err(OriginError::Stopped) };
        let (mut bytes, mut filled) = (vec![0; len], 0);
        while filled < len {
            match rustix::io::retry_on_intr(|| {
                rustix::io::pread(fd, &mut bytes[filled..], offset + filled as u64)
            }) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(errno) => return Err(asking.failure(&errno.into())),
            }
        }
        asking.root.shared.counters.arrived(&asking.bucket.local(), filled as u64);
        if filled < len || !version.lasts_in(&Version::current(fd).map_err(|error| asking.failure(&error))?) {
            return Err(About { if_match: asking.facts(version).etag.as_deref(), ..asking.about() }.changed());
        }
        Ok(Bytes::from_owner(Piece(bytes, memory)))
    }
}

/// The rest of a range.
struct Reader {
    file: Arc<OpenFile>,
    /// The rest of the last piece.
    held: Bytes,
    ahead: VecDeque<BoxFuture<'static, Result<Bytes, OriginError>>>,
    /// The number of pieces that may be under way. It grows with each piece that the reader has taken.
    width: usize,
    /// The position of the next piece.
    next: u64,
    end: u64,
    demand: Arc<Demand>,
}

impl Reader {
    async fn next(&mut self) -> Result<Option<Bytes>, OriginError> {
        if self.held.is_empty() {
            self.width = PIECES_MAX.min(self.width + 2);
            while self.next < self.end && self.ahead.len() < self.width && self.begin_piece() {}
            let Some(piece) = self.ahead.pop_front() else { return Ok(None) };
            self.held = piece.await?;
        }
        let chunk = self.held.split_to(self.held.len().min(self.demand.most.load(Ordering::Relaxed)));
        self.file.asking.root.shared.counters.bytes.fetch_add(chunk.len() as u64, Ordering::Relaxed);
        Ok(Some(chunk))
    }

    /// Returns false if the piece would be read ahead, and the node has no memory to spare.
    fn begin_piece(&mut self) -> bool {
        let (file, offset, left) = (self.file.clone(), self.next, self.end - self.next);
        let (len, memory) = if self.ahead.is_empty() {
            file.needed_piece(left)
        } else {
            let rank = if self.demand.is_job.load(Ordering::Relaxed) { Rank::Job } else { Rank::Client };
            let len = left.min(PIECE_BYTES as u64) as usize;
            let Some(share) = file.asking.root.shared.budget.spare_memory(len, rank) else { return false };
            (len, Some(Memory(share)))
        };
        self.next += len as u64;
        self.ahead.push_back(self.file.asking.call(move |_| file.read(offset, len, memory)).boxed());
        true
    }
}
