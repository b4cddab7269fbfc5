//! The two date formats of signed requests, as seconds since 1970.

use std::time::UNIX_EPOCH;

use time::UtcDateTime;
use time::format_description::BorrowedFormatItem;
use time::macros::format_description;

const BASIC: &[BorrowedFormatItem<'_>] = format_description!("[year][month][day]T[hour][minute][second]Z");

/// Reads `20130524T000000Z`.
pub(crate) fn parse_basic(text: &str) -> Option<u64> {
    // The library also takes a sign before the year.
    let time = UtcDateTime::parse(text, BASIC).ok().filter(|_| !text.starts_with('+'))?;
    time.unix_timestamp().try_into().ok()
}

/// Reads `Fri, 24 May 2013 00:00:00 GMT`.
pub(crate) fn parse_http(text: &str) -> Option<u64> {
    let time = httpdate::parse_http_date(text).ok()?;
    Some(time.duration_since(UNIX_EPOCH).ok()?.as_secs())
}

/// Writes `20130524T000000Z`. The text is empty for a time after the year 9999, which no reader above returns.
pub(crate) fn write_basic(seconds: u64) -> String {
    let time = seconds.try_into().ok().and_then(|seconds| UtcDateTime::from_unix_timestamp(seconds).ok());
    time.and_then(|time| time.format(BASIC).ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates() {
        for (basic, http, seconds) in [
            ("19700101T000000Z", "Thu, 01 Jan 1970 00:00:00 GMT", 0),
            ("20130524T000000Z", "Fri, 24 May 2013 00:00:00 GMT", 1_369_353_600),
            ("20240229T235959Z", "Thu, 29 Feb 2024 23:59:59 GMT", 1_709_251_199),
            ("21000301T000000Z", "Mon, 01 Mar 2100 00:00:00 GMT", 4_107_542_400),
        ] {
            assert_eq!(parse_basic(basic), Some(seconds), "{basic}");
            assert_eq!(parse_http(http), Some(seconds), "{http}");
            assert_eq!(write_basic(seconds), basic);
        }
        for bad in [
            "",
            "20130524",
            "20130524T000000",
            "20130524T000000z",
            "20131324T000000Z",
            "20130532T000000Z",
            "20130229T000000Z",
            "20130524T240000Z",
            "20130524T006000Z",
            "20130524T000060Z",
            "2013052 T000000Z",
            "+0130524T000000Z",
            "+20130524T000000Z",
            "-20130524T000000Z",
            "20161231T235960Z",
            "19691231T235959Z",
            "20130524T0000000Z",
            "20130024T000000Z",
            "20130500T000000Z",
        ] {
            assert_eq!(parse_basic(bad), None, "{bad}");
        }
    }
}
