//! Builds the indexes that shards lack, so that no reader waits for a scan.

use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use weir_archive::{Format, PieceOf};
use weir_store::ListQuery;
use weir_types::{Bucket, ByteRange, ObjectName, limits};

use super::walk::{PAGE, Paged, Patience, at_rest, is_there, paged};
use super::{Progress, ReadCall, ReadWhat, Unread};
use crate::LocalPage;
use crate::core::Core;

/// Carries out this target's part.
pub(super) async fn run(core: &Core, bucket: &Bucket, bid: u64, prefix: &str, progress: &Progress) {
    at_rest(core, || !progress.is_over()).await;
    let mut query = ListQuery { prefix: prefix.to_owned(), limit: PAGE, ..ListQuery::default() };
    while let Ok(view) = core.view()
        && !progress.is_over()
        && is_there(&view, bucket, bid, progress)
    {
        let page = core.backend.list_page(bucket, &query).await.and_then(LocalPage::read);
        let (mut shards, next) = match paged(page, progress).await {
            Paged::Came(page) => page,
            Paged::Again => continue,
            Paged::Failed => return,
        };
        shards.retain(|(name, shard)| {
            Format::of_shard(name.as_str()).is_some()
                && shard.partial().is_none()
                && view.is_own(bucket, name.as_str())
        });
        let all: Vec<_> =
            shards.into_iter().map(|(name, shard)| index(core, bucket, name, shard.size, progress)).collect();
        stream::iter(all).for_each_concurrent(limits::SHARD_SCANS_MAX, |one| one).await;
        let Some(next) = next else { return };
        query.start_after = next;
    }
}

/// Builds a shard's index by requesting an empty range of its members. The answer comes only after all
/// members are known.
async fn index(core: &Core, bucket: &Bucket, name: ObjectName, bytes: u64, progress: &Progress) {
    let range = Some(ByteRange { start: 0, len: 0 });
    let piece = PieceOf { range, ..PieceOf::object(Arc::new(bucket.clone()), name) };
    let mut patience = Patience::default();
    while !progress.is_over() {
        let read = core.backend.read(ReadCall { pieces: vec![piece.clone()], what: ReadWhat::Members }).await;
        match read.unwrap_or_else(|error| vec![Err(Unread::Later(error.to_string()))]).pop() {
            Some(Ok(_)) => return progress.count(bytes),
            Some(Err(Unread::Missing)) | None => return,
            Some(Err(Unread::Later(_))) if patience.again(core).await => {}
            Some(Err(Unread::Later(why) | Unread::Never(why))) => {
                return progress.fail(format!("{}: {why}", piece.object));
            }
        }
    }
}
