//! The pending changes of remote objects. The shards do the work on them.

use async_trait::async_trait;
use weir_origin::{ChangeConditions, PutCall};
use weir_shard::object::remote_write::back;
use weir_types::md5::Md5;
use weir_types::{Bucket, Error, ObjectName};
use weir_work::{Entries, EntryCall, RemoteOrigin, Staged};

use super::NodeBackend;
use super::remote::remote_bucket;

#[async_trait]
impl Entries for NodeBackend {
    async fn stage(&self, call: EntryCall) -> Result<Staged, Error> {
        self.give(back::stage(call)).await
    }

    async fn send(&self, call: EntryCall, staged: Option<Staged>) -> Result<(), Error> {
        self.give(back::send(call, staged)).await
    }

    async fn abandon(&self, call: EntryCall, staged: Staged) -> Result<(), Error> {
        self.give(back::abandon(call, staged)).await
    }

    async fn delete_later(
        &self,
        bucket: &Bucket,
        names: Vec<ObjectName>,
    ) -> Result<Vec<Result<(), Error>>, Error> {
        self.give(back::delete_later(bucket.clone(), names)).await
    }

    async fn try_write(&self, bucket: &Bucket, origin: &RemoteOrigin, name: ObjectName) -> Result<(), Error> {
        let remote = remote_bucket(bucket, origin);
        let (origins, call) = (self.origin(remote.kind())?, PutCall::default());
        call.md5.get_or_init(|| Md5::default().finish());
        let (mut tries, written) = origins.put(&remote, &name, call);
        // The body is empty, so each try gets it by the drop of its sink.
        let feed = async { while tries.next().await.is_some() {} };
        futures_util::future::join(feed, written).await.1?;
        let deleted = origins.delete(&remote, &name, ChangeConditions::default()).await;
        deleted
            .map(drop)
            .map_err(|error| Error::from(error).about(format_args!("the empty object {name} stays")))
    }
}
