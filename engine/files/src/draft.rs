//! A file that is open for writing. Its bytes are in a staging file until a `close` or an `fsync` stores them.
//!
//! The kernel reports every end of a descriptor alike: a `close`, that of a duplicate, and the death of a process.
//! [`Draft::at_close`] tells them apart, so that no half-written file replaces a good object.

use serde::{Deserialize, Serialize};

/// Processes whose writes a draft tells apart. With more, each process counts as a writer.
const WRITERS_MAX: usize = 1024;

/// The object that a store may replace.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub enum Expect {
    /// Any, because the writer began with an empty file.
    #[default]
    Any,
    /// None (`O_EXCL`).
    Absent,
    /// The one with this ETag, from which the writer began.
    Etag(String),
}

/// The state of a file's writes.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Draft {
    /// Whether the staging file has the content. Before the first change, the content is that of the object.
    pub is_staged: bool,
    /// Whether the content differs from the object.
    pub is_changed: bool,
    /// Whether the changes will never be stored.
    pub is_abandoned: bool,
    /// Whether the name has an object that has nothing to do with this content.
    pub covers_object: bool,
    /// Whether a store has begun whose outcome is unknown.
    pub may_be_stored: bool,
    /// The size of the staging file in bytes. The log does not follow it.
    pub size: u64,
    /// The time of the last write, in nanoseconds since 1970. The log does not follow it.
    pub modified_ns: u64,
    /// The condition of the next store.
    pub expect: Expect,
    /// The path and the ID of a multipart upload that is not complete.
    pub upload: Option<(String, String)>,
    /// The processes that have made the changes, as the kernel names them.
    writers: Vec<u64>,
}

/// The process whose descriptor has ended.
#[derive(Clone, Copy, Default, Debug)]
pub struct Closer {
    /// Whether a signal has ended it.
    pub is_killed: bool,
    /// Whether it, or the process that opened the file, has another descriptor for writing.
    pub is_still_open: bool,
}

/// The effect of a descriptor's end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// None.
    Wait,
    /// Store the file, and answer with the outcome.
    Store,
    /// Drop the changes.
    Abandon,
    /// Tell the caller that its changes were dropped.
    Lost,
}

impl Draft {
    /// Whether [`Draft::note_change`] would leave it as it is.
    pub fn knows_change(&self, writer: Option<u64>) -> bool {
        self.is_changed && writer.is_none_or(|writer| self.has_written(writer))
    }

    /// Notes a change, before the staging file gets it. The pages of a shared map have no writer.
    pub fn note_change(&mut self, writer: Option<u64>) {
        self.is_changed = true;
        self.writers.extend(writer.filter(|writer| !self.has_written(*writer)));
    }

    fn has_written(&self, process: u64) -> bool {
        self.writers.len() == WRITERS_MAX || self.writers.contains(&process)
    }

    /// Notes that the object with this ETag has the content.
    pub fn note_stored(&mut self, etag: String) {
        (self.is_changed, self.covers_object, self.may_be_stored) = (false, false, false);
        self.writers.clear();
        if self.expect != Expect::Any {
            self.expect = Expect::Etag(etag);
        }
    }

    /// Judges the end of a descriptor of the process `owner`. A child that has only inherited the descriptor has no say.
    pub fn at_close(&self, owner: u64, is_opener: bool, closer: impl FnOnce() -> Closer) -> Verdict {
        if !self.is_changed || !(is_opener || self.has_written(owner)) {
            return Verdict::Wait;
        }
        if self.is_abandoned {
            return Verdict::Lost;
        }
        match closer() {
            Closer { is_killed: true, .. } => Verdict::Abandon,
            Closer { is_still_open: true, .. } => Verdict::Wait,
            _ => Verdict::Store,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_close_of_a_living_writer_stores() {
        let killed = Closer { is_killed: true, is_still_open: true };
        let (duplicate, last) = (Closer { is_killed: false, ..killed }, Closer::default());
        let mut draft = Draft::default();
        assert_eq!(draft.at_close(1, true, || killed), Verdict::Wait, "nothing has changed");
        draft.note_change(Some(1));
        for (owner, is_opener, closer, expected) in [
            (1, false, last, Verdict::Store),
            (2, true, last, Verdict::Store),
            (1, true, duplicate, Verdict::Wait),
            (1, false, killed, Verdict::Abandon),
            (2, true, killed, Verdict::Abandon),
            (2, false, killed, Verdict::Wait),
            (2, false, last, Verdict::Wait),
        ] {
            assert_eq!(
                draft.at_close(owner, is_opener, || closer),
                expected,
                "{owner} {is_opener} {closer:?}"
            );
        }
        draft.is_abandoned = true;
        assert_eq!(draft.at_close(1, false, || last), Verdict::Lost);
    }

    #[test]
    fn a_conditional_writer_expects_its_own_object_next() {
        for (first, next) in [(Expect::Any, Expect::Any), (Expect::Absent, Expect::Etag("e".into()))] {
            let mut draft = Draft { expect: first, ..Draft::default() };
            draft.note_change(Some(1));
            draft.note_stored("e".into());
            assert_eq!((&draft.expect, draft.knows_change(None)), (&next, false));
        }
    }
}
