//! Tells a directory from its successor by its files, if the cluster's record of removals has a gap.
//!
//! A directory is empty when it is removed. So it is still the same if one file from before the gap has survived.

use super::FileSystem;
use crate::{DirCheck, DirStamp, Errno, Failure, Inode, PageQuery, Result, Retry, Version, path};

/// Listings in which a survivor is searched.
const PAGES_MAX: usize = 32;

impl FileSystem {
    /// Completes the check of a directory that had its path at `last`. While listings fail, so does `rmdir`, and the gap stays for
    /// a later check.
    pub(super) fn close_gap(&self, dir: &str, last: Option<DirStamp>, checked: DirCheck) -> Result<DirCheck> {
        let Some(last) = last.filter(|_| checked.has_gap) else { return Ok(checked) };
        match self.unless_down(&self.undated_until_ns, || self.lacks_survivor(dir, last.time_ns)) {
            Ok(true) => Err(Errno::EREMCHG.into()),
            Ok(false) | Err(Failure { errno: Errno::EACCES, .. }) => Ok(checked),
            Err(failure) if failure.ends_optional_request() => Err(failure),
            Err(_) => Ok(DirCheck { now: DirStamp { index: checked.now.index, ..last }, has_gap: false }),
        }
    }

    /// Whether a directory has files, and other hosts have written all of them after this time.
    fn lacks_survivor(&self, dir: &str, time_ns: u64) -> Result<bool> {
        let (mut dirs, mut has_files) = (vec![dir.to_owned()], false);
        for _ in 0..PAGES_MAX {
            let Some(dir) = dirs.pop() else { break };
            let page = self.cluster.list(&dir, &PageQuery::after(""), 0, Retry::Never)?;
            if page.oldest_ns().is_some_and(|oldest_ns| oldest_ns <= time_ns) {
                return Ok(false);
            }
            for (key, version) in page.keys_after("").filter_map(|key| Some((key, page.get(key)?))) {
                match key.strip_suffix('/') {
                    Some(name) => dirs.push(path::join(&dir, name)),
                    None if self.is_known(&path::join(&dir, key), version)? => return Ok(false),
                    None => has_files = true,
                }
            }
        }
        Ok(has_files)
    }

    /// Whether this mount has written or seen a listed version, or the log that it continues.
    fn is_known(&self, path: &str, listed: Version) -> Result<bool> {
        let node = self.tree().named(path).unwrap_or(0);
        match self.with_inode(node, Inode::object).ok().flatten() {
            Some(known) if known.version == listed => Ok(true),
            Some(known) if known.version.size < listed.size => Ok(self
                .cluster
                .head(path, false, Retry::Never)?
                .is_some_and(|now| now.contains(&known.at(path)))),
            _ => Ok(false),
        }
    }
}
