//! Watches the identity files of the disks in service: they must exist, and name the format that the cluster needs.

use std::path::Path;
use std::{fs, io};

use weir_disks::{DiskId, DiskSet};
use weir_store::Identity;

use crate::registry;

/// The reason to take a disk out of service if its identity file is gone. Such a disk would report its objects as
/// absent.
pub(super) fn missing(root: &Path) -> Option<String> {
    let is_gone = matches!(root.join(Identity::PATH).try_exists(), Ok(false));
    is_gone.then(|| "its identity file is gone: it was emptied or unmounted".into())
}

/// Whether the format of some disk says that it may have pending changes.
pub(super) fn has_pending(set: &DiskSet) -> bool {
    let format = |root: &Path| {
        Some(Identity::parse(&fs::read_to_string(root.join(Identity::PATH)).ok()?).ok()?.format)
    };
    set.disks.iter().any(|disk| format(&disk.path) == Some(Identity::format_for(true, true)))
}

/// The disks whose format this node has already set. Each has that format.
#[derive(Default)]
pub(super) struct Formats(Vec<(DiskId, u16)>);

impl Formats {
    /// Sets the format of each disk. Earlier versions of Weir must refuse the disks while the cluster has protected
    /// buckets or write-back, and only then.
    pub(super) fn follow(&mut self, set: &DiskSet, format: u16) {
        for disk in set.disks.iter().filter(|disk| !self.0.contains(&(disk.id, format))) {
            if let Err(error) = rewrite(&disk.path.join(Identity::PATH), format) {
                tracing::warn!(
                    "{}: the format in the identity file was not set: {error}",
                    disk.path.display()
                );
            }
        }
        self.0 = set.disks.iter().map(|disk| (disk.id, format)).collect();
    }
}

fn rewrite(path: &Path, format: u16) -> io::Result<()> {
    let old = fs::read_to_string(path)?;
    let text = Identity::text_for(&old, format).map_err(io::Error::other)?;
    if text == old { Ok(()) } else { registry::replace(path, &text) }
}
