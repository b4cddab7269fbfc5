//! The names of slices: the pieces of a large protected object that other targets keep instead of whole replicas.

use std::fmt;

use crate::{Bucket, BucketName, Namespace, ObjectName, Provider};

/// The namespace of the buckets that hold slices.
const NAMESPACE: &str = "weir-slices";

/// The numbers of data and parity slices of an object. Any `data` slices are enough to rebuild the object.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Scheme {
    /// Slices with the object's own bytes; at least 1.
    pub data: u8,
    /// Slices with parity.
    pub parity: u8,
}

impl Scheme {
    /// The number of all slices.
    pub fn slices(self) -> usize {
        usize::from(self.data) + usize::from(self.parity)
    }
}

/// Identifies the slices that were cut from one version of an object with one [`Scheme`]. Slices with different IDs are
/// never combined.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SlicesId {
    /// Distinguishes these bytes from all other bytes that are ever stored under the same object name.
    pub content: u128,
    /// The scheme.
    pub scheme: Scheme,
}

impl fmt::Display for SlicesId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}-{}-{}", self.content, self.scheme.data, self.scheme.parity)
    }
}

impl SlicesId {
    /// Reads the text that `Display` writes.
    pub fn parse(text: &str) -> Option<Self> {
        let (content, scheme) = text.split_once('-')?;
        let (data, parity) = scheme.split_once('-')?;
        let scheme =
            Scheme { data: data.parse().ok().filter(|data| *data > 0)?, parity: parity.parse().ok()? };
        Some(Self { content: u128::from_str_radix(content, 16).ok()?, scheme })
    }

    /// The name that each slice of an object has at its target. `None` if it is too long.
    pub fn name(&self, object: &ObjectName) -> Option<ObjectName> {
        ObjectName::new(format!("{object}.{self}")).ok()
    }

    /// Splits the name of a slice into the object's name and the ID. This is the inverse of [`Self::name`].
    pub fn of_name(slice: &ObjectName) -> Option<(ObjectName, Self)> {
        let (object, id) = slice.as_str().rsplit_once('.')?;
        Some((ObjectName::new(object).ok()?, Self::parse(id)?))
    }
}

impl Bucket {
    /// The internal bucket that holds the slices of bucket `bid`.
    pub fn of_slices(bid: u64) -> Self {
        let name = BucketName::new(format!("{bid:016x}")).expect("hex digits are a bucket name");
        Self {
            provider: Provider::Ais,
            namespace: Namespace { uuid: String::new(), name: NAMESPACE.into() },
            name,
        }
    }

    /// The ID of the bucket whose slices this one holds. `None` for the buckets of users.
    pub fn slices_of(&self) -> Option<u64> {
        let holds_slices =
            self.namespace.name == NAMESPACE && !self.is_remote() && self.name.as_str().len() == 16;
        holds_slices.then(|| u64::from_str_radix(self.name.as_str(), 16).ok())?
    }
}
