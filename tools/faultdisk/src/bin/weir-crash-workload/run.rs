//! The operations of the workload: PUTs of every size class, overwrites, deletes, metadata, multipart
//! uploads, and names that collide as paths. Relaxed objects promise no durability, but their content must
//! never be wrong.

use crate::content::{Value, bytes};
use crate::node::{Life, Node, bucket, live_with};
use crate::skipping::Skip;
use crate::{Failure, environment, say};
use futures_channel::oneshot;
use std::collections::BTreeMap;
use std::path::PathBuf;
use weir_disks::RingFile;
use weir_faultdisk::history::ABSENT;
use weir_faultdisk::posix::read_seq;
use weir_faultdisk::rng::Rng;
use weir_store::{
    Attrs, Buffer, Change, CustomChange, Disk, Durability, Expected, Outcome, PartChoice, Prepared, Put,
    Terms, WriteOptions,
};
use weir_types::{ChecksumKind, CustomMeta, ObjectName, limits};

/// The settings of a run.
pub(crate) struct Load {
    pub(crate) ops: u64,
    pub(crate) clients: u64,
    pub(crate) shards: usize,
    pub(crate) seed: u64,
    pub(crate) inject: Skip,
}

/// Sizes on both sides of every limit: inline or not, buffered or direct, one chunk or several.
const SIZES: [u64; 10] = [0, 1, 511, 4096, 30_000, 65_536, 65_537, 262_144, 300_000, 900_001];
/// Part of the names of relaxed objects.
pub(crate) const RELAXED: &str = "-relaxed";
/// An object of this size has its block checksums in a sidecar file. One write in fifty is so large.
const LARGE: u64 = 8 << 20;
/// Number of names per client: few, so that most operations meet an existing object.
const NAMES: u64 = 8;

pub(crate) fn run(load: &Load) -> Result<(), Failure> {
    let life = Life { root: environment("FAULTDISK_MNT")?, boot: 1, skip: load.inject };
    let seq = environment("FAULTDISK_SEQ")?;
    live_with(&life, |attached| {
        let shard = |index| {
            let done = attached.shard(load.shards, |node| clients(node, index, load, seq.clone()));
            done.map_err(|e| e.to_string())
        };
        std::thread::scope(|scope| {
            let shards: Vec<_> =
                (0..load.shards as u64).map(|index| scope.spawn(move || shard(index))).collect();
            shards.into_iter().try_for_each(|shard| Ok(shard.join().map_err(|_| "a shard panicked")??))
        })
    })
}

/// Runs the clients of one shard.
async fn clients(node: Node, shard: u64, load: &Load, seq: PathBuf) -> Result<(), Failure> {
    let mut ends = Vec::new();
    for number in (shard..load.clients).step_by(load.shards) {
        let (tell, end) = oneshot::channel();
        let rng = Rng::new(load.seed.wrapping_mul(1000) + number);
        let client =
            Client { number, node: node.clone(), seq: seq.clone(), rng, names: BTreeMap::new(), count: 0 };
        let ops = load.ops / load.clients;
        node.handle.spawn(async move {
            let result = client.work(ops).await;
            let _ = tell.send(result.map_err(|e| e.to_string()));
        })?;
        ends.push(end);
    }
    for end in ends {
        end.await.map_err(|_| "a client ended early")??;
    }
    Ok(())
}

/// One client. No other client writes to its names.
struct Client {
    number: u64,
    node: Node,
    seq: PathBuf,
    rng: Rng,
    /// The last value of each name, and how often it was written.
    names: BTreeMap<String, (Option<Value>, u64)>,
    count: u64,
}

impl Client {
    async fn work(mut self, ops: u64) -> Result<(), Failure> {
        for _ in 0..ops {
            let relaxed = self.rng.chance(10);
            let name = self.name(relaxed);
            let (present, version) = self.names.get(&name).copied().unwrap_or_default();
            let next = match present {
                Some(_) if self.rng.chance(20) => self.delete(&name, relaxed).await?,
                Some(value) if !relaxed && self.rng.chance(20) => self.set_custom(&name, value).await?,
                _ if !relaxed && self.rng.chance(12) => self.multipart(&name, version + 1).await?,
                _ => self.put(&name, version + 1, relaxed).await?,
            };
            let version = next.map_or(version, |v| v.version.max(version));
            self.names.insert(name, (next, version));
        }
        Ok(())
    }

    /// A name of this client: `n3`, `n3/below`, `d1/d2/n3`, or one that no file system accepts. The first two
    /// cannot both exist as paths.
    fn name(&mut self, relaxed: bool) -> String {
        let n = self.rng.below(NAMES);
        let root = format!("c{}{}", self.number, if relaxed { RELAXED } else { "" });
        match self.rng.below(8) {
            0 | 1 => format!("{root}/n{n}"),
            2 | 3 => format!("{root}/n{n}/below"),
            4 => format!("{root}/../n{}//", n % 3),
            5 => format!("{root}/{}{}", "x".repeat(300), n % 3),
            _ => format!("{root}/d{}/d{}/n{n}", n % 2, n % 3),
        }
    }

    fn begin(&mut self, name: &str, value: Option<Value>) -> Result<String, Failure> {
        self.count += 1;
        let id = format!("{}-{}", self.number, self.count);
        let text = value.map_or_else(|| ABSENT.to_owned(), |v| v.to_string());
        say(&format!("begin {id} {} {name} {text}", read_seq(&self.seq)?));
        Ok(id)
    }

    /// Prints the acknowledgement, except for a relaxed operation, which is never acknowledged as durable. After a
    /// crash, the name may have the value of that operation or of any earlier one.
    fn ack(&self, id: &str, relaxed: bool) -> Result<(), Failure> {
        if !relaxed {
            say(&format!("ack {id} {}", read_seq(&self.seq)?));
        }
        Ok(())
    }

    async fn put(&mut self, name: &str, version: u64, relaxed: bool) -> Result<Option<Value>, Failure> {
        let size = SIZES[self.rng.below(SIZES.len() as u64) as usize] + self.rng.below(2);
        let size = if self.rng.chance(2) { LARGE + 1 } else { size };
        let value = Value { version, size, custom: 0 };
        let id = self.begin(name, Some(value))?;
        let durability = if relaxed { Durability::Relaxed } else { Durability::Durable };
        let prepared = self.prepare(&bytes(name, version, size), durability).await?;
        self.commit(name, value, prepared, None).await?;
        self.ack(&id, relaxed)?;
        Ok(Some(value))
    }

    async fn delete(&mut self, name: &str, relaxed: bool) -> Result<Option<Value>, Failure> {
        let id = self.begin(name, None)?;
        let durability = if relaxed { Durability::Relaxed } else { Durability::Durable };
        let (bucket, name) = (bucket()?, ObjectName::new(name)?);
        self.node.change(Change::Delete { bucket, name, terms: Terms::default(), durability }).await?;
        self.ack(&id, relaxed)?;
        Ok(None)
    }

    async fn set_custom(&mut self, name: &str, value: Value) -> Result<Option<Value>, Failure> {
        let next = Value { custom: value.custom + 1, ..value };
        let id = self.begin(name, Some(next))?;
        let change = CustomChange::Merge(pairs(next)?);
        let (bucket, name, terms) = (bucket()?, ObjectName::new(name)?, Terms::default());
        let durability = Durability::Durable;
        self.node.change(Change::SetCustom { bucket, name, change, terms, durability }).await?;
        self.ack(&id, false)?;
        Ok(Some(next))
    }

    /// Uploads an object in two or three parts. The object shares the extents of aligned parts if the file system
    /// allows it. Other parts are copied.
    async fn multipart(&mut self, name: &str, version: u64) -> Result<Option<Value>, Failure> {
        let unit = if self.rng.chance(50) { 262_144 } else { 70_001 };
        let parts = 2 + self.rng.below(2);
        let value = Value { version, size: unit * parts, custom: 0 };
        let id = self.begin(name, Some(value))?;
        let whole = bytes(name, version, value.size);
        let upload = self.create_upload(name, value).await?;
        let mut choice = Vec::new();
        for (number, part) in (1..).zip(whole.chunks(unit as usize)) {
            let prepared = self.prepare(part, Durability::Durable).await?;
            let (bucket, name, upload) = (self::bucket()?, ObjectName::new(name)?, upload.clone());
            self.node
                .change(Change::PutPart { bucket, name, upload, number, prepared, etag: None, moved: None })
                .await?;
            choice.push(PartChoice { number, etag: None });
        }
        let (bucket, object) = (bucket()?, ObjectName::new(name)?);
        let options = options(None, Durability::Durable);
        let prepared = self.node.volume.assemble(&bucket, &object, &upload, &choice, &options).await?;
        self.commit(name, value, prepared, Some(upload)).await?;
        self.ack(&id, false)?;
        Ok(Some(value))
    }

    async fn create_upload(&self, name: &str, value: Value) -> Result<String, Failure> {
        let (bucket, name) = (bucket()?, ObjectName::new(name)?);
        let attrs = Attrs { custom: pairs(value)?, ..Attrs::default() };
        let durability = Durability::Durable;
        match self
            .node
            .change(Change::CreateUpload { bucket, name, attrs, durability, is_replicated: false })
            .await?
        {
            Outcome::Upload(id) => Ok(id),
            _ => Err("expected the ID of an upload".into()),
        }
    }

    async fn prepare(&self, content: &[u8], durability: Durability) -> Result<Prepared<RingFile>, Failure> {
        let size = content.len() as u64;
        let mut writer = self.node.volume.writer(&options(Some(size), durability)).await?;
        for chunk in content.chunks(limits::IO_BUFFER_BYTES) {
            let mut buf = self.node.volume.disk().buffer(chunk.len()).await?;
            buf.set_len(chunk.len());
            buf.copy_from_slice(chunk);
            writer.write(buf).await.1?;
        }
        Ok(writer.finish(&Expected { size: Some(size), checksums: Vec::new() }).await?)
    }

    async fn commit(
        &self,
        name: &str,
        value: Value,
        prepared: Prepared<RingFile>,
        upload: Option<String>,
    ) -> Result<(), Failure> {
        let (bucket, name, terms) = (bucket()?, ObjectName::new(name)?, Terms::default());
        let attrs = Attrs { custom: pairs(value)?, ..Attrs::default() };
        let put = Put { bucket, name, prepared, terms, attrs, flight: None, upload };
        self.node.change(Change::Put(Box::new(put))).await.map(drop)
    }
}

fn options(size_hint: Option<u64>, durability: Durability) -> WriteOptions<'static> {
    let kinds = &[ChecksumKind::XxHash2];
    WriteOptions { size_hint, durability, small_in_memory: true, kinds, ..WriteOptions::default() }
}

/// The value as custom metadata, so that a checker can identify the object.
fn pairs(value: Value) -> Result<CustomMeta, Failure> {
    let mut meta = CustomMeta::default();
    meta.set("version", value.version.to_string())?;
    meta.set("custom", value.custom.to_string())?;
    Ok(meta)
}
