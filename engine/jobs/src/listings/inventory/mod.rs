//! Inventories: listings of remote buckets that a user has saved. An inventory does not change, and only clients that
//! ask for it get it.
//!
//! A bucket has at most one. It is a file in the state directory of the target that created it, named by the bucket's
//! ID. Other nodes find it by asking the targets.

mod file;
mod files;

use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use weir_agreement::ControlError;
use weir_cache::listing::{Names, after_all, span};
use weir_cluster::{JobId, Node};
use weir_store::ListQuery;
use weir_types::{Bucket, Error, Upstream};
use weir_work::RemotePage;
use weir_work::peer::ListingCall;

use super::keeper;
use crate::core::Core;

pub(super) use files::Inventories;

/// The facts about an inventory. They are part of its file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Description {
    /// ID of the bucket.
    pub bid: u64,
    /// The inventory's name.
    pub name: String,
    /// The inventory has the names with this prefix.
    pub prefix: String,
    /// Start of the listing, nanoseconds since 1970.
    pub started_ns: u64,
    /// End of the listing, nanoseconds since 1970.
    pub finished_ns: u64,
    /// Version of the cluster map at the start.
    pub map_version: u64,
    /// Number of names.
    pub names: u64,
    /// Number of pages that the origin sent.
    pub pages: u64,
    /// Size of all pages.
    pub bytes: u64,
}

impl Core {
    /// The inventory of the bucket with this ID, or those of all buckets. Fails unless every target answers.
    pub async fn inventories(&self, bid: Option<u64>) -> Result<Vec<Description>, ControlError> {
        let view = self.view()?;
        let ask =
            |target| self.ask_about_listing::<Vec<Description>>(target, ListingCall::Inventories { bid });
        Ok(try_join_all(view.smap.targets.values().map(ask)).await?.concat())
    }

    /// Deletes the inventory of a bucket, if there is one. Fails unless every target answers.
    pub async fn destroy_inventory(&self, bid: u64) -> Result<(), ControlError> {
        let view = self.view()?;
        let ask = |target| self.ask_about_listing::<()>(target, ListingCall::DestroyInventory { bid });
        try_join_all(view.smap.targets.values().map(ask)).await.map(drop)
    }

    /// A page of the bucket's inventory. `None` if it has none of this name; an empty name matches any.
    pub async fn inventory_page(
        &self,
        bucket: &Bucket,
        name: &str,
        query: &ListQuery,
    ) -> Result<Option<RemotePage>, ControlError> {
        let view = self.view()?;
        let Some(bid) = view.bmd.get(bucket).map(|info| info.bid) else { return Ok(None) };
        // The keeper has the inventory, unless the targets have changed since it was created.
        let first = keeper(&view, bucket).map(|keeper| &keeper.id);
        let mut targets: Vec<&Node> = view.smap.targets.values().collect();
        targets.sort_by_key(|target| Some(&target.id) != first);
        let mut absence = Ok(None);
        for target in targets {
            let call = ListingCall::InventoryPage { bid, name: name.to_owned(), part: query.clone().into() };
            match self.ask_about_listing::<Option<(Names, bool)>>(target, call).await {
                Ok(Some((names, more))) => return Ok(Some(names.page(more))),
                Ok(None) => {}
                Err(error) => absence = Err(error),
            }
        }
        absence
    }
}

/// An inventory that is being written. Dropping it leaves no file.
pub(crate) struct NewInventory {
    bid: u64,
    writer: file::Writer,
}

impl NewInventory {
    /// Begins the inventory that a job creates.
    pub(crate) async fn begin(
        core: &Core,
        job: &JobId,
        description: Description,
    ) -> Result<Self, ControlError> {
        Ok(Self { bid: description.bid, writer: core.listings.inventories.begin(job, description).await? })
    }

    /// Adds the origin's answer to `query`. Returns `None` if that page has completed the inventory.
    pub(crate) async fn add(
        self,
        core: &Core,
        query: &ListQuery,
        page: &RemotePage,
    ) -> Result<Option<Self>, ControlError> {
        let (from, until, names) = span(query, page);
        let wanted = page.entries.iter().filter(|entry| entry.name.as_str().starts_with(&query.prefix));
        if until <= from || names.len() < wanted.count() {
            let what = format!("expected the names that follow {:?} in byte order", query.start_after);
            return Err(Error::new(Upstream::Down, what).into());
        }
        let inventories = &core.listings.inventories;
        let writer = inventories.push(self.writer, names).await?;
        match until == after_all(&query.prefix) {
            true => inventories.finish(writer, self.bid).await.map(|()| None),
            false => Ok(Some(Self { writer, ..self })),
        }
    }
}
