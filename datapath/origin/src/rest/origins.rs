//! The client for all services other than S3: it finds the origin of a bucket and runs each call there.

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use weir_types::{ChecksumKind, Deleted, ObjectName, OriginKind, Provider, RangeSpec};

use super::service::{Bodies, Writes};
use super::{About, Answer, Opened, Routes, Web, is_allowed, prefixes_around};
use crate::backend::{Accepts, Backend, Listed, Object};
use crate::download::{self, Opens};
use crate::endpoint::Site;
use crate::{
    ChangeConditions, ListPage, ListQuery, ObjectHeaders, OriginBucket, OriginError, OriginObject,
    OriginStream, PutCall, RemoteBucket, Written,
};

/// Concurrent deletions of one call. These services have no bulk delete, or one that few of their servers support.
const DELETES_TOGETHER_MAX: usize = 32;

/// The origins of one service, with the connections of one thread.
pub(crate) struct Client<S> {
    web: Arc<Web>,
    origins: Arc<Routes<S>>,
}

impl<S: Writes> Client<S> {
    pub(crate) fn new(web: Arc<Web>, origins: Arc<Routes<S>>) -> Self {
        Self { web, origins }
    }

    /// Finds the origin of a bucket, and waits until a credential is ready and the bucket's rate allows a request.
    async fn route(&self, bucket: &RemoteBucket) -> Result<Arc<S>, OriginError> {
        let origin = self.origins.find(&self.web, bucket).await?;
        self.web.ready(origin.site(), About::bucket(origin.site(), bucket)).await?;
        Ok(origin)
    }

    /// The object as a stream, if this node makes it by itself.
    async fn made(
        &self,
        object: Object<'_>,
        range: Option<RangeSpec>,
        accepts: &Accepts,
    ) -> Result<Option<OriginStream>, OriginError> {
        let origin = self.origins.find(&self.web, object.0).await?;
        let Some(content) = origin.made(&self.web, object) else { return Ok(None) };
        let about =
            About { if_match: accepts.only(), ..About::object(origin.site(), object.0, object.1.as_str()) };
        let stream = OriginStream::of_content(content.await?.into(), range);
        let stream = stream.map_err(|size| OriginError::Range { place: about.place(), size })?;
        accepts.check(about, stream.facts.etag.as_deref())?;
        Ok(Some(stream))
    }

    /// The buckets of all origins.
    async fn buckets(&self, listed: Listed) -> Result<Vec<OriginBucket>, OriginError> {
        let (mut buckets, mut failure, mut answers) = (Vec::<OriginBucket>::new(), None, 0);
        for origin in self.origins.all() {
            let found = async {
                self.web.ready(origin.site(), About::site(origin.site())).await?;
                origin.buckets(&self.web).await
            };
            match found.await {
                Ok(found) => {
                    answers += 1;
                    buckets.extend(found);
                }
                Err(error) if listed == Listed::ByAll => return Err(error),
                Err(OriginError::Denied { .. }) => answers += 1,
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        match failure {
            Some(error) if answers == 0 => Err(error),
            _ => {
                buckets.sort_by(|a, b| a.name.cmp(&b.name));
                buckets.dedup_by(|b, a| a.name == b.name);
                Ok(buckets)
            }
        }
    }

    /// The next page that is not empty, or the last one.
    async fn page(&self, bucket: &RemoteBucket, query: &ListQuery) -> Result<ListPage, OriginError> {
        let origin = self.route(bucket).await?;
        let (mut token, mut seen) = (query.continuation.clone(), std::collections::HashSet::new());
        loop {
            let page = origin.page(&self.web, bucket, query, token.as_deref()).await?;
            if !(page.more && page.entries.is_empty() && page.common_prefixes.is_empty()) {
                return Ok(page);
            }
            crate::quota::note_empty_page();
            seen.insert(token);
            if seen.contains(&page.continuation) {
                let about = About::bucket(origin.site(), bucket);
                return Err(about.protocol("a page that advances", "an empty one with a repeated token"));
            }
            token = page.continuation;
        }
    }

    /// Whether the origin allows a listing around this key or prefix.
    async fn may_list_around(&self, (bucket, name): Object<'_>) -> Result<bool, OriginError> {
        let origin = self.route(bucket).await?;
        for prefix in prefixes_around(name.as_str()) {
            let query = ListQuery { prefix, delimiter: Some("/".into()), limit: 1, ..ListQuery::default() };
            if is_allowed(origin.page(&self.web, bucket, &query, None).await)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn delete_one(&self, object: Object<'_>, conditions: &ChangeConditions) -> Result<(), OriginError> {
        let origin = self.route(object.0).await?;
        let deleted = origin.delete(&self.web, object, conditions).await;
        match deleted {
            Err(OriginError::NotFound { .. }) if *conditions != ChangeConditions::default() => deleted,
            deleted => absent_is_done(deleted),
        }
    }

    /// Checks whether an earlier try of this call stored the object, by comparing size and MD5. If so, returns the
    /// result of that write.
    async fn written_before(&self, origin: &S, object: Object<'_>, call: &PutCall) -> Option<Written> {
        let found = origin.head(&self.web, object).await.ok()?;
        let checksum = found.checksum.as_ref().filter(|checksum| checksum.kind == ChecksumKind::Md5)?;
        let is_same = found.size == call.bytes && checksum.value == *call.md5.get()?;
        is_same.then(|| found.into())
    }
}

/// The result of a deletion: it is no error if there is nothing to delete. An earlier try, whose answer was lost, may
/// have deleted it.
fn absent_is_done(deleted: Result<(), OriginError>) -> Result<(), OriginError> {
    match deleted {
        Err(OriginError::NotFound { .. }) => Ok(()),
        Err(OriginError::Unsure(error)) if matches!(*error, OriginError::NotFound { .. }) => Ok(()),
        deleted => deleted,
    }
}

impl<S: Writes> Opens for (Arc<Web>, Arc<S>) {
    fn site(&self) -> &Site {
        self.1.site()
    }

    fn open<'a>(
        &'a self,
        object: Object<'a>,
        range: Option<RangeSpec>,
        accepts: &'a Accepts,
    ) -> Answer<'a, Opened> {
        Box::pin(self.1.open(&self.0, object, range, accepts))
    }
}

impl<S: Writes> Backend for Client<S> {
    fn list_buckets(&self, _: Provider, listed: Listed) -> Answer<'_, Vec<OriginBucket>> {
        Box::pin(self.buckets(listed))
    }

    fn head_bucket<'a>(&'a self, bucket: &'a RemoteBucket) -> Answer<'a, OriginBucket> {
        Box::pin(self.origins.look(&self.web, bucket))
    }

    fn find_by_object<'a>(&'a self, object: Object<'a>) -> Answer<'a, ()> {
        Box::pin(async move {
            match self.head(object).await {
                Err(error) if matches!(object.0.kind(), OriginKind::Cloud(_)) => {
                    if !is_allowed(Err::<(), _>(error.clone()))? && !self.may_list_around(object).await? {
                        return Err(error);
                    }
                }
                found => drop(found?),
            }
            self.origins.note_read(object.0);
            Ok(())
        })
    }

    fn list_page<'a>(&'a self, bucket: &'a RemoteBucket, query: &'a ListQuery) -> Answer<'a, ListPage> {
        Box::pin(async move { self.origins.note(bucket, self.page(bucket, query).await) })
    }

    fn head<'a>(&'a self, object: Object<'a>) -> Answer<'a, OriginObject> {
        Box::pin(async move {
            if let Some(stream) = self.made(object, None, &Accepts::All).await? {
                return Ok(stream.facts);
            }
            let origin = self.route(object.0).await?;
            let _waiter = self.web.shared.admit_read(origin.site())?;
            self.origins.note(object.0, origin.head(&self.web, object).await)
        })
    }

    fn get<'a>(
        self: Arc<Self>,
        object: Object<'a>,
        range: Option<RangeSpec>,
        accepts: Accepts,
    ) -> Answer<'a, OriginStream> {
        Box::pin(async move {
            if let Some(stream) = self.made(object, range, &accepts).await? {
                return Ok(stream);
            }
            // Wait for the bucket's rate limit before taking one of the limited stream permits, so that other buckets
            // are not held up.
            let origin = self.route(object.0).await?;
            let origin = Box::new((self.web.clone(), origin));
            let stream = download::begin(self.web.shared.clone(), origin, object, range, &accepts).await;
            self.origins.note(object.0, stream)
        })
    }

    fn tags<'a>(&'a self, object: Object<'a>) -> Answer<'a, Vec<(String, String)>> {
        Box::pin(async move { self.route(object.0).await?.tags(&self.web, object).await })
    }

    fn set_tags<'a>(&'a self, object: Object<'a>, tags: &'a [(String, String)]) -> Answer<'a, ()> {
        Box::pin(async move { self.route(object.0).await?.set_tags(&self.web, object, tags).await })
    }

    fn put<'a>(&'a self, object: Object<'a>, call: &'a PutCall, bodies: Bodies) -> Answer<'a, Written> {
        Box::pin(async move {
            let origin = self.route(object.0).await?;
            let done = match &call.part {
                Some((id, number)) => origin.put_part(&self.web, object, (id, *number), call, bodies).await,
                None => origin.put(&self.web, object, call, bodies).await,
            };
            let done = match done {
                // The condition failed because an earlier try, whose answer was lost, has created the object.
                Err(OriginError::Unsure(error)) if matches!(*error, OriginError::Changed { .. }) => {
                    self.written_before(&origin, object, call).await.ok_or(*error)
                }
                done => done,
            };
            self.origins.note(object.0, done)
        })
    }

    fn delete<'a>(&'a self, object: Object<'a>, conditions: &'a ChangeConditions) -> Answer<'a, Deleted> {
        Box::pin(async move {
            self.origins
                .note(object.0, self.delete_one(object, conditions).await)
                .map(|()| Deleted::default())
        })
    }

    fn delete_many<'a>(
        &'a self,
        bucket: &'a RemoteBucket,
        objects: &'a [ObjectName],
    ) -> Answer<'a, Vec<Result<(), OriginError>>> {
        Box::pin(async move {
            let none = ChangeConditions::default();
            let deleted: Vec<_> =
                objects.iter().map(|object| self.delete_one((bucket, object), &none)).collect();
            Ok(stream::iter(deleted).buffered(DELETES_TOGETHER_MAX).collect().await)
        })
    }

    fn begin_upload<'a>(&'a self, object: Object<'a>, headers: &'a ObjectHeaders) -> Answer<'a, String> {
        Box::pin(async move { self.route(object.0).await?.begin(&self.web, object, headers).await })
    }

    fn complete_upload<'a>(
        &'a self,
        object: Object<'a>,
        upload: &'a str,
        parts: &'a [(u32, String)],
        conditions: &'a ChangeConditions,
    ) -> Answer<'a, Written> {
        Box::pin(async move {
            let origin = self.route(object.0).await?;
            origin.complete(&self.web, object, upload, parts, conditions).await
        })
    }

    fn abort_upload<'a>(&'a self, object: Object<'a>, upload: &'a str) -> Answer<'a, ()> {
        Box::pin(async move {
            let origin = self.route(object.0).await?;
            absent_is_done(origin.abort(&self.web, object, upload).await)
        })
    }

    fn copy<'a>(
        &'a self,
        from: Object<'a>,
        to: Object<'a>,
        if_match: Option<&'a str>,
        headers: Option<&'a ObjectHeaders>,
    ) -> Answer<'a, Written> {
        Box::pin(async move { self.route(to.0).await?.copy(&self.web, from, to, if_match, headers).await })
    }
}
