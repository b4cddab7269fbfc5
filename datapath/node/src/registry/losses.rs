//! What the loss of a disk means for mirrored objects and for pending changes.

use std::path::{Path, PathBuf};

use weir_types::Bucket;

use super::{Registry, Standing, key};

impl Registry {
    /// Notes that a disk in service is gone with its objects. Call this before its state changes.
    pub(crate) fn note_lost(&mut self, path: &Path) {
        if self.standing(path).is_some_and(Standing::is_open) {
            let has_other = self.placed().iter().any(|other| *other != key(path));
            self.lost_mirrors |= self.degraded || !self.settled || !has_other;
            (self.lost, self.degraded) = (true, true);
        }
    }

    /// The disks that an operator has marked as replaced.
    pub(crate) fn replaced(&self) -> impl Iterator<Item = PathBuf> {
        self.mountpaths.iter().filter(|(_, known)| known.replaced).map(|(path, _)| path.into())
    }

    /// Marks a bucket's pending changes as stale on all disks that are out of service. Returns whether that is news.
    pub(crate) fn mark_stale(&mut self, entries: &Bucket) -> bool {
        let disabled = self.mountpaths.values_mut().filter(|known| known.standing == Standing::Disabled);
        disabled.fold(false, |is_new, known| known.stale_pending.insert(entries.to_string()) | is_new)
    }

    /// Whether the disk has that mark.
    pub(crate) fn is_stale(&self, path: &Path, entries: &Bucket) -> bool {
        self.mountpaths
            .get(&key(path))
            .is_some_and(|known| known.stale_pending.contains(&entries.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mirrors_survive_one_lost_disk_of_a_resilvered_set() {
        for (disks, settled, lost, are_gone) in [
            ("ab", true, "a", false),
            ("a", true, "a", true),
            ("abc", true, "ab", true),
            ("ab", false, "a", true),
            ("ab", true, "aa", false),
        ] {
            let known =
                disks.chars().map(|disk| format!("[mountpaths.{disk}]\nuuid = '{disk}'\nepoch = 1\n"));
            let mut registry: Registry =
                toml::from_str(&format!("settled = {settled}\n{}", String::from_iter(known))).unwrap();
            for disk in lost.chars().map(|disk| PathBuf::from(disk.to_string())) {
                registry.note_lost(&disk);
                registry.disable(&disk, "failed", false);
                registry = toml::from_str(&toml::to_string(&registry).unwrap()).unwrap();
            }
            assert_eq!(registry.lost_mirrors, are_gone, "{lost} of {disks}");
        }
    }
}
