//! Carries cached objects and blocks to their new owner, as `weir_cache::migrate` directs.

use weir_agreement::runtime;
use weir_cache::migrate::{self, Migration, Migrator, from_holder};
use weir_cache::version::is_same;
use weir_cache::{Owner, Want};
use weir_cluster::NodeId;
use weir_replicas::moves;
use weir_store::{Change, Expected, FlightHead, Lead, Outcome, Record, StoreError, WriteOptions};

use crate::blocks::BLOCKS;
use crate::cached::{Failed, RemoteKey};
use crate::content::{self, write_of};
use crate::shard::{BODY_MAX, Place, found};
use crate::store::{File, put};
use crate::wire::{Reply, What};
use crate::world::by_chance;

type Held = Option<Box<(Record, Vec<u8>)>>;

impl Place<'_> {
    /// A job's step at the new owner.
    pub(super) async fn migrate(&self, holder: Option<&NodeId>) -> Result<u64, StoreError> {
        Ok(Box::pin(migrate::for_job(&self.remote_key(Want::Usual)?, holder)).await?)
    }

    /// The holder's response: its record, with the bytes of a whole object or of this block.
    pub(super) async fn give_cached(&self, block: Option<u64>) -> Result<Held, StoreError> {
        if !moves::may_hand_over(&self.view, self.named()) {
            return Err(StoreError::Unavailable("the asker knows an older map"));
        }
        let key = self.remote_key(Want::Usual)?;
        let Some(record) = key.here().await else { return Ok(None) };
        let file = match block {
            Some(number) => key.block_key(&record, number),
            None => record.partial().is_none().then(|| self.key.clone()),
        };
        let mut bytes = Vec::new();
        if let Some((bucket, name)) = file {
            let Some(file) = found(self.shard.store.volume.open(&bucket, &name).await)? else {
                return Ok(None);
            };
            bytes = content::read_all(&file).await?;
        }
        Ok(Some(Box::new((migrate::offered(&self.shard.cache, &self.view, self.named(), &record), bytes))))
    }
}

impl RemoteKey<'_> {
    async fn cached_at(&self, holder: &NodeId, block: Option<u64>) -> Result<Held, Failed> {
        match self.place.ask(holder, What::Cached(block)).await? {
            Reply::Object(copy) => Ok(copy),
            _ => unreachable!("the answer to another question"),
        }
    }

    /// The holder's bytes of this version.
    pub(super) async fn bytes_at(
        &self,
        holder: &NodeId,
        version: &Record,
        block: Option<u64>,
    ) -> Result<Option<Vec<u8>>, Failed> {
        let copy = from_holder(self, holder, self.cached_at(holder, block)).await?;
        Ok(copy
            .filter(|copy| is_same(&copy.0, version) && copy.0.partial() == version.partial())
            .map(|copy| copy.1))
    }
}

impl Migrator for RemoteKey<'_> {
    async fn record_at(&self, holder: &NodeId) -> Result<Option<Record>, Failed> {
        Ok(self.cached_at(holder, None).await?.map(|copy| copy.0))
    }

    async fn join_download(&self) -> Result<Outcome<File>, Failed> {
        let (bucket, name) = self.place.key.clone();
        Ok(self.commit(Change::ColdBegin { bucket, name }).await?)
    }

    async fn start_migration(&self) {
        if let Ok(Outcome::Lead(lead)) = self.join_download().await {
            drop(migrate::for_read(self, lead).await);
        }
    }

    fn with_metadata(&self, copy: Record, _: &Record) -> Record {
        copy
    }

    async fn receive(&self, migration: &Migration<'_>, lead: Lead<File>) -> Result<bool, Failed> {
        let (volume, copy) = (&self.place.shard.store.volume, &migration.copy);
        let prepared = if copy.partial().is_some() {
            volume.header(copy.size).await?
        } else {
            let Some(bytes) = self.bytes_at(migration.holder, copy, None).await? else { return Ok(false) };
            let size = Some(copy.size);
            let options = WriteOptions { size_hint: size, small_in_memory: false, ..WriteOptions::default() };
            let mut writer = volume.writer(&options).await?;
            lead.begin(FlightHead { size, attrs: migration.attrs() }, &writer);
            runtime::sleep(by_chance(BODY_MAX)).await;
            writer.write(bytes).await.1?;
            writer.finish(&Expected { size, checksums: Vec::new() }).await?
        };
        let Some(_permit) = migration.keep() else { return Ok(false) };
        self.store(prepared, migration.attrs(), Some(lead)).await;
        Ok(true)
    }

    async fn receive_blocks(&self, holder: &NodeId, header: &Record) -> Result<u64, Failed> {
        let mut sum = 0;
        for number in 0..BLOCKS {
            let Some(bytes) = self.bytes_at(holder, header, Some(number)).await? else { continue };
            sum += bytes.len() as u64;
            let prepared = content::prepare(&self.place.shard.store.volume, bytes, true).await?;
            let key = self.block_key(header, number).expect("a header names its blocks");
            self.commit(put(key, prepared, content::attrs_of(write_of(header)))).await?;
        }
        Ok(sum)
    }

    async fn release(&self) {
        drop(moves::drop_copies(self.place).await);
    }
}
