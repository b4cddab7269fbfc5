//! A file or a directory that the kernel knows.

use serde::{Deserialize, Serialize};

use crate::{DirStamp, Draft, Entry, Expect, LogId, Source, Stored, Version};

/// A file or a directory.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Inode {
    pub(crate) path: Box<str>,
    pub(crate) is_named: bool,
    /// Whether a call in this mount has taken its name, so that nobody expects its changes to be stored.
    pub is_removed: bool,
    /// The answers about it that the kernel has not given back.
    pub(crate) lookups: u64,
    /// `st_ino`. A stored file gets the same number each time.
    pub number: u64,
    /// Whether it is a directory.
    pub is_dir: bool,
    /// Whether this directory exists in this mount without a marker or an object below it.
    pub is_made: bool,
    /// The object of a file. `None` until a new content is stored.
    pub stored: Option<Version>,
    /// The tag that the first read has shown. An origin may list another one.
    pub read_tag: Option<u64>,
    /// The ETag of that object, if a node has shown it.
    pub(crate) etag: Box<str>,
    pub(crate) log: Option<LogId>,
    /// The time of a directory, in nanoseconds since 1970. 0 if it is unknown.
    pub(crate) modified_ns: u64,
    /// The kernel's ID of the local file that has the object.
    pub backing: Option<i32>,
    /// Set from an open for writing until the last handle has ended, and the file has left the backlog.
    pub draft: Option<Box<Draft>>,
    /// In a writable mount, a moment at which this directory had its path.
    pub(crate) stamp: Option<DirStamp>,
    /// Whether this directory has been a working directory. The kernel does not report when that ends.
    pub(crate) was_entered: bool,
    /// The state that follows from the handles, or only saves work.
    #[serde(skip)]
    pub using: Use,
}

/// An open file, or an open directory of a writable mount.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Handle {
    /// Its inode.
    pub node: u64,
    /// The process that has opened it for writing, or 0 if that is unknown. `None` for a reader.
    pub writer: Option<u32>,
    /// Whether the kernel reads the inode's backing file.
    pub is_passed: bool,
}

/// How an inode is used.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Use {
    /// Its handles.
    pub handles: u32,
    /// Those that may write.
    pub writers: u32,
    /// Those that the kernel reads by itself. Either all handles are such, or none.
    pub passed: u32,
    /// Grows with each change of its path or content.
    pub epoch: u32,
    /// Until this time, an open needs no request if the host has the bytes.
    pub trusted_until_ns: u64,
    /// Whether the page cache may have pages of an earlier content.
    pub has_old_pages: bool,
    /// Whether its draft has taken another host's bytes, which the page cache lacks.
    pub(crate) is_merged: bool,
    /// Whether a handle has brought all bytes into the page cache.
    pub has_all_pages: bool,
    /// Whether the next open should use the page cache.
    pub wants_pages: bool,
    /// The bytes that its closed handles have read by requests.
    pub read_bytes: u64,
    /// When a node was last asked whether the file has grown, or for a write time in the directory.
    pub(crate) checked_ns: u64,
    /// When the token bucket for its uploads is full again.
    pub(crate) refilled_ns: u64,
    /// The digest of a directory's first page.
    pub(crate) digest: Option<u64>,
    /// About how many deletions a directory outlasts.
    pub(crate) keys: u32,
    /// When the listing for that number began.
    pub(crate) counted_ns: u64,
    /// How many files of a directory in a row have had no write time.
    pub(crate) unstamped: u8,
    /// The directory in which a file was opened for writing, until the file moves. Otherwise 0.
    pub(crate) dir: u64,
    /// Whether the cluster refuses to check this directory.
    pub(crate) is_unchecked: bool,
    pub(crate) mtime: Mtime,
    /// When the name of a file was created.
    pub(crate) created_ns: Option<u64>,
    /// Whether its object is the empty one with which this mount has claimed the name. That has no metadata to keep.
    pub(crate) is_claim: bool,
}

/// Where the time of a file comes from.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum Mtime {
    #[default]
    Listed,
    /// From a listing that lacks its write time.
    OfUpload,
    /// From a response about the object.
    Asked,
}

/// Whether the time in a response is one at which the cluster accepted a write. An origin's has whole seconds.
pub(crate) fn is_write_time(time_ns: u64) -> bool {
    !time_ns.is_multiple_of(1_000_000_000)
}

impl Inode {
    /// Its path. An inode without a name keeps its last one.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Whether its path still leads to it.
    pub fn is_named(&self) -> bool {
        self.is_named
    }

    /// Takes its name away. Open files stay readable for as long as their bytes exist.
    pub fn unname(&mut self) {
        self.is_named = false;
    }

    /// The version that reads must deliver.
    pub fn readable(&self) -> Option<Version> {
        self.stored.map(|stored| Version { tag: self.read_tag.unwrap_or(stored.tag), ..stored })
    }

    pub(crate) fn object(&self) -> Option<Stored> {
        Some(Stored {
            version: self.readable()?,
            etag: self.etag.to_string(),
            log: self.log,
            ..Stored::default()
        })
    }

    /// The object for a reader.
    pub fn source(&self) -> Option<Source> {
        Some(Source { path: self.path().into(), version: self.readable()?, log: self.log, is_here: false })
    }

    /// The draft, if it differs from the object.
    pub(crate) fn changed(&self) -> Option<&Draft> {
        self.draft.as_deref().filter(|draft| draft.is_changed)
    }

    /// The draft, if its changes still have to be uploaded.
    pub(crate) fn unsaved(&self) -> Option<&Draft> {
        self.changed().filter(|draft| !draft.is_abandoned && !self.is_removed)
    }

    /// The draft, if readers need its staging file.
    pub(crate) fn staged(&self) -> Option<&Draft> {
        self.draft.as_deref().filter(|draft| draft.is_whole || draft.is_changed)
    }

    /// Whether readers should expect appends, and so bypass passthrough and the page cache.
    pub(crate) fn may_grow(&self) -> bool {
        self.log.is_some() || crate::path::is_log_name(&self.path)
    }

    /// The size of the content in bytes.
    pub(crate) fn size(&self) -> u64 {
        let stored = self.stored.map_or(0, |stored| stored.size);
        self.draft
            .as_ref()
            .map_or(stored, |draft| if draft.is_whole { draft.len } else { stored + draft.unsent() })
    }

    /// Notes how a node identifies its object.
    pub(crate) fn pin(&mut self, object: &Stored) {
        (self.read_tag, self.etag, self.log) =
            (Some(object.version.tag), object.etag.as_str().into(), object.log);
        (self.using.created_ns, self.using.is_claim) = (object.name_ns(), false);
    }

    /// Takes the time in a response about its object, if that is the time of the write.
    pub(crate) fn date(&mut self, time_ns: u64) {
        self.using.mtime = Mtime::Asked;
        if let Some(stored) = self.stored.as_mut().filter(|_| is_write_time(time_ns)) {
            stored.modified_ns = time_ns;
        }
    }

    /// Gives it another object with the same bytes.
    pub(crate) fn identify(&mut self, object: &Stored) {
        self.stored = Some(object.version);
        self.pin(object);
    }

    /// Gives it another content.
    pub(crate) fn replace(&mut self, object: Option<&Stored>) {
        (self.stored, self.read_tag, self.etag, self.log, self.backing) = Default::default();
        object.inspect(|object| self.identify(object));
        let using = &mut self.using;
        (using.has_old_pages, using.has_all_pages, using.trusted_until_ns) = (true, false, 0);
        using.epoch = using.epoch.wrapping_add(1);
    }

    /// The same for another writer's content. Unsent appends follow it. Hosts that share a log defer no upload.
    pub(crate) fn rebase(&mut self, object: Option<&Stored>) {
        self.replace(object);
        self.using.refilled_ns = 0;
        if let Some(draft) = &mut self.draft {
            (draft.is_whole, draft.in_doubt, draft.expect) = (false, None, Expect::of(object));
            draft.charged = object.map_or(0, |object| object.version.size);
        }
    }

    /// Drops a truncation that has changed nothing but the time. A program that polls a lock opens its file so each time.
    pub(crate) fn undo_empty_truncation(&mut self) {
        let is_empty = self.stored.is_some_and(|stored| stored.size == 0);
        if let Some(draft) =
            self.draft.as_mut().filter(|draft| is_empty && draft.len == 0 && draft.backlog.is_none())
        {
            draft.note_sent(0);
        }
    }

    /// Whether it is open, or in the backlog.
    pub(crate) fn is_in_use(&self) -> bool {
        self.using.handles > 0
            || !self.is_removed && self.changed().is_some_and(|draft| draft.backlog.is_some())
    }

    /// Whether the mount decides about its name, whatever the bucket has.
    pub(crate) fn is_own(&self) -> bool {
        self.is_named && (self.is_made || self.changed().is_some())
    }

    /// Whether it is a directory that has lost its path through another client.
    pub(crate) fn is_stale_dir(&self) -> bool {
        self.is_dir && !self.is_named && !self.is_removed
    }

    /// Panics unless its invariants hold.
    pub(crate) fn verify(&self) {
        let Use { handles, writers, passed, .. } = self.using;
        assert!(writers + passed <= handles, "{self:?} has too few handles");
        // The kernel would open the node's own file for writing.
        assert!(writers == 0 || passed == 0, "{self:?} is both written and passed through");
        assert!(!self.is_dir || self.stored.is_none() && self.draft.is_none(), "{self:?} is a file too");
        assert!(!self.is_named || !self.is_removed, "{self:?} has kept its name");
    }

    pub(crate) fn is(&self, entry: Entry) -> bool {
        match entry {
            Entry::Dir => self.is_dir,
            Entry::File(version) => {
                [self.stored, self.readable()].iter().flatten().any(|own| own.is_same(&version))
            }
        }
    }
}

impl Use {
    pub(crate) fn count(&mut self, handle: Handle, step: i32) {
        self.handles = self.handles.saturating_add_signed(step);
        self.writers = self.writers.saturating_add_signed(step * i32::from(handle.writer.is_some()));
        self.passed = self.passed.saturating_add_signed(step * i32::from(handle.is_passed));
    }
}
