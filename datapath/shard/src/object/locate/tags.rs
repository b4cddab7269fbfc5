//! The decisions of policies that wait for tags: those that an object has, and those that a write gives it.

use std::sync::Arc;

use weir_auth::{Permit, Proviso};
use weir_store::{Record, StoreError};
use weir_types::{Bucket, Error, ObjectName};

use crate::object::place::{Place, PlaceError};
use crate::object::{moves, opened};
use crate::shard::Shard;

impl Shard {
    /// Like [`Shard::place`]. Only the owner knows the tags, so any other node passes the request on unjudged.
    pub(super) async fn place_by_tags(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
        permit: Permit,
        proviso: Arc<Proviso>,
    ) -> Result<Place, PlaceError> {
        let mut place = self.place(bucket, name, permit).await?;
        moves::own(self, &place).await.map_err(Error::from)?;
        let tags = place.present_tags(self).await?;
        proviso.check(bucket, name.as_str(), &tags).map_err(Error::from)?;
        place.judged_tags = Some(tags);
        Ok(place)
    }
}

impl Place {
    /// The same place, for a write that adds to the object and leaves its tags as they are.
    #[must_use]
    pub fn extending(&self) -> Self {
        let mut place = self.clone();
        place.extends = true;
        place
    }

    /// Whether a policy may refuse a write here because of the tags that it gives the object.
    pub fn judges_tags(&self) -> bool {
        self.permit.at_commit().is_some()
    }

    /// The tags of the object here, form-encoded. Empty if there is none.
    async fn present_tags(&self, shard: &Shard) -> Result<Arc<str>, Error> {
        match opened::head(shard, self).await {
            Ok(record) => Ok(record.custom.tags().into()),
            Err(error) if error.is_not_found() => Ok("".into()),
            Err(error) => Err(error.into()),
        }
    }

    /// Fails unless the caller may store an object with these tags here. Every write to an `ais://` bucket passes this.
    pub(crate) async fn confirm_write(&self, shard: &Shard, tags: &str) -> Result<(), Error> {
        // The object may have got its tags while the body arrived.
        let old = match self.permit.at_commit().is_some_and(|proviso| proviso.tests_object_tags(&self.bucket))
        {
            true => Some(Box::pin(self.present_tags(shard)).await?),
            false => None,
        };
        self.confirm_tags(old.as_deref(), tags)
    }

    /// Like [`Self::confirm_write`], with the tags of the replaced object. Every write to an origin passes this, without them.
    pub(crate) fn confirm_tags(&self, old: Option<&str>, new: &str) -> Result<(), Error> {
        let Some(proviso) = self.permit.at_commit() else { return Ok(()) };
        Ok(proviso.check_write(&self.bucket, self.name.as_str(), old, (!self.extends).then_some(new))?)
    }

    /// Fails if the caller was judged by other tags than this object has. The name was written in between.
    pub(crate) fn expect_judged(&self, record: &Record) -> Result<(), StoreError> {
        match &self.judged_tags {
            Some(tags) if **tags != *record.custom.tags() => {
                Err(StoreError::Contended("the object's tags have just changed"))
            }
            _ => Ok(()),
        }
    }
}
