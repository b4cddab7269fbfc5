//! Finds the directories of `ais://` buckets that the cluster does not know. A state from an old backup leaves them.

use std::collections::BTreeSet;
use std::path::Path;

use weir_cluster::Bmd;
use weir_types::{Bucket, BucketName, Provider};

/// Warns of each such bucket on these mountpaths, and names the remedy. Buckets with a namespace are left out.
pub(crate) fn warn<'p>(mountpaths: impl Iterator<Item = &'p Path>, bmd: &Bmd) {
    // The health checks report a disk that cannot be read.
    let entries = mountpaths.flat_map(|path| std::fs::read_dir(path.join("@ais"))).flatten().flatten();
    let names = entries.filter_map(|entry| BucketName::new(entry.file_name().into_string().ok()?).ok());
    let buckets: BTreeSet<Bucket> = names.map(|name| Bucket::global(Provider::Ais, name)).collect();
    for bucket in
        buckets.iter().filter(|bucket| bmd.get(bucket).is_none() && !bmd.removing().contains(bucket))
    {
        tracing::warn!(
            "the disks have files of {bucket}, but the cluster has no such bucket. If its state is from a backup, \
             `weir create {bucket}` brings the objects back"
        );
    }
}
