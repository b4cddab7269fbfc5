//! Hot objects in the simulation. It stands for `datapath/shard/src/relay/spread`, with one block for each object.

use std::time::Duration;

use weir_agreement::runtime;
use weir_cluster::NodeId;
use weir_replicas::spread::{Feed, Part, Suppliers, Supply, Want};
use weir_store::{Attrs, Change, Put, Record, StoreError, Terms};
use weir_types::{Bucket, ByteRange};

use crate::checks::Wrong;
use crate::cluster::{Cluster, Outcome, story};
use crate::content;
use crate::shard::{BODY_MAX, Op, Place, Told};
use crate::wire::{Reply, What};
use crate::world::{World, by_chance};

const GONE: StoreError = StoreError::Unavailable("it does not have that version");

/// Scenario: clients read one name through all targets and sometimes overwrite it, while targets die or are cut off.
pub(super) fn run_hot_object(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 1, 5), Cluster::hot_object)
}

impl Cluster {
    fn hot_object(&mut self) -> Result<(), Wrong> {
        self.start_all();
        self.create_protected(2, None)?;
        for turn in 0..1500 {
            let op = match self.world.below(40) {
                0..3 => Op::Put,
                3 if turn % 2 == 0 => |_| Op::Delete,
                _ => |_| Op::Get,
            };
            self.request_at(self.any(self.len()), 0, op);
            self.pass(Duration::from_millis(1 + self.world.below(20)))?;
            let target = self.gateways + self.any(self.len() - self.gateways);
            match turn % 750 {
                200 if self.world.chance(500) => self.cut_off(target),
                200 => self.kill(target, true),
                600 => self.make_peace(),
                _ => {}
            }
        }
        self.rest()?;
        self.history.judge()?;
        match self.shards().iter().filter(|(_, shard)| shard.has_kept()).count() {
            0 | 1 => Err("hardly a target has kept an extra copy".into()),
            _ => Ok(()),
        }
    }
}

impl Place<'_> {
    /// Relays a read to the owner as a keeper, and gets the bytes that the owner offers.
    pub(super) async fn read_as_keeper(&self, owner: &NodeId, keeper: &NodeId) -> Result<Told, StoreError> {
        let Reply::Offered(told, part) = self.ask(owner, What::ReadFor(keeper.clone())).await? else {
            unreachable!("the answer to another question")
        };
        // After a failure, the owner sends the bytes from the object that it has kept open.
        if let (Some(part), Ok(Some(write))) = (part, &told.found)
            && let Ok(bytes) = self.extra_copy(part, owner).await
            && bytes != content::bytes_of(*write)
        {
            self.shard
                .history
                .note_wrong(format!("{}: the extra copy of write {write} has other bytes", self.key.1));
        }
        Ok(told)
    }

    /// Answers a keeper's read.
    pub(super) async fn offer(&self, keeper: &NodeId) -> Reply {
        let told = self.shard.serve(self.key, Op::Get).await;
        let record = self.shard.store.volume.head(&self.key.0, &self.key.1).await.ok();
        let record =
            record.filter(|record| told.found.as_ref().ok() == Some(&Some(content::write_of(record))));
        let part = record.and_then(|record| self.part(&record)).filter(|part| {
            let keeper = self.view.smap.node(keeper.as_str());
            keeper.is_some_and(|keeper| self.shard.heat.offers(part, keeper, runtime::now()))
        });
        Reply::Offered(told, part)
    }

    fn bid(&self) -> u64 {
        self.view.bmd.get(&self.key.0).map_or(0, |info| info.bid)
    }

    fn part(&self, record: &Record) -> Option<Part> {
        let all = ByteRange { start: 0, len: record.size };
        Part::of(self.bid(), &self.key.1, record, all).filter(|_| self.is_own() && record.size > 0)
    }

    /// Answers a keeper's request for bytes.
    pub(super) async fn supply(&self, want: Want) -> Result<Supply<Vec<u8>>, StoreError> {
        let ByteRange { start, len } = want.part.range;
        let whole = if self.view.me.has(want.owner.as_str()) {
            if let Some(keeper) = want.referral(&self.shard.heat, &self.view, runtime::now()) {
                return Ok(Supply::Referral(keeper));
            }
            let object = self.open().await?;
            if !self.is_own()
                || object.record().is_stub()
                || !want.part.is_of(self.bid(), &self.key.1, object.record())
            {
                return Err(GONE);
            }
            content::read_all(&object).await?
        } else {
            let all = Part { range: ByteRange { start: 0, len: want.part.size }, ..want.part };
            self.extra_copy(all, &want.owner).await?
        };
        Ok(Supply::Bytes(whole[start as usize..][..len as usize].to_vec()))
    }

    /// The bytes of a version, from this target's disk. It fetches and stores them if they are missing.
    async fn extra_copy(&self, part: Part, owner: &NodeId) -> Result<Vec<u8>, StoreError> {
        let (bucket, name, store) = (Bucket::of_extra_copies(), part.id.extra_name(0), &self.shard.store);
        if let Ok(block) = store.volume.open(&bucket, &name).await {
            return content::read_all(&block).await;
        }
        let mut feed = Feed::new(Want { part, owner: owner.clone(), asker: self.view.me.target.clone() });
        let mut bytes = Vec::new();
        while let Some(piece) = feed.next(self, part.size).await? {
            bytes.extend(piece);
        }
        let prepared = content::prepare(&store.volume, bytes.clone(), true).await?;
        let (terms, attrs) = (Terms::default(), Attrs::default());
        let put = Put { bucket, name, prepared, terms, attrs, flight: None, upload: None };
        store.commit(Change::Put(Box::new(put)), None, runtime::now_ns()).await?;
        self.shard.note_kept();
        Ok(bytes)
    }
}

impl Suppliers for Place<'_> {
    type Body = Vec<u8>;
    type Piece = Vec<u8>;
    type Error = StoreError;

    async fn ask(&self, node: &NodeId, want: &Want) -> Result<Supply<Vec<u8>>, StoreError> {
        runtime::sleep(by_chance(BODY_MAX / 4)).await;
        match Place::ask(self, node, What::Want(want.clone())).await? {
            Reply::Supplied(supply) => Ok(supply),
            _ => unreachable!("the answer to another question"),
        }
    }

    async fn read(&self, body: &mut Vec<u8>, most: u64) -> Result<Vec<u8>, StoreError> {
        let world = World::here().expect("a simulation runs");
        match world.chance(50) {
            true => Err(StoreError::Unavailable("the connection broke")),
            false => Ok(body.drain(..=world.below(most).max(most.min(200) - 1) as usize).collect()),
        }
    }

    fn unwanted_referral(&self) -> StoreError {
        GONE
    }
}
