//! The description of a job that puts objects into one archive.

use serde::{Deserialize, Serialize};
use weir_types::{Bucket, ObjectName};

use crate::Selection;

/// Describes which objects to archive, and how (AIS: `ArchiveBckMsg`).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ArchiveOrder {
    /// The bucket of the objects.
    pub from: Bucket,
    /// ID of that bucket. It is set when the job begins.
    pub from_bid: u64,
    /// The archive's bucket.
    pub to: Bucket,
    /// ID of that bucket. It is set when the job begins.
    pub to_bid: u64,
    /// Name of the archive. Its extension is that of its format.
    pub name: ObjectName,
    /// The objects, in the order of the archive.
    pub selection: Selection,
    /// Whether to include only names without a further slash after the prefix.
    pub flat: bool,
    /// Whether each member is named after only the last path component of its object's name.
    pub base_names: bool,
    /// Whether the members' names begin with the bucket's.
    pub bucket_names: bool,
    /// Whether to add to an existing archive instead of replacing it.
    pub append: bool,
}

impl ArchiveOrder {
    /// The name that an object has inside the archive.
    pub fn name_of(&self, object: &str) -> String {
        let base = object.trim_end_matches('/').rsplit('/').next().unwrap_or(object);
        let name = if self.base_names { base } else { object };
        match self.bucket_names {
            true => format!("{}/{name}", self.from.name),
            false => name.to_owned(),
        }
    }

    /// Whether to put a listed object into the archive. Only the archive itself, which may exist already, is left out.
    pub fn includes(&self, object: &str) -> bool {
        self.from != self.to || self.name.as_str() != object
    }
}

#[cfg(test)]
mod tests {
    use weir_types::{BucketName, Provider};

    use super::*;

    #[test]
    fn names_of_members() {
        let bucket = |name| Bucket::global(Provider::Ais, BucketName::new(name).unwrap());
        let order = |base_names, bucket_names| ArchiveOrder {
            from: bucket("b"),
            from_bid: 1,
            to: bucket("b"),
            to_bid: 1,
            name: ObjectName::new("d/all.tar").unwrap(),
            selection: Selection::Prefix("d/".into()),
            flat: false,
            base_names,
            bucket_names,
            append: false,
        };
        for (base, bucket, expected) in [
            (false, false, "d/a.jpg"),
            (true, false, "a.jpg"),
            (false, true, "b/d/a.jpg"),
            (true, true, "b/a.jpg"),
        ] {
            assert_eq!(order(base, bucket).name_of("d/a.jpg"), expected);
        }
        assert!(order(false, false).includes("d/a.jpg") && !order(false, false).includes("d/all.tar"));
    }
}
