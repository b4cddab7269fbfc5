//! Finds the cluster's copies of the objects on a page of an origin's listing.

use std::collections::BTreeMap;

use weir_agreement::ControlError;
use weir_store::{ListQuery, ListedObject};
use weir_types::limits::{LIST_PAGE_MAX, S3_PAGE_MAX};
use weir_types::{Bucket, Error};
use weir_work::{KeyState, Place, RemotePage};

use crate::core::Core;
use crate::gather::{Unreached, Vacant};

/// Maximum number of local pages that are read for one remote page. More local objects than that fall
/// within one remote page only if the origin has deleted them.
const LOCAL_PAGES_MAX: usize = 64;
/// Size of a local page for the shortest remote pages.
const LOCAL_PAGE_MIN: usize = S3_PAGE_MAX / 8;

/// An object in the cluster, whole or partial.
#[derive(Clone)]
pub struct Held {
    /// The copy's metadata.
    pub object: ListedObject,
    /// The copy's target and mountpath.
    pub place: Place,
}

impl Held {
    /// Whether the object is whole, partial or pending.
    pub fn state(&self) -> KeyState {
        self.place.state_of(&self.object)
    }
}

/// The cluster's objects in the span of a page, whether the page has their names or not.
#[derive(Clone, Default)]
pub struct Copies {
    /// The copies by name.
    pub held: BTreeMap<String, Held>,
    /// The targets whose objects are missing from `held`.
    pub unreached: Unreached,
    /// Set if the span has too many objects: the last name that was read.
    pub cut: Option<String>,
}

impl Core {
    /// The copies in the span of the page that answers `query`. A target that does not answer is left out.
    pub async fn copies_on(
        &self,
        bucket: &Bucket,
        query: &ListQuery,
        page: &RemotePage,
    ) -> Result<Copies, ControlError> {
        let end = end_of(page).map(str::to_owned);
        let round = Box::pin(self.copies_beside(bucket, query, page, None));
        self.listings.copies.page((bucket.clone(), end), query, round).await
    }

    /// Like [`Self::copies_on`], without calls to the `vacant` targets.
    pub(super) async fn copies_beside(
        &self,
        bucket: &Bucket,
        query: &ListQuery,
        page: &RemotePage,
        vacant: Option<&Vacant>,
    ) -> Result<Copies, ControlError> {
        let until = end_of(page);
        let limit = (2 * query.limit).clamp(LOCAL_PAGE_MIN, LIST_PAGE_MAX);
        let (mut copies, mut query) = (Copies::default(), ListQuery { limit, ..query.clone() });
        for _ in 0..LOCAL_PAGES_MAX {
            let found = self.list_reached(bucket, &query, &copies.unreached, vacant).await?;
            for row in found.rows.iter().take_while(|row| until.is_none_or(|until| row.name <= until)) {
                let object = row.object().map_err(Error::from)?;
                copies.held.insert(row.name.to_owned(), Held { object, place: found.place(&row) });
            }
            match found.next.filter(|next| until.is_none_or(|until| next.as_str() < until)) {
                Some(next) => query.start_after = next,
                None => return Ok(copies),
            }
        }
        Ok(Copies { cut: Some(query.start_after), ..copies })
    }
}

/// The end of a page's span. The last page extends to the end of the prefix.
pub(super) fn end_of(page: &RemotePage) -> Option<&str> {
    page.last().filter(|_| page.more)
}
