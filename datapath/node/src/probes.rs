//! Tries for `--check` what a start would need of the kernel, the addresses and the disks. It leaves nothing behind.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::net::TcpListener;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use nix::fcntl::OFlag;
use weir_ring::{Reactor, ReactorConfig, sys};

use crate::registry::Registry;
use crate::{NodeConfig, NodeError};

/// Fails if the node could not start on this host. Returns warnings.
pub(crate) fn of_host(config: &NodeConfig) -> Result<Vec<String>, NodeError> {
    let reactor = Reactor::new(&ReactorConfig { buffers: 0, ..ReactorConfig::default() });
    reactor.map_err(|error| NodeError::Io { what: "io_uring".into(), error: io::Error::other(error) })?;
    for address in [Some(config.listen), config.intra_control, config.intra_data].into_iter().flatten() {
        // Another port, because the node that is to be restarted may have this one.
        let bound = TcpListener::bind((address.ip(), 0));
        bound.map_err(|error| NodeError::Io { what: format!("listen on {address}"), error })?;
    }
    // A node starts without a disk that it knows and that has failed.
    let registry = Registry::read(&config.dir)?;
    let new = config.mountpaths.iter().filter(|path| !registry.knows(path));
    new.filter_map(|path| of_disk(path).transpose()).collect()
}

/// Gives an attribute to a file without a name, in the mountpath or where it would be made.
fn of_disk(mountpath: &Path) -> Result<Option<String>, NodeError> {
    let refused = |why: String| Err(NodeError::Mountpath { path: mountpath.display().to_string(), why });
    let dir = mountpath.ancestors().find(|dir| dir.exists()).unwrap_or(mountpath);
    let file = match File::options().write(true).mode(0o600).custom_flags(OFlag::O_TMPFILE.bits()).open(dir) {
        Ok(file) => file,
        Err(error) if error.kind() == ErrorKind::ReadOnlyFilesystem => return refused(error.to_string()),
        // The node may run as another user than this check.
        Err(error) => return Ok(Some(format!("mountpath {} is not checked: {error}", mountpath.display()))),
    };
    match sys::fsetxattr(&file, c"user.weir", &[0; weir_store::ATTRIBUTE_BYTES_MIN]) {
        Ok(()) => Ok(None),
        Err(error) => refused(format!("its files take no extended attributes ({error}): use XFS or ext4")),
    }
}
