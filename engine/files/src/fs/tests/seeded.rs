//! Two mounts and an S3 writer against a model. `PROPTEST_RNG_SEED` gives the first seed of a longer run.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};

use super::bucket::Fault;
use super::kernel::Kernel;
use super::site;
use crate::fs::close::PARTIAL_SUFFIX;
use crate::{Result, path};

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
            .map(|bytes| self.files.insert(path.into(), bytes))
            .is_some()
    }

    fn rename_dir(&mut self, from: &str, to: &'static str) -> bool {
        let is_possible = self.list(to).is_none_or(|names| names.is_empty()) && self.dirs.remove(from);
        if is_possible {
            self.dirs.insert(to);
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
        let (old, bytes) =
            (self.files.get(path).cloned(), vec![random.random::<u8>(); random.random_range(1..9)]);
        let new = Some(bytes.clone());
        match random.random_range(0..14) {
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
            5 => (host.remove(path), self.files.remove(path).is_some()),
            6 => (host.rename(path, other), self.set(other, old) && self.files.remove(path).is_some()),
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
                let aside = host.link.0.lock().objects.remove(&format!("{path}{PARTIAL_SUFFIX}"));
                assert_eq!(
                    aside.map(|(text, _)| text),
                    new.clone().filter(|_| old.is_some() && bytes[0] != 0)
                );
                (killed, self.set(path, old.or(new)))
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
fn every_host_sees_each_closed_change_although_workers_crash() {
    for (seed, mut random) in seeds() {
        let ((bucket, mut hosts), mut model) = (site(seed % 2 == 0), Model::default());
        for step in 0..150 {
            let (path, bytes) = (*FILES.choose(&mut random).unwrap(), vec![step; 5]);
            if random.random_bool(0.1) && model.set(path, Some(bytes.clone())) {
                bucket.lock().put(path, bytes, None);
            }
            bucket.lock().fault = Some(Fault::Crash(random.random_range(0..6)));
            hosts.rotate_left(random.random_range(0..2));
            let (reader, renames) = (hosts[0].open(path, "r"), bucket.lock().renames.len());
            let (outcome, expected) = model.step(&mut hosts, &mut random);
            let (host, has_peer_renamed) = (&mut hosts[0], bucket.lock().renames.len() > renames + 1);
            assert_eq!(outcome.is_ok(), expected, "seed {seed}, step {step}: {outcome:?}");
            if let Ok(reader) = reader {
                host.read(reader, 0)
                    .or_else(|failure| if has_peer_renamed { Ok(Vec::new()) } else { Err(failure) })
                    .and(host.close(reader))
                    .unwrap_or_else(|failure| panic!("seed {seed}, step {step}: {failure:?}"));
            }
            host.idle(2);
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
fn a_job_that_ignores_close_always_has_a_whole_checkpoint() {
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
