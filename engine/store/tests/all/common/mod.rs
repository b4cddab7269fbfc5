//! Test support: one mountpath on a simulated disk, driven from one thread.
#![allow(unreachable_pub, reason = "only the tests of this program use it")]

pub mod crashes;
pub mod oracle;
pub mod script;

use std::sync::{Arc, Mutex};

use weir_store::sim::{Fault, Faulty, SimDisk, block_on};
use weir_store::{
    Attach, Attrs, BootId, Change, CombinedChange, Committed, Committer, CustomChange, Disk as _, Durability,
    Expected, InjectedBug, ListQuery, Mountpath, MountpathOptions, Outcome, PartChoice, PartInfo, Put,
    Record, Request, StoreError, Terms, Volume, WriteOptions, sim,
};
use weir_types::{Bucket, BucketName, ChecksumKind, CustomMeta, ObjectName, Provider};

pub type F = u64;
pub type Got<T> = Result<T, StoreError>;

pub struct Node {
    pub disk: Faulty,
    pub mountpath: Arc<Mountpath<F>>,
    pub committer: Committer<Faulty>,
    pub now_ns: u64,
    /// The number of names that recovery found in the journal.
    pub refiled: usize,
    /// Whether the changes of one call reach the committer in pairs, while it works on the earlier ones.
    pub trickles: bool,
}

/// The distance between the disk calls at which a test lets the process die. `cargo xtask night` tries every
/// call. Other runs try every `few`th, which finds most mistakes in a fraction of the time.
pub fn stride(few: usize) -> usize {
    if std::env::var_os("WEIR_NIGHT").is_some() { 1 } else { few }
}

pub fn bucket(name: &str) -> Bucket {
    Bucket::global(Provider::Ais, BucketName::new(name).unwrap())
}

pub fn name(text: &str) -> ObjectName {
    ObjectName::new(text).unwrap()
}

pub fn attach() -> Attach {
    Attach { cluster: "c".into(), node: "n".into(), mountpath: Some("m".into()), epoch_min: 0, create: true }
}

pub fn options(boot: u8) -> MountpathOptions {
    MountpathOptions { ready_files: 2, journal_bytes: 0, ..MountpathOptions::new(BootId([boot; 16])) }
}

/// Options with a journal so small that the tests use its segments many times.
pub fn journaled(boot: u8) -> MountpathOptions {
    MountpathOptions { journal_bytes: JOURNAL_BYTES, ..options(boot) }
}

/// Size of a journal segment in bytes. Objects up to a quarter of it go through the journal.
pub const JOURNAL_BYTES: u64 = 40 << 10;

pub fn pairs(list: &[(&str, &str)]) -> CustomMeta {
    let mut meta = CustomMeta::default();
    list.iter().for_each(|(k, v)| meta.set(*k, *v).unwrap());
    meta
}

/// Pseudorandom bytes from a seed.
pub fn bytes(seed: u64, size: usize) -> Vec<u8> {
    let mut random = sim::Random::new(seed);
    // A block of prime length repeats, so no two aligned pieces are equal. Generating every byte would be slow in a
    // debug build.
    let block: Vec<u8> = (0..size.min(4099)).map(|_| random.any() as u8).collect();
    let mut all = block.repeat(size.div_ceil(4099));
    all.truncate(size);
    all
}

impl Node {
    pub fn start(disk: Faulty, boot: u8) -> Got<Self> {
        Self::start_with(disk, options(boot))
    }

    pub fn start_with(disk: Faulty, options: MountpathOptions) -> Got<Self> {
        Self::start_with_bug(disk, options, None)
    }

    /// Starts with an injected bug, which is active during recovery too.
    pub fn start_with_bug(disk: Faulty, options: MountpathOptions, bug: Option<InjectedBug>) -> Got<Self> {
        block_on(async {
            let mountpath = Mountpath::attach(&disk, &attach(), options).await?;
            let mut committer = Committer::new(disk.clone(), mountpath.clone());
            if let Some(bug) = bug {
                committer.inject(bug);
            }
            let refiled = committer.recover().await?.refiled;
            Ok(Self { disk, mountpath, committer, now_ns: 1_000, refiled, trickles: false })
        })
    }

    pub fn fresh_journaled() -> Self {
        Self::start_with(Faulty::new(SimDisk::new(), 0, Fault::NoSpace), journaled(1)).unwrap()
    }

    pub fn fresh() -> Self {
        Self::start(Faulty::new(SimDisk::new(), 0, Fault::NoSpace), 1).unwrap()
    }

    /// Restarts on the same disk after a crash.
    pub fn restart(&self, crash: sim::Crash, boot: u8) -> Self {
        let options = MountpathOptions { boot: BootId([boot; 16]), ..self.mountpath.options().clone() };
        Self::start_with(Faulty::new(self.disk.inner().crash(crash, 7), 0, Fault::NoSpace), options).unwrap()
    }

    pub fn volume(&self) -> Volume<Faulty> {
        self.committer.volume().clone()
    }

    pub fn execute(&mut self, changes: Vec<Change<F>>) -> Vec<Got<Outcome<F>>> {
        self.execute_part(changes, None)
    }

    /// Like `execute`, for one copy's part of a combined change.
    pub fn execute_part(
        &mut self,
        changes: Vec<Change<F>>,
        combined: Option<CombinedChange>,
    ) -> Vec<Got<Outcome<F>>> {
        self.now_ns += 1;
        let results: Arc<Mutex<Vec<_>>> = Arc::new(Mutex::new((0..changes.len()).map(|_| None).collect()));
        let mut batch = changes.into_iter().enumerate().map(|(i, change)| {
            let results = results.clone();
            let reply = Box::new(move |result| {
                let old = results.lock().unwrap()[i].replace(result);
                assert!(old.is_none(), "answered twice");
            });
            Request { change, combined, now_ns: self.now_ns, reply }
        });
        while self.trickles && batch.len() > 0 {
            let first = batch.by_ref().take(2).collect();
            // The committer asks until it gets nothing. So every second answer is empty.
            let mut sizes = [0, 2].into_iter().cycle();
            let more = || batch.by_ref().take(sizes.next().unwrap()).collect();
            block_on(self.committer.execute_with(first, more));
        }
        block_on(self.committer.execute(batch.collect()));
        let mut results = results.lock().unwrap();
        results.drain(..).map(|r| r.expect("answered")).collect()
    }

    pub fn one(&mut self, change: Change<F>) -> Got<Outcome<F>> {
        self.execute(vec![change]).remove(0)
    }

    /// Does the background work of the committer's thread between batches, after the i-th batch.
    pub fn pass_time(&mut self, i: usize) {
        match i % 4 {
            1 => drop(block_on(self.committer.write_back_some(2))),
            3 => {
                block_on(self.committer.tick());
                while block_on(self.committer.write_back_due(3)) {}
            }
            _ => {}
        }
    }

    /// Writes everything back, and does all housekeeping.
    pub fn settle(&mut self) {
        while block_on(self.committer.write_back_some(64)) {}
        let mut calls = 0;
        loop {
            let goes_on = || {
                calls += 1;
                calls < 1_000_000
            };
            assert!(!block_on(self.committer.do_housekeeping(goes_on)), "housekeeping does not end");
            if !self.committer.is_saving_names() || self.mountpath.poisoned().is_some() {
                return;
            }
            block_on(self.committer.save_names());
        }
    }

    pub fn prepare(&self, content: &[u8], durability: Durability) -> Got<weir_store::Prepared<F>> {
        self.prepare_as(
            content,
            &WriteOptions {
                size_hint: Some(content.len() as u64),
                durability,
                cached: false,
                small_in_memory: true,
                kinds: &[ChecksumKind::XxHash2],
            },
        )
    }

    pub fn prepare_as(&self, content: &[u8], options: &WriteOptions<'_>) -> Got<weir_store::Prepared<F>> {
        block_on(async {
            let mut writer = self.volume().writer(options).await?;
            for piece in content.chunks(100_000) {
                let mut buf = self.disk.buffer(piece.len()).await?;
                buf.extend_from_slice(piece);
                writer.write(buf).await.1?;
            }
            writer.finish(&Expected { size: Some(content.len() as u64), checksums: Vec::new() }).await
        })
    }

    pub fn put_change(&self, b: &str, n: &str, content: &[u8], durability: Durability) -> Got<Change<F>> {
        let prepared = self.prepare(content, durability)?;
        Ok(put(b, n, prepared, Attrs::default()))
    }

    pub fn put(&mut self, b: &str, n: &str, content: &[u8]) -> Got<Committed> {
        let change = self.put_change(b, n, content, Durability::Durable)?;
        committed(self.one(change))
    }

    pub fn put_relaxed(&mut self, b: &str, n: &str, content: &[u8]) -> Got<Committed> {
        let change = self.put_change(b, n, content, Durability::Relaxed)?;
        committed(self.one(change))
    }

    pub fn delete(&mut self, b: &str, n: &str) -> Got<()> {
        self.one(delete(b, n, Durability::Durable)).map(|_| ())
    }

    pub fn get(&self, b: &str, n: &str) -> Got<(Vec<u8>, Record)> {
        read(&self.volume(), b, n)
    }

    pub fn content(&self, b: &str, n: &str) -> Option<Vec<u8>> {
        match self.get(b, n) {
            Ok((content, _)) => Some(content),
            Err(e) if e.is_not_found() => None,
            Err(e) => panic!("{b}/{n}: {e}"),
        }
    }

    pub fn list(&self, b: &str, query: &ListQuery) -> Vec<String> {
        let page = block_on(self.volume().list(&bucket(b), query)).unwrap();
        let names = page.rows.iter().map(|row| row.name.to_owned());
        names.chain(page.common_prefixes).collect()
    }

    pub fn list_all(&self, b: &str) -> Vec<String> {
        self.list(b, &ListQuery { limit: 10_000, ..ListQuery::default() })
    }

    pub fn create_upload(&mut self, b: &str, n: &str) -> Got<String> {
        let attrs = Attrs { custom: pairs(&[("up", "load")]), ..Attrs::default() };
        let change = Change::CreateUpload {
            bucket: bucket(b),
            name: name(n),
            attrs,
            durability: Durability::Durable,
            is_replicated: false,
        };
        match self.one(change)? {
            Outcome::Upload(id) => Ok(id),
            _ => panic!("not an upload"),
        }
    }

    pub fn put_part(&mut self, b: &str, n: &str, upload: &str, number: u32, content: &[u8]) -> Got<PartInfo> {
        let options = WriteOptions { kinds: &[ChecksumKind::Md5], ..WriteOptions::default() };
        let prepared = self.prepare_as(content, &options)?;
        let etag = prepared.md5_etag();
        let (bucket, name, upload) = (bucket(b), name(n), upload.to_owned());
        match self.one(Change::PutPart { bucket, name, upload, number, prepared, etag, moved: None })? {
            Outcome::Part(part) => Ok(part),
            _ => panic!("not a part"),
        }
    }

    pub fn complete(&mut self, b: &str, n: &str, upload: &str, numbers: &[u32]) -> Got<Committed> {
        let choice: Vec<_> =
            numbers.iter().map(|number| PartChoice { number: *number, etag: None }).collect();
        let options = WriteOptions { kinds: &[ChecksumKind::XxHash2], ..WriteOptions::default() };
        let prepared = block_on(self.volume().assemble(&bucket(b), &name(n), upload, &choice, &options))?;
        let attrs = Attrs { etag: prepared.multipart_etag.clone(), ..Attrs::default() };
        let Change::Put(mut change) = put(b, n, prepared, attrs) else { unreachable!() };
        change.upload = Some(upload.to_owned());
        committed(self.one(Change::Put(change)))
    }
}

pub fn put(b: &str, n: &str, prepared: weir_store::Prepared<F>, attrs: Attrs) -> Change<F> {
    Change::Put(Box::new(Put {
        bucket: bucket(b),
        name: name(n),
        prepared,
        terms: Terms::default(),
        attrs,
        flight: None,
        upload: None,
    }))
}

pub fn delete(b: &str, n: &str, durability: Durability) -> Change<F> {
    Change::Delete { bucket: bucket(b), name: name(n), terms: Terms::default(), durability }
}

pub fn set_custom(b: &str, n: &str, list: &[(&str, &str)], durability: Durability) -> Change<F> {
    let change = CustomChange::Merge(pairs(list));
    Change::SetCustom { bucket: bucket(b), name: name(n), change, terms: Terms::default(), durability }
}

pub fn committed(outcome: Got<Outcome<F>>) -> Got<Committed> {
    match outcome? {
        Outcome::Committed(committed) => Ok(committed),
        _ => panic!("not a commit"),
    }
}

pub fn read(volume: &Volume<Faulty>, b: &str, n: &str) -> Got<(Vec<u8>, Record)> {
    block_on(async {
        let object = volume.open(&bucket(b), &name(n)).await?;
        let mut content = Vec::new();
        for chunk in object.chunks(object.all()) {
            content.extend_from_slice(object.read(chunk).await?.bytes());
        }
        Ok((content, Record::clone(object.record())))
    })
}
