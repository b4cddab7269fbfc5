//! A process at its limit of threads, as in a container with a low `--pids-limit`, or of open files.

use weir_disks::{HealthBounds, Role, check_disk};
use weir_ring::IoBackend;
use weir_store::{Disk as _, DiskPath};

use crate::real::Bench;
use crate::seccomp::refusing;

/// A failed sync would take the disk out of service.
#[test]
fn syncs_succeed_when_no_thread_can_start() {
    let dir = tempfile::tempdir().unwrap();
    IoBackend::Auto.select().unwrap();
    // ENOMEM makes the rings of this thread fall back, too.
    refusing(&[libc::SYS_clone, libc::SYS_clone3, libc::SYS_io_uring_setup], libc::ENOMEM, || {
        assert!(std::thread::Builder::new().spawn(|| ()).is_err());
        let Bench { reactor, disk, .. } = Bench::new(dir.path(), Role::Committer);
        reactor.block_on(disk.sync_all()).unwrap();
        reactor.block_on(disk.sync_dir(&DiskPath::root())).unwrap();
    });
}

#[test]
fn a_health_check_that_can_open_no_file_does_not_fail_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    for (errno, passes) in
        [(libc::EMFILE, true), (libc::ENFILE, true), (libc::ENOMEM, true), (libc::EIO, false)]
    {
        refusing(&[libc::SYS_openat], errno, || {
            let checked = check_disk(dir.path(), "m1", HealthBounds { files: 4, errors: 1 });
            assert_eq!(checked.is_ok(), passes, "{errno}: {checked:?}");
        });
    }
}
