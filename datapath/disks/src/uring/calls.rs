//! Helpers for the disk's system calls.

use std::ffi::CString;
use std::io;

use weir_ring::{Fd, sys};
use weir_store::{DiskError, DiskErrorKind, DiskPath, FileStat};
use weir_threads::Place;

pub(super) fn file_stat(s: &sys::Stat) -> FileStat {
    let regular = s.kind == sys::FileKind::File;
    FileStat { size: s.size, mtime_ns: u64::try_from(s.mtime_ns).unwrap_or(0), regular }
}

/// Writes all of `bytes` with plain system calls.
pub(super) fn write_now(
    write: impl Fn(&Fd, &[u8], u64) -> io::Result<usize>,
    fd: &Fd,
    bytes: &[u8],
    offset: u64,
) -> io::Result<()> {
    let mut written = 0;
    while let Some(rest) = bytes.get(written..).filter(|r| !r.is_empty()) {
        match write(fd, rest, offset + written as u64) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(n) => written += n,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    Ok(())
}

pub(super) fn c_path(path: &DiskPath) -> io::Result<CString> {
    let bytes = if path.is_root() { b".".as_slice() } else { path.as_bytes() };
    Ok(CString::new(bytes)?)
}

pub(super) fn c_name(name: &str, path: &DiskPath) -> Result<CString, DiskError> {
    CString::new(name).map_err(|_| DiskError::at("xattr", path, DiskErrorKind::Refused))
}

pub(super) fn at(operation: &'static str, path: &DiskPath, e: &io::Error) -> DiskError {
    if let Some(super::watched::Stalled(mountpath)) = e.get_ref().and_then(|cause| cause.downcast_ref()) {
        return DiskError { operation, path: mountpath.clone(), kind: DiskErrorKind::Stalled, errno: None };
    }
    match e.raw_os_error() {
        Some(errno) => DiskError::from_errno(operation, path.to_string(), errno),
        None => DiskError::at(operation, path, DiskErrorKind::Io),
    }
}

/// Runs a system call on a new thread. For calls that io_uring lacks and that may take long.
pub(super) async fn on_thread(
    name: &str,
    call: impl FnOnce() -> io::Result<()> + Clone + Send + 'static,
) -> io::Result<()> {
    let (tell, done) = futures_channel::oneshot::channel();
    let inline = call.clone();
    if weir_threads::spawn(name, Place::Service, move || drop(tell.send(call()))).is_err() {
        // The host allows no further thread. An error would count against the disk, so this thread blocks instead.
        return inline();
    }
    done.await.unwrap_or_else(|_| Err(io::Error::from_raw_os_error(libc::EIO)))
}
