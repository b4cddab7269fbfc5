//! Writes through the ring.

use std::io;
use std::ops::Range;

use weir_ring::{Buf, DiskRing, Fd};

use super::RingDisk;
use crate::faults::Wait;

impl RingDisk {
    /// Writes `buf[range]`; `offset` is where `buf[0]` would go. `flags` are those of pwritev2(2).
    pub(super) async fn write_all(
        &self,
        fd: &Fd,
        offset: u64,
        mut buf: Buf,
        range: Range<usize>,
        flags: i32,
    ) -> (Buf, io::Result<()>) {
        let mut at = range.start;
        while at < range.end {
            let write =
                |ring: &DiskRing, buf| ring.write_with(fd, buf, at..range.end, offset + at as u64, flags);
            let (done, back) = self.transfer(Wait::Write, buf, write).await;
            buf = back;
            match done {
                Ok(0) => return (buf, Err(io::ErrorKind::WriteZero.into())),
                Ok(n) => at += n,
                Err(e) if e.raw_os_error() == Some(libc::EINTR) => {}
                Err(e) => return (buf, Err(e)),
            }
        }
        (buf, Ok(()))
    }
}
