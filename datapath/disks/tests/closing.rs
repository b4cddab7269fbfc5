//! Tests that a committer which is removing a large bucket stops as soon as the node does, and that the next
//! start continues the removal.

use std::time::Duration;

use weir_disks::{Admission, serve_changes};
use weir_ring::{Reactor, ReactorConfig, Sender, mailbox};
use weir_store::sim::{Fault, Faulty, SimDisk, block_on};
use weir_store::{Attach, BootId, Committer, Disk as _, DiskPath, Mountpath, MountpathOptions, Request};

/// Number of directories in the bucket. Each has one object.
const DIRS: usize = 500;

/// A disk with a removed bucket whose files are all still there.
fn with_removed_bucket() -> SimDisk {
    let disk = SimDisk::new();
    let path = |text: String| DiskPath::root().join_all(text).unwrap();
    block_on(async {
        let whose = Attach {
            cluster: "c".into(),
            node: "n".into(),
            mountpath: Some("m".into()),
            epoch_min: 0,
            create: true,
        };
        Mountpath::attach(&disk, &whose, MountpathOptions::new(BootId([1; 16]))).await.unwrap();
        disk.mkdir(&path("%wk/1-0".into())).await.unwrap();
        for n in 0..DIRS {
            disk.mkdir(&path(format!("%wk/1-0/{n}"))).await.unwrap();
            disk.create(&path(format!("%wk/1-0/{n}/object")), false).await.unwrap();
        }
    });
    disk
}

fn objects(disk: &SimDisk) -> usize {
    disk.paths().iter().filter(|path| path.ends_with("/object")).count()
}

/// Runs a committer until `is_time`, which is checked at intervals of `look`.
fn serve(disk: &SimDisk, look: Duration, is_time: impl Fn(&SimDisk) -> bool + 'static) {
    let config = ReactorConfig { buffers: 1, spin: Duration::ZERO, ..ReactorConfig::default() };
    let reactor = Reactor::new(&config).unwrap();
    let handle = reactor.handle();
    let (sender, changes) = mailbox::<Request<u64>>(1);
    let own = Faulty::new(disk.clone(), 0, Fault::NoSpace);
    let (watched, watching) = (disk.clone(), handle.clone());
    let stop = async move {
        let ports: Sender<Request<u64>> = sender;
        while !is_time(&watched) {
            watching.sleep(look).await;
            watching.yield_now().await;
        }
        drop(ports);
    };
    reactor.block_on(async {
        let whose = Attach {
            cluster: "c".into(),
            node: "n".into(),
            mountpath: Some("m".into()),
            epoch_min: 0,
            create: false,
        };
        let options = MountpathOptions { journal_bytes: 1 << 20, ..MountpathOptions::new(BootId([1; 16])) };
        let mountpath = Mountpath::attach(&own, &whose, options).await.unwrap();
        let mut committer = Committer::new(own, mountpath);
        committer.recover().await.unwrap();
        handle.spawn(stop).unwrap();
        serve_changes(handle, committer, changes.into(), &Admission::default()).await;
    });
}

#[test]
fn a_stop_does_not_wait_for_the_removal_of_a_bucket() {
    let disk = with_removed_bucket();
    let begun = disk.entries_read();
    serve(&disk, Duration::ZERO, move |disk| disk.entries_read() > begun + 200);
    let left = objects(&disk);
    assert!(left > 0 && left < DIRS, "{left} objects left");
    serve(&disk, Duration::from_millis(50), |disk| objects(disk) == 0);
    assert_eq!(objects(&disk), 0);
}
