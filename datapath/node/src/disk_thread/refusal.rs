//! Explains why a disk is refused and what to do about it.

use std::path::Path;

use weir_agreement::PROCEDURE;
use weir_disks::StartError;
use weir_store::{IdentityError, StoreError};

use crate::NodeError;
use crate::owner;
use crate::registry::Registry;
use crate::starting_shard::shard_error;

/// "Operation not permitted" and "Permission denied" (errno(3)).
const DENIED: [i32; 2] = [1, 13];
/// "Invalid argument": the answer to a direct transfer that is not aligned to the disk's sectors.
const INVALID: i32 = 22;
/// "Read-only file system".
const READ_ONLY: i32 = 30;

/// The reason without the mountpath's name.
pub(super) fn why(path: &Path, error: &StartError, registry: &Registry) -> String {
    if !path.exists() {
        return "has no identity file, and its directory does not exist: is the disk mounted?".into();
    }
    let StartError::Mountpath { error, .. } = error else { return error.to_string() };
    let plain = error.to_string();
    // The store's texts begin with "mountpath", which the message already names.
    let plain = plain.strip_prefix("mountpath ").unwrap_or(&plain);
    let more = match error.as_ref() {
        StoreError::Identity(IdentityError::Swapped { got, .. }) => registry
            .path_of(got)
            .map(|other| format!("the disk of {other} is mounted here: mount each disk at its own path")),
        StoreError::Identity(IdentityError::Foreign { .. }) => {
            Some(format!("keep the disk as it is. If the node has lost its directory, {PROCEDURE}"))
        }
        StoreError::Identity(IdentityError::Stale { .. }) => Some(
            "it is an old copy, or an empty disk has replaced it. Its objects may have been deleted or replaced since. \
             Copy the files that you still need from it, and then empty it"
                .into(),
        ),
        StoreError::Disk(disk) if disk.errno.is_some_and(|errno| DENIED.contains(&errno)) => {
            owner::advice(&path.join(&disk.path), path)
        }
        StoreError::Disk(disk) if disk.errno == Some(READ_ONLY) => Some(format!(
            "it is read-only for this process. Under systemd, add ReadWritePaths={} with `systemctl edit weir`",
            path.display()
        )),
        StoreError::Disk(disk) if disk.errno == Some(INVALID) => Some(
            "the disk may be healthy, with sectors above 4 KiB. Format it with sectors of 512 bytes or 4 KiB"
                .into(),
        ),
        _ => None,
    };
    more.map_or_else(|| plain.to_owned(), |more| format!("{plain}: {more}"))
}

/// Whether the disk is missing or unreadable, in contrast to a disk that is the wrong one.
pub(super) fn is_absent(error: &StartError) -> bool {
    match error {
        StartError::Mountpath { error, .. } => {
            matches!(**error, StoreError::Disk(_) | StoreError::Identity(IdentityError::Missing { .. }))
        }
        StartError::Io { error, .. } => !weir_disks::is_shortage(error),
        StartError::Ring(_) | StartError::InUse { .. } => false,
    }
}

/// The error that ends a start because of this disk.
pub(super) fn refusal(path: &Path, error: StartError, registry: &Registry) -> NodeError {
    match error {
        StartError::Ring(_) => shard_error(error),
        _ => NodeError::Mountpath { path: path.display().to_string(), why: why(path, &error, registry) },
    }
}

#[cfg(test)]
mod tests {
    use weir_store::Identity;

    use super::*;
    use crate::registry::Standing;

    #[test]
    fn a_swapped_disk_is_called_by_its_path() {
        let dir = tempfile::tempdir().unwrap();
        let here = dir.path();
        let mut registry = Registry::default();
        for (path, uuid) in [(here, "zero"), (Path::new("/disks/1"), "one")] {
            let identity = Identity {
                cluster: "c".into(),
                node: "n".into(),
                mountpath: uuid.into(),
                format: 1,
                epoch: 1,
            };
            registry.note(path, &identity, Standing::Attached, true);
        }
        let refused = |error: IdentityError| {
            let error =
                StartError::Mountpath { path: here.display().to_string(), error: Box::new(error.into()) };
            refusal(here, error, &registry).to_string()
        };
        let swapped =
            |got: &str| refused(IdentityError::Swapped { expected: "zero".into(), got: got.into() });
        assert!(swapped("one").contains("the disk of /disks/1 is mounted here"), "{}", swapped("one"));
        assert!(swapped("other").contains("got \"other\""), "{}", swapped("other"));
        let stale = refused(IdentityError::Stale { expected: 2, got: 1 });
        assert!(stale.contains("Copy the files that you still need"), "{stale}");
        let missing = refused(IdentityError::Missing { expected: "zero".into() });
        assert!(
            missing.starts_with(&format!("mountpath {}: has no identity file", here.display())),
            "{missing}"
        );
        let gone = StartError::Io { what: "open".into(), error: std::io::ErrorKind::NotFound.into() };
        let gone = refusal(&here.join("none"), gone, &registry).to_string();
        assert!(gone.contains("is the disk mounted?"), "{gone}");
    }
}
