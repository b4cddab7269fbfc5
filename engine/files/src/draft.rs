//! A file that is being written. Its new bytes are in a staging file until they are uploaded.
//!
//! | kind | uploaded | if its writer is killed |
//! |---|---|---|
//! | a *log* ([`Draft::is_log`]) | every few seconds, and on `close` and `fsync` | it is uploaded |
//! | any other file | on `close` and `fsync` | the old object stays, so that half a checkpoint replaces no whole one. Text is stored beside it |
//!
//! The kernel reports every end of a descriptor alike: a `close`, that of a duplicate, and the death of a process.
//! [`Draft::at_close`] tells them apart.

use serde::{Deserialize, Serialize};
use weir_types::limits::MOUNT_APPEND_BYTES_MAX;

use crate::Expect;

/// Processes whose writes a draft tells apart. With more, each process counts as a writer.
const WRITERS_MAX: usize = 1024;
/// The most unsent binary data of a log without `O_APPEND`, in bytes. A checkpoint passes this before its first periodic upload.
pub(crate) const RECORDS_BYTES_MAX: u64 = 1 << 20;
/// The bytes of each write that decide whether it is text.
const SNIFF_BYTES: usize = 4096;

/// Why a closed file still waits for its upload.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Backlog {
    /// It is a log that is closed too often.
    Deferred,
    /// Its upload has failed.
    Failed,
}

/// How the unsent bytes were written.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug, Serialize, Deserialize)]
pub(crate) enum Pattern {
    /// With `O_APPEND`, so they may follow another host's bytes.
    #[default]
    Appended,
    /// Each at the end of the file.
    Sequential,
    Random,
}

/// The state of a file's writes. Manifests have it as JSON, so a field keeps its name.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Draft {
    /// The ID of the staging file.
    pub(crate) file: u64,
    /// Whether that file has all content. Otherwise the content is the object, and then the file from `sent` on.
    pub(crate) is_whole: bool,
    /// The bytes of the staging file that were uploaded.
    pub(crate) sent: u64,
    /// Whether the content differs from the object.
    pub(crate) is_changed: bool,
    /// Whether an upload would destroy bytes of the object.
    pub(crate) overwrites: bool,
    pub(crate) pattern: Pattern,
    /// Whether a write had a NUL byte.
    pub(crate) is_binary: bool,
    /// Whether it is a writer's standard output.
    pub(crate) is_stdout: bool,
    /// The parent of that writer: a script whose death leaves the output unfinished.
    pub(crate) script: u32,
    /// Whether it is a log even though it overwrites: it is text for standard error or with the name of a log, or has `O_TRUNC` and `O_APPEND`.
    pub(crate) restarts_log: bool,
    /// Whether the changes will never be stored.
    pub(crate) is_abandoned: bool,
    /// The key's object, as the mount last saw it.
    pub(crate) expect: Expect,
    /// The size of that object, which counts in the quota already.
    pub(crate) charged: u64,
    /// Whether it was opened with `O_TRUNC`, so that its `close` replaces any object.
    pub(crate) is_truncated: bool,
    /// The end, in the staging file, of an upload whose outcome is unknown.
    pub(crate) in_doubt: Option<u64>,
    /// The path and the ID of a multipart upload that is not complete.
    pub(crate) upload: Option<(String, String)>,
    /// The request and the staging offset of the last append, which the kernel may resend.
    pub(crate) last_append: (u64, u64),
    pub(crate) backlog: Option<Backlog>,
    /// Why the last upload has failed.
    pub(crate) error: Option<String>,
    /// The processes that have made the changes, as the kernel names them.
    pub(crate) writers: Vec<u64>,
    /// The [index](crate::Allowance::index) at which its path was known to be right.
    pub(crate) opened: Option<u64>,
    /// Whether `link` has published it since its last open. The other name is a copy, which no write would reach.
    pub(crate) is_linked: bool,
    /// The size of the staging file in bytes.
    #[serde(skip)]
    pub(crate) len: u64,
    /// The time of the last write, in nanoseconds since 1970.
    #[serde(skip)]
    pub(crate) modified_ns: u64,
    /// The size up to which the file grows without another check of the quota.
    #[serde(skip)]
    pub(crate) allowed: u64,
    /// When the next upload in the background is due. 0 if none is scheduled.
    #[serde(skip)]
    pub(crate) due_ns: u64,
}

/// What a process has to do with a draft, besides writing it.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Role {
    pub(crate) is_opener: bool,
    /// Whether it is [`Draft::script`].
    pub(crate) is_script: bool,
}

/// The process whose descriptor has ended.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Closer {
    /// Whether a signal has ended it.
    pub(crate) is_killed: bool,
    /// Whether it, or the process that opened the file, has another descriptor for writing.
    pub(crate) is_still_open: bool,
}

/// The effect of a descriptor's end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    /// None.
    Wait,
    /// Upload the file, and answer with the outcome.
    Store,
    /// Upload a killed writer's log, unless that would replace another writer's object.
    Salvage,
    /// Drop the changes.
    Abandon,
    /// Tell the caller that its changes were dropped.
    Lost,
}

impl Draft {
    /// The bytes at the end that no upload has had.
    pub(crate) fn unsent(&self) -> u64 {
        self.len.saturating_sub(self.sent)
    }

    /// Whether all changes are appends with `O_APPEND`.
    pub(crate) fn only_appends(&self) -> bool {
        !self.overwrites && self.pattern == Pattern::Appended
    }

    /// Whether every prefix of the writes is worth keeping, and destroys nothing of value.
    pub(crate) fn is_log(&self) -> bool {
        let most = if self.is_binary { RECORDS_BYTES_MAX } else { MOUNT_APPEND_BYTES_MAX };
        let is_trickle = !self.overwrites && self.unsent() <= most;
        self.only_appends() || self.pattern <= Pattern::Sequential && (self.restarts_log || is_trickle)
    }

    pub(crate) fn survives_kill(&self) -> bool {
        self.is_log() || self.backlog.is_some()
    }

    /// Whether it could be a log that a new run has truncated, as well as half a table.
    pub(crate) fn may_be_log(&self) -> bool {
        self.is_truncated
            && self.is_whole
            && !self.is_binary
            && self.pattern <= Pattern::Sequential
            && (1..=MOUNT_APPEND_BYTES_MAX).contains(&self.len)
    }

    /// Whether the earlier bytes stay when a write fails. A program may go on to close half a checkpoint.
    pub(crate) fn survives_failed_write(&self) -> bool {
        self.backlog.is_some() || self.only_appends() || self.is_log() && !self.is_binary
    }

    /// Notes a change at an offset of the staging file, before the file gets it. The pages of a shared map have no writer.
    pub(crate) fn note_change(&mut self, writer: Option<u64>, pattern: Pattern, offset: u64, bytes: &[u8]) {
        self.is_changed = true;
        self.pattern = self.pattern.max(pattern);
        self.overwrites |= pattern == Pattern::Random && offset < self.in_doubt.unwrap_or(0).max(self.sent);
        self.is_binary |= bytes[..bytes.len().min(SNIFF_BYTES)].contains(&0);
        self.writers.extend(writer.filter(|writer| !self.has_written(*writer)));
    }

    pub(crate) fn has_written(&self, process: u64) -> bool {
        self.writers.len() == WRITERS_MAX || self.writers.contains(&process)
    }

    /// Notes that the object has the staging file up to `end`.
    pub(crate) fn note_sent(&mut self, end: u64) {
        (self.sent, self.overwrites, self.in_doubt, self.error, self.due_ns) = (end, false, None, None, 0);
        self.backlog = self.backlog.and(Some(Backlog::Deferred));
        if end == self.len {
            (self.is_changed, self.backlog, self.pattern) = (false, None, Pattern::Appended);
            self.writers.clear();
        }
    }

    /// Judges the end of a descriptor of the process `owner`. A child that has only inherited the descriptor has no say.
    pub(crate) fn at_close(&self, owner: u64, role: Role, closer: impl Fn() -> Closer) -> Verdict {
        if role.is_script && self.is_changed && !self.survives_kill() && closer().is_killed {
            return Verdict::Abandon;
        }
        if !self.is_changed || !(role.is_opener || self.has_written(owner)) {
            return Verdict::Wait;
        }
        if self.is_abandoned {
            return Verdict::Lost;
        }
        let survives = self.survives_kill();
        // A pool kills its workers, and their parent goes on with the text. A shell has only redirected the output.
        let is_shared_text = !self.is_binary && (!self.is_stdout || self.writers.len() > 1);
        match closer() {
            Closer { is_still_open: true, is_killed } if !is_killed || survives || is_shared_text => {
                Verdict::Wait
            }
            Closer { is_killed: false, .. } => Verdict::Store,
            _ if survives => Verdict::Salvage,
            _ => Verdict::Abandon,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(mut draft: Draft, pattern: Pattern, bytes: &[u8]) -> Draft {
        draft.note_change(Some(1), pattern, 0, bytes);
        draft
    }

    #[test]
    fn only_the_last_close_of_a_living_writer_stores_a_checkpoint() {
        let killed = Closer { is_killed: true, is_still_open: true };
        let (duplicate, last) = (Closer { is_killed: false, ..killed }, Closer::default());
        assert_eq!(
            Draft::default().at_close(1, Role { is_opener: true, is_script: true }, || killed),
            Verdict::Wait,
            "nothing has changed"
        );
        let mut draft = written(Draft { overwrites: true, ..Draft::default() }, Pattern::Sequential, b"\0");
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
                draft.at_close(owner, Role { is_opener, is_script: false }, || closer),
                expected,
                "{owner} {is_opener} {closer:?}"
            );
        }
        assert_eq!(
            draft.at_close(2, Role { is_opener: false, is_script: true }, || killed),
            Verdict::Abandon
        );
        draft.is_abandoned = true;
        assert_eq!(draft.at_close(1, Role::default(), || last), Verdict::Lost);
    }

    #[test]
    fn a_kill_drops_a_checkpoint_and_keeps_a_log() {
        use Verdict::{Abandon, Salvage, Wait};
        let new = || Draft { len: 2 << 20, ..Draft::default() };
        let again = || Draft { overwrites: true, ..new() };
        // The verdicts for the last process, and for a child of a living opener.
        for (draft, pattern, bytes, expected) in [
            (new(), Pattern::Appended, b"\0", [Salvage, Wait]),
            (new(), Pattern::Sequential, b"a", [Salvage, Wait]),
            (new(), Pattern::Sequential, b"\0", [Abandon, Abandon]),
            (Draft::default(), Pattern::Sequential, b"\0", [Salvage, Wait]),
            (Draft::default(), Pattern::Random, b"\0", [Abandon, Abandon]),
            (again(), Pattern::Sequential, b"a", [Abandon, Wait]),
            (Draft { is_stdout: true, ..again() }, Pattern::Sequential, b"a", [Abandon, Abandon]),
            (Draft { restarts_log: true, ..again() }, Pattern::Sequential, b"a", [Salvage, Wait]),
        ] {
            let draft = written(draft, pattern, bytes);
            let verdict = |is_still_open| {
                draft.at_close(1, Role::default(), || Closer { is_killed: true, is_still_open })
            };
            assert_eq!([false, true].map(verdict), expected, "{draft:?}");
        }
    }
}
