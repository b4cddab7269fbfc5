//! Builds the indexes that shards lack, so that no reader waits for a scan.

use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use weir_archive::{Format, PieceOf};
use weir_store::ListQuery;
use weir_types::{Bucket, ByteRange, ObjectName, limits};
use weir_work::{ReadCall, ReadWhat};

use crate::core::Core;
use crate::runner::parts::Progress;
use crate::runner::share::Share;
use crate::runner::walk::{PAGE, Patience, at_rest};

/// Carries out a part.
pub(crate) async fn run(share: &Share<'_>, prefix: &str) {
    let Share { core, bucket, progress, .. } = *share;
    at_rest(core, || share.goes_on()).await;
    let mut at = Some(ListQuery { prefix: prefix.to_owned(), limit: PAGE, ..ListQuery::default() });
    while let Some(mut shards) = share.readable(&mut at).await {
        shards.retain(|(name, shard)| Format::of_shard(name.as_str()).is_some() && shard.is_complete());
        let all: Vec<_> =
            shards.into_iter().map(|(name, shard)| index(core, bucket, name, shard.size, progress)).collect();
        stream::iter(all).for_each_concurrent(limits::SHARD_SCANS_MAX, |one| one).await;
    }
}

/// Builds a shard's index by requesting an empty range of its members. The answer comes only after all
/// members are known.
async fn index(core: &Core, bucket: &Bucket, name: ObjectName, bytes: u64, progress: &Progress) {
    let range = Some(ByteRange { start: 0, len: 0 });
    let piece = PieceOf { range, ..PieceOf::object(Arc::new(bucket.clone()), name) };
    let mut patience = Patience::default();
    while !progress.is_over() {
        let call = ReadCall { pieces: vec![piece.clone()], what: ReadWhat::Members };
        let read = async { core.backend.contents()?.read(call).await?.pop().transpose() };
        match read.await {
            Ok(Some(_)) => return progress.count(bytes),
            Ok(None) => return,
            Err(error) if error.is_not_found() => return,
            Err(error) if error.is_temporary() && patience.again(core).await => {}
            Err(error) => return progress.omit(piece.object.as_str(), &error.message),
        }
    }
}
