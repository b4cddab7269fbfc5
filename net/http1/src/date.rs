//! The text of the `Date` header.

use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

/// The text of `Date`, formatted at most once a second. Each shard has one. The caller passes the time.
pub struct DateText {
    second: u64,
    text: String,
}

impl DateText {
    /// An empty text, which is formatted at first use.
    pub fn new() -> Self {
        Self { second: u64::MAX, text: String::new() }
    }

    /// The text for a time in seconds since 1970, for example `Sun, 06 Nov 1994 08:49:37 GMT`.
    pub fn at(&mut self, second: u64) -> &str {
        // The format ends with the year 9999.
        let second = second.min(253_402_300_799);
        if self.second != second {
            self.second = second;
            self.text = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(second));
        }
        &self.text
    }
}

impl Default for DateText {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for DateText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The pause that a `Retry-After` asks for. Its value is a number of seconds or a date.
pub fn retry_after(value: &str, now: std::time::SystemTime) -> Option<std::time::Duration> {
    match value.trim().parse() {
        Ok(seconds) => Some(std::time::Duration::from_secs(seconds)),
        Err(_) => Some(httpdate::parse_http_date(value).ok()?.duration_since(now).unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates() {
        let mut date = DateText::new();
        for (second, text) in [
            (0, "Thu, 01 Jan 1970 00:00:00 GMT"),
            (784_111_777, "Sun, 06 Nov 1994 08:49:37 GMT"),
            (784_111_777, "Sun, 06 Nov 1994 08:49:37 GMT"),
            (1_709_164_800, "Thu, 29 Feb 2024 00:00:00 GMT"),
            (u64::MAX, "Fri, 31 Dec 9999 23:59:59 GMT"),
        ] {
            assert_eq!(date.at(second), text);
        }
    }
}
