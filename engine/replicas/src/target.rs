//! The parts of a node that the protocol uses: its disks, its clock and its connections to other targets.

use std::fmt::Display;
use std::time::{Duration, Instant};

use weir_cluster::{BucketProps, hrw};
use weir_store::{AmongTargets, Copies, CopyHolder, Disk, Holder, StoreError, Volume};
use weir_types::{Bucket, ObjectName, Scheme};

use crate::{Answer, Changing, Message, NameGuard, ReplicaState, Undelivered};

/// A target, as one of its threads uses it.
pub trait Target {
    /// The type of its disks.
    type Disk: Disk;
    /// The error of a change on a disk.
    type Error: From<StoreError> + Display;
    /// One disk, and the way to its committer.
    type Holder: CopyHolder<Self::Disk, Error = Self::Error>;
    /// A place in the queue of delayed copies.
    type Slot;

    /// The state that all threads of the target share.
    fn state(&self) -> &ReplicaState;

    /// The time, for leases and time limits.
    fn now(&self) -> Instant;

    /// The time for records, in nanoseconds since 1970.
    fn now_ns(&self) -> u64;

    /// Waits for a duration.
    async fn sleep(&self, time: Duration);

    /// Sends one message to another target, and waits for the answer.
    async fn send(&self, message: Message<File<Self>>) -> Result<Answer<File<Self>>, Undelivered>;

    /// The disks of a name. If the object is still on other disks, it is moved first.
    async fn site(&self, named: Named<'_>) -> Result<Site<Self::Holder>, Self::Error>;

    /// Waits for the lock on a name, for work that may change the object. Fails if one of its disks is stalled.
    async fn lock(&self, named: Named<'_>) -> Result<NameGuard<'_>, StoreError> {
        Ok(self.state().locks.lock(named.digest).await)
    }

    /// The version of the current disk set.
    fn disk_set(&self) -> u64;

    /// Reserves a place in the queue of delayed copies, if fewer than `most` are taken.
    fn reserve(&self, most: usize) -> Option<Self::Slot>;

    /// Queues an object that has only its first copy. `changing` ends when it has all copies and replicas.
    fn copy_later(&self, named: Named<'_>, slot: Self::Slot, changing: Changing);

    /// The scheme of the slices for an object of this size. The simulation cuts smaller objects than a node does.
    fn scheme(props: &BucketProps, size: u64) -> Option<Scheme> {
        props.scheme(size)
    }
}

/// An open file of a target's disks.
pub(crate) type File<T> = <<T as Target>::Disk as Disk>::File;

/// Whether the error says that an object is damaged on this target.
pub(crate) fn is_damage<T: Target>(error: &T::Error) -> bool {
    T::Holder::refusal(error).is_some_and(StoreError::is_damage)
}

/// A name with its digest.
#[derive(Clone, Copy)]
pub struct Named<'n> {
    /// Its bucket.
    pub bucket: &'n Bucket,
    /// Its name there.
    pub name: &'n ObjectName,
    /// The hash of bucket and name, by which placement ranks targets and disks.
    pub digest: u64,
}

impl<'n> Named<'n> {
    /// Computes the digest.
    pub fn new(bucket: &'n Bucket, name: &'n ObjectName) -> Self {
        Self { bucket, name, digest: hrw::object_digest(bucket, name.as_str()) }
    }
}

/// The disks of one name under one disk set. The fields are those of [`Copies`].
pub struct Site<H> {
    /// Every disk that may have a copy, in placement order.
    pub holders: Vec<H>,
    /// How many of them should have one.
    pub wanted: usize,
    /// Whether a copy may be on any of them.
    pub anywhere: bool,
    /// The version of the disk set.
    pub set: u64,
}

impl<H> Site<H> {
    /// The copies of the name. `targets` is set for a change in a protected bucket.
    pub fn copies<'c>(&'c self, named: Named<'c>, targets: Option<AmongTargets>) -> Copies<'c, H> {
        let Self { ref holders, wanted, anywhere, set } = *self;
        Copies { bucket: named.bucket, name: named.name, holders, wanted, anywhere, set, targets }
    }

    /// The disk that the name belongs to.
    pub(crate) fn volume<D: Disk>(&self) -> Result<&Volume<D>, StoreError>
    where
        H: Holder<D>,
    {
        self.holders.first().map(H::volume).ok_or(StoreError::Unavailable("no disk is in service"))
    }
}
