//! The calls that change something at an origin.

use futures_channel::mpsc;
use weir_types::{Deleted, ObjectName, OriginKind, Provider};

use crate::call::Call;
use crate::handle::OriginsHandle;
use crate::{
    BodyTries, ChangeConditions, Completion, CopyCall, ListedPart, ListedUpload, Made, ObjectHeaders,
    OriginError, PutCall, RemoteBucket, UploadChecksum, Written,
};

/// An error after which the change may have been carried out is [`OriginError::Unsure`]. After any other error
/// the origin has not changed.
impl OriginsHandle {
    /// Writes an object, or a part of an upload. The caller sends the body to each of the sinks that the
    /// [`BodyTries`] yield. It decides when the last byte is sent; before that, dropping the sink or the call
    /// breaks the request off.
    pub fn put(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
        call: PutCall,
    ) -> (BodyTries, Call<Written>) {
        let (bucket, object) = (bucket.clone(), object.clone());
        let (bodies, tries) = mpsc::channel(0);
        let call = self.start_on(call.part.is_some(), |clients| {
            let origin = clients.of(bucket.kind());
            async move { origin.put((&bucket, &object), &call, bodies).await }
        });
        (BodyTries(tries), call)
    }

    /// Creates a bucket at an origin that speaks S3, with this `CreateBucketConfiguration` or an empty body.
    pub fn create_bucket(&self, bucket: &RemoteBucket, configuration: Vec<u8>) -> Call<()> {
        let bucket = bucket.clone();
        self.start(|clients| {
            let s3 = clients.s3.clone();
            async move { s3.create_bucket(&bucket, configuration.into()).await }
        })
    }

    /// Deletes an empty bucket at an origin that speaks S3.
    pub fn delete_bucket(&self, bucket: &RemoteBucket) -> Call<()> {
        let bucket = bucket.clone();
        self.start(|clients| {
            let s3 = clients.s3.clone();
            async move { s3.delete_bucket(&bucket).await }
        })
    }

    /// Deletes an object. It is no error if there is none.
    pub fn delete(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
        conditions: ChangeConditions,
    ) -> Call<Deleted> {
        let (bucket, object) = (bucket.clone(), object.clone());
        self.at(
            bucket.kind(),
            move |origin| async move { origin.delete((&bucket, &object), &conditions).await },
        )
    }

    /// Deletes up to `ORIGIN_DELETES_MAX` objects in one request. The results are in the order of `objects`.
    pub fn delete_many(
        &self,
        bucket: &RemoteBucket,
        objects: Vec<ObjectName>,
    ) -> Call<Vec<Result<(), OriginError>>> {
        let bucket = bucket.clone();
        self.at(bucket.kind(), move |origin| async move { origin.delete_many(&bucket, &objects).await })
    }

    /// Begins a multipart upload and returns its ID.
    pub fn begin_upload(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
        headers: ObjectHeaders,
    ) -> Call<String> {
        let (bucket, object) = (bucket.clone(), object.clone());
        self.at(bucket.kind(), move |origin| async move {
            origin.begin_upload((&bucket, &object), &headers).await
        })
    }

    /// Begins a multipart upload that keeps a checksum, if the origin can. Returns its ID, and whether it does. Its parts
    /// must then state their checksums, and [`Self::complete_checked_upload`] must complete it.
    pub fn begin_checked_upload(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
        headers: ObjectHeaders,
        checksum: UploadChecksum,
    ) -> Call<(String, bool)> {
        let (bucket, object) = (bucket.clone(), object.clone());
        self.at(bucket.kind(), move |origin| async move {
            origin.begin_checked_upload((&bucket, &object), &headers, checksum).await
        })
    }

    /// Completes an upload from these parts: number and ETag without quotes, in order.
    pub fn complete_upload(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
        upload: String,
        parts: Vec<(u32, String)>,
        conditions: ChangeConditions,
    ) -> Call<Written> {
        let (handle, bucket, object) = (self.clone(), bucket.clone(), object.clone());
        self.at(bucket.kind(), move |origin| async move {
            let done = origin.complete_upload((&bucket, &object), &upload, &parts, &conditions).await?;
            handle.notes().forget(&upload);
            Ok(done)
        })
    }

    /// Like [`Self::complete_upload`], for the upload of a client.
    pub fn complete_checked_upload(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
        upload: String,
        completion: Completion,
        conditions: ChangeConditions,
    ) -> Call<Made> {
        let (bucket, object) = (bucket.clone(), object.clone());
        self.start(|clients| {
            let (s3, origin) = (clients.s3.clone(), clients.of(bucket.kind()));
            async move {
                let object = (&bucket, &object);
                match bucket.kind().speaks_s3() {
                    true => {
                        completion
                            .early
                            .awaited_by(s3.complete_by(object, &upload, &completion, &conditions))
                            .await
                    }
                    false => Ok(origin
                        .complete_upload(object, &upload, &completion.parts, &conditions)
                        .await?
                        .into()),
                }
            }
        })
    }

    /// The open uploads below a prefix, at an origin that speaks S3.
    pub fn list_uploads(&self, bucket: &RemoteBucket, prefix: String) -> Call<Vec<ListedUpload>> {
        let bucket = bucket.clone();
        self.start(|clients| {
            let s3 = clients.s3.clone();
            async move { s3.list_uploads(&bucket, &prefix).await }
        })
    }

    /// The parts of an upload at an origin that speaks S3, by number.
    pub fn list_parts(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
        upload: String,
    ) -> Call<Vec<ListedPart>> {
        let (bucket, object) = (bucket.clone(), object.clone());
        self.start(|clients| {
            let s3 = clients.s3.clone();
            async move { s3.list_parts((&bucket, &object), &upload).await }
        })
    }

    /// Removes an upload with its parts. It is no error if there is none.
    pub fn abort_upload(&self, bucket: &RemoteBucket, object: &ObjectName, upload: String) -> Call<()> {
        let (bucket, object) = (bucket.clone(), object.clone());
        let handle = self.clone();
        // The parts of a change that its watch has stopped must go too.
        self.unwatched().at(bucket.kind(), move |origin| async move {
            origin.abort_upload((&bucket, &object), &upload).await?;
            handle.notes().forget(&upload);
            Ok(())
        })
    }

    /// Copies an object within one endpoint, if it still has the ETag `if_match`. If `headers` is set, the copy gets
    /// these headers instead of the source's metadata.
    pub fn copy(
        &self,
        (from, source): (&RemoteBucket, &ObjectName),
        (to, object): (&RemoteBucket, &ObjectName),
        if_match: Option<String>,
        headers: Option<ObjectHeaders>,
    ) -> Call<Written> {
        let (from, source, to, object) = (from.clone(), source.clone(), to.clone(), object.clone());
        self.at(to.kind(), move |origin| async move {
            origin.copy((&from, &source), (&to, &object), if_match.as_deref(), headers.as_ref()).await
        })
    }

    /// Whether the origin of `bucket` has the source too, and has a request for this kind of copy.
    pub fn can_copy(&self, bucket: &RemoteBucket, object: &ObjectName, call: &CopyCall) -> Call<bool> {
        let (to, object, source) = (bucket.clone(), object.clone(), call.source.clone());
        let is_same_bucket = source.bucket.plain() == to.plain();
        let is_plain = is_plain(call);
        self.start(|clients| {
            let s3 = clients.s3.clone();
            async move {
                match to.kind() {
                    kind if kind != source.bucket.kind() => Ok(false),
                    kind if kind.speaks_s3() => {
                        Ok(is_same_bucket
                            || s3.has_both((&source.bucket, &source.name), (&to, &object)).await?)
                    }
                    kind => Ok(kind == OriginKind::Cloud(Provider::Gcp) && is_same_bucket && is_plain),
                }
            }
        })
    }

    /// Has the origin make a copy that it [can](Self::can_copy) make.
    pub fn copy_by(&self, bucket: &RemoteBucket, object: &ObjectName, call: CopyCall) -> Call<Made> {
        let (bucket, object) = (bucket.clone(), object.clone());
        self.start(|clients| {
            let (s3, origin) = (clients.s3.clone(), clients.of(bucket.kind()));
            async move {
                let (from, to) = ((&call.source.bucket, &call.source.name), (&bucket, &object));
                let headers = call.replaces_metadata.then_some(&call.headers);
                match bucket.kind().speaks_s3() {
                    true => call.early.awaited_by(s3.copy_by(to, &call)).await,
                    false => Ok(origin.copy(from, to, None, headers).await?.into()),
                }
            }
        })
    }

    /// Replaces an object's tags. An empty list removes them.
    pub fn set_tags(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
        tags: Vec<(String, String)>,
    ) -> Call<()> {
        let (bucket, object) = (bucket.clone(), object.clone());
        self.at(bucket.kind(), move |origin| async move { origin.set_tags((&bucket, &object), &tags).await })
    }
}

/// Whether Google's request can express a copy. It takes metadata as a whole, and keeps the source's if it gets none.
fn is_plain(call: &CopyCall) -> bool {
    let is_described = match call.replaces_metadata {
        true => call.headers.content.content_type.is_some(),
        false => call.headers.storage_class.is_none(),
    };
    is_described
        && call.headers.tags.is_empty()
        && call.part.is_none()
        && call.checksum.is_none()
        && call.conditions == ChangeConditions::default()
        && call.source.conditions.is_empty()
        && call.source.bucket.version.is_none()
}
