//! The Unix socket on which mounts on this host get the node's files.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;

use crate::NodeError;

/// Listens at `path`, in place of the socket of an earlier run. Only root and the node's user can connect, and each request
/// still needs its credential. No other user could give a file to the kernel.
pub(crate) fn listen(path: &Path) -> Result<UnixListener, NodeError> {
    let bind = || -> io::Result<UnixListener> {
        let is_socket = fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket());
        if is_socket
            && UnixStream::connect(path).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
        {
            fs::remove_file(path)?;
        }
        let listener = UnixListener::bind(path)?;
        fs::set_permissions(path, Permissions::from_mode(0o600))?;
        listener.set_nonblocking(true).map(|()| listener)
    };
    bind().map_err(|error| NodeError::Io { what: format!("mount_socket {}", path.display()), error })
}
