//! Stores the pending changes of a simulated process, and sends them to the origin.

use std::sync::Arc;

use async_trait::async_trait;
use weir_agreement::runtime;
use weir_cache::Name;
use weir_cache::back::{New, Queue};
use weir_store::{Outcome, RemoteIdentity, StoreError};
use weir_types::{Bucket, EntryId, Error, ObjectName, reserved};
use weir_work::{Entries, EntryCall, RemoteOrigin, Staged, unsupported};

use crate::backend::Node;
use crate::cached::Failed;
use crate::content;
use crate::origin::{self, State};
use crate::shard::{BODY_MAX, Found, Place};
use crate::store::{Key, put};
use crate::target::ThisTarget;
use crate::world::{World, by_chance};

impl Place<'_> {
    fn queue(&self) -> Option<Arc<Queue>> {
        let rule = self.view.write_back.of(&self.key.0, self.key.1.as_str())?;
        Some(self.shard.cache.pending().queue(&self.key.0, rule))
    }

    /// Accepts the change with this number.
    pub(super) async fn accept(&self, name: Name<'_>, number: u64, state: State) -> Found {
        let queue = self.queue().ok_or(StoreError::Unavailable("the name has no write-back"))?;
        let id = self.shard.cache.pending().new_id(name);
        runtime::sleep(by_chance(BODY_MAX / 4)).await;
        let in_memory = World::here().is_some_and(|world| world.chance(700));
        let prepared =
            content::prepare(&self.shard.store.volume, content::bytes_of(number), in_memory).await?;
        let new = New {
            id,
            name: name.name,
            bytes: prepared.size,
            has_parts: state.map(|_| origin::is_large(name.name)),
        };
        let commit = async |note: String| {
            let mut attrs = content::attrs_of(number);
            attrs.custom.set(reserved::PENDING, note).expect("the metadata is small");
            attrs.remote = state
                .map(|write| RemoteIdentity { etag: Some(write.to_string()), ..RemoteIdentity::default() });
            let key = key_of(&queue, id);
            let place = self.shard.own_place(&key).map_err(Failed)?;
            match place.change(ThisTarget::of(self.shard), put(key.clone(), prepared, attrs), None).await {
                Ok(Outcome::Committed(new)) => Ok(new.record),
                Ok(_) => unreachable!("the outcome of another change"),
                Err(error) => Err(Failed(error)),
            }
        };
        let views = || self.shard.view().expect("the process is open");
        queue.accept(&views, new, async |_| Ok(()), commit).await.map(|_| state).map_err(|failed| failed.0)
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
            place.send_entry(&call, number, (!call.is_deletion).then_some(number)).await
        })
        .await
    }

    async fn abandon(&self, _: EntryCall, _: Staged) -> Result<(), Error> {
        Ok(())
    }

    async fn delete_later(&self, _: &Bucket, _: Vec<ObjectName>) -> Result<Vec<Result<(), Error>>, Error> {
        Err(unsupported("deleting many remote objects"))
    }

    async fn try_write(&self, _: &Bucket, _: &RemoteOrigin, _: ObjectName) -> Result<(), Error> {
        Ok(())
    }
}
