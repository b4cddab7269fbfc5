//! The objects of a node, and the pages of their listings.

use std::sync::Arc;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use weir_cluster::NodeId;
use weir_store::{Counted, ListQuery, ListedObject, Page, Record, Row, Rows, StoreError, Terms};
use weir_types::{Bucket, Error, ObjectName};

use crate::KeyState;
use crate::peer::RenameStep;
use crate::{CopyCall, CountCall};

/// The objects on a node's disks.
#[async_trait]
pub trait Objects: Send + Sync {
    /// One page of this node's objects in `bucket`, over all mountpaths, in the byte order of whole names. An
    /// empty bucket gives an empty page, not an error.
    async fn list_page(&self, bucket: &Bucket, query: &ListQuery) -> Result<LocalPage, Error>;

    /// Counts this node's objects and adds up their sizes. An object with copies on several disks counts once.
    async fn count(&self, call: CountCall) -> Result<Counted, Error>;

    /// The metadata of one object on this node; `None` if the object is not here.
    async fn object(&self, bucket: &Bucket, name: &ObjectName) -> Result<Option<Record>, Error>;

    /// Removes one object as a client's DELETE does, if `terms` hold. Returns `false` if there was no object
    /// and the terms required none.
    async fn delete_object(&self, bucket: &Bucket, name: &ObjectName, terms: &Terms) -> Result<bool, Error>;

    /// Copies an object that this node owns to the owner of the copy's name, which may be another target.
    /// Returns the object's size. An existing copy with the same content stays as it is. Returns `None` if
    /// the object exists neither here nor at its origin.
    async fn copy_object(&self, call: &CopyCall) -> Result<Option<u64>, Error>;

    /// Carries out a step of a directory's rename on an object that this node owns. Returns the object's size, or
    /// `None` if it is missing or does not match.
    async fn rename_step(&self, _: &Bucket, _: &ObjectName, _: &RenameStep) -> Result<Option<u64>, Error> {
        Err(crate::unsupported("the rename of a directory"))
    }

    /// Removes the cached copy of a remote object. Returns `false` if there was none.
    async fn evict_object(&self, bucket: &Bucket, name: &ObjectName) -> Result<bool, Error>;

    /// Moves the object here if another target still holds it. The current view must make this node its
    /// owner. Returns the object's size if it was moved. Other targets' copies of a remote object are deleted instead.
    async fn own_object(&self, bucket: &Bucket, name: &ObjectName) -> Result<Option<u64>, Error>;

    /// Migrates a cached object here, from this holder or else from its previous owners. Returns the bytes that arrived.
    async fn migrate_object(
        &self,
        _: &Bucket,
        _: &ObjectName,
        _holder: Option<&NodeId>,
    ) -> Result<u64, Error> {
        Ok(0)
    }

    /// Moves an open upload of the object here if another target still holds it. For a replicated upload, does this
    /// target's part of a sync instead.
    async fn own_upload(&self, bucket: &Bucket, name: &ObjectName, id: &str) -> Result<(), Error>;

    /// Whether the bucket holds no object. Open multipart uploads do not count.
    async fn is_empty(&self, bucket: &Bucket) -> Result<bool, Error>;

    /// Resolves when every change of `bucket` that began earlier is done and visible to
    /// [`Self::is_empty`]. Changes that begin later use the current view, so a bucket that takes no
    /// objects gets none.
    async fn settle(&self, bucket: &Bucket) -> Result<(), Error>;

    /// Removes all data of `bucket` on this node. The bucket is no longer in the cluster view, or it is a
    /// remote bucket that stays there and loses only its cached copies. Resolves when none of the data is
    /// visible.
    async fn remove_bucket_data(&self, bucket: &Bucket) -> Result<(), Error>;

    /// Open multipart uploads of `bucket`, ordered by key, then by start time.
    async fn uploads(&self, bucket: &Bucket) -> Result<Vec<Upload>, Error>;
}

/// One page of the objects of a disk, a node or the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalPage {
    /// Objects in byte order. Each row has an index into `places`.
    pub rows: Rows,
    /// The places of the objects.
    pub places: Vec<Place>,
    /// Common prefixes in byte order, delimiter included.
    pub common_prefixes: Vec<String>,
    /// The name after which the next page starts; `None` on the last page.
    pub next: Option<String>,
}

/// A page in the form that jobs use: the objects, and the name after which the next page starts.
pub type Read = (Vec<(ObjectName, ListedObject)>, Option<String>);

/// The place of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Place {
    /// Path of the mountpath.
    pub mountpath: Arc<str>,
    /// ID of the target; empty for this node's.
    pub target: Arc<str>,
}

impl Place {
    /// Stands for the mountpath of a pending object. No path has this character.
    const PENDING: &str = "\0pending";

    /// The place of pending objects, which are in the queue of their rule and not in their bucket.
    pub fn pending() -> Self {
        Self { mountpath: Self::PENDING.into(), ..Self::default() }
    }

    /// The state of a remote key whose object is listed with this place.
    pub fn state_of(&self, object: &ListedObject) -> KeyState {
        match object.is_complete() {
            _ if *self.mountpath == *Self::PENDING => KeyState::Pending,
            false => KeyState::Partial,
            true => KeyState::Whole,
        }
    }
}

impl LocalPage {
    /// A page whose objects are all in one place.
    pub fn at(place: Place, page: Page) -> Self {
        let Page { rows, common_prefixes, next } = page;
        Self { rows, places: vec![place], common_prefixes, next }
    }

    /// Decodes the name and the metadata of each object, and returns them with the start of the next page.
    pub fn read(self) -> Result<Read, Error> {
        let objects = self.rows.iter().map(|row| Ok((row.object_name()?, row.object()?)));
        Ok((objects.collect::<Result<_, StoreError>>()?, self.next))
    }

    /// Appends the objects and common prefixes of a later page whose names pass the filter.
    pub fn extend(&mut self, page: &Self, wanted: impl Fn(&str) -> bool) {
        for row in page.rows.iter().filter(|row| wanted(row.name)) {
            let place = self.place_number(page.place(&row));
            self.rows.push(row.at(place));
        }
        self.common_prefixes.extend(page.common_prefixes.iter().filter(|prefix| wanted(prefix)).cloned());
    }

    /// The place of a row's object.
    pub fn place(&self, row: &Row<'_>) -> Place {
        self.places.get(usize::from(row.place)).cloned().unwrap_or_default()
    }

    /// The index of `place` in `places`. Adds the place if it is not in the list yet.
    pub fn place_number(&mut self, place: Place) -> u16 {
        let known = self.places.iter().position(|p| *p == place);
        let number = known.unwrap_or(self.places.len());
        if known.is_none() {
            self.places.push(place);
        }
        u16::try_from(number).unwrap_or(u16::MAX)
    }
}

/// An open multipart upload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upload {
    /// Name of the object that the upload will create.
    pub key: ObjectName,
    /// The upload's ID.
    pub id: String,
    /// Start time, nanoseconds since 1970.
    pub initiated_ns: u64,
    /// The text that follows `id` in the ID that S3 clients have.
    #[serde(default, with = "weir_types::tagged::added")]
    pub id_suffix: Option<String>,
}
