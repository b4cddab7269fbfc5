//! The kinds of origins. Each implements [`Backend`], and a bucket's name chooses one.

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_types::{Deleted, ObjectName, OriginKind, Provider, RangeSpec, VersionsPage, VersionsQuery};

use crate::azure::Azure;
use crate::cluster::Cluster;
use crate::directory::{Directories, Root};
use crate::gcs::Gcs;
use crate::hdfs::Hdfs;
use crate::hub::Hub;
use crate::rest::{self, About, Answer, Bodies, Routes, Shared, Web, Writes};
use crate::s3::{Client, Core};
use crate::threads::Threads;
use crate::web::WebServer;
use crate::{
    ChangeConditions, Completion, ListPage, ListQuery, ObjectHeaders, OriginBucket, OriginConfig,
    OriginError, OriginObject, OriginPart, OriginStats, OriginStream, OriginsConfig, PutCall, RemoteBucket,
    UploadChecksum, Written,
};

/// An object with its bucket.
pub(crate) type Object<'a> = (&'a RemoteBucket, &'a ObjectName);

/// The versions of an object that a GET accepts, by their ETags without quotes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Accepts {
    /// Whichever the origin has.
    #[default]
    All,
    /// This one. Another one is [`OriginError::Changed`].
    Only(String),
    /// All others. An object that still has this ETag is refused with status 304.
    Except(String),
}

impl Accepts {
    /// The ETag that the object must have.
    pub(crate) fn only(&self) -> Option<&str> {
        if let Self::Only(etag) = self { Some(etag) } else { None }
    }

    /// Checks the condition on this node, for origins that have no conditional requests.
    pub(crate) fn check(&self, about: About<'_>, etag: Option<&str>) -> Result<(), OriginError> {
        match self {
            Self::Only(only) if etag != Some(only) => Err(about.changed()),
            Self::Except(except) if etag == Some(except) => {
                let (code, got) = (String::new(), "Not Modified".to_owned());
                Err(OriginError::Denied { place: about.place(), status: 304, code, got })
            }
            _ => Ok(()),
        }
    }

    /// The ETag that the object must not have.
    pub(crate) fn except(&self) -> Option<&str> {
        if let Self::Except(etag) = self { Some(etag) } else { None }
    }
}

/// The origins that must take part in a list of buckets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Listed {
    /// One answer is enough, and an origin that refuses counts as empty.
    ByAny,
    /// The call fails if one origin gives no list.
    ByAll,
}

/// The client for one kind of origin. [`crate::OriginsHandle`] describes the calls.
pub(crate) trait Backend: Send + Sync {
    fn list_buckets(&self, provider: Provider, listed: Listed) -> Answer<'_, Vec<OriginBucket>>;

    fn head_bucket<'a>(&'a self, bucket: &'a RemoteBucket) -> Answer<'a, OriginBucket>;

    fn find_by_object<'a>(&'a self, object: Object<'a>) -> Answer<'a, ()>;

    fn list_page<'a>(&'a self, bucket: &'a RemoteBucket, query: &'a ListQuery) -> Answer<'a, ListPage>;

    fn head<'a>(&'a self, object: Object<'a>) -> Answer<'a, OriginObject>;

    fn get<'a>(
        self: Arc<Self>,
        object: Object<'a>,
        range: Option<RangeSpec>,
        accepts: Accepts,
    ) -> Answer<'a, OriginStream>;

    fn tags<'a>(&'a self, object: Object<'a>) -> Answer<'a, Vec<(String, String)>>;

    fn set_tags<'a>(&'a self, object: Object<'a>, tags: &'a [(String, String)]) -> Answer<'a, ()>;

    fn setting<'a>(
        &'a self,
        bucket: &'a RemoteBucket,
        _object: Option<&'a ObjectName>,
        name: &'static str,
    ) -> Answer<'a, Option<Vec<u8>>> {
        let got = format!("only an S3 origin has the setting {name:?}; use the origin's own tools");
        let (place, code) = (bucket.canonical(), "NotImplemented".to_owned());
        Box::pin(async move { Err(OriginError::Denied { place, status: 501, code, got }) })
    }

    fn list_versions<'a>(
        &'a self,
        _bucket: &'a RemoteBucket,
        _query: &'a VersionsQuery,
    ) -> Answer<'a, Option<VersionsPage>> {
        Box::pin(async { Ok(None) })
    }

    fn part<'a>(&'a self, _object: Object<'a>, _number: u32) -> Answer<'a, Option<OriginPart>> {
        Box::pin(async { Ok(None) })
    }

    fn put<'a>(&'a self, object: Object<'a>, call: &'a PutCall, bodies: Bodies) -> Answer<'a, Written>;

    fn delete<'a>(&'a self, object: Object<'a>, conditions: &'a ChangeConditions) -> Answer<'a, Deleted>;

    fn delete_many<'a>(
        &'a self,
        bucket: &'a RemoteBucket,
        objects: &'a [ObjectName],
    ) -> Answer<'a, Vec<Result<(), OriginError>>>;

    fn begin_upload<'a>(&'a self, object: Object<'a>, headers: &'a ObjectHeaders) -> Answer<'a, String>;

    fn complete_upload<'a>(
        &'a self,
        object: Object<'a>,
        upload: &'a str,
        parts: &'a [(u32, String)],
        conditions: &'a ChangeConditions,
    ) -> Answer<'a, Written>;

    fn begin_checked_upload<'a>(
        &'a self,
        object: Object<'a>,
        headers: &'a ObjectHeaders,
        _checksum: UploadChecksum,
    ) -> Answer<'a, (String, bool)> {
        Box::pin(async move { Ok((self.begin_upload(object, headers).await?, false)) })
    }

    fn abort_upload<'a>(&'a self, object: Object<'a>, upload: &'a str) -> Answer<'a, ()>;

    fn copy<'a>(
        &'a self,
        from: Object<'a>,
        to: Object<'a>,
        if_match: Option<&'a str>,
        headers: Option<&'a ObjectHeaders>,
    ) -> Answer<'a, Written>;
}

/// The state of one kind of origin, shared by all origin threads.
trait Kind: Send + Sync {
    fn client(&self, web: Arc<Web>) -> Arc<dyn Backend>;
}

impl<S: Writes> Kind for Arc<Routes<S>> {
    fn client(&self, web: Arc<Web>) -> Arc<dyn Backend> {
        Arc::new(rest::Client::new(web, self.clone()))
    }
}

/// Creates the shared state for a kind of origin. Returns `None` for S3 and directories, which have clients of their own.
#[deny(clippy::wildcard_enum_match_arm)]
fn service(kind: OriginKind, origins: &[OriginConfig]) -> Result<Option<Box<dyn Kind>>, OriginError> {
    fn of<S: Writes>(routes: Result<Routes<S>, OriginError>) -> Result<Option<Box<dyn Kind>>, OriginError> {
        Ok(Some(Box::new(Arc::new(routes?))))
    }
    match kind {
        OriginKind::Cloud(Provider::Gcp) => of(Routes::new(origins, Gcs::new)),
        OriginKind::Cloud(Provider::Azure) => of(Routes::new(origins, Azure::new)),
        OriginKind::Cloud(Provider::Aws | Provider::Oci | Provider::Ais) | OriginKind::Directory => Ok(None),
        OriginKind::Cluster => of(Routes::new(origins, Cluster::new)),
        OriginKind::Web => of(Routes::new(origins, WebServer::new)),
        OriginKind::Hub => of(Routes::new(origins, Hub::new)),
        OriginKind::Hdfs => of(Routes::new(origins, Hdfs::new)),
    }
}

/// The state of all kinds of origins, shared by all origin threads.
pub(crate) struct Kinds {
    s3: Arc<Core>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) directories: Arc<Directories>,
    others: BTreeMap<OriginKind, Box<dyn Kind>>,
}

impl Kinds {
    pub(crate) fn new(config: OriginsConfig, threads: Threads) -> Result<Self, OriginError> {
        let mut by_kind = BTreeMap::from([(OriginKind::Cluster, Vec::new())]);
        for origin in &config.origins {
            by_kind.entry(origin.kind).or_default().push(origin.clone());
        }
        let paths = by_kind.remove(&OriginKind::Directory).unwrap_or_default();
        let (mut s3, mut others) = (Vec::new(), BTreeMap::new());
        for (kind, origins) in by_kind {
            match service(kind, &origins)? {
                Some(service) => drop(others.insert(kind, service)),
                None => s3.extend(origins),
            }
        }
        let shared = Arc::new(Shared::new(config, threads));
        let directories = Arc::new(Directories::new(shared.clone(), &paths)?);
        Ok(Self { s3: Arc::new(Core::new(shared.clone(), &s3)?), shared, directories, others })
    }

    /// Checks the configuration of one origin.
    pub(crate) fn check(config: &OriginConfig) -> Result<(), OriginError> {
        match service(config.kind, std::slice::from_ref(config))? {
            Some(_) => Ok(()),
            None if config.kind == OriginKind::Directory => Root::name_of(config).map(drop),
            None => {
                crate::endpoint::Endpoint::new(config).and_then(|_| crate::s3::queue_of(config)).map(drop)
            }
        }
    }

    pub(crate) fn serves(&self, kind: OriginKind) -> bool {
        match kind {
            OriginKind::Directory => self.directories.has_any(),
            _ => self.others.contains_key(&kind) || self.s3.serves(kind.provider()),
        }
    }

    /// The cluster at this URL.
    pub(crate) fn cluster(&self, url: &str) -> Result<Cluster, OriginError> {
        Cluster::at(self.shared.config.origins.iter(), url)
    }

    pub(crate) fn counts(&self) -> &weir_types::CacheTally {
        &self.shared.counters.buckets
    }

    pub(crate) fn silent(&self) -> std::collections::BTreeMap<String, String> {
        self.shared.problems.silent.now()
    }

    pub(crate) fn stats(&self) -> OriginStats {
        self.shared.stats()
    }
}

impl std::fmt::Debug for Kinds {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Kinds").field("others", &self.others.keys()).finish_non_exhaustive()
    }
}

/// The client for each kind of origin.
pub(crate) struct Clients {
    pub(crate) s3: Arc<Client>,
    pub(crate) web: Arc<Web>,
    others: BTreeMap<OriginKind, Arc<dyn Backend>>,
}

impl Clients {
    pub(crate) fn new(kinds: &Kinds) -> Result<Self, OriginError> {
        let web = Arc::new(Web::new(kinds.shared.clone()));
        let others = kinds.others.iter().map(|(kind, service)| (*kind, service.client(web.clone())));
        let others = others.chain([(OriginKind::Directory, kinds.directories.clone() as Arc<dyn Backend>)]);
        Ok(Self { s3: Arc::new(Client::new(kinds.s3.clone())?), others: others.collect(), web })
    }

    /// The client for a kind of origin. If the kind is not configured, this is the S3 client, which then reports the
    /// error.
    pub(crate) fn of(&self, kind: OriginKind) -> Arc<dyn Backend> {
        self.others.get(&kind).cloned().unwrap_or_else(|| self.s3.clone())
    }
}

impl std::fmt::Debug for Clients {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Clients").finish_non_exhaustive()
    }
}

impl Backend for Client {
    fn list_buckets(&self, provider: Provider, listed: Listed) -> Answer<'_, Vec<OriginBucket>> {
        Box::pin(self.list_buckets(provider, listed))
    }

    fn head_bucket<'a>(&'a self, bucket: &'a RemoteBucket) -> Answer<'a, OriginBucket> {
        Box::pin(self.head_bucket(bucket))
    }

    fn find_by_object<'a>(&'a self, (bucket, object): Object<'a>) -> Answer<'a, ()> {
        Box::pin(self.find_by_object(bucket, object))
    }

    fn list_page<'a>(&'a self, bucket: &'a RemoteBucket, query: &'a ListQuery) -> Answer<'a, ListPage> {
        Box::pin(self.list_page(bucket, query))
    }

    fn head<'a>(&'a self, (bucket, object): Object<'a>) -> Answer<'a, OriginObject> {
        Box::pin(self.head(bucket, object))
    }

    fn get<'a>(
        self: Arc<Self>,
        (bucket, object): Object<'a>,
        range: Option<RangeSpec>,
        accepts: Accepts,
    ) -> Answer<'a, OriginStream> {
        Box::pin(self.get(bucket, object, range, accepts))
    }

    fn tags<'a>(&'a self, (bucket, object): Object<'a>) -> Answer<'a, Vec<(String, String)>> {
        Box::pin(self.tags(bucket, object))
    }

    fn set_tags<'a>(&'a self, (bucket, object): Object<'a>, tags: &'a [(String, String)]) -> Answer<'a, ()> {
        Box::pin(self.set_tags(bucket, object, tags))
    }

    fn setting<'a>(
        &'a self,
        bucket: &'a RemoteBucket,
        object: Option<&'a ObjectName>,
        name: &'static str,
    ) -> Answer<'a, Option<Vec<u8>>> {
        Box::pin(self.setting(bucket, object, name))
    }

    fn list_versions<'a>(
        &'a self,
        bucket: &'a RemoteBucket,
        query: &'a VersionsQuery,
    ) -> Answer<'a, Option<VersionsPage>> {
        Box::pin(self.list_versions(bucket, query))
    }

    fn part<'a>(&'a self, (bucket, object): Object<'a>, number: u32) -> Answer<'a, Option<OriginPart>> {
        Box::pin(self.part(bucket, object, number))
    }

    fn put<'a>(
        &'a self,
        (bucket, object): Object<'a>,
        call: &'a PutCall,
        bodies: Bodies,
    ) -> Answer<'a, Written> {
        Box::pin(self.put(bucket, object, call, bodies))
    }

    fn delete<'a>(
        &'a self,
        (bucket, object): Object<'a>,
        conditions: &'a ChangeConditions,
    ) -> Answer<'a, Deleted> {
        Box::pin(self.delete(bucket, object, conditions))
    }

    fn delete_many<'a>(
        &'a self,
        bucket: &'a RemoteBucket,
        objects: &'a [ObjectName],
    ) -> Answer<'a, Vec<Result<(), OriginError>>> {
        Box::pin(self.delete_many(bucket, objects))
    }

    fn begin_upload<'a>(
        &'a self,
        (bucket, object): Object<'a>,
        headers: &'a ObjectHeaders,
    ) -> Answer<'a, String> {
        Box::pin(self.begin_upload(bucket, object, headers))
    }

    fn complete_upload<'a>(
        &'a self,
        (bucket, object): Object<'a>,
        upload: &'a str,
        parts: &'a [(u32, String)],
        conditions: &'a ChangeConditions,
    ) -> Answer<'a, Written> {
        let completion = Completion { parts: parts.to_vec(), ..Completion::default() };
        Box::pin(async move {
            Ok(self.complete_by((bucket, object), upload, &completion, conditions).await?.written)
        })
    }

    fn begin_checked_upload<'a>(
        &'a self,
        object: Object<'a>,
        headers: &'a ObjectHeaders,
        checksum: UploadChecksum,
    ) -> Answer<'a, (String, bool)> {
        Box::pin(self.begin_checked_upload(object, headers, checksum))
    }

    fn abort_upload<'a>(&'a self, (bucket, object): Object<'a>, upload: &'a str) -> Answer<'a, ()> {
        Box::pin(self.abort_upload(bucket, object, upload))
    }

    fn copy<'a>(
        &'a self,
        from: Object<'a>,
        to: Object<'a>,
        if_match: Option<&'a str>,
        headers: Option<&'a ObjectHeaders>,
    ) -> Answer<'a, Written> {
        Box::pin(self.copy(from, to, if_match, headers))
    }
}
