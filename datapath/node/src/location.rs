//! Finds the directory that a path leads to, so that directories are not compared by the text of their paths.

use std::fs;
use std::path::{Component, Path, PathBuf};

use weir_etl::Mount;

/// The most links that one path may lead through. The kernel has the same limit.
const LINKS_MAX: u32 = 40;

/// The place of a directory on this host. The directory need not exist.
#[derive(Debug)]
pub struct Location {
    /// The absolute path without links and `..`.
    path: PathBuf,
    /// The device, and the path from the root of its file system. Bind mounts of one directory agree in both.
    on_device: Option<((u64, u64), PathBuf)>,
}

impl Location {
    /// The place to which `path` leads at present.
    pub fn of(path: &Path) -> Self {
        let mut links_left = LINKS_MAX;
        let path = resolved(&std::path::absolute(path).unwrap_or_else(|_| path.to_owned()), &mut links_left);
        let mounts = Mount::all().unwrap_or_default();
        let above = mounts.iter().filter_map(|mount| Some((mount, path.strip_prefix(&mount.point).ok()?)));
        // Of several mounts at one point, the last one is visible.
        let nearest = above.max_by_key(|(mount, _)| mount.point.as_os_str().len());
        let on_device = nearest.map(|(mount, rest)| (mount.number, mount.root.join(rest)));
        Self { path, on_device }
    }

    /// Whether `other` is this directory, or lies in it.
    pub fn contains(&self, other: &Self) -> bool {
        let on_devices = self.on_device.as_ref().zip(other.on_device.as_ref());
        other.path.starts_with(&self.path)
            || on_devices.is_some_and(|(outer, inner)| outer.0 == inner.0 && inner.1.starts_with(&outer.1))
    }

    /// Whether both are one directory.
    pub(crate) fn is(&self, other: &Self) -> bool {
        self.contains(other) && other.contains(self)
    }

    /// Whether either directory contains the other.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.contains(other) || other.contains(self)
    }
}

/// Like [`fs::canonicalize`], but also for a path whose end is missing, and for a link to such a path.
fn resolved(path: &Path, links_left: &mut u32) -> PathBuf {
    let mut real = PathBuf::new();
    for part in path.components() {
        if part == Component::ParentDir {
            real.pop();
            continue;
        }
        real.push(part);
        if *links_left > 0
            && let Ok(target) = fs::read_link(&real)
        {
            *links_left -= 1;
            real.pop();
            real = resolved(&real.join(target), links_left);
        }
    }
    real
}
