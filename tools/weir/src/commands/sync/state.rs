//! Decides whether a file and an object are the same, by their sizes and times.
//!
//! The time of an object is that of its commit, and says little about the file that it came from. So an upload also
//! stores the file's time, in the metadata `mtime`. rclone has the same key and form.

use std::time::{Duration, SystemTime};

use weir_ais::LsoEntry;

const KEY: &str = "mtime";

/// A file or an object.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct State {
    pub(super) size: u64,
    /// The time of its last change, if that is known.
    pub(super) time: Option<SystemTime>,
    /// For an object: the time of the file that it was made from. A listing lacks it for a remote object without a copy.
    of_file: Option<SystemTime>,
}

impl State {
    pub(super) fn of_file(size: u64, time: Option<SystemTime>) -> Self {
        Self { size, time, of_file: None }
    }

    pub(super) fn of_object(entry: &LsoEntry) -> Self {
        Self { size: entry.size, time: entry.modified(), of_file: file_time(&entry.custom) }
    }

    /// Whether this file must be stored over the object.
    pub(super) fn outdates_object(self, object: Self) -> bool {
        let is_same_time = match (self.time, object.time, object.of_file) {
            // A file that was read from the object has the object's time.
            (Some(time), stored, Some(of_file)) => time == of_file || Some(time) == stored,
            (Some(time), Some(stored), None) => time <= stored,
            (None, ..) | (_, None, None) => false,
        };
        self.size != object.size || !is_same_time
    }

    /// Whether this object must be read over the file.
    pub(super) fn outdates_file(self, file: Self) -> bool {
        self.size != file.size || file.time.is_none() || ![self.time, self.of_file].contains(&file.time)
    }
}

/// The header field that stores the time of a file with its object. `None` for a time before 1970.
pub(super) fn field(time: SystemTime) -> Option<(&'static str, String)> {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).ok()?;
    Some(("ais-custom-md", format!("{KEY}={}.{:09}", since.as_secs(), since.subsec_nanos())))
}

/// Finds the time in the metadata of a listing, such as `[a:b mtime:1700000000.25]`.
fn file_time(custom: &str) -> Option<SystemTime> {
    let text = custom.split(['[', ' ', ']']).find_map(|pair| pair.strip_prefix(KEY)?.strip_prefix(':'))?;
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let nanos = format!("{fraction:0<9.9}").parse().ok()?;
    SystemTime::UNIX_EPOCH.checked_add(Duration::new(seconds.parse().ok()?, nanos))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Option<SystemTime> {
        Some(SystemTime::UNIX_EPOCH + Duration::from_millis(millis))
    }

    #[test]
    fn the_time_of_the_file_is_found_among_other_metadata() {
        let texts =
            ["[mtime:7.250000000]", "[a:b mtime:7.25 z:1]", "[mtime:7]", "[old-mtime:7]", "[mtime:soon]", ""];
        assert_eq!(texts.map(file_time), [at(7250), at(7250), at(7000), None, None, None]);
    }

    #[test]
    fn a_file_with_any_other_time_is_stored_if_the_object_knows_its_file() {
        let stored = |of_file| {
            [1, 2, 3, 4, 5].map(|time| {
                State::of_file(1, at(time)).outdates_object(State { size: 1, time: at(4), of_file })
            })
        };
        assert_eq!(stored(at(2)), [true, false, true, false, true]);
        assert_eq!(stored(None), [false, false, false, false, true]);
    }
}
