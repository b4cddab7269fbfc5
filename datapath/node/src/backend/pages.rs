//! Lists the objects on the node's disks.

use std::sync::Arc;

use weir_disks::{Disk, DiskSet};
use weir_jobs::Merge;
use weir_store::{ListQuery, Page};
use weir_types::{Bucket, Error};
use weir_work::{LocalPage, Place};

use super::NodeBackend;

impl NodeBackend {
    async fn page_of(&self, disk: &Disk, bucket: &Bucket, query: &ListQuery) -> Result<Page, Error> {
        disk.commits.wait_for_early_answers(bucket).await;
        let (bucket, query) = (bucket.clone(), query.clone());
        let page = self.walker.call(disk, move |volume| async move { volume.list(&bucket, &query).await });
        Ok(page.await??)
    }

    /// One page of a listing, merged from all disks of a set.
    pub(super) async fn page(
        &self,
        set: &DiskSet,
        bucket: &Bucket,
        query: &ListQuery,
    ) -> Result<LocalPage, Error> {
        let mut merge = Merge::new(query.clone(), set.disks.len());
        loop {
            let questions = merge.questions();
            if questions.is_empty() {
                return Ok(merge.finish());
            }
            let asked = questions.iter().map(|(at, query)| self.page_of(&set.disks[*at], bucket, query));
            let pages = futures_util::future::try_join_all(asked).await?;
            for ((at, _), page) in questions.into_iter().zip(pages) {
                let mountpath = set.disks[at].path.display().to_string().into();
                merge.answer(at, LocalPage::at(Place { mountpath, target: Arc::default() }, page));
            }
        }
    }
}
