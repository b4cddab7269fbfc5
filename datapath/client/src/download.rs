//! Reads a range of an object. If a response breaks off, another request gets the rest. Each response names its version, so
//! a reader never gets bytes of two.

use std::ops::Range;

use weir_ais::headers::names::ATIME;
use weir_ais::mount::{ETAG_HEADER, MODIFIED_HEADER};
use weir_types::ContentRange;

use crate::{Client, Error, Headers, Request, Response, Result, To, Tries};

/// One content of an object.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Version {
    /// Size in bytes.
    pub size: u64,
    /// The ETag without quotes. Not every object has one.
    pub etag: String,
    /// The time of the last change in nanoseconds since 1970, or 0.
    pub modified_ns: u64,
}

impl Version {
    /// The version in the response to a GET or a HEAD.
    pub fn of(response: &Response) -> Result<Self> {
        let headers = &response.headers;
        let size = extent(response)?.1;
        let etag = headers.get(ETAG_HEADER).or(headers.get("ETag")).unwrap_or_default().trim_matches('"');
        let modified_ns = headers.parsed(MODIFIED_HEADER).or_else(|| headers.parsed(ATIME)).unwrap_or(0);
        Ok(Self { size, etag: etag.into(), modified_ns })
    }

    /// Whether both are known to have the same bytes.
    pub fn is_same(&self, other: &Self) -> bool {
        self.size == other.size
            && match self.etag.is_empty() || other.etag.is_empty() {
                true => self.modified_ns == other.modified_ns && self.modified_ns != 0,
                false => self.etag == other.etag,
            }
    }
}

/// Tells from a later response whether it continues a download.
type Continues<'a> = Box<dyn Fn(&Version, &Headers) -> bool + 'a>;

/// A range of one version that is arriving.
pub struct Download<'a> {
    client: &'a Client,
    request: Request<'a>,
    response: Response,
    version: Version,
    continues: Option<Continues<'a>>,
    rest: Range<u64>,
    tries: Tries,
}

impl Client {
    /// Begins to read the current version of an object: all of it, or a range that is not empty. The range is clipped at
    /// the end of the object, and one that starts there is refused with 416.
    pub fn download<'a>(&'a self, request: Request<'a>, range: Option<Range<u64>>) -> Result<Download<'a>> {
        let mut tries = Tries::default();
        let (response, rest) = self.request_range(&request, range, &mut tries)?;
        let version = Version::of(&response)?;
        Ok(Download { client: self, request, response, version, continues: None, rest, tries })
    }

    fn request_range(
        &self,
        request: &Request<'_>,
        range: Option<Range<u64>>,
        tries: &mut Tries,
    ) -> Result<(Response, Range<u64>)> {
        let header =
            range.as_ref().map(|range| format!("bytes={}-{}", range.start, range.end.saturating_sub(1)));
        let response = match header {
            Some(header) => self.send_with(&request.clone().header("Range", header), tries)?,
            None => self.send_with(request, tries)?,
        };
        let (got, size) = extent(&response)?;
        if got != range.map_or(0..size, |range| range.start..range.end.min(size)) {
            return Err(response.unexpected("the requested range", format!("bytes {got:?} of {size}")));
        }
        Ok((response, got))
    }
}

impl<'a> Download<'a> {
    /// The version that is being read.
    pub fn version(&self) -> &Version {
        &self.version
    }

    /// The headers of the latest response.
    pub fn headers(&self) -> &Headers {
        &self.response.headers
    }

    /// The number of bytes that are not read yet.
    pub fn left(&self) -> u64 {
        self.rest.end - self.rest.start
    }

    /// Replaces [`Version::is_same`] as the test of later responses. A log that has grown still has its earlier bytes.
    pub fn continued_by(self, test: impl Fn(&Version, &Headers) -> bool + 'a) -> Self {
        Self { continues: Some(Box::new(test)), ..self }
    }

    /// Fills `room` with the next bytes.
    pub fn fill(&mut self, mut room: &mut [u8]) -> Result<()> {
        if room.len() as u64 > self.left() {
            return Err(Error::Config(format!(
                "{}: cannot read {} bytes, as only {} are left",
                self.name(),
                room.len(),
                self.left()
            )));
        }
        if !room.is_empty() && self.response.pool.is_inherited() {
            self.resume()?;
        }
        while !room.is_empty() {
            match self.response.receive(room) {
                Ok(len @ 1..) => {
                    room = &mut room[len..];
                    self.rest.start += len as u64;
                    self.tries.note_progress();
                }
                ended => {
                    self.client
                        .pause(&mut self.tries, ended.err().unwrap_or_else(|| self.response.cut_short()))?;
                    self.resume()?;
                }
            }
        }
        Ok(())
    }

    fn resume(&mut self) -> Result<()> {
        let response =
            match self.client.request_range(&self.request, Some(self.rest.clone()), &mut self.tries) {
                Err(error) if is_gone(&error) => return Err(Error::Changed(self.name())),
                response => response?.0,
            };
        let version = Version::of(&response)?;
        if !self
            .continues
            .as_ref()
            .map_or(version.is_same(&self.version), |test| test(&version, &response.headers))
        {
            return Err(Error::Changed(self.name()));
        }
        self.response = response;
        Ok(())
    }

    fn name(&self) -> String {
        match &self.request.to {
            To::Owner(bucket, key) | To::Near(_, bucket, key) => format!("{bucket}/{key}"),
            _ => self.request.target.clone(),
        }
    }
}

/// Whether the object was deleted, or has become shorter than the range.
fn is_gone(error: &Error) -> bool {
    matches!(error.status(), Some(404 | 416))
}

/// The range that a response has, and the size of its object.
fn extent(response: &Response) -> Result<(Range<u64>, u64)> {
    let of_range = |text: &str| {
        let ContentRange { range, size } = ContentRange::parse(text)?;
        range.map(|range| range.start..range.start + range.len).zip(size)
    };
    let extent =
        response.headers.get("Content-Range").map_or(response.length.map(|size| (0..size, size)), of_range);
    extent.ok_or_else(|| response.unexpected("the size of the object", "none"))
}
