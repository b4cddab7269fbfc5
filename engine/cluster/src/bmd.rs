//! The buckets of the cluster and their properties (AIS: BMD, `core/meta/bmd.go`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};
use weir_types::limits::BUCKETS_MAX;
use weir_types::{Bucket, BucketName, Provider};

use crate::{BucketProps, ClusterError, ClusterUuid, NodeId, Protected, Replicas};

/// Names that a bucket cannot have, because the server's own paths begin with them.
pub const RESERVED_BUCKET_NAMES: [&str; 6] = ["v1", "s3", "gs", "az", "ais", "metrics"];

/// The top bit marks the IDs of buckets whose original data is in this cluster.
const LOCAL_BID: u64 = 1 << 63;

/// The cluster's metadata of a bucket.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BucketInfo {
    /// Distinguishes this bucket from earlier ones with the same name.
    pub bid: u64,
    /// Time at which the bucket was created or first seen, nanoseconds since 1970.
    pub created_ns: u64,
    /// The bucket's properties.
    pub props: BucketProps,
}

/// Identifies one request to remove a bucket.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RemovalMark {
    /// A random number.
    pub id: u64,
    /// The node that carries out the request.
    pub node: NodeId,
}

/// All buckets.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Bmd {
    /// Number of changes so far.
    pub version: u64,
    /// UUID of the cluster.
    pub uuid: ClusterUuid,
    buckets: BTreeMap<Bucket, BucketInfo>,
    /// Buckets that are being removed. The snapshot stores them separately, so that older snapshots can still
    /// be read.
    #[serde(skip)]
    removing: BTreeSet<Bucket>,
    /// The requests behind those removals. A removal by a job, or from before the finalization, has none.
    #[serde(default, with = "weir_types::tagged::added")]
    marks: BTreeMap<Bucket, RemovalMark>,
    /// The targets of protected buckets; `None` if there are none. The snapshot stores them separately, too.
    #[serde(skip)]
    replicas: Option<Arc<Replicas>>,
    #[serde(skip)]
    aliases: AliasIndex,
}

/// The buckets with a `backend_bck`, by the name of the remote bucket. It is derived from the buckets at its first use.
#[derive(Clone, Eq, Debug, Default)]
struct AliasIndex(OnceLock<BTreeMap<BucketName, Vec<Bucket>>>);

impl PartialEq for AliasIndex {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Bmd {
    /// Empty metadata with version 0.
    pub fn new(uuid: ClusterUuid) -> Self {
        Self {
            version: 0,
            uuid,
            buckets: BTreeMap::new(),
            removing: BTreeSet::new(),
            marks: BTreeMap::new(),
            replicas: None,
            aliases: AliasIndex::default(),
        }
    }

    /// The metadata of a bucket; `None` if it does not exist.
    pub fn get(&self, bucket: &Bucket) -> Option<&BucketInfo> {
        self.buckets.get(bucket)
    }

    /// The metadata of a bucket. Fails if it does not exist.
    pub fn expect(&self, bucket: &Bucket) -> Result<&BucketInfo, ClusterError> {
        self.get(bucket).ok_or_else(|| ClusterError::BucketNotFound(bucket.clone()))
    }

    /// All buckets, ordered by provider, namespace and name.
    pub fn iter(&self) -> impl Iterator<Item = (&Bucket, &BucketInfo)> {
        self.buckets.iter()
    }

    /// The bucket with this name in the global namespace, whatever its provider. The S3 API needs this,
    /// because it has no providers.
    ///
    /// If several providers have one, the bucket that the cluster knew first keeps the name. So neither a read that adds a
    /// remote bucket nor a new local bucket changes the meaning of a name. A directory has its name if no provider does.
    pub fn by_name(&self, name: &BucketName) -> Option<(&Bucket, &BucketInfo)> {
        use Provider::{Ais, Aws, Azure, Gcp, Oci};
        let mut key = Bucket::global(Ais, name.clone());
        let of = |provider| {
            key.provider = provider;
            self.buckets.get_key_value(&key)
        };
        let oldest = [Ais, Aws, Gcp, Azure, Oci]
            .into_iter()
            .filter_map(of)
            .min_by_key(|(_, info)| info.bid & !LOCAL_BID);
        oldest.or_else(|| self.buckets.get_key_value(&Bucket::of_directory(name.clone())))
    }

    /// Adds a bucket.
    pub fn create(&mut self, bucket: Bucket, props: BucketProps, now_ns: u64) -> Result<(), ClusterError> {
        // Remote buckets are exempt: the origin has chosen their names, and clients can reach them below
        // `/s3` and `/v1`.
        if !bucket.is_remote() && RESERVED_BUCKET_NAMES.contains(&bucket.name.as_str()) {
            return Err(ClusterError::ReservedName { name: bucket.name.to_string() });
        }
        if self.buckets.contains_key(&bucket) {
            return Err(ClusterError::BucketExists(bucket));
        }
        if self.removing.contains(&bucket) {
            return Err(ClusterError::BucketBeingRemoved(bucket));
        }
        if self.buckets.len() >= BUCKETS_MAX {
            return Err(ClusterError::TooManyBuckets { max: BUCKETS_MAX });
        }
        // Every creation increases the version, so the version serves as the ID.
        self.version += 1;
        let local = if !bucket.is_remote() { LOCAL_BID } else { 0 };
        self.buckets.insert(bucket, BucketInfo { bid: self.version | local, created_ns: now_ns, props });
        Ok(())
    }

    /// Removes a bucket, and returns its last metadata.
    pub fn destroy(&mut self, bucket: &Bucket) -> Result<BucketInfo, ClusterError> {
        let info = self.buckets.remove(bucket).ok_or_else(|| ClusterError::BucketNotFound(bucket.clone()))?;
        self.version += 1;
        Ok(info)
    }

    /// Marks a bucket as being removed: it takes no new objects. While the mark stays, the name is not free,
    /// even after the bucket is gone.
    pub fn begin_removal(&mut self, bucket: &Bucket) -> Result<(), ClusterError> {
        self.expect(bucket)?;
        if self.removing.len() >= BUCKETS_MAX {
            return Err(ClusterError::TooManyBuckets { max: BUCKETS_MAX });
        }
        if !self.removing.insert(bucket.clone()) {
            return Err(ClusterError::BucketBeingRemoved(bucket.clone()));
        }
        self.version += 1;
        Ok(())
    }

    /// Like [`Bmd::begin_removal`], and records the request.
    pub fn begin_removal_as(
        &mut self,
        bucket: &Bucket,
        mark: Option<RemovalMark>,
    ) -> Result<(), ClusterError> {
        self.begin_removal(bucket)?;
        self.marks.extend(mark.map(|mark| (bucket.clone(), mark)));
        Ok(())
    }

    /// The request that has marked a bucket, if it is known.
    pub fn mark(&self, bucket: &Bucket) -> Option<&RemovalMark> {
        self.marks.get(bucket)
    }

    /// Clears the mark of [`Bmd::begin_removal`]. Either the removal was called off, or the bucket's
    /// data has been deleted.
    pub fn end_removal(&mut self, bucket: &Bucket) {
        self.marks.remove(bucket);
        self.version += u64::from(self.removing.remove(bucket));
    }

    /// The buckets that are being removed.
    pub fn removing(&self) -> &BTreeSet<Bucket> {
        &self.removing
    }

    /// Restores the set of buckets that are being removed, which a snapshot stores separately from this value.
    #[must_use]
    pub fn with_removing(self, removing: BTreeSet<Bucket>) -> Self {
        Self { removing, ..self }
    }

    /// The targets of protected buckets; `None` if there are none.
    pub fn replicas(&self) -> Option<&Replicas> {
        self.replicas.as_deref()
    }

    /// Whether changes of protected names must wait, because a former owner may still answer reads.
    pub fn is_handing_over(&self) -> bool {
        self.replicas().is_some_and(|replicas| replicas.is_handing_over)
    }

    /// The buckets whose objects are on one target only, and have no origin.
    pub fn unprotected(&self) -> impl Iterator<Item = &Bucket> {
        let has_own_objects = |bucket: &&Bucket| {
            !bucket.is_remote() && bucket.slices_of().is_none() && self.behind(bucket).is_none()
        };
        self.iter()
            .map(|(bucket, _)| bucket)
            .filter(has_own_objects)
            .filter(|bucket| !self.is_protected(bucket))
    }

    /// Whether the objects of the bucket are on several targets.
    pub fn is_protected(&self, bucket: &Bucket) -> bool {
        self.replicas().is_some_and(|replicas| self.get(bucket).is_some_and(|info| replicas.has(info.bid)))
    }

    /// For a job that walks over a protected bucket: the map version at which the owners last changed. The
    /// job restarts whenever this version changes. `None` for all other jobs.
    pub fn owners_version(&self, order: &crate::JobOrder) -> Option<u64> {
        order.walks().filter(|bucket| self.is_protected(bucket)).and(self.replicas()).map(Replicas::changed)
    }

    /// The bucket that stores the slices of the objects in `bucket`; `None` if there is no such bucket.
    pub fn slices(&self, bucket: &Bucket) -> Option<&Bucket> {
        Some(self.buckets.get_key_value(&Bucket::of_slices(self.get(bucket)?.bid))?.0)
    }

    /// The bucket whose slices are in `slices`.
    pub fn sliced(&self, slices: &Bucket) -> Option<&Bucket> {
        let bid = slices.slices_of()?;
        self.iter().find(|(_, info)| info.bid == bid).map(|(bucket, _)| bucket)
    }

    /// Replaces the targets of protected buckets.
    pub fn set_replicas(&mut self, replicas: Option<Replicas>) {
        self.replicas = replicas.map(Arc::new);
    }

    /// The placement of the name with this digest in a bucket. `None` if the bucket is not protected.
    pub fn protected(&self, bucket: &Bucket, digest: u64) -> Option<Protected<'_>> {
        self.replicas()?.of(self.get(bucket)?.bid, digest)
    }

    /// Fails if the bucket takes no new objects, and says why.
    pub fn takes_objects(&self, bucket: &Bucket) -> Result<(), ClusterError> {
        match self.removing.contains(bucket) {
            true => Err(ClusterError::BucketBeingRemoved(bucket.clone())),
            false => self.expect(bucket).map(drop),
        }
    }

    /// Replaces a bucket's properties. The version increases if they differ.
    pub fn set_props(&mut self, bucket: &Bucket, props: BucketProps) -> Result<(), ClusterError> {
        let info =
            self.buckets.get_mut(bucket).ok_or_else(|| ClusterError::BucketNotFound(bucket.clone()))?;
        if info.props != props {
            info.props = props;
            self.version += 1;
            self.aliases = AliasIndex::default();
        }
        Ok(())
    }
}

/// `ais://` buckets that stand for a remote bucket (AIS: `backend_bck`). All operations on their objects go
/// to the remote bucket, so each remote object has one cached copy and one order of writes.
impl Bmd {
    /// Replaces the properties of an `ais://` bucket that begins or ceases to stand for a remote one. The
    /// bucket gets a new ID, so writes and jobs that began earlier fail.
    ///
    /// A bucket stands for a remote one only if its ID lacks `LOCAL_BID`. The property `backend_bck` alone is
    /// not enough: earlier versions stored it without effect, and such buckets have objects of their own.
    pub fn set_backend(&mut self, bucket: &Bucket, props: BucketProps) -> Result<(), ClusterError> {
        let stands_for_another = props.backend_bck.bucket()?.is_some();
        let info =
            self.buckets.get_mut(bucket).ok_or_else(|| ClusterError::BucketNotFound(bucket.clone()))?;
        self.version += 1;
        info.bid = self.version | if stands_for_another { 0 } else { LOCAL_BID };
        info.props = props;
        self.aliases = AliasIndex::default();
        Ok(())
    }

    /// The buckets that stand for a remote bucket with this name. Some may have been removed since.
    pub(crate) fn aliases(&self, remote: &BucketName) -> &[Bucket] {
        let index = self.aliases.0.get_or_init(|| {
            let mut index = BTreeMap::<_, Vec<_>>::new();
            for bucket in self.buckets.keys() {
                if let Some(remote) = self.behind(bucket) {
                    index.entry(remote.name).or_default().push(bucket.clone());
                }
            }
            index
        });
        index.get(remote).map_or(&[], Vec::as_slice)
    }

    /// The remote bucket that an `ais://` bucket stands for.
    pub fn behind(&self, bucket: &Bucket) -> Option<Bucket> {
        if bucket.is_remote() {
            return None;
        }
        let info = self.get(bucket).filter(|info| info.bid & LOCAL_BID == 0)?;
        info.props.backend_bck.bucket().ok().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bucket(provider: Provider, name: &str) -> Bucket {
        Bucket::global(provider, BucketName::new(name).unwrap())
    }

    #[test]
    fn a_bucket_on_its_way_out_keeps_its_name_and_takes_nothing() {
        let mut bmd = Bmd::new(ClusterUuid::new("Yx3l2Jk9p").unwrap());
        let b = bucket(Provider::Ais, "b");
        assert!(bmd.begin_removal(&b).is_err() && bmd.takes_objects(&b).is_err());
        bmd.create(b.clone(), BucketProps::default(), 7).unwrap();
        assert_eq!(bmd.takes_objects(&b), Ok(()));
        bmd.begin_removal(&b).unwrap();
        let twice = bmd.begin_removal(&b).unwrap_err();
        assert_eq!(twice.to_string(), "bucket \"ais://b\" is being removed: try again shortly");
        assert_eq!(bmd.takes_objects(&b), Err(twice.clone()));
        bmd.end_removal(&b);
        assert_eq!(bmd.takes_objects(&b), Ok(()));
        bmd.begin_removal(&b).unwrap();
        bmd.destroy(&b).unwrap();
        assert_eq!(bmd.create(b.clone(), BucketProps::default(), 8), Err(twice));
        bmd.end_removal(&b);
        bmd.create(b, BucketProps::default(), 9).unwrap();
    }

    #[test]
    fn only_a_bucket_without_data_of_its_own_stands_for_another() {
        let mut bmd = Bmd::new(ClusterUuid::new("Yx3l2Jk9p").unwrap());
        let (a, remote) = (bucket(Provider::Ais, "a"), bucket(Provider::Aws, "r"));
        let mut props = BucketProps::default();
        props.set_by_name("backend_bck.name", "r").unwrap();
        props.set_by_name("backend_bck.provider", "aws").unwrap();
        bmd.create(a.clone(), BucketProps::default(), 7).unwrap();
        // As an earlier version did.
        bmd.set_props(&a, props.clone()).unwrap();
        assert_eq!((bmd.behind(&a), bmd.behind(&remote)), (None, None));
        let before = bmd.get(&a).unwrap().bid;
        bmd.set_backend(&a, props).unwrap();
        assert_eq!(bmd.behind(&a), Some(remote));
        bmd.set_backend(&a, BucketProps::default()).unwrap();
        assert_eq!(bmd.behind(&a), None);
        assert!(bmd.get(&a).unwrap().bid > before);
    }

    #[test]
    fn no_bucket_takes_the_name_of_an_older_bucket() {
        use Provider::{Ais, Aws, Azure, Gcp};
        let cases: [(&[Provider], _); 6] = [
            (&[Ais, Gcp, Aws], Some(Ais)),
            (&[Aws, Gcp], Some(Aws)),
            (&[Azure, Gcp, Aws], Some(Azure)),
            (&[Gcp, Aws, Azure], Some(Gcp)),
            (&[Aws, Ais], Some(Aws)),
            (&[Gcp, Ais, Aws], Some(Gcp)),
        ];
        for (order, expected) in cases {
            let mut bmd = Bmd::new(ClusterUuid::new("Yx3l2Jk9p").unwrap());
            for provider in order {
                bmd.create(bucket(*provider, "b"), BucketProps::default(), 7).unwrap();
            }
            let found = bmd.by_name(&bucket(Ais, "b").name);
            assert_eq!(found.map(|found| found.0.provider), expected, "{order:?}");
        }
    }

    #[test]
    fn life_of_buckets() {
        let mut bmd = Bmd::new(ClusterUuid::new("Yx3l2Jk9p").unwrap());
        let (a, s) = (bucket(Provider::Ais, "b"), bucket(Provider::Aws, "b"));
        bmd.create(a.clone(), BucketProps::default(), 7).unwrap();
        assert_eq!(bmd.get(&a).unwrap().bid, 9_223_372_036_854_775_809);
        let again = bmd.create(a.clone(), BucketProps::default(), 8);
        assert_eq!(again.unwrap_err().to_string(), "bucket \"ais://b\" already exists");
        assert_eq!(bmd.by_name(&a.name).unwrap().0, &a);
        bmd.create(s.clone(), BucketProps::default(), 9).unwrap();
        assert_eq!(bmd.get(&s).unwrap().bid, 2);
        assert_eq!(bmd.by_name(&a.name).unwrap().0, &a);
        bmd.destroy(&a).unwrap();
        assert_eq!(bmd.destroy(&a).unwrap_err().to_string(), "bucket \"ais://b\" does not exist");
        bmd.set_props(&s, BucketProps::default()).unwrap();
        assert_eq!(bmd.version, 3);
        let props = BucketProps { durability: crate::Durability::Relaxed, ..BucketProps::default() };
        bmd.set_props(&s, props).unwrap();
        assert_eq!(bmd.version, 4);
        bmd.create(a.clone(), BucketProps::default(), 10).unwrap();
        assert_eq!(bmd.get(&a).unwrap().bid, LOCAL_BID | 5);
        for name in RESERVED_BUCKET_NAMES {
            assert!(bmd.create(bucket(Provider::Ais, name), BucketProps::default(), 0).is_err(), "{name}");
            assert!(bmd.create(bucket(Provider::Aws, name), BucketProps::default(), 0).is_ok(), "{name}");
        }
        let bytes = postcard::to_stdvec(&bmd).unwrap();
        assert_eq!(postcard::from_bytes::<Bmd>(&bytes).unwrap(), bmd);
    }
}
