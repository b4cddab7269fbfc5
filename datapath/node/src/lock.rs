//! Locks that keep a second process from using the same directory or port.

use std::fs::File;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::{NodeError, owner};

/// How long the listeners of a dead process can still exist.
const PREDECESSOR_MAX: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(5);

/// Holds a directory and ports until dropped. The kernel releases both if the process dies.
#[derive(Debug)]
pub(crate) struct ProcessLocks {
    _dir: File,
    // Abstract sockets named after the addresses. The addresses alone are no lock: with SO_REUSEPORT, another
    // process of the same user can listen on them, too.
    _ports: Vec<UnixListener>,
}

impl ProcessLocks {
    /// Locks the directory and the addresses. An error names the setting to change. A missing directory is created only
    /// after the addresses are locked.
    pub(crate) fn take(dir: &Path, listen: impl IntoIterator<Item = SocketAddr>) -> Result<Self, NodeError> {
        let there = dir.is_dir().then(|| directory(dir)).transpose()?;
        let ports = listen.into_iter().map(port).collect::<Result<_, _>>()?;
        let file = match there {
            Some(file) => file,
            None => {
                std::fs::create_dir_all(dir).map_err(|error| failed(dir, dir, error))?;
                directory(dir)?
            }
        };
        Ok(Self { _dir: file, _ports: ports })
    }
}

fn failed(what: &Path, dir: &Path, error: std::io::Error) -> NodeError {
    NodeError::Io { what: what.display().to_string(), error: owner::explained(error, what, dir) }
}

/// Locks an existing directory.
fn directory(dir: &Path) -> Result<File, NodeError> {
    let path = dir.join("lock");
    let file = File::options().create(true).truncate(false).write(true).open(&path);
    let file = file.map_err(|error| failed(&path, dir, error))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(std::fs::TryLockError::WouldBlock) => {
            let what = format!("directory {}", dir.display());
            Err(NodeError::Locked { what, choose: "--dir" })
        }
        Err(std::fs::TryLockError::Error(error)) => Err(failed(&path, dir, error)),
    }
}

/// Locks one address if it is free.
fn port(listen: SocketAddr) -> Result<UnixListener, NodeError> {
    let io = |what: &Path, error| NodeError::Io { what: what.display().to_string(), error };
    {
        let taken = || NodeError::Locked { what: format!("address {listen}"), choose: "--port" };
        let name = std::os::unix::net::SocketAddr::from_abstract_name(format!("weir-{listen}"))
            .map_err(|e| io(Path::new("abstract socket"), e))?;
        let port = UnixListener::bind_addr(&name).map_err(|_| taken())?;
        // A plain bind finds a foreign server on the port. It can also find this node's predecessor: after a
        // kill, its listeners exist until the kernel has closed its rings, which takes a moment.
        let give_up = Instant::now() + PREDECESSOR_MAX;
        loop {
            match TcpListener::bind(listen) {
                Ok(_) => return Ok(port),
                Err(e) if e.kind() == ErrorKind::AddrInUse && Instant::now() < give_up => sleep(RETRY),
                Err(e) if e.kind() == ErrorKind::AddrInUse => return Err(taken()),
                Err(error) => return Err(NodeError::Io { what: format!("listen on {listen}"), error }),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_taker_is_refused() {
        let (a, b) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = free.local_addr().unwrap();
        let busy = ProcessLocks::take(a.path(), [addr]).unwrap_err().to_string();
        assert!(busy.contains(&addr.to_string()), "{busy}");
        let new = b.path().join("new");
        ProcessLocks::take(&new, [addr]).unwrap_err();
        assert!(!new.exists(), "nothing is made for a node that does not start");
        drop(free);
        let held = ProcessLocks::take(a.path(), [addr]).unwrap();
        let dir = ProcessLocks::take(a.path(), [addr]).unwrap_err().to_string();
        assert!(dir.contains("directory"), "{dir}");
        let port = ProcessLocks::take(b.path(), [addr]).unwrap_err().to_string();
        assert!(port.contains("--port"), "{port}");
        drop(held);
        ProcessLocks::take(b.path(), [addr]).unwrap();
    }
}
