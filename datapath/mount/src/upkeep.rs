//! The work of a mount that no request asks for: it uploads in the background, reports to the cluster, and keeps its tables within their limits.

use std::fs::File;
use std::io::{self, BufReader, Read as _, Write as _};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::thread::{Builder, sleep};
use std::time::Duration;

use nix::unistd::Pid;
use weir_files::{ROOT, path};
use weir_fuse::Reply;

use crate::calls::Mount;
use crate::supervise::Ended;
use crate::{host, recovery};

/// Time between two reports, and between two probes of a node that is down.
const REPORT_EVERY: Duration = Duration::from_secs(2);
/// Time between two looks at the tables.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// Time between two looks for the locks that need a renewal.
const LEASES_EVERY: Duration = Duration::from_secs(1);
/// Time between two searches for the staging directories of ended mounts.
const ADOPT_EVERY: Duration = Duration::from_secs(10);
/// Inodes that are looked at with one lock of the tree.
const INODES_TOGETHER: usize = 1024;

/// Starts the threads. `ended` gets a message if the process `supervisor` dies.
pub(crate) fn start(
    mount: Arc<Mount>,
    notifier: Command,
    supervisor: Pid,
    ended: Sender<Ended>,
) -> io::Result<()> {
    let every = |name: &str, pause: Duration, mut work: Box<dyn FnMut(&Mount) + Send>| {
        let mount = mount.clone();
        Builder::new().name(name.into()).spawn(move || {
            loop {
                work(&mount);
                sleep(pause);
            }
        })
    };
    every(
        "report",
        REPORT_EVERY,
        Box::new(|mount| {
            mount.client.probe_local();
            report(mount);
        }),
    )?;
    every("probe", REPORT_EVERY, Box::new(|mount| mount.client.tend()))?;
    every("origin", REPORT_EVERY, Box::new(|mount| mount.client.probe_origin()))?;
    every("leases", LEASES_EVERY, Box::new(|mount| mount.files.renew_leases()))?;
    every("locks", Duration::ZERO, Box::new(Mount::serve_waiters))?;
    if mount.settings.staging.is_some() {
        every("logs", LOOK_EVERY, Box::new(|mount| mount.files.upload_due(false)))?;
        every("retries", LOOK_EVERY, Box::new(|mount| mount.files.upload_due(true)))?;
        // The previous mount may still be ending when this one starts.
        every("adopt", ADOPT_EVERY, Box::new(adopt))?;
        every("renames", REPORT_EVERY, Box::new(|mount| mount.files.poll_renames()))?;
    }
    let mut pruner = Pruner { command: notifier, child: None, next: 0 };
    every("prune", LOOK_EVERY, Box::new(move |mount| pruner.prune(mount)))?;
    every(
        "upkeep",
        LOOK_EVERY,
        Box::new(move |mount| {
            if nix::unistd::getppid() != supervisor {
                let _ = ended.send(Ended::Replaced);
            }
            tidy(mount);
        }),
    )
    .map(drop)
}

/// Prepares a writable mount for its first request.
pub(crate) fn recover(mount: &Mount) {
    let Some(dir) = &mount.settings.staging else { return };
    if let Err(error) = recovery::recover_own(dir, &mount.files, &*mount.host) {
        tracing::warn!("cannot recover the unsaved files in {}: {error}", dir.display());
    }
    adopt(mount);
    // This listing answers lookups if later ones fail.
    drop(mount.files.stat(ROOT, 0));
}

fn adopt(mount: &Mount) {
    mount.host.staging.keep_reserve();
    let Some((dir, source)) =
        mount.settings.staging.as_ref().filter(|dir| dir.exists()).zip(mount.client.source())
    else {
        return;
    };
    if let Err(error) =
        recovery::label(dir, &source).and_then(|()| recovery::adopt(dir, &source, &mount.files, &*mount.host))
    {
        tracing::warn!("cannot recover the unsaved files beside {}: {error}", dir.display());
    }
}

/// Sends the figures, and saves the map of the answer for the next worker.
pub(crate) fn report(mount: &Mount) {
    match mount.client.report(&mount.files.unsaved(), &mount.files.notices()) {
        Ok(map) => mount.files.tree().set_notes(map),
        Err(failure) => tracing::debug!("no report: {}", failure.why),
    }
}

fn tidy(mount: &Mount) {
    let now_ns = host::now_ns();
    mount.files.expire();
    if mount.ahead.is_short() {
        let readings = Vec::from_iter(mount.readings.lock().values().cloned());
        readings.iter().for_each(|reading| reading.lock().stream.yield_if_paused());
    }
    // A backing file keeps its space on the node's disk, even after the object is deleted or evicted.
    let backed = mount.backed.lock().len();
    for _ in 0..backed {
        let Some(node) = mount.backed.lock().pop_front() else { return };
        let mut tree = mount.files.tree();
        match tree.get(node).filter(|inode| inode.backing.is_some()).map(|inode| inode.using) {
            Some(using) if using.handles == 0 && using.trusted_until_ns <= now_ns => {
                tree.edit(node, |inode| inode.backing = None);
            }
            Some(using) => {
                mount.backed.lock().push_back(node);
                if using.handles == 0 {
                    // Most of the others are younger.
                    return;
                }
            }
            None => {}
        }
    }
}

/// Has the kernel forget files while there are too many inodes. By itself it does so only when the host is short of memory.
/// Also expires the names of directories that other hosts have renamed.
///
/// A process of its own sends these messages. Each may wait for a lookup, and a worker that died in that wait would never end.
struct Pruner {
    command: Command,
    child: Option<Child>,
    /// The inode at which the search goes on.
    next: u64,
}

impl Pruner {
    fn prune(&mut self, mount: &Mount) {
        for (dir, name) in mount.files.take_moved_dirs() {
            self.send(mount, &Reply::expire_name(dir, &name));
        }
        let most = mount.settings.inodes_max();
        let count = mount.files.tree().count();
        if count <= most {
            return;
        }
        for _ in 0..(count - most / 8 * 7).div_ceil(INODES_TOGETHER) {
            let (tree, mut notices) = (mount.files.tree(), Vec::new());
            let mut some = tree.from(self.next).take(INODES_TOGETHER).peekable();
            self.next = 0;
            while let Some((node, inode)) = some.next() {
                self.next =
                    if some.peek().is_some() || tree.from(node + 1).next().is_some() { node + 1 } else { 0 };
                let (dir, name) = path::split(inode.path());
                if let Some(dir) = tree.named(dir).filter(|_| !inode.is_dir && inode.using.handles == 0) {
                    notices.extend(Reply::forget_name(dir, name));
                }
            }
            drop(some);
            drop(tree);
            if !self.send(mount, &notices) {
                return;
            }
        }
    }

    fn send(&mut self, mount: &Mount, notices: &[u8]) -> bool {
        let Err(error) = self.write(mount, notices) else { return true };
        tracing::warn!("the kernel cannot be told to forget files: {error}");
        self.child.take().iter_mut().for_each(|child| drop(child.wait()));
        false
    }

    fn write(&mut self, mount: &Mount, notices: &[u8]) -> io::Result<()> {
        let child = match &mut self.child {
            Some(child) => child,
            None => self
                .child
                .insert(self.command.stdin(Stdio::piped()).stdout(mount.host.device.try_clone()?).spawn()?),
        };
        child.stdin.as_mut().map_or(Ok(()), |pipe| pipe.write_all(notices))
    }
}

/// The program of that process: it writes each message from `pipe` to the FUSE device, until the pipe ends.
pub fn forward_notices(pipe: File, mut device: File) {
    let (mut pipe, mut len) = (BufReader::new(pipe), [0; 4]);
    while pipe.read_exact(&mut len).is_ok() {
        let mut notice = len.to_vec();
        notice.resize((u32::from_ne_bytes(len) as usize).max(len.len()), 0);
        if pipe.read_exact(&mut notice[len.len()..]).is_ok() {
            // It fails if the kernel has forgotten the name already.
            drop(device.write(&notice));
        }
    }
}
