//! Lifecycle rules: the time at which an object or an unfinished upload expires.

use serde::{Deserialize, Serialize};

use crate::CustomMeta;

/// Seconds of a real day.
pub const DAY_SECONDS: u32 = 24 * 3600;

/// One enabled lifecycle rule.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ExpiryRule {
    /// Its name.
    pub id: String,
    /// It is about the names with this prefix.
    pub prefix: String,
    /// An object must have all of these tags.
    pub tags: Vec<(String, String)>,
    /// An object must have more bytes than this.
    pub larger_than: Option<u64>,
    /// An object must have fewer bytes than this.
    pub smaller_than: Option<u64>,
    /// The end of its objects.
    pub objects: Option<Expiry>,
    /// Days after which an unfinished upload is dropped.
    pub upload_days: Option<u32>,
}

/// The end of an object.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Expiry {
    /// So many days after it was written.
    Days(u32),
    /// At this time, in seconds since 1970.
    Date(u64),
}

/// The facts of an object that rules look at.
#[derive(Clone, Copy, Debug)]
pub struct Aging<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its size in bytes.
    pub size: u64,
    /// When its content was written, in nanoseconds since 1970.
    pub modified_ns: u64,
    /// The metadata with its tags.
    pub custom: &'a CustomMeta,
}

impl Aging<'_> {
    /// The earliest end that the rules give the object, in seconds since 1970, and the rule with that end.
    pub fn end<'r>(&self, rules: &'r [ExpiryRule], day_seconds: u32) -> Option<(u64, &'r ExpiryRule)> {
        let end = |rule: &'r ExpiryRule| match rule.objects.filter(|_| self.fits(rule))? {
            Expiry::Days(days) => Some((midnight_after(self.modified_ns, days, day_seconds), rule)),
            Expiry::Date(date) => Some((date, rule)),
        };
        rules.iter().filter_map(end).min_by_key(|(end, _)| *end)
    }

    fn fits(&self, rule: &ExpiryRule) -> bool {
        self.name.starts_with(&rule.prefix)
            && rule.larger_than.is_none_or(|bytes| self.size > bytes)
            && rule.smaller_than.is_none_or(|bytes| self.size < bytes)
            && rule.tags.iter().all(|(key, value)| self.custom.has_tag(key, value))
    }
}

impl ExpiryRule {
    /// The end that the rule gives an upload, in seconds since 1970.
    pub fn end_of_upload(&self, name: &str, begun_ns: u64, day_seconds: u32) -> Option<u64> {
        let days = self.upload_days.filter(|_| name.starts_with(&self.prefix))?;
        Some(midnight_after(begun_ns, days, day_seconds))
    }
}

/// The first midnight (UTC) after so many days have passed, as S3 counts.
fn midnight_after(since_ns: u64, days: u32, day_seconds: u32) -> u64 {
    let day = u64::from(day_seconds);
    (since_ns / 1_000_000_000 / day + u64::from(days) + 1) * day
}
