//! Moves one object from or to a local file or stream, and verifies its checksum end to end.

use std::cell::RefCell;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::path::Path;

use weir_types::checksum::Hasher;
use weir_types::{Checksum, ChecksumKind};

use super::Content;
use crate::api::ObjectProps;
use crate::{Body, Client, Error, Method, Request, Result, Uri};

/// The bytes that move between socket and file at a time.
const STEP_BYTES: u64 = 256 << 10;

type Opener<'o> = dyn Fn() -> io::Result<Box<dyn Read>> + 'o;

/// The bytes of a transfer so far.
struct Moved {
    bytes: u64,
    hasher: Hasher,
}

impl Moved {
    fn new(kind: ChecksumKind) -> Self {
        Self { bytes: 0, hasher: Hasher::new(kind) }
    }

    fn add(&mut self, bytes: &[u8]) {
        self.bytes += bytes.len() as u64;
        self.hasher.update(bytes);
    }

    fn verify(self, uri: &Uri, expected: Option<Checksum>) -> Result<u64> {
        let got = self.hasher.finish();
        let Some(sum) = expected.filter(|expected| expected.value != got.value) else {
            return Ok(self.bytes);
        };
        let what = format!("{}/{}", uri.bucket, uri.name);
        Err(Error::Checksum { what, kind: sum.kind.as_str(), got: got.hex(), expected: sum.hex() })
    }
}

/// Writes a body of about `size` bytes to `out`, and returns its length. `receive` is as [`Read::read`]. `progress` gets the bytes so far.
pub fn receive_into(
    (uri, size, checksum): (&Uri, u64, Option<Checksum>),
    mut receive: impl FnMut(&mut [u8]) -> Result<usize>,
    mut out: impl Write,
    progress: &dyn Fn(u64),
) -> Result<u64> {
    let mut moved = Moved::new(checksum.as_ref().map_or(ChecksumKind::None, |sum| sum.kind));
    let (mut buffer, failed) =
        (vec![0; size.clamp(4096, STEP_BYTES) as usize], |error| Error::Output(io::Error::into(error)));
    while let len @ 1.. = receive(&mut buffer)? {
        out.write_all(&buffer[..len]).map_err(failed)?;
        moved.add(&buffer[..len]);
        progress(moved.bytes);
    }
    out.flush().map_err(failed).and_then(|()| moved.verify(uri, checksum))
}

impl Client {
    /// Writes one version of an object to a file, and creates the directories above it. `progress` gets the bytes so far, and all.
    pub fn save_object(&self, uri: &Uri, path: &Path, progress: &dyn Fn(u64, u64)) -> Result<()> {
        let mut download = self.download(Request::object(Method::Get, &uri.bucket, &uri.name), None)?;
        path.parent().map_or(Ok(()), fs::create_dir_all).map_err(Error::file(path))?;
        let (file, size) = (File::create(path).map_err(Error::file(path))?, download.left());
        let object = (uri, size, ObjectProps::of(download.headers()).parsed_checksum());
        let receive = |room: &mut [u8]| {
            let len = download.left().min(room.len() as u64) as usize;
            self.check_cancelled().and_then(|()| download.fill(&mut room[..len])).map(|()| len)
        };
        match receive_into(object, receive, file, &|bytes| progress(bytes, size)) {
            Err(Error::Output(error)) => Err(Error::File { path: path.into(), error }),
            received => received.map(drop),
        }
    }

    /// Stores a file. `progress` is as for a download.
    pub fn store_file(&self, path: &Path, uri: &Uri, progress: &dyn Fn(u64, u64)) -> Result<()> {
        let content = Content::open(path).map_err(Error::file(path))?;
        let sent = |bytes| progress(bytes, content.size().unwrap_or(bytes));
        self.store(uri, &[], (&|| content.reader(), content.size()), &sent).map(drop)
    }

    /// Stores a body with one request, whose parts the node sends to an origin in parallel, and returns its length. `open` gives a
    /// reader for each attempt, and `progress` gets that attempt's bytes so far.
    pub fn store(
        &self,
        uri: &Uri,
        headers: &[(&str, String)],
        (open, size): (&Opener<'_>, Option<u64>),
        progress: &dyn Fn(u64),
    ) -> Result<u64> {
        let moved = RefCell::new(Moved::new(ChecksumKind::XxHash2));
        let watch = |bytes: &[u8]| {
            moved.borrow_mut().add(bytes);
            progress(moved.borrow().bytes);
            self.check_cancelled().map_err(|error| io::Error::new(ErrorKind::ConnectionAborted, error))
        };
        let source = || {
            moved.replace(Moved::new(ChecksumKind::XxHash2));
            Ok(Box::new(Watched { inner: open()?, watch: &watch }) as _)
        };
        let stored = self.put_body(&uri.bucket, &uri.name, Body::Stream(&source, size), headers)?;
        moved.into_inner().verify(
            uri,
            stored.filter(|sum| matches!(sum.kind, ChecksumKind::XxHash | ChecksumKind::XxHash2)),
        )
    }
}

struct Watched<'w> {
    inner: Box<dyn Read>,
    watch: &'w dyn Fn(&[u8]) -> io::Result<()>,
}

impl Read for Watched<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.inner.read(buffer)?;
        (self.watch)(&buffer[..len]).map(|()| len)
    }
}
