//! Tells owners what this process has learned about their names: from a page that a client gets, or from an event.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use weir_agreement::ControlError;
use weir_cluster::{IMMUTABLE, KnownOwners, NodeId, hrw};
use weir_store::ListQuery;
use weir_types::{Bucket, ObjectName};
use weir_work::RemotePage;
use weir_work::peer::{ListingCall, PageNews};

use super::copies::end_of;
use crate::core::Core;
use crate::gather::Vacant;
use crate::{Caller, Stage};

impl Core {
    /// Tells all targets that a client is about to get this page. A target that does not answer is left out: its copies
    /// still have their greatest age. Most targets have no copy in the span of a short page, and say so in the same call.
    pub(super) async fn announce(
        &self,
        bucket: &Bucket,
        query: &ListQuery,
        page: &RemotePage,
    ) -> Result<Vacant, ControlError> {
        let view = self.view()?;
        let is_stored = view.cache.metadata_ttl(bucket).is_some();
        let mut sizes: BTreeMap<&NodeId, Vec<(u64, u64)>> = BTreeMap::new();
        let may_change = |name: &str| view.cache.of(bucket, name).max_age != Some(IMMUTABLE);
        for entry in page.entries.iter().filter(|entry| is_stored && may_change(entry.name.as_str())) {
            let digest = hrw::object_digest(bucket, entry.name.as_str());
            view.owner_of(bucket, entry.name.as_str(), digest)
                .inspect(|owner| sizes.entry(&owner.id).or_default().push((digest, entry.size)));
        }
        let is_short = page.entries.len() + page.common_prefixes.len() < view.smap.targets.len();
        let asks = is_short && !view.may_be_moving(bucket);
        let (owners, Caller(caller)) = (view.owners(bucket), Caller::current());
        let told = view.smap.targets.values().filter(|target| target.is_here()).map(|target| {
            let news = PageNews {
                bucket: bucket.clone(),
                part: query.clone().into(),
                last: end_of(page).map(str::to_owned),
                sizes: is_stored.then(|| sizes.remove(&target.id).unwrap_or_default()),
            };
            async move {
                let is_vacant = match asks {
                    true => {
                        self.ask_about_listing::<bool>(
                            target,
                            ListingCall::ListedIsVacant { news, owners, caller },
                        )
                        .await
                    }
                    false => self.ask_about_listing(target, ListingCall::Listed(news)).await.map(|()| false),
                };
                is_vacant.map(|is_vacant| is_vacant.then(|| target.id.clone()))
            }
        });
        let mut targets = BTreeSet::new();
        for answer in join_all(Vec::from_iter(told)).await {
            match answer {
                Ok(vacant) => targets.extend(vacant),
                Err(error) => {
                    tracing::debug!("a target may not have heard of a listing of {bucket}: {error}")
                }
            }
        }
        Ok(Vacant { owners, targets })
    }

    /// Answers [`ListingCall::ListedIsVacant`].
    pub(super) async fn hear_is_vacant(
        &self,
        news: PageNews,
        owners: KnownOwners,
    ) -> Result<bool, ControlError> {
        let (bucket, last) = (news.bucket.clone(), news.last.clone());
        let query = ListQuery { limit: 1, ..news.part.clone().into() };
        self.hear(news);
        let page = self.hub().on_disks(Stage::Page, self.backend.list_page(&bucket, &query)).await?;
        let others = page.common_prefixes.iter().chain(&page.next).map(String::as_str);
        let first = page.rows.iter().map(|row| row.name).chain(others).min();
        let is_vacant = first.is_none_or(|first| last.is_some_and(|last| first > last.as_str()));
        Ok(is_vacant && !self.view()?.owners_changed(&bucket, owners))
    }

    /// Takes the news that [`Core::announce`] has sent.
    pub(super) fn hear(&self, PageNews { bucket, part, last, sizes }: PageNews) {
        let first = part.prefix.as_str().max(part.start_after.as_str());
        let is_within = |name: &str| match name.strip_prefix(part.prefix.as_str()) {
            _ if name < first => Some(false),
            _ if last.as_deref().is_some_and(|last| name > last) => None,
            rest => rest.map(|rest| part.delimiter.is_empty() || !rest.contains(part.delimiter.as_str())),
        };
        self.cache.note_listing(&bucket, first, is_within, sizes.as_deref());
    }

    /// Has the owners check objects that events name. Fails if an owner has not heard of its objects.
    pub async fn note_events(&self, objects: BTreeMap<Bucket, Vec<ObjectName>>) -> Result<(), ControlError> {
        let view = self.view()?;
        let mut of_owners: BTreeMap<(&NodeId, &Bucket), Vec<ObjectName>> = BTreeMap::new();
        for (bucket, name) in
            objects.iter().flat_map(|(bucket, names)| names.iter().map(move |name| (bucket, name)))
        {
            // A target that is marked away checks all its copies when it has a lease again.
            if let Some(owner) = view.owner(bucket, name.as_str()).filter(|owner| owner.is_here()) {
                of_owners.entry((&owner.id, bucket)).or_default().push(name.clone());
            }
        }
        let told = of_owners.into_iter().filter_map(|((id, bucket), names)| {
            let call = ListingCall::Changed { bucket: bucket.clone(), names };
            Some(self.ask_about_listing::<()>(view.smap.targets.get(id)?, call))
        });
        join_all(Vec::from_iter(told)).await.into_iter().collect()
    }
}
