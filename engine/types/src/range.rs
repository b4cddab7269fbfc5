//! The `Range` and `Content-Range` headers, and the bytes that they select of an object.

/// A byte range of an object: `start..start + len`, already clamped to its size.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ByteRange {
    /// First byte.
    pub start: u64,
    /// Length in bytes. It is 0 only for an empty object that is read without a range.
    pub len: u64,
}

/// The value of a `Range` header with a single byte range (RFC 9110, 14.1.2).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RangeSpec {
    /// `bytes=a-b`, both ends included. Without `b` the range goes to the end of the object.
    From(u64, Option<u64>),
    /// `bytes=-n`: the last `n` bytes.
    Last(u64),
}

/// A range cannot be served.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RangeError {
    /// The value is not one well-formed byte range.
    #[error("expected one range of the form bytes=a-b, bytes=a- or bytes=-n")]
    Malformed,
    /// The range begins at or after the end of the object.
    #[error("range begins outside the object's {size} bytes")]
    Unsatisfiable {
        /// Size of the object in bytes.
        size: u64,
    },
}

impl RangeSpec {
    /// Parses a header value. Units other than bytes and lists of ranges are refused.
    pub fn parse(value: &str) -> Result<Self, RangeError> {
        let set = value.trim().strip_prefix("bytes=").ok_or(RangeError::Malformed)?;
        let (first, last) = set.trim().split_once('-').ok_or(RangeError::Malformed)?;
        let number = |s: &str| {
            if s.is_empty() || !s.bytes().all(|b| b.is_ascii_digit()) {
                return Err(RangeError::Malformed);
            }
            // A number too large for u64 is past the end of any object.
            Ok(s.parse::<u64>().unwrap_or(u64::MAX))
        };
        match (first.trim(), last.trim()) {
            ("", n) => Ok(Self::Last(number(n)?)),
            (a, "") => Ok(Self::From(number(a)?, None)),
            (a, b) => {
                let (a, b) = (number(a)?, number(b)?);
                if a <= b { Ok(Self::From(a, Some(b))) } else { Err(RangeError::Malformed) }
            }
        }
    }

    /// The bytes that the range selects of an object of `size` bytes. An end past the object is clamped.
    pub fn resolve(self, size: u64) -> Result<ByteRange, RangeError> {
        let unsatisfiable = Err(RangeError::Unsatisfiable { size });
        match self {
            Self::From(a, _) if a >= size => unsatisfiable,
            Self::From(a, b) => {
                let end = b.map_or(size, |b| b.saturating_add(1).min(size));
                Ok(ByteRange { start: a, len: end - a })
            }
            Self::Last(0) => unsatisfiable,
            Self::Last(_) if size == 0 => unsatisfiable,
            Self::Last(n) => {
                let len = n.min(size);
                Ok(ByteRange { start: size - len, len })
            }
        }
    }
}

/// The value of a `Content-Range` header (RFC 9110, 14.4).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ContentRange {
    /// The bytes that the response has. `None` for the `*` of a 416.
    pub range: Option<ByteRange>,
    /// The size of the object in bytes, if the sender knows it.
    pub size: Option<u64>,
}

impl ContentRange {
    /// Parses `bytes a-b/size`, where either side may be `*`. `None` also if the range is not within the size.
    pub fn parse(value: &str) -> Option<Self> {
        let (range, size) = value.strip_prefix("bytes ")?.split_once('/')?;
        let size = if size == "*" { None } else { Some(size.parse().ok()?) };
        if range == "*" {
            return Some(Self { range: None, size });
        }
        let (first, last) = range.split_once('-')?;
        let (start, last): (u64, u64) = (first.parse().ok()?, last.parse().ok()?);
        (start <= last && last < size.unwrap_or(u64::MAX))
            .then(|| Self { range: Some(ByteRange { start, len: last - start + 1 }), size })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_ranges() {
        let range = Some(ByteRange { start: 2, len: 3 });
        for (text, range, size) in [("2-4/5", range, Some(5)), ("2-4/*", range, None), ("*/0", None, Some(0))]
        {
            assert_eq!(ContentRange::parse(&format!("bytes {text}")), Some(ContentRange { range, size }));
        }
        for bad in ["", "2-4", "2-4/4", "4-2/5", "2-/5", "0--1/0", "0-18446744073709551615/*"] {
            assert_eq!(ContentRange::parse(&format!("bytes {bad}")), None, "{bad}");
        }
    }

    #[test]
    fn header_values() {
        let r = |v: &str, size| RangeSpec::parse(v).and_then(|s| s.resolve(size)).map(|r| (r.start, r.len));
        assert_eq!(r("bytes=0-0", 5), Ok((0, 1)));
        assert_eq!(r("bytes=1-3", 5), Ok((1, 3)));
        assert_eq!(r("bytes=1-", 5), Ok((1, 4)));
        assert_eq!(r("bytes=-2", 5), Ok((3, 2)));
        assert_eq!(r("bytes=-9", 5), Ok((0, 5)));
        assert_eq!(r("bytes=3-99999999999999999999999", 5), Ok((3, 2)));
        assert_eq!(r("bytes=5-", 5), Err(RangeError::Unsatisfiable { size: 5 }));
        assert_eq!(r("bytes=-0", 5), Err(RangeError::Unsatisfiable { size: 5 }));
        assert_eq!(r("bytes=0-", 0), Err(RangeError::Unsatisfiable { size: 0 }));
        for bad in [
            "",
            "bytes",
            "bytes=",
            "bytes=-",
            "bytes=3-1",
            "bytes=1-2,4-5",
            "items=0-1",
            "bytes=+1-2",
            "bytes=a-",
        ] {
            assert_eq!(r(bad, 5), Err(RangeError::Malformed), "{bad:?}");
        }
    }
}
