//! Gets the bytes of open files.
//!
//! | way | when |
//! |---|---|
//! | the kernel reads the node's file | the node on this host hands it over, and no handle of the inode reads by requests |
//! | by requests, past the page cache | at a first open, and for a log. Filling the page cache costs more than the request |
//! | by requests, through the page cache | a small file is immutable or opened again, or a large one is shared or mapped |

use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;
use weir_ais::mount::Pass;
use weir_files::{Fetcher, Inode, Request, Result, Source, Stored, Use, Version, Way};
use weir_fuse::{Opened, ability};

use super::{BLOCK_BYTES, Mount};
use crate::ahead::{PIECE_BYTES, Piece, Stream};
use crate::client::Handed;
use crate::counts::Count;

/// An open waits while the node on this host fetches or verifies a file of up to this size, in bytes.
const WAIT_BYTES_MAX: u64 = 64 << 20;
/// The node prepares a larger file once programs have read one of this many parts of it.
const WORTH_PARTS: u64 = 4;

/// A handle that reads by requests.
pub(crate) struct Reading {
    pub(crate) stream: Stream,
    /// The version of the stream's pieces.
    version: Version,
    /// Whether the node on this host sends the bytes.
    is_here: bool,
    /// Bytes that the kernel has asked for, and those of them that were for the page cache.
    bytes: (u64, u64),
}

/// The body of an answer.
pub(crate) enum Bytes {
    Own(Vec<u8>),
    /// A range of pieces that have arrived, counted from the beginning of the first one.
    Pieces(Vec<Arc<Piece>>, Range<usize>),
}

impl From<Vec<u8>> for Bytes {
    fn from(bytes: Vec<u8>) -> Self {
        Self::Own(bytes)
    }
}

/// An open, with what the node has given for it.
struct Opening<'m> {
    mount: &'m Mount,
    node: u64,
    file: Option<OwnedFd>,
    whole: Option<(Version, Arc<Piece>)>,
    is_here: bool,
}

impl Fetcher for Opening<'_> {
    /// Asks for the file, or else for its bytes if one read takes them all, or else for one byte.
    fn check(&mut self, source: &Source, is_confirmed: bool, using: Use) -> Result<Stored> {
        let (mount, size) = (self.mount, source.version.size);
        let may_pass = mount.can(ability::PASSTHROUGH)
            && mount.may_pass.load(Relaxed)
            && size > 0
            && source.log.is_none();
        let pass = if size <= WAIT_BYTES_MAX { Pass::Now } else { Pass::IfReady };
        let handed =
            if may_pass { mount.client.ask_for_file(source, is_confirmed, pass) } else { Handed::Nothing };
        (self.file, self.whole, self.is_here) = (None, None, !matches!(handed, Handed::Nothing));
        if let Handed::File(file, stored) = handed {
            self.file = Some(file);
            return Ok(stored);
        }
        let is_needed = using.passed == 0 && !using.has_all_pages && size <= BLOCK_BYTES.into();
        let piece = is_needed.then(|| mount.ahead.piece(0, size)).flatten();
        let len = if piece.is_some() { size } else { size.min(1) };
        let (mut download, stored) =
            mount.client.begin(&Source { is_here: self.is_here, ..source.clone() }, is_confirmed, 0..len)?;
        match piece {
            _ if stored.version.size != size => {}
            Some(piece) => {
                self.whole = Some((stored.version, piece.fill(|room| download.fill(room)).map(|()| piece)?))
            }
            None => download.fill(&mut [0][..len as usize])?,
        }
        Ok(stored)
    }

    fn backing(&mut self, had_one: bool) -> Option<i32> {
        let id = weir_ring::sys::open_backing(&self.mount.host.device, self.file.as_ref()?);
        match &id {
            Ok(_) if !had_one => self.mount.backed.lock().push_back(self.node),
            Err(error) if self.mount.may_pass.swap(false, Relaxed) => {
                tracing::warn!("the kernel refuses FUSE passthrough, so reads go through the node: {error}");
            }
            _ => {}
        }
        id.ok()
    }
}

impl Mount {
    pub(super) fn open_to_read(&self, node: u64, request: Request) -> Result<Opened> {
        let mut opening = Opening { mount: self, node, file: None, whole: None, is_here: false };
        let (opened, counts) =
            (Opened { handle: request.id, closes_silently: true, ..Opened::default() }, &self.client.counts);
        if self.settings.lifetime.is_none() {
            self.cache_if_small(node);
        }
        let opened = match self.files.open_to_read(node, request, &mut opening)? {
            Way::Passed(id, size) => {
                counts.add(Count::PassedOpens, 1);
                counts.add(Count::PassedBytes, size);
                return Ok(Opened { backing: Some(id), ..opened });
            }
            Way::Changing => Opened { is_direct: true, ..opened },
            Way::Fetched(using) => {
                counts.add(if using.has_all_pages { Count::CachedOpens } else { Count::FetchedOpens }, 1);
                let is_cached = using.wants_pages || using.handles > 0 || !self.can(ability::DIRECT_MAPS);
                Opened { is_direct: !is_cached, keeps_pages: !using.has_old_pages, ..opened }
            }
        };
        let reading = self.new_reading(opening.whole, opening.is_here);
        self.readings.lock().insert(request.id, reading);
        Ok(opened)
    }

    /// An immutable file in the page cache needs no request at its next open, so a second epoch runs at local speed.
    fn cache_if_small(&self, node: u64) {
        let mut tree = self.files.tree();
        if tree.get(node).and_then(Inode::source).is_some_and(|source| source.version.size <= PIECE_BYTES)
            && let Some(using) = tree.using(node)
        {
            using.wants_pages = true;
        }
    }

    fn new_reading(&self, whole: Option<(Version, Arc<Piece>)>, is_here: bool) -> Arc<Mutex<Reading>> {
        let (version, piece) = whole.unzip();
        let stream = Stream::new(self.ahead.clone(), piece);
        Arc::new(Mutex::new(Reading { stream, version: version.unwrap_or_default(), is_here, bytes: (0, 0) }))
    }

    pub(super) fn read(&self, handle: u64, range: Range<u64>, is_for_pages: bool) -> Result<Bytes> {
        let known = self.readings.lock().get(&handle).cloned();
        self.files.read(handle, range, |source, range| {
            // A writer, or a handle of an earlier worker, gets its state here.
            let shared = known.clone().unwrap_or_else(|| {
                self.readings.lock().entry(handle).or_insert_with(|| self.new_reading(None, false)).clone()
            });
            let (len, mut reading) = (range.end - range.start, shared.lock());
            if !std::mem::replace(&mut reading.version, source.version).is_same(&source.version) {
                reading.stream = Stream::new(self.ahead.clone(), None);
            }
            let source = Source { is_here: reading.is_here && source.log.is_none(), ..source };
            reading.bytes = (reading.bytes.0 + len, reading.bytes.1 + if is_for_pages { len } else { 0 });
            if let Some(bytes) = reading.stream.buffered(&range) {
                return Ok(bytes.into());
            }
            let (pieces, end) =
                (reading.stream.read(&source, &range), reading.stream.fetch_end(&source, &range));
            drop(reading);
            if let Some(pieces) = pieces.filter(|pieces| pieces.iter().all(|piece| piece.wait().is_some())) {
                let start = (range.start % PIECE_BYTES) as usize;
                return Ok(Bytes::Pieces(pieces, start..start + len as usize));
            }
            let mut bytes = vec![0; (end - range.start) as usize];
            self.client.read(&source, range.start..end)?.fill(&mut bytes)?;
            let (rest, mut reading) = (bytes.split_off(len as usize), shared.lock());
            if reading.version == source.version {
                reading.stream.buffer(range.end, &rest);
            }
            Ok(bytes.into())
        })
    }

    /// Ends a handle, and learns from its reads how to open the file next time.
    pub(super) fn release(&self, node: u64, handle: u64) {
        let reading = self.readings.lock().remove(&handle);
        let wanted = reading.and_then(|reading| {
            let Reading { bytes: (bytes, for_pages), is_here, .. } = *reading.lock();
            let mut tree = self.files.tree();
            let source = tree.get(node).filter(|inode| inode.draft.is_none()).and_then(Inode::source)?;
            let (using, size) = (tree.using(node)?, source.version.size);
            let is_small = size <= PIECE_BYTES;
            using.has_old_pages = false;
            using.has_all_pages |= is_small && using.wants_pages && for_pages >= size;
            using.wants_pages = is_small || for_pages > 0 || using.wants_pages && bytes == 0;
            using.read_bytes += bytes;
            (is_here && size > WAIT_BYTES_MAX && using.read_bytes >= size / WORTH_PARTS).then(|| {
                using.read_bytes = 0;
                source
            })
        });
        self.files.release(handle);
        self.wake_waiters();
        if let Some(source) = wanted {
            self.client.ask_for_file(&source, true, Pass::Later);
        }
    }
}
