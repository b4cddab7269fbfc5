//! Listings and counts of the objects that the cluster has: the cached ones and the pending ones.

use weir_agreement::ControlError;
use weir_store::{ListQuery, Sizes};
use weir_types::Bucket;
use weir_types::limits::S3_PAGE_MAX;
use weir_work::LocalPage;

use crate::core::Core;

impl Core {
    /// Like [`Core::list_page`], with the pending objects and without the pending deletions. It needs no origin.
    pub async fn list_with_pending(
        &self,
        bucket: &Bucket,
        query: &ListQuery,
    ) -> Result<LocalPage, ControlError> {
        if !self.may_be_pending(bucket, query)? {
            return self.list_page(bucket, query).await;
        }
        let (mut all, mut rest) = (LocalPage::default(), query.clone());
        loop {
            // Deletions take up room on the owners' pages.
            let wide = ListQuery { limit: rest.limit.max(S3_PAGE_MAX), ..rest.clone() };
            let pending = self.pending_page(bucket, &wide).await?;
            let page = pending.over_cached(bucket.provider, self.list_page(bucket, &rest).await?, rest.limit);
            all.extend(&page, |_| true);
            rest.limit = rest.limit.saturating_sub(page.rows.len() + page.common_prefixes.len());
            match page.next {
                Some(next) if rest.limit > 0 => rest.start_after = next,
                next => return Ok(LocalPage { next, ..all }),
            }
        }
    }

    /// Like [`Core::count`], with the pending objects. One that reaches its origin during the count may count twice.
    pub async fn count_with_pending(&self, bucket: &Bucket, prefix: &str) -> Result<Sizes, ControlError> {
        let (view, mut all) = (self.view()?, Sizes::default());
        for rule in view.write_back.rules(bucket).iter().filter(|rule| rule.overlaps(prefix)) {
            let prefix = prefix.max(rule.prefix.as_str()).to_owned();
            let mut query = ListQuery { prefix, limit: S3_PAGE_MAX, ..ListQuery::default() };
            loop {
                let page = self.page_of_pending(bucket, &query).await?;
                let Some(last) = page.last() else { break };
                // An object gets its cached copy shortly before it stops being pending.
                let copies = self.copies_on(bucket, &query, &page).await?.held;
                let is_counted = |name| copies.get(name).is_some_and(|copy| copy.object.is_complete());
                for entry in page.entries.iter().filter(|entry| !is_counted(entry.name.as_str())) {
                    all.add_object(entry.size, 1);
                }
                last.clone_into(&mut query.start_after);
            }
        }
        all.add(&self.count(bucket, prefix).await?);
        Ok(all)
    }
}
