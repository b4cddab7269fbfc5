//! Reads and writes objects with a progress bar, and verifies their checksums end to end.

#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::io::{self, Read, Write};

use weir_client::api::ObjectProps;
use weir_client::{Body, Client, Response};
use weir_types::checksum::Hasher;
use weir_types::{Checksum, ChecksumKind};

use crate::error::ToolError;
use crate::progress::Progress;
use crate::uri::ObjectUri;

/// Bytes moved between socket and file at a time.
const COPY_BYTES: usize = 256 << 10;

/// An object's properties.
pub(crate) fn head(client: &Client, uri: &ObjectUri) -> Result<ObjectProps, ToolError> {
    Ok(or_member(uri, |key, member| client.object_props(&uri.bucket, key, member))?)
}

/// Starts to read an object, or a range of it (the value of a Range header).
pub(crate) fn open(client: &Client, uri: &ObjectUri, range: Option<&str>) -> Result<Download, ToolError> {
    let response = or_member(uri, |key, member| client.get_object(&uri.bucket, key, member, range))?;
    let props = ObjectProps::of(&response.headers);
    let checksum = props.parsed_checksum().filter(|_| range.is_none());
    Ok(Download { what: uri.to_string(), size: props.size, checksum, response })
}

/// Asks for an object. If there is none and the name is like `shard.tar/0.jpg`, asks for that member of the shard.
fn or_member<T>(
    uri: &ObjectUri,
    ask: impl Fn(&str, Option<&str>) -> weir_client::Result<T>,
) -> weir_client::Result<T> {
    match (ask(uri.name.as_str(), None), uri.as_member()) {
        (Err(missing), Some((shard, member))) if missing.is_missing_object() => {
            ask(shard, Some(member)).map_err(|error| if error.is_absence() { missing } else { error })
        }
        (response, _) => response,
    }
}

/// A download whose body has not been read yet.
pub(crate) struct Download {
    what: String,
    pub(crate) size: u64,
    checksum: Option<Checksum>,
    response: Response,
}

impl Download {
    /// Writes all bytes to `out`, and returns their number. It verifies the checksum of a whole object at the end.
    pub(crate) fn copy(mut self, mut out: impl Write, progress: &Progress) -> Result<u64, ToolError> {
        let mut moved =
            Moved::new(self.checksum.as_ref().map_or(ChecksumKind::None, |sum| sum.kind), progress);
        let mut buf = vec![0; COPY_BYTES];
        loop {
            let len = self.response.receive(&mut buf).map_err(|error| ToolError::Protocol {
                what: self.what.clone(),
                expected: "all bytes of the object",
                got: format!("{} of {}, then {error}", moved.bytes, self.size),
            })?;
            if len == 0 {
                out.flush().map_err(ToolError::Output)?;
                return moved.verify(self.what, self.checksum);
            }
            out.write_all(&buf[..len]).map_err(ToolError::Output)?;
            moved.add(&buf[..len]);
        }
    }
}

/// Stores the bytes of the reader that `open` returns for each attempt, and verifies the checksum that the node computed.
/// `size` is their number, if it is known.
pub(crate) fn put(
    client: &Client,
    uri: &ObjectUri,
    headers: &[(&str, String)],
    open: &dyn Fn() -> io::Result<Box<dyn Read>>,
    size: Option<u64>,
    progress: &Progress,
) -> Result<u64, ToolError> {
    let nothing = || Moved::new(ChecksumKind::XxHash2, progress);
    let moved = RefCell::new(nothing());
    let source = || {
        moved.replace(nothing());
        Ok(Box::new(Source { inner: open()?, moved: &moved }) as _)
    };
    let stored = client.put_body(&uri.bucket, uri.name.as_str(), Body::Stream(&source, size), headers)?;
    let stored = stored.filter(|sum| matches!(sum.kind, ChecksumKind::XxHash | ChecksumKind::XxHash2));
    moved.into_inner().verify(uri.to_string(), stored)
}

/// The number and the checksum of a transfer's bytes so far.
struct Moved {
    bytes: u64,
    hasher: Hasher,
    progress: Progress,
}

impl Moved {
    fn new(kind: ChecksumKind, progress: &Progress) -> Self {
        Self { bytes: 0, hasher: Hasher::new(kind), progress: progress.clone() }
    }

    fn add(&mut self, bytes: &[u8]) {
        self.bytes += bytes.len() as u64;
        self.hasher.update(bytes);
        self.progress.add(bytes.len());
    }

    fn verify(self, what: String, expected: Option<Checksum>) -> Result<u64, ToolError> {
        let got = self.hasher.finish();
        match expected.filter(|expected| expected.value != got.value) {
            Some(sum) => Err(ToolError::Checksum {
                what,
                kind: sum.kind.as_str(),
                got: got.hex(),
                expected: sum.hex(),
            }),
            None => Ok(self.bytes),
        }
    }
}

/// The body of a PUT.
struct Source<'m> {
    inner: Box<dyn Read>,
    moved: &'m RefCell<Moved>,
}

impl Read for Source<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.inner.read(buf).inspect(|&len| self.moved.borrow_mut().add(&buf[..len]))
    }
}
