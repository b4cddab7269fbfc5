//! Refuses mountpaths that are one disk, or that lie inside each other.

use std::path::Path;

use crate::location::Location;
use crate::registry::{Registry, Standing, identity_at};
use crate::{NodeConfig, NodeError};

/// A mountpath, with the facts that tell it from others.
pub(crate) struct Site<'p> {
    path: &'p Path,
    location: Location,
    /// The UUID in its identity file.
    uuid: Option<String>,
}

impl<'p> Site<'p> {
    /// A mountpath that is open, or is about to be opened.
    pub(crate) fn of(path: &'p Path) -> Self {
        Self { uuid: identity_at(path).map(|identity| identity.mountpath), ..Self::unread(path) }
    }

    /// A mountpath that is out of service. Its disk may not answer, so its identity file is not read.
    pub(crate) fn unread(path: &'p Path) -> Self {
        Self { path, location: Location::of(path), uuid: None }
    }

    /// The reason to refuse this mountpath if it is the same disk as `other`.
    pub(crate) fn repeats(&self, other: &Site<'_>) -> Option<String> {
        let path = other.path.display();
        if self.location.is(&other.location) {
            return Some(format!("is the same directory as {path}: expected each disk once"));
        }
        (self.uuid.is_some() && self.uuid == other.uuid).then(|| {
            format!("has the identity of {path}, so it is that disk or a copy of it: unmount one of the two")
        })
    }

    /// Like [`Site::repeats`], but also refuses a mountpath that contains `other` or lies in it.
    pub(crate) fn overlaps(&self, other: &Site<'_>) -> Option<String> {
        let nested = || format!("and {} are one inside the other", other.path.display());
        self.repeats(other).or_else(|| self.location.overlaps(&other.location).then(nested))
    }

    /// The reason to refuse this mountpath if the node's directory is on it.
    pub(crate) fn holds_state(&self, dir: &Path) -> Option<String> {
        self.location.contains(&Location::of(dir)).then(|| {
            format!("holds the node's directory {}: expected `dir` outside of the mountpaths", dir.display())
        })
    }
}

/// Refuses directories that overlap, among those of the configuration and those that the node remembers. It creates
/// nothing.
pub fn check_directories(config: &NodeConfig) -> Result<(), NodeError> {
    check(config, &Registry::read_for(config)?)
}

/// Like [`check_directories`], with the node's registry.
pub(crate) fn check(config: &NodeConfig, registry: &Registry) -> Result<(), NodeError> {
    let is_configured = |path: &Path| config.mountpaths.iter().any(|own| own.as_os_str() == path.as_os_str());
    let remembered = registry.paths().filter(|path| !is_configured(path));
    let mut sites: Vec<(Site<'_>, bool)> = Vec::new();
    for path in remembered.chain(config.mountpaths.iter().map(|path| path.as_path())) {
        let (site, is_open) = match registry.standing(path) {
            Some(Standing::Detached) => continue,
            Some(Standing::Disabled) if registry.knows(path) => (Site::unread(path), false),
            _ => (Site::of(path), true),
        };
        // Earlier versions have accepted directories inside each other. That loses nothing, so such disks stay in use.
        let is_new = |site: &Site<'_>| site.uuid.is_none() && registry.standing(site.path).is_none();
        let clash = sites.iter().find_map(|(other, is_other_open)| match is_new(&site) || is_new(other) {
            true => site.overlaps(other),
            false => site.repeats(other).filter(|_| is_open && *is_other_open),
        });
        if let Some(why) = clash.or_else(|| site.holds_state(&config.dir).filter(|_| is_new(&site))) {
            return Err(NodeError::Mountpath { path: path.display().to_string(), why });
        }
        sites.push((site, is_open));
    }
    Ok(())
}
