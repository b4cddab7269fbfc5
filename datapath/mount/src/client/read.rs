//! Reads objects. Each answer names its version, so a reader never gets bytes of two.

use std::ops::Range;
use std::os::fd::OwnedFd;

use weir_ais::mount::{PASS_HEADER, PIN_HEADER, Pass, READ_HERE, SIZE_HEADER};
use weir_client::{Method, To};
use weir_files::{Cluster as _, Errno, Failure, Result, Retry, Source, Stored};

use super::{Client, tries_of};
use crate::counts::Count;
use crate::failure::of_request;

/// The answer of the node on this host to a request for a file.
pub(crate) enum Handed {
    /// The file, and its version.
    File(OwnedFd, Stored),
    /// No file, but the node has the bytes or keeps them.
    ReadHere,
    /// Neither.
    Nothing,
}

/// A range of an object that is arriving.
pub(crate) struct Download<'c> {
    client: &'c Client,
    /// `None` if the object has become too short for the range.
    bytes: Option<weir_client::Download<'c>>,
}

impl Client {
    /// Asks the node on this host for the file of an object. Unless it `is_pinned`, the origin confirms its version.
    pub(crate) fn ask_for_file(&self, source: &Source, is_pinned: bool, pass: Pass) -> Handed {
        let Some(local) = self.local() else { return Handed::Nothing };
        let request = self
            .about(Method::Get, &source.path)
            .headers(is_pinned.then(|| pin(source)))
            .header(PASS_HEADER, pass.as_str())
            .to(To::Only(local.clone()));
        let without_file =
            |pass: Option<&str>| if pass == Some(READ_HERE) { Handed::ReadHere } else { Handed::Nothing };
        match self.cluster.send_with(&request, &mut tries_of(Retry::Never)) {
            Ok(mut response) => match response.file.take().zip(response.headers.parsed(SIZE_HEADER)) {
                Some((file, size)) => Handed::File(file, self.version(&response.headers, size)),
                None => without_file(response.headers.get(PASS_HEADER)),
            },
            Err(error) => without_file(error.header(PASS_HEADER)),
        }
    }

    /// Begins to read a range of whichever version the object has. Returns that version too. If the read `is_pinned`, a cached
    /// copy of the expected version will do.
    pub(crate) fn begin(
        &self,
        expected: &Source,
        is_pinned: bool,
        range: Range<u64>,
    ) -> Result<(Download<'_>, Stored)> {
        let (bytes, stored) = self.request_range(expected, is_pinned, range)?;
        let source = Source { version: stored.version, log: stored.log, ..expected.clone() };
        Ok((self.pinned(bytes, source), stored))
    }

    /// Begins to read a range of this version.
    pub(crate) fn read(&self, source: &Source, range: Range<u64>) -> Result<Download<'_>> {
        match self.request_range(source, true, range) {
            Ok((bytes @ Some(_), stored)) if stored.contains(source) => {
                Ok(self.pinned(bytes, source.clone()))
            }
            Err(failure) if failure.errno != Errno::ENOENT => Err(failure),
            _ => Err(Failure::new(
                Errno::ESTALE,
                format!("{} was replaced or deleted while it was open", source.path),
            )),
        }
    }

    fn request_range(
        &self,
        source: &Source,
        is_pinned: bool,
        range: Range<u64>,
    ) -> Result<(Option<weir_client::Download<'_>>, Stored)> {
        let Source { path, version, is_here, log } = source;
        let mut request = self.about(Method::Get, path).headers(is_pinned.then(|| pin(source)));
        if let Some(local) = self.local().filter(|_| *is_here) {
            request = request.to(To::Near(local.clone(), &self.settings.bucket, self.name(path).into()));
        }
        let is_whole = range == (0..version.size) && (log.is_none() || version.size == 0);
        match self.cluster.download(request, (!is_whole).then_some(range)).map_err(of_request) {
            Ok(bytes) => {
                let stored = self.version(bytes.headers(), bytes.version().size);
                Ok((Some(bytes), stored))
            }
            // The object has become shorter than the range.
            Err(failure) if failure.errno == Errno::ESTALE => {
                Ok((None, self.head(path, false, Retry::UntilTimeout)?.ok_or(Errno::ENOENT)?))
            }
            Err(failure) => Err(failure),
        }
    }

    fn pinned<'c>(&'c self, bytes: Option<weir_client::Download<'c>>, source: Source) -> Download<'c> {
        let bytes = bytes.map(|bytes| {
            bytes.continued_by(move |now, headers| self.version(headers, now.size).contains(&source))
        });
        Download { client: self, bytes }
    }
}

/// The header that names the version of a read.
fn pin(source: &Source) -> (&'static str, String) {
    (PIN_HEADER, format!("{} {}", source.version.size, source.version.tag))
}

impl Download<'_> {
    /// Fills `room` with the next bytes.
    pub(crate) fn fill(&mut self, room: &mut [u8]) -> Result<()> {
        self.client.counts.add(Count::ReadBytes, room.len() as u64);
        self.bytes.as_mut().ok_or(Errno::ESTALE)?.fill(room).map_err(of_request)
    }
}
