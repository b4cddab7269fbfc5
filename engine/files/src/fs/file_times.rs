//! Finds the write time of an uncached file under write-back, which a listing shows with the time of its upload.

use super::state::FileSystem;
use crate::inode::{Mtime, is_write_time};
use crate::{Errno, Inode, SECOND_NS, Tree, path};

/// After so many files of a directory in a row have had no write time, its others are taken for objects of S3 clients too.
/// Otherwise the scan of a dataset would send the origin a request for each file.
const UNSTAMPED_MAX: u8 = 16;
/// How long that holds.
const UNSTAMPED_NS: u64 = 60 * SECOND_NS;

impl FileSystem {
    /// Takes the listed time of a file that was just looked up, or notes that its write time is missing.
    pub(super) fn note_listed_time(
        &self,
        tree: &mut Tree,
        node: u64,
        (dir, name): (&str, &str),
        time_ns: u64,
    ) {
        if self.listings.lock().is_undated(dir, name) {
            if let Some(using) = tree.using(node).filter(|using| using.mtime == Mtime::Listed) {
                using.mtime = Mtime::OfUpload;
            }
        } else if tree.get(node).and_then(|inode| inode.stored).is_some_and(|own| own.modified_ns < time_ns) {
            // The same bytes were written again.
            tree.edit(node, |inode| inode.stored.iter_mut().for_each(|own| own.modified_ns = time_ns));
        }
    }

    /// Asks a node for a missing write time. During an outage the file shows that of its upload.
    pub(super) fn date_file(&self, node: u64) {
        let undated = |inode: &Inode| (inode.using.mtime == Mtime::OfUpload).then(|| inode.path().to_owned());
        let Ok(Some(path)) = self.with_inode(node, undated) else { return };
        let (dir, now_ns) = (self.tree().named(path::split(&path).0).unwrap_or(0), self.host.now_ns());
        let recent =
            |dir: &Inode| (now_ns < dir.using.checked_ns + UNSTAMPED_NS).then_some(dir.using.unstamped);
        let unstamped = self.with_inode(dir, recent).ok().flatten().unwrap_or(0);
        if unstamped >= UNSTAMPED_MAX {
            return;
        }
        let time_ns =
            match self.unless_down(&self.soft.undated_until_ns, || self.cluster.write_time_ns(&path)) {
                Err(failure) if failure.errno != Errno::EACCES => return,
                answer => answer.ok().flatten().unwrap_or(0),
            };
        let mut tree = self.tree();
        tree.edit(node, |inode| inode.date(time_ns));
        if let Some(dir) = tree.using(dir) {
            (dir.unstamped, dir.checked_ns) =
                (if is_write_time(time_ns) { 0 } else { unstamped + 1 }, now_ns);
        }
    }
}
