//! Directories of the node's host, usually on NFS or Lustre. Each is a bucket that can only be read
//! ([decision 125](../../../../docs/decisions/0125-directories.md)).
//!
//! | file | job |
//! |---|---|
//! | `root.rs` | runs the blocking calls of one directory, on threads of its own |
//! | `files.rs` | opens files beneath it, and tells their versions apart |
//! | `read.rs` | reads one version of a file |
//! | `list.rs` | lists it |

mod files;
mod list;
mod read;
mod root;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use parking_lot::RwLock;
use weir_types::{BucketName, Deleted, ObjectName, Provider, RangeSpec};

use crate::backend::{Accepts, Backend, Listed, Object};
use crate::rest::{Answer, Bodies, Shared, refused};
use crate::{
    ChangeConditions, ListPage, ListQuery, ObjectHeaders, OriginBucket, OriginConfig, OriginError,
    OriginObject, OriginStream, PutCall, RemoteBucket, Written,
};
use root::Asking;
pub(crate) use root::Root;

/// The directories by the names of their buckets.
pub(crate) struct Directories {
    shared: Arc<Shared>,
    roots: RwLock<BTreeMap<BucketName, Arc<Root>>>,
}

impl Directories {
    pub(crate) fn new(shared: Arc<Shared>, configs: &[OriginConfig]) -> Result<Self, OriginError> {
        let all = Self { shared, roots: RwLock::default() };
        for config in configs {
            all.add(Root::name_of(config)?, Path::new(&config.endpoint))?;
        }
        Ok(all)
    }

    /// Does nothing if the directory has that name already.
    pub(crate) fn add(&self, name: BucketName, path: &Path) -> Result<(), OriginError> {
        let mut roots = self.roots.write();
        match roots.get(&name) {
            Some(root) if root.path == path => {}
            Some(root) => {
                let got = format!("{name} for {} and {}; expected two names", root.url, path.display());
                return Err(OriginError::Config { place: "bucket".into(), got });
            }
            None => drop(roots.insert(name, Arc::new(Root::new(self.shared.clone(), path)?))),
        }
        Ok(())
    }

    pub(crate) fn has_any(&self) -> bool {
        !self.roots.read().is_empty()
    }

    pub(crate) fn names(&self) -> Vec<BucketName> {
        self.roots.read().keys().cloned().collect()
    }

    fn asking(&self, bucket: &RemoteBucket, key: &str) -> Result<Arc<Asking>, OriginError> {
        let root = self.roots.read().get(&bucket.name).cloned();
        let root = root.ok_or_else(|| OriginError::BucketNotFound { bucket: bucket.canonical() })?;
        Ok(Arc::new(Asking { root, bucket: bucket.clone(), key: key.to_owned() }))
    }
}

fn bucket_at(name: &BucketName, root: &Root) -> OriginBucket {
    let (provider, endpoint, region) = (Provider::Ais, root.url.clone(), String::new());
    OriginBucket { provider, name: name.clone(), endpoint, region, created: None }
}

impl Backend for Directories {
    fn list_buckets(&self, _: Provider, _: Listed) -> Answer<'_, Vec<OriginBucket>> {
        Box::pin(async { Ok(self.roots.read().iter().map(|(name, root)| bucket_at(name, root)).collect()) })
    }

    fn head_bucket<'a>(&'a self, bucket: &'a RemoteBucket) -> Answer<'a, OriginBucket> {
        Box::pin(async {
            let asking = self.asking(bucket, "")?;
            asking.call(|asking| asking.open_root().map(drop)).await?;
            Ok(bucket_at(&bucket.name, &asking.root))
        })
    }

    fn find_by_object<'a>(&'a self, object: Object<'a>) -> Answer<'a, ()> {
        Box::pin(async move { self.head(object).await.map(drop) })
    }

    fn list_page<'a>(&'a self, bucket: &'a RemoteBucket, query: &'a ListQuery) -> Answer<'a, ListPage> {
        Box::pin(async { list::page(&self.asking(bucket, "")?, query).await })
    }

    fn head<'a>(&'a self, (bucket, key): Object<'a>) -> Answer<'a, OriginObject> {
        Box::pin(async { read::head(&self.asking(bucket, key.as_str())?).await })
    }

    fn get<'a>(
        self: Arc<Self>,
        (bucket, key): Object<'a>,
        range: Option<RangeSpec>,
        accepts: Accepts,
    ) -> Answer<'a, OriginStream> {
        Box::pin(async move { read::get(self.asking(bucket, key.as_str())?, range, accepts).await })
    }

    fn tags<'a>(&'a self, object: Object<'a>) -> Answer<'a, Vec<(String, String)>> {
        Box::pin(async move { self.head(object).await.map(|_| Vec::new()) })
    }

    fn set_tags<'a>(&'a self, object: Object<'a>, _: &'a [(String, String)]) -> Answer<'a, ()> {
        Box::pin(refused(object.0))
    }

    fn put<'a>(&'a self, object: Object<'a>, _: &'a PutCall, _: Bodies) -> Answer<'a, Written> {
        Box::pin(refused(object.0))
    }

    fn delete<'a>(&'a self, object: Object<'a>, _: &'a ChangeConditions) -> Answer<'a, Deleted> {
        Box::pin(refused(object.0))
    }

    fn delete_many<'a>(
        &'a self,
        bucket: &'a RemoteBucket,
        _: &'a [ObjectName],
    ) -> Answer<'a, Vec<Result<(), OriginError>>> {
        Box::pin(refused(bucket))
    }

    fn begin_upload<'a>(&'a self, object: Object<'a>, _: &'a ObjectHeaders) -> Answer<'a, String> {
        Box::pin(refused(object.0))
    }

    fn complete_upload<'a>(
        &'a self,
        object: Object<'a>,
        _: &'a str,
        _: &'a [(u32, String)],
        _: &'a ChangeConditions,
    ) -> Answer<'a, Written> {
        Box::pin(refused(object.0))
    }

    fn abort_upload<'a>(&'a self, object: Object<'a>, _: &'a str) -> Answer<'a, ()> {
        Box::pin(refused(object.0))
    }

    fn copy<'a>(
        &'a self,
        _: Object<'a>,
        to: Object<'a>,
        _: Option<&'a str>,
        _: Option<&'a ObjectHeaders>,
    ) -> Answer<'a, Written> {
        Box::pin(refused(to.0))
    }
}
