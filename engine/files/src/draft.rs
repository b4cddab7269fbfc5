//! A file that is being written. Its new bytes are in a staging file until they are uploaded.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_types::limits::MOUNT_APPEND_BYTES_MAX;

use crate::Expect;
use crate::patches::Patches;

/// Processes whose writes a draft tells apart. With more, each process counts as a writer.
const WRITERS_MAX: usize = 1024;
/// The most unsent binary data of a log without `O_APPEND`, in bytes. A checkpoint passes this before its first periodic upload.
pub(crate) const RECORDS_BYTES_MAX: u64 = 1 << 20;
/// The bytes of each write that decide whether it is text.
pub(crate) const SNIFF_BYTES: usize = 4096;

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
    /// The log index at which its path was known to be right.
    pub(crate) opened: Option<u64>,
    /// Whether `link` has published it since its last open. The other name is a copy, which no write would reach.
    pub(crate) is_linked: bool,
    /// Whether its last writer was killed while it was replacing a binary file, which it had opened with `O_TRUNC`.
    pub(crate) is_killed: bool,
    /// The end of a failed write that no later one has made up for, or 0.
    pub(crate) refused_end: u64,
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
    /// Set if all changes are known writes at offsets, which another version of the object can take.
    #[serde(skip)]
    pub(crate) patches: Option<Arc<Patches>>,
    /// Whether a program has closed it after an update in place, and has kept it open by another handle.
    #[serde(skip)]
    pub(crate) is_half_closed: bool,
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

    /// Whether it is uploaded every few seconds. The first bytes of a binary file must not replace an object.
    pub(crate) fn is_log(&self) -> bool {
        let is_trickle = match self.is_binary {
            true => !self.overwrites && self.unsent() <= RECORDS_BYTES_MAX,
            false => !self.is_torn() && self.unsent() <= MOUNT_APPEND_BYTES_MAX,
        };
        self.only_appends() || self.pattern <= Pattern::Sequential && is_trickle
    }

    /// Whether it is incomplete, after a kill or a failed write, so that its `close` must not replace the object.
    pub(crate) fn is_torn(&self) -> bool {
        self.overwrites
            && self.backlog.is_none()
            && (self.is_killed || self.is_truncated && self.refused_end > 0)
    }

    /// Notes a change at an offset of the staging file, before the file gets it. The pages of a shared map have no writer.
    pub(crate) fn note_change(&mut self, writer: Option<u64>, pattern: Pattern, offset: u64, bytes: &[u8]) {
        (self.is_changed, self.is_killed) = (true, false);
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
        (self.is_killed, self.refused_end) = (false, 0);
        self.backlog = self.backlog.and(Some(Backlog::Deferred));
        if end == self.len {
            (self.is_changed, self.backlog, self.pattern) = (false, None, Pattern::Appended);
            self.writers.clear();
            (self.patches, self.is_half_closed) = (Some(Arc::default()), false);
        }
    }
}
