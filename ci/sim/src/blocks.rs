//! The blocks of partial objects on a simulated disk, and the eviction of blocks, headers and whole objects.

use std::sync::Arc;

use weir_cache::resolve::Extent;
use weir_cache::{Owner, migrate};
use weir_store::{Change, Record, StoreError};
use weir_types::{Class, Classified as _, Upstream};

use crate::cached::RemoteKey;
use crate::content::{self, write_of};
use crate::origin;
use crate::shard::found;
use crate::store::{Key, put};
use crate::world::World;

/// The blocks of each partial object.
pub(super) const BLOCKS: u64 = 3;

fn below(count: u64) -> u64 {
    World::here().expect("a simulation runs").below(count)
}

fn bytes_of(write: u64, block: u64) -> Vec<u8> {
    [write, block].map(u64::to_le_bytes).concat()
}

impl RemoteKey<'_> {
    /// How much a program reads. Now and then it reads all of an object that others read in ranges.
    pub(super) fn extent(&self) -> Extent {
        let in_ranges =
            origin::is_large(self.name()) || origin::is_read_in_ranges(self.name()) && below(16) > 0;
        if in_ranges { Extent::Range } else { Extent::All }
    }

    pub(super) fn block_key(&self, header: &Record, number: u64) -> Option<Key> {
        Some((self.place.key.0.blocks(), header.partial()?.name(self.name(), number)))
    }

    /// Reads a block from the disk, a previous owner, or else from the origin. `None` if the origin has another version.
    pub(super) async fn block(&self, header: &Record) -> Result<Option<u64>, StoreError> {
        let (store, number) = (&self.place.shard.store, below(BLOCKS));
        let key = self.block_key(header, number).expect("a header names its blocks");
        if let Some(block) = found(store.volume.open(&key.0, &key.1).await)? {
            assert_eq!(
                content::read_all(&block).await?,
                bytes_of(write_of(header), number),
                "a block is of its header's version"
            );
            return Ok(Some(write_of(header)));
        }
        for holder in migrate::sources(self.place().1) {
            if let Ok(Some(bytes)) = self.bytes_at(holder, header, Some(number)).await {
                assert_eq!(bytes, bytes_of(write_of(header), number), "a block is of its header's version");
                return Ok(Some(write_of(header)));
            }
        }
        let write = match self.read_origin(Arc::default(), Some(header)).await.1 {
            Ok(there) => write_of(&there),
            Err(error) if matches!(error.class(), Class::Origin(Upstream::Changed) | Class::Absent(_)) => {
                return Ok(self.remove(header).await.map(|()| None)?);
            }
            Err(error) => return Err(error.into()),
        };
        let prepared = content::prepare(&store.volume, bytes_of(write, number), true).await?;
        // The read goes on without a cached block.
        drop(self.commit(put(key, prepared, content::attrs_of(write))).await);
        Ok(Some(write))
    }

    /// Evicts one block, or else the object or its header. Like the evictor, this asks no rule of the cache.
    pub(super) async fn evict(&self) -> Result<(), StoreError> {
        let block = self
            .here()
            .await
            .filter(|_| below(3) > 0)
            .and_then(|header| self.block_key(&header, below(BLOCKS)));
        let (bucket, name) = block.unwrap_or_else(|| self.place.key.clone());
        found(self.commit(Change::Evict { bucket, name }).await).map(drop)
    }
}
