//! Makes the place of an object whose tags decide whether the caller may use it (`s3:ExistingObjectTag`).

use std::sync::Arc;

use weir_auth::{Permit, Proviso};
use weir_store::{Record, StoreError};
use weir_types::{Bucket, Error, ObjectName};

use super::{Place, PlaceError};
use crate::object::get;
use crate::peers::moves;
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
        let place = self.place(bucket, name, permit).await?;
        moves::own(self, &place).await.map_err(Error::from)?;
        let tags: Arc<str> = match get::head(self, &place).await {
            Ok(record) => record.custom.tags().into(),
            Err(error) if error.is_not_found() => "".into(),
            Err(error) => return Err(Error::from(error).into()),
        };
        proviso.check(bucket, name.as_str(), &tags).map_err(Error::from)?;
        Ok(Place { judged_tags: Some(tags), ..place })
    }
}

impl Place {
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
