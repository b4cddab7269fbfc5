//! A cluster with default settings whose targets have small file systems, in front of an origin.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicUsize, Ordering};

use nix::sys::statvfs::statvfs;
use serde_json::{Value, json};
use weir_types::limits::EVICTION_PARTS;

use super::extents;
use crate::disks::rig::LoopMount;
use crate::nodes::{Answer, ask, content, output_of, until, weir_command};
use crate::prefetch::cluster::Cluster;
use crate::prefetch::origin::Origin;

pub(crate) const MIB: usize = 1 << 20;
/// The size of most objects.
pub(crate) const OBJECT: usize = 256 << 10;
/// Clients that read at the same time.
const READERS: usize = 4;
/// The default of `space.highwm`, in percent.
const HIGHWM: u64 = 90;

/// The fields are dropped in this order.
pub(crate) struct Tier {
    pub(crate) cluster: Cluster,
    pub(crate) origin: Origin,
    mounts: Vec<LoopMount>,
    dir: tempfile::TempDir,
}

impl Tier {
    /// One target with a disk of 64 MiB. `None` if this process may not mount.
    pub(crate) fn small() -> Option<Self> {
        Self::with_disk(64)
    }

    /// Like [`Self::small`], with a disk that is large enough for extents.
    pub(crate) fn medium() -> Option<Self> {
        Self::with_disk(256)
    }

    fn with_disk(mebibytes: u64) -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        let Some(mount) = LoopMount::make(&dir.path().join("n1"), "mp1", mebibytes) else {
            crate::skip::skip("this process may not mount");
            return None;
        };
        Some(Self::start(dir, 1, vec![mount]))
    }

    /// Targets with plenty of room.
    pub(crate) fn large(targets: u16) -> Self {
        Self::start(tempfile::tempdir().unwrap(), targets, Vec::new())
    }

    fn start(dir: tempfile::TempDir, targets: u16, mounts: Vec<LoopMount>) -> Self {
        let origin = Origin::start();
        let cluster = Cluster::start(dir.path(), targets, origin.port);
        cluster.ok("HEAD /v1/buckets/b?provider=aws", &Value::Null);
        cluster.ok(
            "POST /v1/buckets/own?provider=ais&dont_head_remote_bck=true",
            &json!({"action": "create-bck"}),
        );
        Self { cluster, origin, mounts, dir }
    }

    /// Sends a request to the first target.
    pub(crate) fn of(&self, line: &str, fields: &[&str], body: &[u8]) -> Answer {
        ask(self.cluster.nodes[1].port, line, fields, body).unwrap_or_else(|| panic!("no answer to {line}"))
    }

    /// A metric of the first target's disk.
    pub(crate) fn figure(&self, name: &str) -> usize {
        let text = self.of("GET /metrics", &[], b"").text();
        let line = text.lines().find(|line| line.starts_with(&format!("{name}{{"))).unwrap();
        line.rsplit(' ').next().unwrap().parse().unwrap()
    }

    /// The size of the first target's disk.
    pub(crate) fn size(&self) -> usize {
        self.figure("weir_disk_bytes_total")
    }

    /// Puts objects of `bytes` together at the origin, and returns their names.
    pub(crate) fn dataset(&self, prefix: &str, bytes: usize) -> Vec<String> {
        let names = Vec::from_iter((0..bytes / OBJECT).map(|n| format!("{prefix}/{n:04}")));
        names.iter().for_each(|name| self.origin.put(name, body(name, OBJECT), name));
        names
    }

    /// Reads objects and checks their bytes. Returns the number of GETs that the origin got meanwhile.
    pub(crate) fn read(&self, names: &[String]) -> usize {
        let (before, next) = (self.origin.counts().gets, AtomicUsize::new(0));
        let reader = || {
            while let Some(name) = names.get(next.fetch_add(1, Ordering::Relaxed)) {
                let got = self.of(&format!("GET /s3/b/{name}"), &[], b"");
                assert!(got.status == 200 && got.body == body(name, OBJECT), "{name}: {}", got.head);
            }
        };
        std::thread::scope(|scope| (0..READERS).for_each(|_| drop(scope.spawn(reader))));
        self.origin.counts().gets - before
    }

    /// The bytes in use on the first target's disk.
    pub(crate) fn used(&self) -> usize {
        let found = statvfs(&self.dir.path().join("n1/mp1")).unwrap();
        ((found.blocks() - found.blocks_free()) * found.fragment_size()) as usize
    }

    /// Waits until the evictor has made room for the last reads. It works behind them, and chooses by the reads of its
    /// own time. During a second pass it would take the newest copies, as it must if a dataset does not fit.
    pub(crate) fn evictor_is_done(&self) {
        let is_below_the_mark = |mountpath: &&str| {
            // The metrics lag behind the file system.
            let found = statvfs(&self.dir.path().join("n1").join(mountpath)).unwrap();
            let used = (found.blocks() - found.blocks_free()) * found.fragment_size();
            let total = used + found.blocks_available() * found.fragment_size();
            used <= total * HIGHWM / 100 - total / EVICTION_PARTS
        };
        let mountpaths = &["mp1", "mp2"][..self.mounts.len()];
        until("no eviction is due", || mountpaths.iter().all(is_below_the_mark).then_some(()));
    }

    /// Reads some blocks of an object. Returns the number of GETs that the origin got meanwhile.
    pub(crate) fn read_blocks(
        &self,
        name: &str,
        content: &[u8],
        blocks: impl Iterator<Item = usize>,
    ) -> usize {
        let before = self.origin.counts().gets;
        for at in blocks.map(|block| block * MIB) {
            let got =
                self.of(&format!("GET /s3/b/{name}"), &[&format!("Range: bytes={at}-{}", at + MIB - 1)], b"");
            assert!(got.status == 206 && got.body == content[at..at + MIB], "{name}: {}", got.head);
        }
        self.origin.counts().gets - before
    }

    /// Sets a cache rule for a prefix of the remote bucket.
    pub(crate) fn rule(&self, prefix: &str, mut rule: Value) {
        (rule["bucket"], rule["prefix"]) = (json!("s3://b"), json!(prefix));
        self.cluster.ok("PUT /v1/cache", &rule);
    }

    pub(crate) fn configure(&self, config: &Value) {
        self.cluster.ok("PUT /v1/cluster", &json!({"action": "set-config", "value": config}));
    }

    /// Prefetches a prefix, and returns the job's error. Without a limit, the job would ask for a whole dataset at once.
    pub(crate) fn prefetch(&self, prefix: &str) -> String {
        let line = "POST /v1/buckets/b?provider=aws";
        let order = json!({ "template": prefix, "num-workers": 32 });
        self.cluster.ended(&self.cluster.begin(line, "prefetch-listrange", &order))
    }

    /// Runs the `weir` command, and returns its output.
    pub(crate) fn weir(&self, arguments: &[&str]) -> String {
        let mut command = weir_command();
        command.env("AIS_ENDPOINT", format!("http://127.0.0.1:{}", self.cluster.nodes[0].port));
        output_of(command.args(arguments))
    }

    /// Gives the first target a second disk of 64 MiB.
    pub(crate) fn add_disk(&mut self) {
        let home = self.dir.path().join("n1");
        self.mounts.push(LoopMount::make(&home, "mp2", 64).unwrap());
        self.attach("mp2");
    }

    /// Gives the first target another mountpath.
    pub(crate) fn attach(&self, name: &str) {
        let path = self.dir.path().join("n1").join(name);
        std::fs::create_dir_all(&path).unwrap();
        let attach = json!({"action": "attach-mp", "value": path}).to_string();
        assert_eq!(self.of("PUT /v1/daemon/mountpaths", &[], attach.as_bytes()).status, 200);
    }

    /// A client has a small object before the disk. A listing of cached objects waits for it.
    fn wait_for_commits(&self) {
        let list = json!({"action": "list", "value": {"flags": "64", "pagesize": 1}}).to_string();
        self.of("GET /v1/buckets/b?provider=aws", &[], list.as_bytes());
    }

    /// Kills the first target, removes these files, and starts it again.
    pub(crate) fn restart_without(&mut self, files: &[(String, usize)]) {
        self.wait_for_commits();
        self.cluster.nodes[1].kill();
        files.iter().for_each(|(path, _)| std::fs::remove_file(path).unwrap());
        self.cluster.nodes[1].start();
        let line = "HEAD /v1/buckets/b?provider=aws";
        until("the target is back", || {
            ask(self.cluster.nodes[1].port, line, &[], b"").filter(|a| a.status == 200)
        });
    }

    /// The paths and sizes of the files on all disks whose paths contain `text`. Extents count as files below that of their store.
    pub(crate) fn files(&self, text: &str) -> Vec<(String, usize)> {
        self.wait_for_commits();
        let mut dirs =
            Vec::from_iter((1..self.cluster.nodes.len()).map(|n| self.dir.path().join(format!("n{n}"))));
        let mut files = Vec::new();
        while let Some(dir) = dirs.pop() {
            // The evictor may remove a file or a directory meanwhile.
            for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
                match entry.metadata() {
                    Ok(found) if found.is_dir() => dirs.push(entry.path()),
                    Ok(_) if entry.file_name() == "extents.0" => {
                        let path = |name| format!("{}/{name}", entry.path().display());
                        files.push((entry.path().display().to_string(), 0));
                        files.extend(
                            extents::in_file(&entry.path()).into_iter().map(|one| (path(one.name), one.size)),
                        );
                    }
                    Ok(found) => files.push((entry.path().display().to_string(), found.len() as usize)),
                    Err(_) => {}
                }
            }
        }
        files.retain(|(path, _)| path.contains(text));
        files
    }

    pub(crate) fn bytes(&self, text: &str) -> usize {
        self.files(text).iter().map(|(_, bytes)| bytes).sum()
    }
}

/// The content of an object. It repeats a short piece, which keeps the tests quick.
pub(crate) fn body(name: &str, bytes: usize) -> Vec<u8> {
    let piece = content(digest(name), 1021);
    let mut all = piece.repeat(bytes.div_ceil(piece.len()));
    all.truncate(bytes);
    all
}

/// The names in an order that the seed decides.
pub(crate) fn shuffled(names: &[String], seed: u64) -> Vec<String> {
    let mut names = names.to_vec();
    names.sort_by_cached_key(|name| digest(&format!("{seed} {name}")));
    names
}

fn digest(text: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(text)
}
