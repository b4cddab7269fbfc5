//! The traits that each storage service other than S3 implements, to read and write objects at one configured origin.
//!
//! [`super::Client`] chooses the origin of a bucket, waits for the bucket's turn, and knows what a lost answer means.
//! So a service only builds requests and reads answers.

use std::fmt::Debug;
use std::future::{Future, ready};
use std::sync::Arc;

use futures_channel::mpsc;
use weir_types::RangeSpec;

use super::{Answer, Opened, Web};
use crate::backend::{Accepts, Object};
use crate::endpoint::{Address, Site};
use crate::write::BodySink;
use crate::{
    ChangeConditions, ListPage, ListQuery, ObjectHeaders, OriginBucket, OriginError, OriginObject, PutCall,
    RemoteBucket, Written,
};

/// The channel that asks the caller for the body of a change. Each try sends the caller one sink to fill.
pub(crate) type Bodies = mpsc::Sender<BodySink>;

type Done<T> = Result<T, OriginError>;

/// How objects are found and read.
pub(crate) trait Reads: Debug + Send + Sync + Sized + 'static {
    /// The address of this origin.
    fn site(&self) -> &Site;

    /// The origins that may have a bucket. By default: those of the configuration that match the bucket's endpoint.
    fn candidates(configured: &[Arc<Self>], bucket: &RemoteBucket) -> Done<Vec<Arc<Self>>> {
        let wanted = bucket.endpoint.as_deref().and_then(|endpoint| Address::parse(endpoint).url);
        let fits = |origin: &&Arc<Self>| wanted.as_ref().is_none_or(|url| origin.site().url == *url);
        Ok(configured.iter().filter(fits).cloned().collect())
    }

    /// The buckets that the credentials may list.
    fn buckets(&self, web: &Web) -> impl Future<Output = Done<Vec<OriginBucket>>> + Send;

    /// Looks for a bucket.
    fn look(&self, web: &Web, bucket: &RemoteBucket) -> impl Future<Output = Done<OriginBucket>> + Send;

    /// The page of a listing after `token`, or the first one. It may be empty although others follow.
    fn page(
        &self,
        web: &Web,
        bucket: &RemoteBucket,
        query: &ListQuery,
        token: Option<&str>,
    ) -> impl Future<Output = Done<ListPage>> + Send;

    /// The whole content of an object that this node makes out of the origin's answers. `None` for an object that the
    /// origin has itself.
    fn made<'a>(&'a self, _: &'a Web, _: Object<'a>) -> Option<Answer<'a, Vec<u8>>> {
        None
    }

    /// The metadata of an object.
    fn head(&self, web: &Web, object: Object<'_>) -> impl Future<Output = Done<OriginObject>> + Send;

    /// Sends one GET, and checks the head of its answer against the request.
    fn open(
        &self,
        web: &Web,
        object: Object<'_>,
        range: Option<RangeSpec>,
        accepts: &Accepts,
    ) -> impl Future<Output = Done<Opened>> + Send;

    /// The tags of an object. Most services have none.
    fn tags(&self, _: &Web, _: Object<'_>) -> impl Future<Output = Done<Vec<(String, String)>>> + Send {
        ready(Ok(Vec::new()))
    }
}

/// How objects are changed. Services that can only be read keep the default, which refuses everything.
pub(crate) trait Writes: Reads {
    /// Writes a whole object.
    fn put(
        &self,
        _: &Web,
        object: Object<'_>,
        _: &PutCall,
        _: Bodies,
    ) -> impl Future<Output = Done<Written>> + Send {
        refused(object.0)
    }

    /// Deletes an object. An absent one is [`OriginError::NotFound`].
    fn delete(
        &self,
        _: &Web,
        object: Object<'_>,
        _: &ChangeConditions,
    ) -> impl Future<Output = Done<()>> + Send {
        refused(object.0)
    }

    /// Begins an upload in parts, and returns its ID.
    fn begin(
        &self,
        _: &Web,
        object: Object<'_>,
        _: &ObjectHeaders,
    ) -> impl Future<Output = Done<String>> + Send {
        refused(object.0)
    }

    /// Writes one part of an upload. The tuple has the upload's ID and the part's number.
    fn put_part(
        &self,
        _: &Web,
        object: Object<'_>,
        _: (&str, u32),
        _: &PutCall,
        _: Bodies,
    ) -> impl Future<Output = Done<Written>> + Send {
        refused(object.0)
    }

    /// Makes an object of the parts of an upload.
    fn complete(
        &self,
        _: &Web,
        object: Object<'_>,
        _upload: &str,
        _parts: &[(u32, String)],
        _: &ChangeConditions,
    ) -> impl Future<Output = Done<Written>> + Send {
        refused(object.0)
    }

    /// Removes an upload with its parts.
    fn abort(&self, _: &Web, object: Object<'_>, _upload: &str) -> impl Future<Output = Done<()>> + Send {
        refused(object.0)
    }

    /// Copies an object, if it still has the ETag `if_match`. If headers are given, the copy gets them instead of the
    /// source's metadata.
    fn copy(
        &self,
        _: &Web,
        _from: Object<'_>,
        to: Object<'_>,
        _if_match: Option<&str>,
        _: Option<&ObjectHeaders>,
    ) -> impl Future<Output = Done<Written>> + Send {
        refused(to.0)
    }

    /// Replaces the tags of an object.
    fn set_tags(
        &self,
        _: &Web,
        object: Object<'_>,
        _: &[(String, String)],
    ) -> impl Future<Output = Done<()>> + Send {
        refused(object.0)
    }
}

/// The answer of an origin that can only be read.
pub(crate) fn refused<T: Send>(bucket: &RemoteBucket) -> impl Future<Output = Done<T>> + Send + use<T> {
    let (status, code) = (405, "MethodNotAllowed".to_owned());
    let got = "the origin of this bucket can only be read".to_owned();
    ready(Err(OriginError::Denied { place: bucket.canonical(), status, code, got }))
}

/// Reads an object's metadata with a GET of its first byte. A HEAD would fail if the origin redirects to a signed URL.
pub(crate) async fn first_byte(origin: &impl Reads, web: &Web, object: Object<'_>) -> Done<OriginObject> {
    let opened = match origin.open(web, object, Some(RangeSpec::From(0, Some(0))), &Accepts::All).await {
        // The object is empty.
        Err(OriginError::Range { .. }) => origin.open(web, object, None, &Accepts::All).await,
        opened => opened,
    };
    Ok(opened?.facts)
}
