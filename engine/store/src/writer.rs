//! Writes the content of a new object, to a work file or in memory, and computes its checksums on the way.
//! The result is a [`Prepared`] object, which the committer gives its name.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use weir_types::checksum::{Checksum, Hasher};
use weir_types::limits::{CHECKSUM_BLOCK_BYTES_MAX, CHECKSUM_BLOCKS_INLINE_MAX, IO_BUFFER_BYTES};
use weir_types::{ChecksumKind, shared_copy};

use crate::ahead::Ahead;
use crate::blocks::{Summer, Sums, regroup};
use crate::content::Source;
use crate::record::PART_RUNS_INLINE_MAX;
use crate::shard_index::Indexing;
use crate::work::WorkFile;
use crate::{Disk, Etag, Mountpath, Object, SentEarly, Span, StoreError, lanes, record, sidecar};

/// Durable objects up to this size in bytes are written through the page cache, which is faster for small ones.
const BUFFERED_BYTES_MAX: u64 = 32 << 10;
/// A durable object above this size in bytes is synced by its writer. For a smaller object the committer's sync is
/// enough: the object bypassed the page cache, or has few bytes.
const UNSYNCED_BYTES_MAX: u64 = 4 << 20;
/// Beside this many uploads to a disk, a large relaxed one bypasses the page cache too. Together they hide the disk's latency,
/// and filling new pages would take a third of their CPU time.
const BUFFERED_UPLOADS_MAX: usize = 8;
/// The space that a writer allocates ahead of its content, in bytes: the least and the most. In between it is three
/// times the content. So a client that stalls holds little more of the disk than it has sent.
const ALLOCATED_AHEAD_BYTES: [u64; 2] = [1 << 20, 256 << 20];
/// Pieces of one object that may be on their way to the disk.
const AHEAD_MAX: usize = 8;
/// The most writes in progress on one disk, over all objects. Each object may have one write in progress, even beyond
/// this limit. The limit bounds the buffers that a slow disk ties up.
const AHEAD_OF_DISK_MAX: usize = 32;

/// The failures that an acknowledged change survives.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Durability {
    /// The change survives a loss of power.
    #[default]
    Durable,
    /// The change survives the death of the process, but not a loss of power.
    Relaxed,
}

/// Options for writing an object.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriteOptions<'a> {
    /// Size in bytes, if the client stated it.
    pub size_hint: Option<u64>,
    /// The failures that the object must survive.
    pub durability: Durability,
    /// Write through the page cache and keep the object there, because readers will follow soon.
    pub cached: bool,
    /// Allow small objects in memory instead of in a work file. That needs a mountpath with a journal, and a
    /// known, small size. Do not set this if another reader needs the work file.
    pub small_in_memory: bool,
    /// Whole-object checksums to compute, the bucket's kind first. All of them go into the record. The kind
    /// `None` is skipped.
    pub kinds: &'a [ChecksumKind],
}

/// Size and checksums that the client stated for its content.
#[derive(Clone, Debug, Default)]
pub struct Expected {
    /// Size in bytes.
    pub size: Option<u64>,
    /// Checksums. The kind of each must be among those that were computed.
    pub checksums: Vec<Checksum>,
}

/// An object that is being written to a work file, or collected in memory. Dropping the writer abandons the
/// work file, and the committer removes it.
pub struct Writer<D: Disk> {
    disk: D,
    mountpath: Arc<Mountpath<D::File>>,
    body: Gathering<D::File>,
    summer: Summer,
    hashers: Vec<(ChecksumKind, Hasher)>,
    indexing: Indexing<D::File>,
    /// Registers this writer for MD5 hashing in parallel lanes.
    _member: Option<lanes::Member>,
    durability: Durability,
    /// The stated size, if the file's space is allocated ahead of the writes. Otherwise 0.
    planned: u64,
    allocated: u64,
    /// The most bytes that are allocated ahead of the content.
    ahead_max: u64,
    ahead: Ahead,
    failed: Option<StoreError>,
}

/// The destination of a writer's bytes.
enum Gathering<F> {
    File(WorkFile<F>),
    /// Up to `size` bytes in memory. If all of them came in one buffer, `whole` has them.
    Memory {
        size: u64,
        pieces: Vec<u8>,
        whole: Option<Arc<[u8]>>,
    },
}

impl<D: Disk> Writer<D> {
    pub(crate) async fn begin(
        disk: D,
        mountpath: Arc<Mountpath<D::File>>,
        options: &WriteOptions<'_>,
    ) -> Result<Self, StoreError> {
        mountpath.refuse_poisoned()?;
        let hashers = hashers(options.kinds);
        let in_lanes = options.kinds.contains(&ChecksumKind::Md5)
            && options.size_hint.is_none_or(|size| size >= lanes::BYTES_MIN as u64);
        let member = in_lanes.then(lanes::Member::new);
        let summer = Summer::new(options.size_hint.unwrap_or(0));
        let (durability, failed) = (options.durability, None);
        let is_large_and_durable = durability == Durability::Durable
            && options.size_hint.is_none_or(|size| size > BUFFERED_BYTES_MAX);
        // The journal writes each byte twice. If the disk cannot keep up with that, writing the object's own file is
        // faster.
        let in_memory = options.small_in_memory && !(is_large_and_durable && mountpath.journal_lags());
        if let Some(size) = options.size_hint.filter(|s| in_memory && mountpath.is_small(*s)) {
            let body = Gathering::Memory { size, pieces: Vec::new(), whole: None };
            return Ok(Self {
                disk,
                mountpath,
                body,
                summer,
                hashers,
                indexing: Indexing::Nothing,
                _member: member,
                durability,
                planned: 0,
                allocated: 0,
                ahead_max: ALLOCATED_AHEAD_BYTES[1],
                ahead: Ahead::default(),
                failed,
            });
        }
        let is_one_of_many = !options.cached
            && options.size_hint.is_some_and(|size| size > UNSYNCED_BYTES_MAX)
            && mountpath.work_open.load(Ordering::Relaxed) >= BUFFERED_UPLOADS_MAX;
        let direct = is_large_and_durable && !options.cached || is_one_of_many;
        let work =
            mountpath.written(WorkFile::take(&disk, &mountpath, direct).await.map_err(StoreError::from))?;
        // A relaxed object in the page cache gets its space when the kernel writes it out.
        let pieces =
            |size: &u64| (direct || durability == Durability::Durable) && *size > IO_BUFFER_BYTES as u64;
        let planned = options.size_hint.filter(pieces).unwrap_or(0);
        let body = Gathering::File(work);
        let mut writer = Self {
            disk,
            mountpath,
            body,
            summer,
            hashers,
            indexing: Indexing::Nothing,
            _member: member,
            durability,
            planned,
            allocated: 0,
            ahead_max: ALLOCATED_AHEAD_BYTES[1],
            ahead: Ahead::default(),
            failed,
        };
        writer.allocate(1).await?;
        Ok(writer)
    }

    /// A writer that has the whole content already. The committer writes the file.
    pub(crate) fn of_content(
        disk: D,
        mountpath: Arc<Mountpath<D::File>>,
        content: Arc<[u8]>,
        kinds: &[ChecksumKind],
    ) -> Self {
        let (size, mut hashers) = (content.len() as u64, hashers(kinds));
        let mut summer = Summer::fine(size);
        summer.update(&content);
        hashers.iter_mut().for_each(|(_, hasher)| hasher.update(&content));
        Self {
            disk,
            mountpath,
            body: Gathering::Memory { size, pieces: Vec::new(), whole: Some(content) },
            summer,
            hashers,
            indexing: Indexing::Nothing,
            _member: None,
            durability: Durability::Relaxed,
            planned: 0,
            allocated: 0,
            ahead_max: ALLOCATED_AHEAD_BYTES[1],
            ahead: Ahead::default(),
            failed: None,
        }
    }

    /// Gives an object of this size small checksum blocks, so that a small range costs about its own bytes. Above 1 MiB
    /// they need a sidecar.
    ///
    /// # Panics
    /// After the first write.
    pub fn use_fine_blocks(&mut self, size: u64) {
        assert_eq!(self.summer.size(), 0, "the block size of a started object");
        self.summer = Summer::fine(size);
    }

    /// Allocates space only just ahead of the content, for a disk on which it is freed as the bytes arrive.
    pub fn allocate_sparingly(&mut self) {
        self.ahead_max = ALLOCATED_AHEAD_BYTES[0];
    }

    /// Allocates the next step of the planned space, unless the file has room for `bytes`.
    async fn allocate(&mut self, bytes: u64) -> Result<(), StoreError> {
        let Gathering::File(work) = &self.body else { return Ok(()) };
        if bytes.min(self.planned) <= self.allocated {
            return Ok(());
        }
        let (least, most) = (ALLOCATED_AHEAD_BYTES[0], self.ahead_max);
        self.allocated = self.planned.min((bytes + (3 * bytes).clamp(least, most)) / least * least);
        let (earlier, allocated) =
            self.ahead.beside(self.disk.allocate(work.file(), self.allocated), 0).await;
        self.mountpath.written(allocated.map_err(StoreError::from)).and(earlier)
    }

    /// Appends the whole content of `buf`, ideally [`IO_BUFFER_BYTES`] at a time, and returns the buffer.
    /// With direct I/O, every piece but the last must be a multiple of 4 KiB. After an error, every later
    /// call fails with the same error.
    pub async fn write(&mut self, buf: D::Buf) -> (D::Buf, Result<(), StoreError>) {
        let offset = self.summer.size();
        let (buf, summed) = self.sum(buf).await;
        if summed.is_err() || buf.is_empty() {
            return (buf, summed);
        }
        let (buf, written) = match &mut self.body {
            Gathering::File(work) => {
                let (earlier, (buf, written)) =
                    self.ahead.beside(self.disk.write(work.file(), offset, buf), 0).await;
                (buf, self.mountpath.written(written.map_err(StoreError::from)).and(earlier))
            }
            Gathering::Memory { size, .. } if self.summer.size() > *size => {
                let got = self.summer.size();
                (buf, Err(StoreError::SizeMismatch { expected: *size, got }))
            }
            Gathering::Memory { size, whole, .. } if buf.len() as u64 == *size => {
                *whole = Some(shared_copy(&buf));
                (buf, Ok(()))
            }
            Gathering::Memory { size, pieces, .. } => {
                pieces.reserve_exact((*size as usize).saturating_sub(pieces.len()));
                pieces.extend_from_slice(&buf);
                (buf, Ok(()))
            }
        };
        self.failed = written.clone().err();
        (buf, written)
    }

    /// Whether [`write_ahead`](Self::write_ahead) may be used. The file's space must be allocated, because writes that
    /// extend a file run one after the other.
    pub fn writes_ahead(&self) -> bool {
        self.allocated > 0
    }

    /// Like [`write`](Self::write), but it runs `meanwhile` beside the write, and may return before the disk has the bytes.
    /// An error may therefore be that of an earlier piece. The buffer is dropped as soon as it is written.
    pub async fn write_ahead<T>(
        &mut self,
        buf: D::Buf,
        meanwhile: impl Future<Output = T>,
    ) -> Result<T, StoreError> {
        let Gathering::File(work) = &self.body else {
            return Err(StoreError::Bug("an object in memory is written ahead"));
        };
        let (disk, file, mountpath) = (self.disk.clone(), work.file().clone(), self.mountpath.clone());
        let offset = self.summer.size();
        let (buf, summed) = self.sum(buf).await;
        summed?;
        self.ahead.push(async move {
            mountpath.written(disk.write(&file, offset, buf).await.1.map_err(StoreError::from))
        });
        let share = AHEAD_OF_DISK_MAX / self.mountpath.work_open.load(Ordering::Relaxed).max(1);
        let (written, ended) = self.ahead.beside(meanwhile, share.clamp(1, AHEAD_MAX) - 1).await;
        written.map(|()| ended)
    }

    /// Allocates space for the next piece, and adds the piece to the checksums and to the index of a shard.
    async fn sum(&mut self, buf: D::Buf) -> (D::Buf, Result<(), StoreError>) {
        if let Some(error) = &self.failed {
            return (buf, Err(error.clone()));
        }
        if buf.is_empty() {
            return (buf, Ok(()));
        }
        if let Err(error) = self.mountpath.refuse_closed() {
            return (buf, Err(error));
        }
        let offset = self.summer.size();
        if let Err(error) = self.allocate(offset + buf.len() as u64).await {
            self.failed = Some(error.clone());
            return (buf, Err(error));
        }
        self.summer.update(&buf);
        self.indexing.feed(&self.mountpath, offset, &buf);
        let mut md5 = None;
        for (kind, hasher) in &mut self.hashers {
            if *kind == ChecksumKind::Md5 && buf.len() >= lanes::BYTES_MIN {
                md5 = hasher.md5_mut();
            } else {
                hasher.update(&buf);
            }
        }
        let buf = match md5 {
            None => buf,
            Some(md5) => {
                // If the caller drops this future now, the digest is lost and the writer must fail.
                self.failed = Some(StoreError::GivenUp("a write was cancelled"));
                let buf = lanes::update(md5, buf).await;
                self.failed = None;
                buf
            }
        };
        (buf, Ok(()))
    }

    /// Like [`continue_object`](Self::continue_object), for a tar. The caller must write the end mark last.
    pub async fn continue_tar(&mut self, old: &Object<D>, end: u64) -> Result<u64, StoreError> {
        let shared = self.continue_object(old, end).await?;
        if shared > 0 {
            self.indexing = Indexing::Appended;
        }
        Ok(shared)
    }

    /// Starts the object with the whole blocks of the large object `old` up to `end`, by sharing its extents. Returns the
    /// number of shared bytes; 0 if sharing is not possible. The caller must write the rest.
    ///
    /// Shared bytes are not read, so the new object's only checksum is the crc32c computed from its block checksums.
    pub async fn continue_object(&mut self, old: &Object<D>, end: u64) -> Result<u64, StoreError> {
        let (Gathering::File(work), Some(file)) = (&self.body, old.file()) else { return Ok(0) };
        let blocks = end.min(old.size()) / u64::from(CHECKSUM_BLOCK_BYTES_MAX);
        if blocks <= CHECKSUM_BLOCKS_INLINE_MAX as u64 || !Arc::ptr_eq(old.mountpath(), &self.mountpath) {
            return Ok(0);
        }
        let (block_bytes, bytes) =
            (old.record().blocks.block_bytes(), blocks * u64::from(CHECKSUM_BLOCK_BYTES_MAX));
        let mut sums = regroup(&old.sums().await?, old.size(), block_bytes, CHECKSUM_BLOCK_BYTES_MAX);
        let shared = self.disk.clone_range(file, 0, bytes, work.file(), 0).await;
        if !self.mountpath.written(shared.map_err(StoreError::from))? {
            return Ok(0);
        }
        sums.truncate(blocks as usize);
        (self.summer, self.indexing) = (Summer::after(sums), Indexing::Unread);
        self.hashers.clear();
        Ok(bytes)
    }

    /// Bytes written so far. If there is a work file, all of them can be read from [`file`](Self::file).
    pub fn written(&self) -> u64 {
        self.summer.size()
    }

    /// The work file, if there is one. Readers of a cold flight read it while it grows.
    pub fn file(&self) -> Option<&D::File> {
        match &self.body {
            Gathering::File(work) => Some(work.file()),
            Gathering::Memory { .. } => None,
        }
    }

    /// The bytes so far, for the followers of a flight. `None` if they are in memory and incomplete.
    pub(crate) fn source(&self) -> Option<Source<D::File>> {
        match &self.body {
            Gathering::File(work) => Some(Source::File(work.file().clone())),
            Gathering::Memory { whole, .. } => whole.clone().map(Source::Memory),
        }
    }

    /// Completes the object: checks the size and checksums that the client stated, trims the file, and writes
    /// the sidecar.
    pub async fn finish(self, expected: &Expected) -> Result<Prepared<D::File>, StoreError> {
        self.finish_parts(expected, Vec::new()).await
    }

    /// Like [`finish`](Self::finish), for an object made of parts with these sizes. Without sizes, the object
    /// has no parts.
    pub async fn finish_parts(
        mut self,
        expected: &Expected,
        parts: Vec<u64>,
    ) -> Result<Prepared<D::File>, StoreError> {
        if let Some(error) = self.failed.take() {
            return Err(error);
        }
        self.ahead.beside(std::future::ready(()), 0).await.0?;
        let checksums: Vec<Checksum> = self.hashers.drain(..).map(|(_, hasher)| hasher.finish()).collect();
        let sums = std::mem::replace(&mut self.summer, Summer::new(0)).finish();
        check_stated(expected, sums.size, &checksums)?;
        let body = match self.body {
            Gathering::Memory { whole: Some(whole), .. } => Body::Memory(whole),
            Gathering::Memory { pieces, .. } => Body::Memory(shared_copy(&pieces)),
            Gathering::File(work) => {
                if self.allocated != 0 && self.allocated != sums.size {
                    let trimmed = self.disk.truncate(work.file(), sums.size).await;
                    self.mountpath.written(trimmed.map_err(StoreError::from))?;
                }
                if self.durability == Durability::Durable && sums.size > UNSYNCED_BYTES_MAX {
                    // Write large content out here, in parallel with other transfers. The committer's sync
                    // then has only metadata to write.
                    let synced = self.disk.sync(work.file()).await;
                    self.mountpath.written(synced.map_err(StoreError::from))?;
                }
                Body::File(work)
            }
        };
        let mut prepared =
            Prepared::new(&self.disk, &self.mountpath, body, sums, checksums, parts, self.durability).await?;
        if matches!(self.indexing, Indexing::Appended | Indexing::Unread) {
            prepared.checksums = prepared.checksum(ChecksumKind::Crc32c).into_iter().collect();
        }
        if prepared.beside.is_some() {
            // Box the future: only large objects need it, and otherwise every connection's task would reserve room for
            // it.
            self.mountpath.written(Box::pin(self.indexing.finish(&self.disk, &prepared)).await)?;
        }
        Ok(prepared)
    }
}

fn hashers(kinds: &[ChecksumKind]) -> Vec<(ChecksumKind, Hasher)> {
    let hashed = kinds.iter().filter(|kind| **kind != ChecksumKind::None);
    hashed.map(|kind| (*kind, Hasher::new(*kind))).collect()
}

fn check_stated(expected: &Expected, size: u64, computed: &[Checksum]) -> Result<(), StoreError> {
    if let Some(stated) = expected.size.filter(|stated| *stated != size) {
        return Err(StoreError::SizeMismatch { expected: stated, got: size });
    }
    for stated in expected.checksums.iter().filter(|c| c.kind != ChecksumKind::None) {
        let got = computed.iter().find(|c| c.kind == stated.kind);
        if got != Some(stated) {
            let got = got.map_or_else(|| "(not computed)".to_owned(), Checksum::hex);
            return Err(StoreError::ChecksumMismatch { kind: stated.kind, expected: stated.hex(), got });
        }
    }
    Ok(())
}

/// The content of a complete object that has no name yet.
pub(crate) enum Body<F> {
    File(WorkFile<F>),
    Memory(Arc<[u8]>),
}

/// A complete object, in a work file or in memory, that waits for its name. It can be sent to the committer.
/// Dropping it removes it.
pub struct Prepared<F> {
    pub(crate) body: Body<F>,
    pub(crate) beside: Option<WorkFile<F>>,
    pub(crate) block_bytes: u32,
    /// Block checksums. Empty if they are in the sidecar.
    pub(crate) sums: Vec<u32>,
    pub(crate) part_runs: Vec<(u32, u64)>,
    pub(crate) parts_beside: bool,
    /// Set for a stub.
    pub(crate) spans: Vec<Span>,
    /// Size in bytes.
    pub size: u64,
    /// The computed checksums, the bucket's kind first.
    pub checksums: Vec<Checksum>,
    /// crc32c of the content. It is always computed.
    pub crc32c: u32,
    /// ETag of an object assembled from parts, if every part had an MD5.
    pub multipart_etag: Option<Etag>,
    /// The failures that the object must survive.
    pub durability: Durability,
    /// The replicas or slices that other targets have got already.
    pub sent_early: Vec<SentEarly>,
    /// Whether even a small cached object must get a file of its own.
    pub needs_file: bool,
}

impl<F: Clone + Send + Sync + 'static> Prepared<F> {
    pub(crate) async fn new<D: Disk<File = F>>(
        disk: &D,
        mountpath: &Arc<Mountpath<F>>,
        body: Body<F>,
        sums: Sums,
        checksums: Vec<Checksum>,
        parts: Vec<u64>,
        durability: Durability,
    ) -> Result<Self, StoreError> {
        let crc32c = sums.whole();
        let runs = record::runs_of(&parts);
        let parts_beside = runs.len() > PART_RUNS_INLINE_MAX;
        let beside = if parts_beside || sums.sums.len() > CHECKSUM_BLOCKS_INLINE_MAX {
            let kept: &[u64] = if parts_beside { &parts } else { &[] };
            let written = async {
                let beside = WorkFile::take(disk, mountpath, false).await?;
                sidecar::write(disk, beside.file(), &sums.sums, kept).await?;
                Ok(beside)
            };
            Some(mountpath.written(written.await)?)
        } else {
            None
        };
        Ok(Self {
            body,
            block_bytes: sums.block_bytes,
            sums: if beside.is_some() { Vec::new() } else { sums.sums },
            beside,
            part_runs: if parts_beside { Vec::new() } else { runs },
            parts_beside,
            spans: Vec::new(),
            size: sums.size,
            checksums,
            crc32c,
            multipart_etag: None,
            durability,
            sent_early: Vec::new(),
            needs_file: false,
        })
    }
}

impl<F> Prepared<F> {
    /// The checksum of `kind`, if it was computed. crc32c always is.
    pub fn checksum(&self, kind: ChecksumKind) -> Option<Checksum> {
        let found = self.checksums.iter().find(|c| c.kind == kind).cloned();
        found.or_else(|| {
            (kind == ChecksumKind::Crc32c)
                .then(|| Checksum { kind, value: self.crc32c.to_be_bytes().to_vec() })
        })
    }

    /// The same object for another mountpath, with its content in memory.
    pub(crate) fn in_memory(&self, content: Arc<[u8]>) -> Self {
        Self {
            body: Body::Memory(content),
            beside: None,
            block_bytes: self.block_bytes,
            sums: self.sums.clone(),
            part_runs: self.part_runs.clone(),
            parts_beside: self.parts_beside,
            spans: Vec::new(),
            size: self.size,
            checksums: self.checksums.clone(),
            crc32c: self.crc32c,
            multipart_etag: self.multipart_etag.clone(),
            durability: self.durability,
            sent_early: Vec::new(),
            needs_file: self.needs_file,
        }
    }

    /// The MD5, if it was computed: the ETag of a plain S3 PUT.
    pub fn md5_etag(&self) -> Option<Etag> {
        let md5 = self.checksums.iter().find(|c| c.kind == ChecksumKind::Md5)?;
        md5.value.as_slice().try_into().ok().map(Etag::Md5)
    }
}
