//! The records in the log of a mount that an earlier release has started. Postcard stores a struct like a tuple of its fields.

use serde::{Deserialize, Serialize};

use crate::draft::{Backlog, Pattern};
use crate::{DirStamp, Draft, Expect, Inode, LogId, Version};

type DraftFields = ([bool; 5], [u64; 2], Expect, Multipart, Vec<u64>);

/// The path and the ID of a multipart upload.
type Multipart = Option<(String, String)>;

#[derive(Serialize, Deserialize)]
pub(super) struct Inode040 {
    name: (Box<str>, bool, bool),
    kind: (u64, u64, bool, bool),
    content: (Option<Version>, Option<u64>, Option<i32>),
    draft: Option<DraftFields>,
}

impl Inode040 {
    pub(super) fn upgrade(self, node: u64) -> Inode {
        let mut new = Inode::default();
        (new.path, new.is_named, new.is_removed) = self.name;
        (new.lookups, new.number, new.is_dir, new.is_made) = self.kind;
        (new.stored, new.read_tag, new.backing) = self.content;
        new.draft =
            self.draft.map(|([is_staged, is_changed, is_abandoned, ..], _, expect, upload, writers)| {
                Box::new(Draft {
                    // Without content, the old file may have a part of a download.
                    file: if is_staged { node } else { !node },
                    is_whole: is_staged,
                    sent: new.stored.filter(|_| is_staged).map_or(0, |version| version.size),
                    // That release kept no record of the changed ranges.
                    overwrites: is_staged,
                    pattern: if is_changed { Pattern::Random } else { Pattern::Appended },
                    is_truncated: expect == Expect::Any,
                    is_changed,
                    is_abandoned,
                    expect,
                    upload,
                    writers,
                    ..Draft::default()
                })
            });
        new
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Inode050 {
    name: (Box<str>, bool, bool),
    is_retired: bool,
    kind: (u64, u64, bool, bool),
    content: (Option<Version>, Option<u64>, Box<str>, Option<LogId>),
    more: (u64, Option<i32>),
    draft: Option<Draft050>,
    hold: Option<(u32, bool, Option<DirStamp>)>,
}

#[derive(Serialize, Deserialize)]
struct Draft050 {
    staging: (u64, bool, u64, bool, bool, Pattern, bool),
    guesses: (bool, u32, bool),
    object: (bool, Expect, u64, bool),
    upload: (Option<u64>, Multipart, (u64, u64)),
    failure: (Option<Backlog>, Option<String>),
    users: (Vec<u64>, Option<u64>, bool),
}

impl Inode050 {
    pub(super) fn upgrade(self) -> Inode {
        let mut new = Inode::default();
        (new.path, new.is_named, new.is_removed) = self.name;
        (new.lookups, new.number, new.is_dir, new.is_made) = self.kind;
        (new.stored, new.read_tag, new.etag, new.log) = self.content;
        (new.modified_ns, new.backing) = self.more;
        (_, new.was_entered, new.stamp) = self.hold.unwrap_or_default();
        new.draft = self.draft.map(|old| {
            let mut new = Box::<Draft>::default();
            (new.file, new.is_whole, new.sent, new.is_changed, new.overwrites, new.pattern, new.is_binary) =
                old.staging;
            (new.is_abandoned, new.expect, new.charged, new.is_truncated) = old.object;
            (new.in_doubt, new.upload, new.last_append) = old.upload;
            (new.backlog, new.error) = old.failure;
            (new.writers, new.opened, new.is_linked) = old.users;
            new
        });
        new
    }
}

// Release 0.5.0 also recorded the sizes that programs had got, and the processes in a replaced prefix. They are only skipped.
pub(super) type ShownSizes = ([Box<str>; 2], Vec<ShownSize>);
type ShownSize = ([u32; 2], Version, Option<LogId>, [bool; 4], Vec<u32>, u64, Option<(u32, u64)>);
pub(super) type OpenDir = (u64, Option<(Vec<u64>, u32, bool)>);
pub(super) type WorkingDir = (Scope, Option<bool>);

#[derive(Serialize, Deserialize)]
pub(super) enum Scope {
    Process(u32),
    Session(u32),
    Host,
    Unseen,
}
