//! Where an object is: its bucket's properties, and the disk of this node that its name belongs to.

mod disk_faults;
pub(super) mod restart;
mod write_through;

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use weir_auth::Permit;
use weir_cache::{Client, Demand, Run, Want};
use weir_cluster::{BucketInfo, ClusterView, Fill, NodeId, Policy, Protected, Replicas, hrw};
use weir_disks::room::Claim;
use weir_disks::{
    CommitError, Disk, DiskSet, RingDisk, RingFile,
    change::{self, Home},
    relocate::What,
};
use weir_origin::{LentToken, OriginsHandle};
use weir_replicas::{Arrival, Named, admission, moves};
use weir_store::{Change, Durability, Outcome, Slot, StoreError, Volume};
use weir_types::{Access, Aging, Bucket, BucketName, ObjectName, PassedHeaders, limits};

use crate::fail::Failure;
pub use crate::fail::PlaceError;
use crate::http::request::Request;
use crate::shard::Shard;
pub use crate::there::There;

/// How often a node that is behind checks whether it has caught up.
const CATCH_UP_TICK: Duration = Duration::from_millis(5);

/// An object name in one cluster view, with its disk.
///
/// Making a place needs a [`Permit`], and every function that touches an object's data or metadata needs a
/// place. So no handler can touch an object before the gate has admitted the request.
#[derive(Clone)]
pub struct Place {
    pub(super) permit: Permit,
    /// The view by which the request was admitted.
    pub view: Arc<ClusterView>,
    /// Its bucket.
    pub bucket: Bucket,
    /// Its name.
    pub name: ObjectName,
    digest: u64,
    bid: u64,
    slot: Slot,
    access: Access,
    /// `None` only for a stand-in on a node without disks.
    home: Option<Home>,
    role: Role,
    /// The token with which the hub is asked for the object.
    pub(crate) token: Option<LentToken>,
    /// The client's headers for an S3 origin.
    pub(crate) passed: PassedHeaders,
    /// The version of a remote object that the request names.
    version: Option<Arc<str>>,
    /// The object's tags, if they have decided that the caller may use it.
    pub(super) judged_tags: Option<Arc<str>>,
    /// Whether a write adds to the object, which keeps its tags.
    pub(super) extends: bool,
    /// Whether a write is the copy of a rename, whose source is then deleted.
    pub(crate) is_for_rename: bool,
    /// Under `weir run`, the program whose TTLs apply.
    run: Option<Arc<Run>>,
    /// How current a copy of a remote object must be for the request.
    demand: Cell<Demand>,
    /// Whether the request has had the origin asked about the object.
    has_asked: Cell<bool>,
    /// Whether a mount has sent the request.
    is_of_mount: Cell<bool>,
    /// Whether the request reads samples of a shard.
    pub(crate) reads_samples: Cell<bool>,
    /// Whether the next open is for a read of all bytes.
    pub(crate) reads_all: Cell<bool>,
    /// Whether those bytes are sent before the request waits for anything but a revalidation.
    pub(crate) sends_at_once: Cell<bool>,
    /// The cached copy that the request has opened last, while it has it open. Only `opened.rs` knows its type.
    pub(crate) last_opened: RefCell<Option<Weak<dyn Any>>>,
    /// Whether the evictor knows of the read already. A second count would make one pass look like reuse.
    pub(crate) is_counted: Cell<bool>,
    /// The space that the admission of a write has reserved.
    pub(crate) claim: RefCell<Option<Rc<Claim>>>,
    /// Whether the bytes of a write come from a client.
    pub(crate) expects_body: Cell<bool>,
    /// Whether `claim` is only a promise, so that the write must make room as its bytes arrive.
    pub(crate) is_promised: Cell<bool>,
    /// The party that waits for a change of a remote object.
    pub(crate) client: Client,
    /// During such a change, the handle whose requests need its permit.
    pub(crate) watched: Option<OriginsHandle>,
}

/// The locks that a request holds across a commit, in the order in which it takes them.
#[derive(Clone, Copy)]
pub enum KeyLock {
    /// Serializes the appends, exclusive creates and moves of mounts.
    Mount = 1,
    /// Held by a write that takes over the object's room in the quota: its move, or an overwrite in a full bucket.
    Quota,
    /// Serializes the conditional changes of mounts at an origin. It is taken first.
    Conditions,
}

/// The reason why this node has a place for a name.
#[derive(Clone)]
enum Role {
    /// It owns the name, or did so before.
    Holder,
    /// The owner of a remote object is away or has no usable disk, and this node uses the origin for it.
    StandIn,
    /// The name is that of a block of this object.
    Block(Rc<Place>),
}

impl Place {
    /// The bucket's entry in the view. It exists, because the place was made from it and a view never
    /// changes.
    pub fn info(&self) -> &BucketInfo {
        self.view.bucket(self.object().0).expect("a place is made of a bucket in its view")
    }

    /// The bucket and name that clients know. For the place of a block, those of its remote object.
    pub fn object(&self) -> (&Bucket, &ObjectName) {
        match &self.role {
            Role::Block(object) => (&object.bucket, &object.name),
            Role::Holder | Role::StandIn => (&self.bucket, &self.name),
        }
    }

    /// The same place, with a client's token for the hub.
    #[must_use]
    pub fn lent(self, token: Option<LentToken>) -> Self {
        Self { token, ..self }
    }

    /// The same place, with a client's headers for an S3 origin.
    #[must_use]
    pub fn passing(self, passed: PassedHeaders) -> Self {
        Self { passed, ..self }
    }

    /// The place of one version of a remote object. It can be read or deleted.
    #[must_use]
    pub fn at_version(self, version: &str) -> Self {
        Self { version: Some(version.into()), ..self }
    }

    /// The same place as the destination of a rename, which needs no room in the quota. The caller must delete the source.
    #[must_use]
    pub fn for_rename(&self) -> Self {
        Self { is_for_rename: true, ..self.clone() }
    }

    /// Waits for one of the key's locks on this node.
    pub async fn lock<'s>(&self, shard: &'s Shard, lock: KeyLock) -> impl Sized + use<'s> {
        shard.shared.walker.state().replicas.locks.lock(hrw::mix(self.digest ^ lock as u64)).await
    }

    /// Refuses a mount's write if a rename of its directory has begun since its admission.
    pub(crate) fn expect_no_rename(&self, shard: &Shard) -> Result<(), Failure> {
        let has_begun = || {
            let (view, key) = (shard.view(), self.name.as_str());
            view.is_renaming(&self.bucket, key)
                || view.renamed_since(&self.bucket, key, self.view.index).is_some()
        };
        match self.is_of_mount() && has_begun() {
            true => Err(Failure::Overloaded("the object's directory is being renamed: try again")),
            false => Ok(()),
        }
    }

    /// The version that the request names.
    pub fn version(&self) -> Option<&str> {
        self.version.as_deref()
    }

    /// The value of `x-amz-expiration`, if a lifecycle rule ends the object.
    pub fn expiration(&self, record: &weir_store::Record) -> Option<String> {
        let (name, size, modified_ns, custom) =
            (self.name.as_str(), record.size, record.modified_ns, &record.custom);
        let rules = self.view.documents.expiry(&self.bucket);
        weir_s3::lifecycle::expiration(rules, &Aging { name, size, modified_ns, custom })
            .map(|value| value.to_string())
    }

    /// The error for an object that does not exist.
    pub fn absent(&self) -> StoreError {
        StoreError::NotFound { bucket: self.bucket.clone(), name: self.name.clone() }
    }

    /// The remote object as the rules of the cache know it.
    #[inline]
    pub(crate) fn cached_name<'n>(&'n self, shard: &'n Shard) -> weir_cache::Name<'n> {
        let Self { view, bucket, name, .. } = self;
        let (lease, version, stands_in) = (&shard.shared.lease, self.version(), self.stands_in());
        let (bid, digest, run) = (self.bid, self.digest, self.run.as_deref());
        weir_cache::Name { view, lease, bucket, bid, name, digest, version, stands_in, run }
    }

    pub(crate) fn demand(&self) -> Demand {
        self.demand.get()
    }

    /// Says whether the read has been here before its redirect.
    pub fn set_counted(&self, is_counted: bool) {
        self.is_counted.set(is_counted);
        if is_counted {
            self.relax(Want::Redirected);
        }
    }

    /// Notes that the reader has named its version. If it finds another one, it must [suspect](Self::suspect) that.
    pub fn pin(&self) {
        self.relax(Want::Pinned);
    }

    /// A request that has asked for more than the usual keeps that.
    fn relax(&self, want: Want) {
        if self.demand().want <= Want::Usual {
            self.demand.update(|demand| Demand { want: demand.want.min(want), ..demand });
        }
    }

    /// Makes the reads at this place at least as strict as `want`.
    pub fn raise(&self, want: Want) {
        self.demand.update(|demand| Demand { want: demand.want.max(want), ..demand });
    }

    /// Notes that the request does not fit the object that was found, so the origin may have another version. Returns
    /// whether to look for the object again.
    pub fn suspect(&self) -> bool {
        let may_help =
            self.bucket.is_remote() && self.demand().want < Want::Suspicious && !self.has_asked.get();
        self.raise(Want::Suspicious);
        may_help
    }

    /// Notes that a mount has sent the request. Its conditions stand for `O_EXCL` and the like, and do not force a write-through.
    pub fn note_mount(&self) {
        self.is_of_mount.set(true);
    }

    /// Notes that the bytes of a write are the body of a request. Nothing is evicted for them before they arrive.
    pub fn expect_body(&self) {
        self.expects_body.set(true);
    }

    /// Notes that the request opens only this object, and sends it right away.
    pub fn note_single_read(&self) {
        self.sends_at_once.set(true);
    }

    /// Notes that the request reads samples of a shard. A shuffle makes some of them follow each other by chance.
    pub fn note_samples(&self) {
        self.reads_samples.set(true);
    }

    pub(crate) fn is_of_mount(&self) -> bool {
        self.is_of_mount.get()
    }

    pub(crate) fn has_asked(&self) -> bool {
        self.has_asked.get()
    }

    pub(crate) fn note_asked(&self) {
        self.has_asked.set(true);
    }

    /// The cache rules for the object.
    pub(crate) fn policy(&self) -> Policy {
        let (bucket, name) = self.object();
        self.view.cache.of(bucket, name.as_str())
    }

    /// The name's rule for write-back.
    #[inline]
    pub(crate) fn write_back(&self) -> Option<&weir_cluster::WriteBack> {
        self.view.write_back.of(&self.bucket, self.name.as_str())
    }

    /// Whether changes of the name are answered before its origin has them.
    pub fn writes_back(&self) -> bool {
        self.write_back().is_some()
    }

    /// Whether this node acts for the owner of a remote object, which is absent or has no usable disk. It then keeps no
    /// copy and trusts none: other writes of the name do not pass its disks.
    pub fn stands_in(&self) -> bool {
        matches!(self.role, Role::StandIn)
    }

    /// Whether this node may make a copy of the remote object, or keep blocks of it.
    pub fn keeps_copies(&self) -> bool {
        !self.stands_in() && !self.policy().no_cache && !self.disk().watch.is_stalled()
    }

    /// The place of one of the object's blocks, which are in the bucket `blocks`.
    pub(crate) fn block(
        self: &Rc<Self>,
        shard: &Shard,
        blocks: &Bucket,
        name: ObjectName,
    ) -> Result<Self, PlaceError> {
        let digest = hrw::object_digest(blocks, name.as_str());
        let home = Home::under(&shard.volumes, shard.disk_set(), digest).ok_or(PlaceError::NoDisk)?;
        Ok(Self {
            permit: self.permit.clone(),
            view: self.view.clone(),
            slot: Slot::of(blocks, &name),
            bucket: blocks.clone(),
            name,
            digest,
            bid: self.bid,
            access: self.access,
            home: Some(home),
            role: Role::Block(self.clone()),
            run: self.run.clone(),
            demand: self.demand.clone(),
            has_asked: Cell::new(false),
            is_of_mount: Cell::new(false),
            reads_samples: Cell::new(false),
            reads_all: Cell::new(false),
            sends_at_once: Cell::new(false),
            last_opened: RefCell::default(),
            is_counted: Cell::new(false),
            claim: RefCell::default(),
            expects_body: Cell::new(false),
            is_promised: Cell::new(false),
            token: None,
            passed: PassedHeaders::default(),
            version: None,
            judged_tags: None,
            extends: false,
            is_for_rename: false,
            client: Client::Cluster,
            watched: None,
        })
    }

    /// Fails on a node without disks. Such a stand-in can only pass the origin's responses on.
    pub fn expect_disk(&self) -> Result<(), PlaceError> {
        self.home.as_ref().map(drop).ok_or(PlaceError::NoDisk)
    }

    fn home(&self) -> &Home {
        self.home.as_ref().expect("a stand-in uses no disk")
    }

    /// The disk that the name belongs to.
    pub(crate) fn disk(&self) -> &Disk {
        self.home().disk()
    }

    /// The store of that disk.
    pub fn volume(&self) -> &Volume<RingDisk> {
        self.home().volume()
    }

    /// The directory of the disk, as `Ais-Location` shows it.
    pub fn mountpath(&self) -> &std::path::Path {
        self.home.as_ref().map_or(std::path::Path::new(""), |home| &home.disk().path)
    }

    /// The number of disks that the object must be on.
    pub(crate) fn copies(&self) -> usize {
        self.info().props.copies()
    }

    /// The directories of the disks that hold an object's copies. Empty if it has only one.
    pub fn mountpaths_of(&self, copies: usize) -> Vec<String> {
        if copies < 2 {
            return Vec::new();
        }
        let set = self.set();
        let disks = set.ranked(self.digest).into_iter().filter_map(|at| set.disks.get(at));
        disks.take(copies).map(|disk| disk.path.display().to_string()).collect()
    }

    /// The disk set under which the place was made.
    pub(crate) fn set(&self) -> &Arc<DiskSet> {
        self.home().set()
    }

    /// The digest of the whole name, which placement uses.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// The ID of its bucket. An earlier bucket of the same name had another one.
    pub(crate) fn bid(&self) -> u64 {
        self.bid
    }

    /// Whether the bucket's own access mask allows an operation.
    pub(crate) fn allows(&self, needed: Access) -> bool {
        self.access.allows(needed)
    }

    /// The slot of the name in its mountpath's generation table.
    pub(crate) fn slot(&self) -> Slot {
        self.slot
    }

    /// Whether the disk is so full that clients may not write to it (AIS: `space.out_of_space`).
    pub(crate) fn is_out_of_space(&self) -> bool {
        let space = self.volume().mountpath().space();
        self.view.config.space.fill(space.used, space.total()) == Fill::Out
    }

    /// Says how full the disk is, for clients that are refused.
    pub(crate) fn fill_in_words(&self) -> String {
        let space = self.volume().mountpath().space();
        let percent = u128::from(space.used) * 100 / u128::from(space.total().max(1));
        let (path, limit) = (self.mountpath().display(), self.view.config.space.out_of_space);
        format!("{path} is full: {percent} % are used, and writes stop above {limit} % (space.out_of_space)")
    }

    /// Whether this target owns the name under the place's view.
    pub(crate) fn is_own(&self) -> bool {
        self.view.is_own_digest(&self.bucket, self.name.as_str(), self.digest)
    }

    /// The targets that keep the name's replicas. `None` if its bucket is not protected.
    pub(crate) fn protected(&self) -> Option<Protected<'_>> {
        self.view.bmd.protected(&self.bucket, self.digest)
    }

    /// Whether another disk or target has the bytes of this object too.
    pub fn has_spare(&self, record: &weir_store::Record) -> bool {
        record.copies > 1 || self.protected().is_some()
    }

    /// Whether an object of this size must be stored as slices on the other targets.
    pub fn has_slices(&self, size: u64) -> bool {
        self.protected()
            .zip(self.info().props.scheme(size))
            .is_some_and(|(name, scheme)| name.slice_holders(scheme).is_some())
    }

    /// The other targets that may hold the object. Empty for a remote object, because its origin has it.
    pub fn holders(&self) -> Vec<There> {
        moves::holders(&self.view, self.named()).into_iter().map(|holder| self.at(holder)).collect()
    }

    /// The other targets that may hold an upload of the name. The state keeps no former owners of protected names, so
    /// these are all present targets, until a sync has moved the uploads.
    pub(crate) fn holders_of_uploads(&self) -> Vec<There> {
        let witnessed = self.view.witnessed(&self.bucket, self.name.as_str(), self.digest);
        if witnessed.is_none() || self.view.bmd.replicas().is_some_and(Replicas::is_settled) {
            return self.holders();
        }
        let others = self
            .view
            .smap
            .targets
            .values()
            .filter(|node| node.has_responsive_disks() && !self.view.me.is(node));
        others.map(|node| self.at(&node.id)).collect()
    }

    /// The name on another target.
    pub(crate) fn at(&self, target: &NodeId) -> There {
        There { view: self.view.clone(), bucket: self.bucket.clone(), owner: target.clone() }
    }

    /// The name on this target, as other nodes address it.
    pub fn as_there(&self) -> Option<There> {
        Some(self.at(self.view.me.target.as_ref()?))
    }

    /// The target that owns the name now, if it is another one.
    pub(crate) fn new_owner(&self, shard: &Shard) -> Option<There> {
        let view = shard.view();
        let owner = view
            .owner_of(&self.bucket, self.name.as_str(), self.digest)
            .filter(|owner| !view.me.is(owner))?
            .id
            .clone();
        Some(There { view, bucket: self.bucket.clone(), owner })
    }

    /// Whether the cluster map has changed since the place was made.
    pub fn is_outdated(&self, shard: &Shard) -> bool {
        shard.shared.view.load().smap.version != self.view.smap.version
    }

    /// See [`moves::may_have_left`].
    pub fn may_have_left(&self, shard: &Shard) -> bool {
        moves::may_have_left(&self.view, &shard.shared.view.load(), self.named())
    }

    /// Whether an object that is missing here may be on another target. It may have moved since the place was made, or
    /// the sender may have chosen this target by an outdated map.
    pub fn may_be_elsewhere(&self, request: &Request<'_>) -> bool {
        self.may_have_left(request.shard) || request.asker_is_behind()
    }

    /// Whether the place was made under the current view and the current disk set.
    pub(crate) fn is_current(&self, shard: &Shard) -> bool {
        Arc::ptr_eq(&self.view, &shard.view()) && Arc::ptr_eq(self.set(), &shard.disk_set())
    }

    /// How durable an acknowledged change of this bucket must be.
    pub fn durability(&self) -> Durability {
        match self.info().props.durability {
            weir_cluster::Durability::Durable => Durability::Durable,
            // The parts of an upload, and the copy of an object, may become a pending change.
            weir_cluster::Durability::Relaxed if self.writes_back() => Durability::Durable,
            weir_cluster::Durability::Relaxed => Durability::Relaxed,
        }
    }

    /// Carries out a change of the name, on the disk that the name belongs to at that time.
    pub async fn change(
        &self,
        shard: &Shard,
        change: Change<RingFile>,
    ) -> Result<Outcome<RingFile>, CommitError> {
        // A write-through has waited before it went to the origin.
        if shard.awaits_lease()
            && admission::is_clients(&change)
            && (!self.bucket.is_remote() || self.writes_back())
        {
            Box::pin(shard.wait_for_lease()).await?;
        }
        moves::refuse_outdated(&self.view, &shard.shared.view.load(), self.named())?;
        let state = shard.shared.walker.state();
        let done = change::change(&shard.volumes, state, self.named(), self.home(), change, None).await;
        if self.bucket.is_remote() && matches!(done, Err(CommitError::Store(StoreError::Stalled(_)))) {
            shard.shared.cache.doubt_copy(self.digest);
        }
        done
    }

    /// Makes a change that the owner of the name has sent to this target.
    pub(crate) async fn change_for_owner(
        &self,
        shard: &Shard,
        change: Change<RingFile>,
        arrival: &Arrival,
    ) -> Result<Outcome<RingFile>, CommitError> {
        let state = shard.shared.walker.state();
        change::change(&shard.volumes, state, self.named(), self.home(), change, Some(arrival)).await
    }

    /// Stores data fetched from another target, unless the cluster map has changed since the request.
    pub(crate) async fn take_in(
        &self,
        shard: &Shard,
        change: Change<RingFile>,
    ) -> Result<Outcome<RingFile>, CommitError> {
        moves::refuse_new_map(&self.view, &shard.shared.view.load())?;
        self.change(shard, change).await
    }

    /// Waits for all changes of the name that this node has begun, on all disks that may have a copy.
    pub(crate) async fn wait_for_changes(&self, shard: &Shard) -> Result<(), CommitError> {
        let wait_for_changes = || Change::Barrier { bucket: self.bucket.clone() };
        let state = shard.shared.walker.state();
        if state.views().spread(&self.bucket) == (1, false) {
            return self.change(shard, wait_for_changes()).await.map(drop);
        }
        // A combined change holds the name's lock until it is done.
        let _turn = state.lock(self.digest).await?;
        for disk in &shard.shared.disks.now().disks {
            disk.commits.change(wait_for_changes()).await?;
        }
        Ok(())
    }

    /// Makes the place again under the current disk set, and moves the object to its disk first. Does the
    /// same for an upload, if its ID is given.
    pub async fn again(&self, shard: &Shard, upload: Option<&str>) -> Result<Self, CommitError> {
        let (state, what) = (shard.shared.walker.state(), upload.map_or(What::Object, What::Upload));
        let home = Home::reached(&shard.volumes, state, self.named(), what).await?;
        Ok(Self { home: Some(home), ..self.clone() })
    }

    pub(crate) fn named(&self) -> Named<'_> {
        Named { bucket: &self.bucket, name: &self.name, digest: self.digest }
    }
}

/// Where a name belongs.
#[expect(clippy::large_enum_variant, reason = "a box would cost each local request an allocation")]
pub enum Located {
    /// On this node.
    Here(Place),
    /// On another node.
    There(Box<There>),
}

impl Shard {
    /// Makes the place of an object that this target owns under `view`. Ignores the bucket's access mask.
    pub(crate) fn own_place(
        &self,
        view: Arc<ClusterView>,
        bucket: &Bucket,
        name: &ObjectName,
        permit: Permit,
    ) -> Result<Place, PlaceError> {
        let digest = hrw::object_digest(bucket, name.as_str());
        let owner = view.owner_of(bucket, name.as_str(), digest).ok_or(PlaceError::NoTarget)?;
        if view.me.target.as_ref() != Some(&owner.id) {
            let owner = owner.id.clone();
            return Err(PlaceError::Elsewhere(Box::new(There { view, bucket: bucket.clone(), owner })));
        }
        let is_marked = !owner.holds_replicas() || view.health.is_lagging();
        if is_marked && view.witnessed(bucket, name.as_str(), digest).is_some() {
            return Err(PlaceError::MarkedAway);
        }
        self.place_at(view, (bucket, name, digest), permit, Role::Holder)
    }

    /// Makes the place of an object on this node, even if another target owns it.
    pub fn place_under(
        &self,
        view: Arc<ClusterView>,
        bucket: &Bucket,
        name: &ObjectName,
        permit: Permit,
    ) -> Result<Place, PlaceError> {
        self.place_at(view, (bucket, name, hrw::object_digest(bucket, name.as_str())), permit, Role::Holder)
    }

    fn place_at(
        &self,
        view: Arc<ClusterView>,
        (bucket, name, digest): (&Bucket, &ObjectName, u64),
        permit: Permit,
        role: Role,
    ) -> Result<Place, PlaceError> {
        if permit.is_provisional() {
            return Err(PlaceError::Masked);
        }
        let info = view.bucket(bucket)?;
        let (bid, access) = (info.bid, info.props.access);
        let home = Home::under(&self.volumes, self.disk_set(), digest);
        if home.is_none() && !matches!(role, Role::StandIn) {
            return Err(PlaceError::NoDisk);
        }
        let came = if bucket.is_remote() { self.shared.cache.now() } else { 0 };
        let (slot, bucket, name) = (Slot::of(bucket, name), bucket.clone(), name.clone());
        Ok(Place {
            run: self.shared.cache.runs().get(permit.run()),
            permit,
            view,
            bucket,
            name,
            digest,
            bid,
            slot,
            access,
            home,
            role,
            demand: Cell::new(Demand { came, want: Want::Usual }),
            is_counted: Cell::new(false),
            claim: RefCell::default(),
            expects_body: Cell::new(false),
            is_promised: Cell::new(false),
            has_asked: Cell::new(false),
            is_of_mount: Cell::new(false),
            reads_samples: Cell::new(false),
            reads_all: Cell::new(false),
            sends_at_once: Cell::new(false),
            last_opened: RefCell::default(),
            token: None,
            passed: PassedHeaders::default(),
            version: None,
            judged_tags: None,
            extends: false,
            is_for_rename: false,
            client: Client::Cluster,
            watched: None,
        })
    }

    /// Makes the place of a remote object whose owner is away. Its requests go to the origin, and keep nothing.
    pub fn place_as_stand_in(
        &self,
        view: Arc<ClusterView>,
        bucket: &Bucket,
        name: &ObjectName,
        permit: Permit,
    ) -> Result<Place, PlaceError> {
        if !view.bucket(bucket)?.props.access.allows(permit.access()) {
            return Err(PlaceError::Masked);
        }
        self.place_at(view, (bucket, name, hrw::object_digest(bucket, name.as_str())), permit, Role::StandIn)
    }

    /// Waits until this node's view has reached a log index, but at most `CATCH_UP_SECONDS_MAX`. Returns
    /// whether it has.
    pub async fn reach(&self, index: u64) -> bool {
        #[cfg(debug_assertions)]
        if crate::injected::takes_stale_maps() {
            return true;
        }
        let give_up = self.handle.now() + Duration::from_secs(limits::CATCH_UP_SECONDS_MAX);
        while self.shared.view.load().index < index {
            if self.handle.now() >= give_up {
                return false;
            }
            self.handle.sleep(CATCH_UP_TICK).await;
        }
        true
    }

    /// Resolves an S3 bucket name to the bucket that stores its objects: its `backend_bck`, if it has one.
    pub fn bucket_by_name(&self, name: &BucketName) -> Option<Bucket> {
        let view = self.view();
        view.bmd.by_name(name).map(|(bucket, _)| view.behind(bucket).into_owned())
    }

    /// Like [`Shard::bucket_by_name`], but asks the origins.
    pub(crate) async fn find_bucket(&self, name: &BucketName) -> Result<Option<Bucket>, Failure> {
        if !self.shared.origins.serves_clouds() && !self.shared.origins.directories().contains(name) {
            return Ok(None);
        }
        let found = self.shared.control.find_bucket(name.clone()).await;
        Ok(found?)
    }
}
