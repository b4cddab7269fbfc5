//! Watches the identity files of the disks in service: they must exist, and name the format that the cluster needs.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};
use std::time::Duration;
use std::{fs, io};

use weir_disks::{Disk, DiskId, DiskSet};
use weir_store::Identity;
use weir_threads::Place;

use crate::registry;

/// The longest wait for the write of an identity file. The disk may be stalled.
const WRITE_WAIT: Duration = Duration::from_secs(1);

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
    set.disks
        .iter()
        .any(|disk| disk.watch.is_stalled() || format(&disk.path) == Some(Identity::format_for(true, true)))
}

/// The disks whose format this node has already set. Each has that format, and a channel that closes when it is written.
#[derive(Default)]
pub(super) struct Formats(BTreeMap<DiskId, (u16, Receiver<()>)>);

impl Formats {
    /// Sets the format of each disk. Earlier versions of Weir must refuse the disks while the cluster has protected
    /// buckets or write-back, and only then.
    pub(super) fn follow(&mut self, set: &DiskSet, format: u16) {
        self.0.retain(|id, _| set.has(*id));
        for disk in set.disks.iter().filter(|disk| !disk.watch.is_stalled()) {
            if let Some((known, ended)) = self.0.get(&disk.id)
                && (*known == format || ended.try_recv() == Err(TryRecvError::Empty))
            {
                continue;
            }
            // The clone keeps the directory locked, so a late write cannot replace the identity of a later attachment.
            let (own, (running, ended)) = (disk.clone(), sync_channel(0));
            let work = move || {
                set_format(&own, format);
                drop((own, running));
            };
            if weir_threads::spawn("disk-format", Place::Service, work).is_err() {
                set_format(disk, format);
            }
            let _ = ended.recv_timeout(WRITE_WAIT);
            self.0.insert(disk.id, (format, ended));
        }
    }
}

fn set_format(disk: &Disk, format: u16) {
    if let Err(error) = rewrite(&disk.path.join(Identity::PATH), format) {
        tracing::warn!("{}: the format in the identity file was not set: {error}", disk.path.display());
    }
}

fn rewrite(path: &Path, format: u16) -> io::Result<()> {
    let old = fs::read_to_string(path)?;
    let text = Identity::text_for(&old, format).map_err(io::Error::other)?;
    if text == old { Ok(()) } else { registry::replace(path, &text) }
}
