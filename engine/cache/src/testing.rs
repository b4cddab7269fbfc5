//! A cache with a clock that tests move, and a bucket with numbered names.

use std::cell::Cell;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use weir_cluster::{
    Bmd, CacheRules, ClusterUuid, ClusterView, Lease, NetInfo, Node, NodeId, Role, Smap, hrw,
};
use weir_store::{Record, RemoteIdentity};
use weir_types::{Bucket, BucketName, ObjectName, Provider};

use crate::cache::{Cache, Name, SECOND};

thread_local! {
    static PASSED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

pub(crate) fn now() -> Instant {
    static BEGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    *BEGIN + PASSED.get()
}

pub(crate) fn pass(seconds: f64) {
    PASSED.set(PASSED.get() + Duration::from_secs_f64(seconds));
}

/// A copy without a stamp.
pub(crate) fn record(size: u64) -> Record {
    let remote =
        RemoteIdentity { provider: Provider::Aws, etag: Some("e".into()), version: None, modified_ns: None };
    Record { size, remote: Some(remote), ..Record::default() }
}

pub(crate) struct Rig {
    pub(crate) cache: Cache,
    pub(crate) bucket: Bucket,
    /// In rising order, with their digests.
    pub(crate) names: Vec<(ObjectName, u64)>,
    pub(crate) view: ClusterView,
    pub(crate) lease: Lease,
}

impl Rig {
    pub(crate) fn new() -> Self {
        Self::of(3, usize::MAX)
    }

    /// A bucket with this many names, in a cluster whose copies may be a minute old.
    pub(crate) fn of(names: usize, spans_bytes: usize) -> Self {
        let bucket = Bucket::global(Provider::Aws, BucketName::new("b").unwrap());
        let name = |number| {
            let name = format!("team/{:04}/{number:07}.jpg", number / 50);
            (ObjectName::new(name.as_str()).unwrap(), hrw::object_digest(&bucket, &name))
        };
        let (uuid, mut rules) = (ClusterUuid::generate(Default::default()), CacheRules::default());
        rules.set_default_ttl(weir_cluster::DefaultTtl::chosen(Some(Duration::from_secs(60))));
        let gateway = Node::new(NodeId::new("gateway0").unwrap(), Role::Gateway, NetInfo::new("h", 1));
        let smap = Smap::new(uuid.clone(), 0, gateway);
        let view = ClusterView { cache: Arc::new(rules), ..ClusterView::new(smap, Bmd::new(uuid)) };
        let (cache, names) =
            (Cache::new(now, 1_700_000_000 * SECOND, spans_bytes), (0..names).map(name).collect());
        Self { cache, bucket, names, view, lease: Lease::forever(now()) }
    }

    pub(crate) fn with_targets(mut self, count: u16) -> Self {
        for number in 0..count {
            let id = NodeId::new(format!("target{number:02}").as_str()).unwrap();
            let target = Node::new(id.clone(), Role::Target, NetInfo::new("h", 2 + number));
            Arc::make_mut(&mut self.view.smap).targets.insert(id, target);
        }
        self
    }

    pub(crate) fn name(&self, number: usize) -> Name<'_> {
        let ((name, digest), view, lease) = (&self.names[number], &self.view, &self.lease);
        Name {
            view,
            lease,
            bucket: &self.bucket,
            bid: 1,
            name,
            digest: *digest,
            version: None,
            stands_in: false,
            run: None,
        }
    }
}
