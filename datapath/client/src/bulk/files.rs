//! Moves one object from or to a local file.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write as _};
use std::path::Path;

use super::Content;
use crate::{Body, Client, Error, Method, Request, Result, Uri};

/// The bytes that move between socket and file at a time.
const STEP_BYTES: u64 = 256 << 10;

impl Client {
    /// Writes one version of an object to a file, and creates the directories above it. `progress` gets the bytes so far, and all.
    pub fn save_object(
        &self,
        Uri { bucket, name }: &Uri,
        path: &Path,
        progress: &dyn Fn(u64, u64),
    ) -> Result<()> {
        let mut download = self.download(Request::object(Method::Get, bucket, name), None)?;
        path.parent().map_or(Ok(()), fs::create_dir_all).map_err(Error::file(path))?;
        let (mut file, size) = (File::create(path).map_err(Error::file(path))?, download.left());
        let mut buffer = vec![0; size.min(STEP_BYTES) as usize];
        while download.left() > 0 {
            let step = &mut buffer[..download.left().min(STEP_BYTES) as usize];
            self.check_cancelled().and_then(|()| download.fill(step))?;
            file.write_all(step).map_err(Error::file(path))?;
            progress(size - download.left(), size);
        }
        Ok(())
    }

    /// Stores a file with one request, whose parts the node sends to an origin in parallel. `progress` is as for a download.
    pub fn store_file(
        &self,
        path: &Path,
        Uri { bucket, name }: &Uri,
        progress: &dyn Fn(u64, u64),
    ) -> Result<()> {
        let content = Content::open(path).map_err(Error::file(path))?;
        let watch = |sent| {
            progress(sent, content.size().unwrap_or(sent));
            self.check_cancelled().map_err(|error| io::Error::new(ErrorKind::ConnectionAborted, error))
        };
        let source = || Ok(Box::new(Watched { inner: content.reader()?, sent: 0, watch: &watch }) as _);
        self.put_body(bucket, name, Body::Stream(&source, content.size()), &[]).map(drop)
    }
}

struct Watched<'w> {
    inner: Box<dyn Read>,
    sent: u64,
    watch: &'w dyn Fn(u64) -> io::Result<()>,
}

impl Read for Watched<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.inner.read(buffer)?;
        self.sent += len as u64;
        (self.watch)(self.sent).map(|()| len)
    }
}
