//! Counts the objects on the node's disks.

use weir_cluster::hrw;
use weir_disks::count_all;
use weir_jobs::count_by_pages;
use weir_store::{CountQuery, Counted};
use weir_types::Error;
use weir_work::CountCall;

use super::NodeBackend;

/// Counts objects. Each disk counts the names whose first copy belongs on that disk. While objects or copies are
/// misplaced, this function counts the entries of a listing instead, because a listing has every name once.
pub(super) async fn count(node: &NodeBackend, call: CountCall) -> Result<Counted, Error> {
    node.refuse_away(&call.bucket)?;
    loop {
        let set = node.disks.now();
        if !set.settled || set.disks.is_empty() || !node.walker.state().are_even() {
            return count_by_pages(node, call).await;
        }
        let at_disk = |at: usize, query: CountQuery| {
            let (set, bucket, counts) = (set.clone(), call.bucket.clone(), call.counts.clone());
            let disk = set.disks.get(at).cloned();
            async move {
                let Some(disk) = disk else { return Ok(Counted::default()) };
                disk.commits.wait_for_early_answers(&bucket).await;
                let counted = node.walker.call(&disk, move |volume| async move {
                    let is_first = |name: &str, copies: u8| {
                        let is_own = counts.as_ref().is_none_or(|counts| counts(name));
                        is_own && (copies <= 1 || set.placed(hrw::object_digest(&bucket, name)) == Some(at))
                    };
                    volume.count(&bucket, &query, is_first).await
                });
                Ok::<_, Error>(counted.await??)
            }
        };
        let counted = count_all(set.disks.len(), &call.query, at_disk).await?;
        if node.disks.load().version == set.version {
            return Ok(counted);
        }
    }
}
