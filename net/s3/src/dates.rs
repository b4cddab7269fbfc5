//! Dates as S3 writes and reads them. Inside the server, a time is in nanoseconds since 1970, as the store
//! keeps it.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use time::OffsetDateTime;
use time::format_description::FormatItem;
use time::format_description::well_known::Rfc3339;
use time::macros::format_description;

const ISO: &[FormatItem<'_>] = format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].000Z");

/// `2009-10-12T17:50:30.000Z`, as in XML bodies. Like S3, it has whole seconds and always three zeros.
/// Listings and the header `Last-Modified` therefore show the same time, and clients compare the two.
pub fn iso8601(ns: u64) -> String {
    let when =
        OffsetDateTime::from_unix_timestamp_nanos(i128::from(ns)).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    // Formatting a valid date with this format cannot fail.
    when.format(&ISO).unwrap_or_default()
}

/// `Mon, 12 Oct 2009 17:50:30 GMT`, as in headers.
pub fn http_date(ns: u64) -> String {
    shown_date(ns).to_string()
}

/// Like [`http_date`], without an allocation.
pub(crate) fn shown_date(ns: u64) -> httpdate::HttpDate {
    (UNIX_EPOCH + Duration::from_nanos(ns)).into()
}

/// Reads an HTTP date as whole seconds since 1970. `None` for invalid text, whose condition is ignored.
pub(crate) fn parse_http_date(text: &str) -> Option<u64> {
    let when: SystemTime = httpdate::parse_http_date(text.trim()).ok()?;
    when.duration_since(UNIX_EPOCH).ok().map(|d| d.as_secs())
}

/// Reads an HTTP or ISO 8601 date as whole seconds since 1970.
pub(crate) fn parse_any_date(text: &str) -> Option<u64> {
    parse_http_date(text).or_else(|| {
        let when = OffsetDateTime::parse(text.trim(), &Rfc3339).ok()?;
        u64::try_from(when.unix_timestamp()).ok()
    })
}

/// Rounds nanoseconds down to the whole seconds of HTTP dates.
pub(crate) fn whole_seconds(ns: u64) -> u64 {
    ns / 1_000_000_000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates() {
        let ns = 1_255_369_830_123_456_789;
        assert_eq!(iso8601(ns), "2009-10-12T17:50:30.000Z");
        assert_eq!(iso8601(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(iso8601(u64::MAX), "2554-07-21T23:34:33.000Z");
        assert_eq!(http_date(ns), "Mon, 12 Oct 2009 17:50:30 GMT");
        assert_eq!(parse_http_date(&http_date(ns)), Some(whole_seconds(ns)));
        assert_eq!(parse_any_date("2009-10-12T17:50:30Z"), Some(whole_seconds(ns)));
        assert_eq!(parse_any_date(&iso8601(ns)), Some(whole_seconds(ns)));
        for bad in ["", "yesterday", "2009-10-12", "-1"] {
            assert_eq!(parse_any_date(bad), None, "{bad}");
        }
    }
}
