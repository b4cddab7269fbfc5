//! Stores the pending changes of a simulated process, and sends them to the origin.

use std::sync::Arc;

use async_trait::async_trait;
use weir_agreement::runtime;
use weir_cache::Owner;
use weir_cache::back::{Label, New, Queue, Risk, WriteMode};
use weir_store::{Outcome, RemoteIdentity, StoreError};
use weir_types::{Bucket, EntryId, Error, ObjectName};
use weir_work::{Entries, EntryCall, RemoteOrigin, Staged, TestWrite, unsupported};

use crate::backend::Node;
use crate::cached::{Failed, RemoteKey};
use crate::content;
use crate::origin::{self, State};
use crate::shard::{BODY_MAX, Found, Place};
use crate::store::{Key, put};
use crate::target::ThisTarget;
use crate::world::by_chance;

impl Place<'_> {
    fn queue(&self) -> Option<Arc<Queue>> {
        let rule = self.view.write_back.of(&self.key.0, self.key.1.as_str())?;
        Some(self.shard.cache.pending().queue(&self.key.0, rule))
    }
}

impl RemoteKey<'_> {
    /// Makes the change with this number under write-back.
    pub(super) async fn write(&self, number: u64, state: State, risk: Risk) -> Found {
        let (shard, name) = (self.place.shard, self.place().1);
        let queue = self.place.queue().ok_or(StoreError::Unavailable("the name has no write-back"))?;
        if let WriteMode::Through(_lock) = queue.choose_mode(self, name, risk).await.map_err(Failed::from)? {
            let sent = origin::change_if(name.name, state, Some(number), risk == Risk::NeedsOrigin);
            self.change(state, async |_| Ok(sent.await)).await?;
            queue.note_accepted(risk).await;
            return Ok(state);
        }
        let id = shard.cache.pending().new_id(name);
        runtime::sleep(by_chance(BODY_MAX / 4)).await;
        let prepared = self.place.prepare(content::bytes_of(number)).await?;
        let new = New {
            id,
            name: name.name,
            bytes: prepared.size,
            has_parts: state.map(|_| origin::is_large(name.name)),
            client: &self.client,
        };
        let commit = async |label: Label, ()| {
            let mut attrs = content::attrs_of(number);
            label.write(&mut attrs.custom).expect("the metadata is small");
            attrs.remote = state
                .map(|write| RemoteIdentity { etag: Some(write.to_string()), ..RemoteIdentity::default() });
            let key = key_of(&queue, id);
            let place = shard.own_place(&key).map_err(Failed)?;
            match place.change(ThisTarget::of(shard), put(key.clone(), prepared, attrs), None).await {
                Ok(Outcome::Committed(new)) => Ok(new.record),
                Ok(_) => unreachable!("the outcome of another change"),
                Err(error) => Err(Failed(error)),
            }
        };
        queue.accept(self, new, async || Ok(()), commit).await.map(|_| state).map_err(|failed| failed.0)
    }
}

fn key_of(queue: &Queue, id: EntryId) -> Key {
    (queue.entries.clone(), id.name())
}

#[async_trait]
impl Entries for Node {
    async fn stage(&self, _: EntryCall) -> Result<Staged, Error> {
        runtime::sleep(by_chance(2 * BODY_MAX)).await;
        Ok(Staged::default())
    }

    async fn send(&self, call: EntryCall, staged: Option<Staged>) -> Result<(), Error> {
        self.run(async move |shard| {
            let key = (call.bucket.clone(), call.name.clone());
            let place = shard.own_place(&key)?;
            let queue = place.queue().ok_or(StoreError::Unavailable("its write-back has ended"))?;
            let record = shard.own_place(&key_of(&queue, call.id))?.open().await?.record().clone();
            assert_eq!(
                staged.is_some(),
                !call.is_deletion && origin::is_large(&call.name),
                "a completion needs its parts"
            );
            let number = content::write_of(&record);
            let sent = place.send_entry(&call, number, (!call.is_deletion).then_some(number)).await;
            Ok(match origin::with(|origin, _| origin.denies_all || origin.promises.is_refused(number)) {
                true => sent.map_err(Error::invalid),
                false => sent.map_err(Error::from),
            })
        })
        .await?
    }

    async fn abandon(&self, _: EntryCall, _: Staged) -> Result<(), Error> {
        Ok(())
    }

    async fn delete_later(&self, _: &Bucket, _: Vec<ObjectName>) -> Result<Vec<Result<(), Error>>, Error> {
        Err(unsupported("deleting many remote objects"))
    }

    async fn try_write(
        &self,
        _: &Bucket,
        _: &RemoteOrigin,
        _: ObjectName,
        _: TestWrite,
    ) -> Result<(), Error> {
        runtime::sleep(by_chance(BODY_MAX)).await;
        origin::with(|origin, _| {
            if origin.denies_all || origin.is_down { Err(Error::invalid("refused")) } else { Ok(()) }
        })
    }
}
