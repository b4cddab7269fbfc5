//! The five points of the contract, on two mounts and an S3 writer. `PROPTEST_RNG_SEED` gives the first seed of a longer run.
//!
//! | point | stated by |
//! |---|---|
//! | 1. close-to-open | [`Model`]: all hosts see one file system |
//! | 2. an open file is one version, and follows a rename | [`Model::allows`] |
//! | 3. a file is stored however its writer ends | [`Model::step`], and the test of appends |
//! | 4. a refused write blocks only the deletion of its predecessor | the test of checkpoints |
//! | 5. a change inside a removed directory is stale | [`Model::step`] |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};

use super::bucket::Fault;
use super::kernel::Kernel;
use super::site;
use crate::{Errno, Result, path};

const DIRS: [&str; 2] = ["d", "e"];
const FILES: [&str; 6] = ["a", "b", "d/a", "d/b", "e/a", "e/b"];

fn seeds() -> impl Iterator<Item = (u64, StdRng)> {
    let first = std::env::var("PROPTEST_RNG_SEED").map_or(0, |seed| seed.parse().unwrap());
    let count = if std::env::var_os("WEIR_NIGHT").is_some() { 2000 } else { 30 };
    (first..first + count).map(|seed| (seed, StdRng::seed_from_u64(seed)))
}

/// One file system that all hosts share.
#[derive(Default)]
struct Model {
    files: BTreeMap<String, Vec<u8>>,
    dirs: BTreeSet<&'static str>,
    /// The path of the file that a reader has open, until that is replaced or deleted.
    read: Option<String>,
}

impl Model {
    fn has_dir(&self, dir: &str) -> bool {
        dir.is_empty() || self.dirs.contains(dir)
    }

    fn list(&self, dir: &str) -> Option<Vec<String>> {
        let all = self.files.keys().map(String::as_str).chain(self.dirs.iter().copied()).map(path::split);
        self.has_dir(dir).then(|| all.filter(|(of, _)| *of == dir).map(|(_, name)| name.into()).collect())
    }

    fn set(&mut self, path: &str, bytes: Option<Vec<u8>>) -> bool {
        bytes
            .filter(|_| self.has_dir(path::split(path).0))
            .map(|bytes| (self.files.insert(path.into(), bytes), self.read.take_if(|read| read == path)))
            .is_some()
    }

    fn remove(&mut self, path: &str) -> bool {
        self.read.take_if(|read| read == path);
        self.files.remove(path).is_some()
    }

    fn rename(&mut self, from: &str, to: &str) -> bool {
        let is_possible = self.set(to, self.files.get(from).cloned());
        self.read.iter_mut().filter(|read| is_possible && *read == from).for_each(|read| *read = to.into());
        is_possible && self.remove(from)
    }

    /// Whether a reader on another host, who has opened these bytes, may get this outcome. A log may have grown.
    fn allows(&self, opened: &[u8], outcome: &Result<Vec<u8>>) -> bool {
        match outcome {
            Ok(bytes) => {
                bytes.starts_with(opened) && (bytes == opened || self.files.values().any(|now| now == bytes))
            }
            Err(failure) => failure.errno == Errno::ESTALE && self.read.is_none(),
        }
    }

    fn rename_dir(&mut self, from: &str, to: &'static str) -> bool {
        let is_possible = self.list(to).is_none_or(|names| names.is_empty()) && self.dirs.remove(from);
        if is_possible {
            self.dirs.insert(to);
            self.read = self.read.take().map(|path| path.replace(from, to));
            self.files = std::mem::take(&mut self.files)
                .into_iter()
                .map(|(path, bytes)| (path.replace(from, to), bytes))
                .collect();
        }
        is_possible
    }

    /// Makes a random call. Returns its outcome, and whether it should have succeeded.
    fn step(&mut self, [host, peer]: &mut [Kernel; 2], random: &mut StdRng) -> (Result<()>, bool) {
        let ([path, other], [dir, other_dir]) =
            (FILES.choose_multiple_array(random).unwrap(), DIRS.choose_multiple_array(random).unwrap());
        let (old, bytes) = (
            self.files.get(path).cloned(),
            vec![random.random::<u8>().saturating_sub(64); random.random_range(1..9)],
        );
        let new = Some(bytes.clone());
        match random.random_range(0..15) {
            0 => (host.save(path, "w", &bytes), self.set(path, new)),
            1 => (host.save(path, "x", &bytes), old.is_none() && self.set(path, new)),
            2 | 3 => (
                host.save(path, "a", &bytes),
                self.set(path, Some([old.unwrap_or_default(), bytes].concat())),
            ),
            4 => (
                host.save(path, "r+", &bytes),
                self.set(path, old.map(|old| [&bytes, &old[bytes.len().min(old.len())..]].concat())),
            ),
            5 => (host.remove(path), self.remove(path)),
            6 => (host.rename(path, other), self.rename(path, other)),
            7 if path::split(path).1 != path::split(other).1 => {
                (host.link(path, other), !self.files.contains_key(other) && self.set(other, old))
            }
            8 => (host.make_dir(dir), self.dirs.insert(dir)),
            9 => (host.remove(dir), self.list(dir) == Some(Vec::new()) && self.dirs.remove(dir)),
            10 => (host.rename(dir, other_dir), self.rename_dir(dir, other_dir)),
            11 => {
                let killed = host
                    .open(path, "w")
                    .and_then(|handle| host.write(handle, Some(0), &bytes).map(|()| host.kill(handle)));
                (killed, old.is_some() && bytes[0] == 0 || self.set(path, new))
            }
            12 if self.set(path, new.clone()) => {
                let handle = host.open(path, "w").unwrap();
                host.write(handle, Some(0), &bytes).unwrap();
                assert_eq!(
                    peer.rename(dir, "moved").and_then(|()| peer.make_dir(dir)).is_ok(),
                    self.has_dir(dir)
                );
                let closed = host.close(handle);
                // This would fail if the file had stayed behind.
                assert_eq!(peer.rename("moved", dir).is_ok(), self.has_dir(dir));
                (closed, true)
            }
            13 if self.has_dir(dir) => {
                let inside = host.enter(dir);
                for path in self.list(dir).unwrap().iter().map(|name| path::join(dir, name)) {
                    assert!(peer.remove(&path).is_ok() && self.remove(&path));
                }
                peer.remove(dir).and_then(|()| peer.make_dir(dir)).unwrap();
                let late = host.send(|files, request| files.make_dir((inside, b"late"), request));
                assert_eq!(late.unwrap_err().errno, Errno::ESTALE);
                (host.save(path, "w", &bytes), self.set(path, new))
            }
            _ if self.set(path, new) => {
                let handle = host.open("tmp", "x").unwrap();
                (
                    host.write(handle, Some(0), &bytes).and(host.rename("tmp", path)).and(host.close(handle)),
                    true,
                )
            }
            _ => (Ok(()), true),
        }
    }
}

#[test]
fn all_hosts_see_one_file_system_although_workers_crash() {
    for (seed, mut random) in seeds() {
        let ((bucket, mut hosts), mut model) = (site(seed % 2 == 0), Model::default());
        for step in 0..150 {
            let (path, bytes) = (*FILES.choose(&mut random).unwrap(), vec![step; 5]);
            if random.random_bool(0.1) && model.set(path, Some(bytes.clone())) {
                bucket.lock().put(path, bytes, None);
            }
            bucket.lock().fault = Some(Fault::Crash(random.random_range(0..6)));
            hosts.rotate_left(random.random_range(0..2));
            let (reader, opened) = (hosts[1].open(path, "r"), model.files.get(path).cloned());
            let (own_reader, peer_ns) = (hosts[0].open(path, "r"), hosts[1].link.1.clock.load(Relaxed));
            model.read = Some(path.into());
            let (outcome, expected) = model.step(&mut hosts, &mut random);
            assert_eq!(outcome.is_ok(), expected, "seed {seed}, step {step}: {outcome:?}");
            let has_peer_changed = hosts[1].link.1.clock.load(Relaxed) > peer_ns;
            hosts[0].idle(2);
            if let (Ok(reader), Ok(own_reader), Some(opened)) = (reader, own_reader, opened) {
                let (theirs, own) = (hosts[1].read(reader, 0), hosts[0].read(own_reader, 0));
                // A mount's own changes fail none of its readers.
                let is_readable = own.is_ok() || model.read.is_none() && has_peer_changed;
                assert!(
                    model.allows(&opened, &theirs) && is_readable,
                    "seed {seed}, step {step}: {theirs:?} {own:?}"
                );
                hosts[1].close(reader).and(hosts[0].close(own_reader)).unwrap();
            }
            let (host, path) = (&mut hosts[random.random_range(0..2)], *FILES.choose(&mut random).unwrap());
            let dir = path::split(path).0;
            assert_eq!(
                (host.load(path).ok(), host.list(dir).ok()),
                (model.files.get(path).cloned(), model.list(dir)),
                "seed {seed}, step {step}"
            );
            let bucket = bucket.lock();
            let objects = bucket.objects.iter().filter(|(key, _)| !key.ends_with('/'));
            assert!(
                objects.map(|(key, (bytes, _))| (key, bytes)).eq(&model.files),
                "seed {seed}, step {step}"
            );
        }
        assert!(hosts.iter().all(|host| host.link.1.files.lock().is_empty()), "seed {seed}");
    }
}

/// Begins or ends a fault.
fn disturb(host: &mut Kernel, random: &mut StdRng) {
    let faults = [Fault::Outage, Fault::Denial, Fault::Unlisted, Fault::LostResponse, Fault::Crash(0)];
    let mut bucket = host.link.0.lock();
    (bucket.fault, bucket.quota) =
        (faults.get(random.random_range(0..15)).copied(), random.random_bool(0.1).then_some(0));
    drop(bucket);
    host.idle(random.random_range(0..3));
}

fn heal(hosts: &mut [Kernel], seed: u64) {
    for host in hosts {
        host.link.0.lock().fault = None;
        host.link.0.lock().quota = None;
        host.idle(20);
        assert_eq!((host.files.unsaved(), host.link.1.files.lock().len()), (Vec::new(), 0), "seed {seed}");
    }
}

#[test]
fn a_job_that_ignores_close_always_has_a_whole_checkpoint_and_blocks_no_other() {
    let whole = [0, 1];
    for (seed, mut random) in seeds() {
        let (bucket, [mut host, _]) = site(seed % 2 == 0);
        let mut last = "first".to_owned();
        bucket.lock().put(&last, whole.into(), None);
        for step in 0..60 {
            let (random, name, renames) = (&mut random, step.to_string(), step % 3 == 0);
            let first = if renames { format!("{name}.tmp") } else { name.clone() };
            disturb(&mut host, random);
            let Ok(handle) = host.open(&first, if renames { "x" } else { "w" }) else { continue };
            let mut saved = host.write(handle, Some(0), &whole);
            disturb(&mut host, random);
            if renames {
                saved = saved.and_then(|()| host.rename(&first, &name));
            }
            drop(host.close(handle));
            if random.random_bool(0.2) {
                host.reboot();
            }
            disturb(&mut host, random);
            bucket.lock().put("other/job", vec![], None);
            let is_healthy = bucket.lock().fault.is_none();
            assert!(!is_healthy || host.remove("other/job").is_ok(), "seed {seed}, step {step}");
            if saved.is_ok() && host.remove(&std::mem::replace(&mut last, name)).is_ok() {
                let bucket = bucket.lock();
                assert!(
                    bucket.objects.values().any(|(bytes, _)| *bytes == whole),
                    "seed {seed}, step {step}"
                );
            }
        }
        heal(&mut [host], seed);
        assert_eq!(bucket.lock().get(&last), Some(whole.into()), "seed {seed}");
    }
}

#[test]
fn each_appended_record_is_stored_once_and_in_its_writer_s_order() {
    for (seed, mut random) in seeds() {
        let ((bucket, mut hosts), mut handles, mut written) =
            (site(seed % 2 == 0), [None; 2], [Vec::new(), Vec::new()]);
        for step in 0..250 {
            let at = random.random_range(0..2);
            let (host, record) = (&mut hosts[at], [at as u8, step]);
            disturb(host, &mut random);
            match (handles[at].take(), random.random_range(0..6)) {
                (None, 0) => host.reboot(),
                (None, _) => handles[at] = host.open("log", "a").ok(),
                (Some(handle), 0) => host.kill(handle),
                (Some(handle), 1) => drop(host.close(handle)),
                (Some(handle), _) => {
                    written[at].extend(host.write(handle, None, &record).map(|()| step));
                    handles[at] = Some(handle);
                }
            }
        }
        hosts
            .iter_mut()
            .zip(handles)
            .for_each(|(host, handle)| drop(handle.map(|handle| host.close(handle))));
        heal(&mut hosts, seed);
        let log = bucket.lock().get("log").unwrap();
        let of =
            |host| Vec::from_iter(log.chunks(2).filter(|record| record[0] == host).map(|record| record[1]));
        assert_eq!([0, 1].map(of), written, "seed {seed}");
    }
}
