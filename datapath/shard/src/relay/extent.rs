//! The bytes that a response carries: their range, and the version of their object.

use weir_ais::headers::names;
use weir_http::{HeaderSlots, parse_reply};
use weir_types::{ByteRange, ContentRange};

#[derive(Debug)]
pub(super) struct Extent {
    pub(super) range: ByteRange,
    pub(super) size: u64,
    /// A strong ETag.
    pub(super) etag: Option<String>,
    /// The time of the commit, the version and the checksum, as the AIS API shows them. All replicas have the same.
    stamp: Option<String>,
}

impl Extent {
    /// Reads the head of a response. `None` if it does not tell its version from all others.
    ///
    /// Pass `trusts_etag` unless the ETag may be a client's own metadata.
    pub(super) fn of(head: &[u8], trusts_etag: bool) -> Option<Self> {
        let mut slots = HeaderSlots::default();
        let reply = parse_reply(head, &mut slots).ok()??;
        let field = |wanted: &str| {
            Some(reply.fields(head, &slots).find(|(name, _)| name.eq_ignore_ascii_case(wanted))?.1)
        };
        let len = reply.length?;
        let (start, size) = match reply.status {
            200 => (0, len),
            206 => {
                let ContentRange { range, size } = ContentRange::parse(field("content-range")?)?;
                (range?.start, size?)
            }
            _ => return None,
        };
        let is_strong = |etag: &&str| !etag.is_empty() && !etag.starts_with("W/");
        let etag = field("etag").map(|etag| etag.trim_matches('"')).filter(is_strong).filter(|_| trusts_etag);
        let stamp = field(names::ATIME)
            .map(|time| format!("{time} {:?}", [names::VERSION, names::CHECKSUM_VALUE].map(field)));
        let is_known = (etag.is_some() || stamp.is_some()) && len.checked_add(start)? <= size;
        is_known.then(|| Self { range: ByteRange { start, len }, size, etag: etag.map(str::to_owned), stamp })
    }

    /// The range that is missing after `sent` bytes.
    pub(super) fn rest(&self, sent: u64) -> ByteRange {
        ByteRange { start: self.range.start + sent, len: self.range.len - sent }
    }

    /// Whether `next` is exactly that range, in an object of the same size.
    pub(super) fn is_continued_by(&self, sent: u64, next: &Self) -> bool {
        (next.range, next.size) == (self.rest(sent), self.size)
    }

    pub(super) fn has_version_of(&self, other: &Self) -> bool {
        match (&self.etag, &other.etag) {
            (Some(own), Some(other)) => own == other,
            _ => self.stamp.is_some() && self.stamp == other.stamp,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extent(status: u16, len: u64, range: &str, version: &str) -> Option<Extent> {
        let head = format!(
            "HTTP/1.1 {status} X\r\nContent-Length: {len}\r\nContent-Range: bytes {range}\r\n{version}\r\n\r\n"
        );
        Extent::of(head.as_bytes(), true)
    }

    #[test]
    fn only_the_missing_range_of_the_same_version_continues_a_body() {
        let check = |first, (status, len, range), second, expected| {
            let both = extent(206, 6, "2-7/9", first).zip(extent(status, len, range, second));
            let got = both
                .is_some_and(|(first, next)| first.is_continued_by(4, &next) && first.has_version_of(&next));
            assert_eq!(got, expected, "{first}, then {status} {range} {second}");
        };
        let (etag, stamp, rest) = ("ETag: \"a\"", "Ais-Atime: 1", (206, 2, "6-7/9"));
        check(etag, rest, etag, true);
        check(stamp, rest, stamp, true);
        for other in ["ETag: \"b\"", "Ais-Atime: 2", "Ais-Atime: 1\r\nAis-Checksum-Value: 0"] {
            check(etag, rest, other, false);
            check(stamp, rest, other, false);
        }
        for unknown in ["ETag: W/\"a\"", "ETag: \"W/\"a\"\"", "ETag: \"\"", "Server: s"] {
            check(unknown, rest, unknown, false);
        }
        for other in
            [(206, 2, "5-6/9"), (206, 3, "6-8/9"), (206, 2, "6-7/8"), (200, 2, "6-7/9"), (403, 2, "6-7/9")]
        {
            check(etag, other, etag, false);
        }
    }
}
