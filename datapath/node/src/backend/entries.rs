//! The pending changes of remote objects. The shards do the work on them.

use async_trait::async_trait;
use weir_origin::{ChangeConditions, ObjectHeaders, PutCall};
use weir_shard::object::remote_write::back;
use weir_types::md5::Md5;
use weir_types::{Bucket, Error, ObjectName};
use weir_work::{Entries, EntryCall, RemoteOrigin, Staged, TestWrite};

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

    async fn try_write(
        &self,
        bucket: &Bucket,
        origin: &RemoteOrigin,
        name: ObjectName,
        test: TestWrite,
    ) -> Result<(), Error> {
        let remote = remote_bucket(bucket, origin);
        let origins = self.origin(remote.kind())?;
        let put = async |body: &'static [u8], part| {
            let (call, mut md5) =
                (PutCall { bytes: body.len() as u64, part, ..PutCall::default() }, Md5::default());
            md5.update(body);
            call.md5.get_or_init(|| md5.finish());
            let (mut tries, written) = origins.put(&remote, &name, call);
            let feed = async {
                while let Some(mut sink) = tries.next().await {
                    if !body.is_empty() {
                        sink.send(body.into()).await;
                    }
                }
            };
            futures_util::future::join(feed, written).await.1
        };
        match test {
            TestWrite::Object => put(b"", None).await?,
            TestWrite::Part => {
                let upload = origins.begin_upload(&remote, &name, ObjectHeaders::default()).await?;
                // An empty part would not be sent to Azure.
                let written = put(b"\n", Some((upload.clone(), 1))).await;
                if let Err(error) = origins.abort_upload(&remote, &name, upload).await {
                    tracing::warn!("an upload is left at the origin of {bucket}: {error}");
                }
                written?
            }
        };
        let deleted = origins.delete(&remote, &name, ChangeConditions::default()).await;
        deleted
            .map(drop)
            .map_err(|error| Error::from(error).about(format_args!("the empty object {name} stays")))
    }
}
