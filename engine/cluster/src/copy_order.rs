//! The description of a job that copies objects to another bucket, or renames a bucket.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use weir_types::Bucket;

use crate::Selection;

/// Describes which objects to copy, and how (AIS: `TCBMsg`, `TCOMsg`).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CopyOrder {
    /// The operation that the user requested.
    pub as_what: CopyKind,
    /// The source bucket.
    pub from: Bucket,
    /// ID of the source bucket. It is set when the job begins.
    pub from_bid: u64,
    /// The destination bucket.
    pub to: Bucket,
    /// ID of the destination bucket. It is set when the job begins. It is 0 for a dry run, which needs no
    /// destination.
    pub to_bid: u64,
    /// The objects to copy.
    pub selection: Selection,
    /// Prefix that is added to the name of each copy.
    pub prepend: String,
    /// File extensions to replace: the old extension (after the last dot), and the new one.
    pub extensions: BTreeMap<String, String>,
    /// Whether to copy only names without a further slash after the prefix.
    pub flat: bool,
    /// Whether to count the objects without copying them.
    pub dry_run: bool,
    /// For a remote bucket: whether to copy also objects that only its origin has.
    pub outside: bool,
    /// Number of objects that each target copies concurrently. 0 stands for the maximum.
    pub workers: u16,
}

/// The operation that the user requested.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum CopyKind {
    /// Copy a bucket, or the objects below a prefix.
    Bucket,
    /// Copy selected objects.
    Objects,
    /// Rename a bucket: the source is removed after everything is copied.
    Rename,
    /// Copy the versions that the origin of a remote source currently has. If the source is also the
    /// destination, the job brings its cached objects up to date.
    Latest {
        /// Whether the user selected objects, instead of a bucket or a prefix.
        selected: bool,
        /// Whether to remove objects from the destination that the source does not have. Nothing is removed from an
        /// origin.
        synchronize: bool,
    },
}

impl CopyOrder {
    /// AIS's name for this kind of job.
    pub fn kind(&self) -> &'static str {
        match self.as_what {
            CopyKind::Bucket | CopyKind::Latest { selected: false, .. } => "copy-bck",
            CopyKind::Objects | CopyKind::Latest { selected: true, .. } => "copy-listrange",
            CopyKind::Rename => "move-bck",
        }
    }

    /// Whether the source is removed at the end.
    pub fn is_rename(&self) -> bool {
        self.as_what == CopyKind::Rename
    }

    /// Whether the copies must be the versions that the origin of the source has.
    pub fn is_latest(&self) -> bool {
        matches!(self.as_what, CopyKind::Latest { .. }) && self.from.is_remote()
    }

    /// Whether the destination loses the objects that the source does not have.
    pub fn synchronizes(&self) -> bool {
        matches!(self.as_what, CopyKind::Latest { synchronize: true, .. })
    }

    /// Whether the job only brings the cached objects of a remote bucket up to date.
    pub fn is_update(&self) -> bool {
        self.is_latest() && self.from == self.to
    }

    /// The name of an object's copy. The extension is replaced first, then the prefix is added.
    pub fn name_of(&self, name: &str) -> String {
        let other = name.rsplit_once('.').and_then(|(stem, extension)| {
            let other = self.extensions.get(extension)?;
            Some(format!("{stem}.{}", other.trim_start_matches('.')))
        });
        format!("{}{}", self.prepend, other.as_deref().unwrap_or(name))
    }
}

#[cfg(test)]
mod tests {
    use weir_types::{BucketName, Provider};

    use super::*;

    #[test]
    fn names_of_copies() {
        let bucket = |name| Bucket::global(Provider::Ais, BucketName::new(name).unwrap());
        let order = |prepend: &str, extensions: &[(&str, &str)]| CopyOrder {
            as_what: CopyKind::Bucket,
            from: bucket("a"),
            from_bid: 1,
            to: bucket("b"),
            to_bid: 2,
            selection: Selection::Prefix(String::new()),
            prepend: prepend.into(),
            extensions: extensions.iter().map(|(from, to)| ((*from).into(), (*to).into())).collect(),
            flat: false,
            dry_run: false,
            outside: false,
            workers: 0,
        };
        for (prepend, extensions, name, expected) in [
            ("", &[][..], "a/b.jpg", "a/b.jpg"),
            ("new-", &[], "a/b.jpg", "new-a/b.jpg"),
            ("x/", &[("jpg", "png")], "a/b.jpg", "x/a/b.png"),
            ("", &[("jpg", "..png")], "b.jpg", "b.png"),
            ("", &[("jpg", "png")], "b.jpg.txt", "b.jpg.txt"),
            ("", &[("jpg", "png")], "jpg", "jpg"),
        ] {
            assert_eq!(order(prepend, extensions).name_of(name), expected, "{name}");
        }
    }
}
