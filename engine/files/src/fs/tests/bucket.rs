//! A bucket in memory, with a quota, refusals, outages, lost responses, and crashes of the calling worker.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use weir_types::{ByteLock, LockAction, LockRequest};

use super::host::Machine;
use crate::*;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fault {
    Outage,
    Denial,
    /// Only listings fail.
    Unlisted,
    /// Only the checks of directories fail.
    MarkerOwnerDown,
    /// Only keys outside the prefix are denied.
    DenialOutside,
    /// The next change is made, and then an outage begins.
    LostResponse,
    /// The worker dies after this many further changes.
    Crash(u32),
}

/// The payload of such a death.
pub(super) struct Crash;

#[derive(Default)]
pub(super) struct Bucket {
    pub(super) objects: BTreeMap<String, (Vec<u8>, Stored)>,
    pub(super) is_remote: bool,
    pub(super) quota: Option<u64>,
    pub(super) page_names: Option<usize>,
    pub(super) fault: Option<Fault>,
    /// The number of uploads, and the bytes that have passed in either direction.
    pub(super) traffic: (u64, u64),
    /// The number of requests.
    pub(super) requests: u64,
    /// The number of those that wait for an origin.
    pub(super) origin_requests: u64,
    /// The keys that were changed lately. A test clears it to let time pass, or to play a direct writer.
    pub(super) written: BTreeSet<String>,
    tokens: BTreeSet<(String, u64)>,
    pub(super) clock: u64,
    /// The time of each marker's last `mkdir` or `rmdir`, since the last failover.
    made: BTreeMap<String, u64>,
    map_version: u64,
    /// The holder of each delegation, and whether it is recalled.
    delegations: BTreeMap<String, (u64, bool)>,
    /// The locks of each key and mount.
    pub(super) locks: BTreeMap<(String, u64), Vec<ByteLock>>,
    /// The directory renames. Their number is the log index.
    pub(super) renames: Vec<(String, String)>,
    /// The old and the new key of each moved object.
    moves: Vec<(String, String)>,
}

impl Bucket {
    pub(super) fn put(&mut self, key: &str, bytes: Vec<u8>, log: Option<LogId>) -> Stored {
        self.clock += 1;
        self.written.insert(key.into());
        let (size, etag) = (bytes.len() as u64, xxhash_rust::xxh3::xxh3_64(&bytes).to_string());
        let version = if self.is_remote {
            Version::of_origin(size, self.clock, &etag)
        } else {
            Version::of_cluster(size, self.clock)
        };
        self.objects.insert(key.into(), (bytes, Stored { version, etag, log, ..Stored::default() }));
        self.objects[key].1.clone()
    }

    /// An origin gives the copy another ETag.
    fn copy(&mut self, from: &str, to: &str, is_move: bool) -> Stored {
        let (bytes, old) = self.objects[from].clone();
        if is_move {
            self.objects.remove(from);
            self.written.insert(from.into());
            self.moves.push((from.into(), to.into()));
        }
        self.put(to, bytes, old.log.filter(|_| is_move));
        let new = &mut self.objects.get_mut(to).unwrap().1;
        if self.is_remote {
            (new.etag, new.former_etags) =
                (format!("{}-{}", new.etag, self.clock), [vec![old.etag], old.former_etags].concat());
            new.version = Version::of_origin(new.version.size, self.clock, &new.etag);
        }
        new.clone()
    }

    pub(super) fn fail_over(&mut self) {
        self.made.clear();
        self.map_version += 1;
    }

    fn stamp(&self) -> DirStamp {
        DirStamp { index: self.renames.len() as u64, time_ns: self.clock, map_version: self.map_version }
    }

    pub(super) fn get(&self, key: &str) -> Option<Vec<u8>> {
        self.objects.get(key).map(|(bytes, _)| bytes.clone())
    }

    fn meets(&self, key: &str, expect: &Expect) -> bool {
        *expect == Expect::Any || *expect == Expect::of(self.objects.get(key).map(|(_, stored)| stored))
    }

    fn room(&self, key: &str, size: u64) -> Result<Option<u64>> {
        let used: usize =
            self.objects.iter().filter(|(other, _)| *other != key).map(|(_, object)| object.0.len()).sum();
        match self.quota.map(|quota| quota.saturating_sub(used as u64)) {
            _ if self.fault == Some(Fault::Denial) => Err(Errno::EACCES.into()),
            _ if self.fault == Some(Fault::DenialOutside) && key.starts_with(path::OUTSIDE) => {
                Err(Errno::EACCES.into())
            }
            Some(room) if size > room => Err(Errno::EDQUOT.into()),
            room => Ok(room),
        }
    }

    fn moved(&self, key: &str, since: Option<u64>) -> Option<String> {
        let step = |key: String, (from, to): &(String, String)| {
            key.strip_prefix(from).map_or(key.clone(), |rest| format!("{to}{rest}"))
        };
        Some(self.renames.iter().skip(since? as usize).fold(key.to_owned(), step)).filter(|new| new != key)
    }

    fn expect_unmoved(&self, keys: &[&str], since: Option<u64>) -> Result<()> {
        keys.iter().find_map(|key| self.moved(key, since)).map_or(Ok(()), |_| Err(Errno::EREMCHG.into()))
    }

    fn below(&self, dir: &str) -> Vec<String> {
        self.objects.keys().filter_map(|key| Some(key.strip_prefix(dir)?.to_owned())).collect()
    }
}

/// One host's connection to the bucket.
pub(super) struct Link(pub(super) Arc<Mutex<Bucket>>, pub(super) Arc<Machine>);

fn outage() -> Failure {
    Failure::of_outage(Outage::Cluster, "outage")
}

impl Link {
    fn ask<T>(&self, work: impl FnOnce(&mut Bucket) -> Result<T>) -> Result<T> {
        let mut bucket = self.0.lock();
        bucket.requests += 1;
        match bucket.fault {
            Some(Fault::Outage) => Err(outage()),
            _ => work(&mut bucket),
        }
    }

    fn ask_origin<T>(&self, work: impl FnOnce(&mut Bucket) -> Result<T>) -> Result<T> {
        self.0.lock().origin_requests += 1;
        self.ask(work)
    }

    fn change<T>(&self, work: impl FnOnce(&mut Bucket) -> Result<T>) -> Result<T> {
        self.ask_origin(|bucket| {
            let done = work(bucket)?;
            match bucket.fault.take() {
                Some(Fault::LostResponse) => {
                    bucket.fault = Some(Fault::Outage);
                    return Err(Failure { may_have_effect: true, ..outage() });
                }
                Some(Fault::Crash(0)) => std::panic::resume_unwind(Box::new(Crash)),
                Some(Fault::Crash(later)) => bucket.fault = Some(Fault::Crash(later - 1)),
                other => bucket.fault = other,
            }
            Ok(done)
        })
    }
}

impl Cluster for Link {
    fn is_remote(&self) -> bool {
        self.0.lock().is_remote
    }

    fn lists_all(&self, _: &str) -> bool {
        true
    }

    fn caches_metadata(&self) -> bool {
        false
    }

    fn list(&self, dir: &str, query: &PageQuery, asked_ns: u64, _: Retry) -> Result<Page> {
        self.ask_origin(|bucket| {
            let prefix = if dir.is_empty() { String::new() } else { path::marker(dir) };
            let within = bucket.objects.iter().filter(|(key, _)| !key.starts_with(path::OUTSIDE));
            let rows = within.filter_map(|(key, (_, stored))| {
                Some((key.strip_prefix(&prefix)?.split_inclusive('/').next().unwrap_or(""), stored.version))
            });
            let mut rows =
                Vec::from_iter(rows.filter(|(key, _)| query.after.is_empty() || *key > &*query.after));
            let until = bucket.page_names.filter(|names| rows.len() > *names).map(|names| {
                rows.truncate(names);
                rows[names - 1].0
            });
            let mut page = Page::new((&query.after, until), asked_ns, rows.clone());
            let created_ns = |key: &str| bucket.objects.get(&format!("{prefix}{key}"))?.1.created_ns;
            page.date(
                rows.iter()
                    .map(|(key, version)| (*key, created_ns(key).unwrap_or(version.modified_ns), false)),
            );
            page.stamp = Some(bucket.stamp());
            (bucket.fault != Some(Fault::Unlisted)).then_some(page).ok_or_else(outage)
        })
    }

    fn head(&self, path: &str, _: bool, _: Retry) -> Result<Option<Stored>> {
        self.ask_origin(|bucket| Ok(bucket.objects.get(path).map(|(_, stored)| stored.clone())))
    }

    fn look_up(&self, path: &str) -> Result<Option<Stored>> {
        if let Some((_, is_recalled)) =
            self.0.lock().delegations.get_mut(path).filter(|held| held.0 != self.1.id)
        {
            *is_recalled = true;
            return Err(Failure::of_outage(Outage::Rename, "recalled"));
        }
        self.head(path, false, Retry::Never)
    }

    fn is_unwritten(&self, path: &str, _: Duration) -> bool {
        let is_quiet = |bucket: &Bucket| bucket.renames.is_empty() && !bucket.delegations.contains_key(path);
        self.ask(|bucket| Ok(is_quiet(bucket) && !bucket.written.contains(path))).unwrap_or(false)
    }

    fn delegate(&self, path: &str, opened: Option<u64>) -> bool {
        let own = (self.1.id, false);
        self.ask(|bucket| {
            Ok(bucket.moved(path, opened).is_none()
                && *bucket.delegations.entry(path.into()).or_insert(own) == own)
        })
        .unwrap_or(false)
    }

    fn return_delegation(&self, path: &str) {
        self.0.lock().delegations.retain(|key, held| key != path || held.0 != self.1.id);
    }

    fn lock(&self, path: &str, request: &LockRequest) -> Result<Option<ByteLock>> {
        self.change(|bucket| {
            let others =
                bucket.locks.iter().filter(|((key, mount), _)| key == path && *mount != request.mount);
            let mut theirs = others.flat_map(|(_, locks)| locks).copied();
            let conflict = theirs.find(|theirs| request.locks.iter().any(|own| own.conflicts_with(theirs)));
            if request.action == LockAction::Renew || request.action == LockAction::Take && conflict.is_none()
            {
                bucket.locks.insert((path.into(), request.mount), request.locks.clone());
                bucket.locks.retain(|_, locks| !locks.is_empty());
            }
            Ok(conflict)
        })
    }

    fn locate(&self, path: &str, opened: u64, _: Retry) -> Result<(Option<String>, u64)> {
        self.ask(|bucket| Ok((bucket.moved(path, Some(opened)), bucket.renames.len() as u64)))
    }

    fn destinations(&self, path: &str) -> Result<Vec<String>> {
        self.ask(|bucket| {
            Ok(bucket.moves.iter().rev().filter(|(from, _)| from == path).map(|(_, to)| to.clone()).collect())
        })
    }

    fn check_dir(&self, dir: &str, since: Option<DirStamp>, _: Option<Duration>) -> Result<DirCheck> {
        self.ask(|bucket| {
            if bucket.fault == Some(Fault::MarkerOwnerDown) {
                return Err(outage());
            }
            let marker = path::marker(dir);
            let is_replaced = |since: DirStamp| {
                let mut renames = bucket.renames.iter().skip(since.index as usize);
                renames.any(|(from, to)| marker.starts_with(from) || marker.starts_with(to))
                    || bucket.made.get(&marker).is_some_and(|at| *at > since.time_ns)
            };
            let has_gap = since.is_some_and(|since| since.map_version != bucket.map_version);
            let checked = DirCheck { now: bucket.stamp(), has_gap };
            if since.is_some_and(is_replaced) { Err(Errno::EREMCHG.into()) } else { Ok(checked) }
        })
    }

    fn report_removal(&self, dir: &str) -> Result<()> {
        self.ask(|bucket| {
            bucket.clock += 1;
            bucket.made.insert(path::marker(dir), bucket.clock);
            Ok(())
        })
    }

    fn download(
        &self,
        source: &Source,
        range: Range<u64>,
        take: &mut dyn FnMut(&[u8]) -> Result<()>,
    ) -> Result<()> {
        take(&self.ask(|bucket| {
            bucket.traffic.1 += range.end - range.start;
            let (bytes, _) = bucket
                .objects
                .get(&*source.path)
                .filter(|(_, now)| now.contains(source))
                .ok_or(Errno::ESTALE)?;
            Ok(bytes[range.start as usize..range.end as usize].to_vec())
        })?)
    }

    fn check(&self, path: &str, size: u64, _: Retry) -> Result<Allowance> {
        self.ask(|bucket| {
            Ok(Allowance { room: bucket.room(path, size)?, index: Some(bucket.renames.len() as u64) })
        })
    }

    fn create(&self, path: &str, creator: Creator) -> Result<Stored> {
        let (Creator::Mkdir(token) | Creator::Other(token)) = creator;
        self.change(|bucket| {
            bucket.room(path, 0)?;
            match (bucket.tokens.insert((path.into(), token)), bucket.objects.get(path)) {
                (_, None) => {
                    let stored = bucket.put(path, Vec::new(), None);
                    if matches!(creator, Creator::Mkdir(_)) {
                        bucket.made.insert(path.into(), stored.version.modified_ns);
                    }
                    Ok(stored)
                }
                (false, Some((_, own))) => Ok(own.clone()),
                (true, Some(_)) => Err(Errno::EEXIST.into()),
            }
        })
    }

    fn upload(&self, upload: &Upload<'_>, _: Retry) -> Result<Stored> {
        let mut sent = vec![0; (upload.range.end - upload.range.start) as usize];
        self.1.read(upload.file, upload.range.start, &mut sent)?;
        self.change(|bucket| {
            bucket.origin_requests += u64::from(upload.keeps_metadata);
            bucket.expect_unmoved(&[upload.path], upload.opened)?;
            bucket.room(upload.path, upload.offset + sent.len() as u64)?;
            bucket.meets(upload.path, &upload.expect).then_some(()).ok_or(Errno::ESTALE)?;
            let old = bucket.get(upload.path).filter(|_| upload.offset > 0).unwrap_or_default();
            assert_eq!(old.len() as u64, upload.offset);
            bucket.traffic = (bucket.traffic.0 + 1, bucket.traffic.1 + sent.len() as u64);
            bucket.put(upload.path, [old, sent].concat(), upload.log);
            let stored = &mut bucket.objects.get_mut(upload.path).unwrap().1;
            stored.created_ns = upload.created_ns;
            Ok(stored.clone())
        })
    }

    fn abort(&self, _: &str, _: &str) {
        unreachable!("no upload has parts")
    }

    fn copy(
        &self,
        Transfer { from, to, is_exclusive, is_move, since, .. }: Transfer<'_>,
    ) -> Result<(Stored, String)> {
        self.change(|bucket| {
            bucket.expect_unmoved(&[from, to], since)?;
            let (_, old) = bucket.objects.get(from).cloned().ok_or(Errno::ENOENT)?;
            (!is_exclusive || bucket.meets(to, &Expect::Absent)).then_some(()).ok_or(Errno::EEXIST)?;
            Ok((bucket.copy(from, to, is_move), old.etag))
        })
    }

    fn delete(&self, path: &str, expect: &Expect, since: Option<u64>) -> Result<()> {
        self.change(|bucket| {
            bucket.expect_unmoved(&[path], since)?;
            if bucket.meets(path, expect) {
                bucket.objects.remove(path);
                bucket.written.insert(path.into());
            }
            Ok(())
        })
    }

    fn rename_dir(&self, from: &str, to: &str, token: u64, since: Option<u64>) -> Result<()> {
        let (keys, from, to) = ([from, to], path::marker(from), path::marker(to));
        self.change(|bucket| {
            if !bucket.tokens.insert((from.clone(), token)) {
                return Ok(());
            }
            bucket.expect_unmoved(&keys, since)?;
            bucket.below(&to).iter().all(String::is_empty).then_some(()).ok_or(Errno::ENOTEMPTY)?;
            let names = Some(bucket.below(&from)).filter(|names| !names.is_empty()).ok_or(Errno::ENOENT)?;
            bucket.renames.push((from.clone(), to.clone()));
            for name in &names {
                if !name.is_empty() || names.len() == 1 {
                    bucket.copy(&format!("{from}{name}"), &format!("{to}{name}"), true);
                }
                bucket.objects.remove(&from);
            }
            Ok(())
        })
    }
}

impl Fetcher for &Link {
    fn check(&mut self, source: &Source, _: bool, _: Use) -> Result<Stored> {
        Ok(self.head(&source.path, false, Retry::Never)?.ok_or(Errno::ENOENT)?)
    }

    fn backing(&mut self, _: bool) -> Option<i32> {
        self.1.has_node.then_some(1)
    }
}
