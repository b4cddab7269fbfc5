//! Recognises a known disk at a new path. The registry must not take it for two disks, of which the old one is emptied
//! into the new one.

use std::path::{Path, PathBuf};

use super::{Known, Registry, Standing, identity_at, key};
use crate::location::Location;

impl Registry {
    /// Moves the entry of each disk to the path under which the disk is configured. Earlier versions have made an entry
    /// for each path of a disk, and those become one. Returns each former path with its new one.
    pub(super) fn follow_renames(&mut self, configured: &[PathBuf]) -> Vec<(String, String)> {
        let told: Vec<String> = configured.iter().map(|path| key(path)).collect();
        let open = self.mountpaths.iter().filter(|(_, known)| known.standing.is_open());
        let others: Vec<String> = open.map(|(path, _)| path.clone()).filter(|p| !told.contains(p)).collect();
        let mut renames = Vec::new();
        for path in told.iter().chain(&others) {
            if renames.iter().any(|(former, _)| former == path) {
                continue;
            }
            for former in self.former_paths(path, &told) {
                self.rename(&former, path);
                renames.push((former, path.clone()));
            }
        }
        renames
    }

    /// The other paths under which the registry has the disk at `path`, except the configured ones.
    fn former_paths(&self, path: &str, told: &[String]) -> Vec<String> {
        let uuid_at = |path: &str| identity_at(Path::new(path)).map(|identity| identity.mountpath);
        let found = uuid_at(path);
        if self.mountpaths.get(path).is_some_and(|own| Some(&own.uuid) != found.as_ref()) {
            // The disk of this path is missing or swapped, which the start reports.
            return Vec::new();
        }
        let is_here = |other: &str| Location::of(Path::new(other)).is(&Location::of(Path::new(path)));
        let is_former = |other: &str, known: &Known| match &found {
            // If another directory still has this identity, one of the two is a copy, and may lack objects.
            Some(uuid) => *uuid == known.uuid && (is_here(other) || uuid_at(other) != found),
            // A disk that is not mounted must not be taken for a new one.
            None => known.standing != Standing::Detached && is_here(other),
        };
        let others = self.mountpaths.iter().filter(|(other, _)| *other != path && !told.contains(other));
        others.filter(|(other, known)| is_former(other, known)).map(|(other, _)| other.clone()).collect()
    }

    fn rename(&mut self, former: &str, path: &str) {
        let Some(moved) = self.mountpaths.remove(former) else { return };
        let was_placed = moved.standing != Standing::Detached;
        let own = self.mountpaths.entry(path.to_owned()).or_insert_with(|| moved.clone());
        let epoch = own.epoch.max(moved.epoch);
        // Of two entries, the one that keeps the disk in use counts.
        if moved.standing < own.standing {
            *own = moved;
        }
        own.epoch = epoch;
        if was_placed {
            // Placement hashes the paths. So any name may be on the wrong disk, also on one that is out of service.
            self.settled = false;
            let out = self.mountpaths.values_mut().filter(|known| known.standing == Standing::Disabled);
            out.for_each(|known| known.any = true);
        }
    }
}
