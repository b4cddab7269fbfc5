//! Mirroring: the copies of one object on several mountpaths of a node, which change together.
//!
//! A *holder* is a mountpath that may have a copy, and the *first holder* is the first one in placement order. Readers
//! see the first holder's copy. A change therefore goes to the other holders first, and to the first holder only when
//! all others have it durably:
//!
//! | step of a PUT, or of a change of metadata | durable afterwards | dying here leaves |
//! |---|---|---|
//! | 1. conditions checked against the present object; one commit ID for all copies | - | the old state |
//! | 2. the other copies written and named, in parallel | the new version at some holders | the old state (*) |
//! | 3. the first holder's copy written and named: **visible** | the new version at all holders | the new state |
//! | 4. answer | | |
//!
//! (*) If the first holder is lost, once the copies are repaired, or after a restart, readers may see the new state.
//!
//! A removal takes the same order: the first holder removes its copy last. So if only the other holders have an object,
//! the first holder's copy counts as lost, not as removed. Copies that a crash left out of sync are repaired by commit
//! ID: the greatest one wins.
//!
//! A PUT may be answered when only its first copy exists (`put_first`), if the caller asks for that.
//! Until the other copies are made, they are out of sync, as after a crash.
//!
//! The caller must serialise the changes of one name with the repairs of its copies.

mod repair;
mod replicas;
mod seen;

pub use repair::{Ahead, Repaired};
pub use replicas::Replicate;

use futures_util::future::join_all;
use weir_types::{Bucket, ObjectName};

use crate::moves::remove_object;
use crate::{
    AmongTargets, Attrs, Change, CombinedChange, CommitId, CustomChange, Disk, Durability, Etag, Holder,
    Outcome, Prepared, Put, Record, StoreError, Terms, VersionRule,
};
use seen::{Here, Seen, damage};

/// A mountpath that may have a copy of an object.
pub trait CopyHolder<D: Disk>: Holder<D> {
    /// Has the committer of this mountpath carry out its part of a combined change.
    async fn change_together(
        &self,
        change: Change<D::File>,
        combined: CombinedChange,
        now_ns: u64,
    ) -> Result<Outcome<D::File>, Self::Error>;

    /// Whether the error guarantees that nothing was changed.
    fn is_refusal(error: &Self::Error) -> bool;

    /// Sends the change to the other targets of a protected object, before the first holder makes it. `record` is the
    /// object's new record; for a removal it has only the commit ID. Returns `false` if the set of targets that need
    /// the change is no longer the same.
    async fn replicate(&self, _: Replicate<'_, D::File>, _record: Record) -> Result<bool, Self::Error> {
        Ok(true)
    }
}

/// The copies of one object.
pub struct Copies<'c, H> {
    /// The object's bucket.
    pub bucket: &'c Bucket,
    /// The object's name.
    pub name: &'c ObjectName,
    /// Every mountpath that may have a copy. Those that should have one come first, in placement order.
    pub holders: &'c [H],
    /// How many of the holders should have a copy; at least 1.
    pub wanted: usize,
    /// Whether a copy may be on any of the holders. If `false`, only the first `wanted` entries of `holders` are asked,
    /// or more if a record states more copies.
    pub anywhere: bool,
    /// The version of the disk set.
    pub set: u64,
    /// Set if the bucket is protected.
    pub targets: Option<AmongTargets>,
}

/// The result of sending a change to all holders but the first.
enum Led {
    All,
    /// The disk set or the targets have changed since the request began.
    Misplaced,
}

impl<H> Copies<'_, H> {
    /// The holder whose copy is valid: the one with the greatest commit ID. `None` if there is no copy. If
    /// copies exist but none can be read, this is an error, because the object exists.
    pub async fn holder<D: Disk>(&self) -> Result<Option<usize>, H::Error>
    where
        H: CopyHolder<D>,
    {
        let seen = self.look().await?;
        match seen.best() {
            Some((at, _)) => Ok(Some(at)),
            None => seen.damaged().map_or(Ok(None), |error| Err(error.into())),
        }
    }

    /// Stores an object with all its copies.
    pub async fn put<D: Disk>(&self, put: Put<D::File>, now_ns: u64) -> Result<Outcome<D::File>, H::Error>
    where
        H: CopyHolder<D>,
    {
        let mut seen = self.look().await?;
        let is_replica = self.targets.is_some_and(|targets| targets.given.is_some());
        if is_replica && seen.best().is_none() && seen.damaged().is_some() {
            // A committer replaces only an older commit, and cannot read the commit ID of this file.
            Box::pin(self.delete(Terms::default(), Durability::Durable, now_ns)).await?;
            seen = self.look().await?;
        }
        let (combined, same) = self.plan(&put, &seen, now_ns)?;
        let Put { bucket, name, prepared, terms, attrs, flight, upload } = put;
        let named = |prepared, attrs, upload| {
            let (bucket, name, terms) = (bucket.clone(), name.clone(), Terms::default());
            Put { bucket, name, prepared, terms, attrs, flight: None, upload }
        };
        let mut changes = self.removals(&seen, self.wanted);
        for (at, copy) in self.copies_of(&prepared).await? {
            changes.push((at, Change::Put(Box::new(named(copy, same.clone(), None)))));
        }
        let replica = self.replica_of(&prepared, &same, combined, now_ns);
        if let Led::Misplaced = self.lead(changes, replica, &seen, combined, now_ns).await? {
            let put = Put { bucket, name, prepared, terms, attrs, flight, upload };
            return Ok(Outcome::Misplaced(Box::new(Change::Put(Box::new(put)))));
        }
        let first = Put { flight, ..named(prepared, same, upload) };
        let done = self.follow(Change::Put(Box::new(first)), &seen, combined, now_ns).await?;
        Ok(as_asked(done, terms, attrs))
    }

    /// Stores an object at the first holder, which makes it visible. The other copies must still be made with
    /// [`even`](Self::even). If the first holder is lost before that, the change is lost too: the object is
    /// then as it was before, or absent.
    pub async fn put_first<D: Disk>(
        &self,
        put: Put<D::File>,
        now_ns: u64,
    ) -> Result<Outcome<D::File>, H::Error>
    where
        H: CopyHolder<D>,
    {
        let seen = self.look().await?;
        let (combined, same) = self.plan(&put, &seen, now_ns)?;
        let Put { terms, attrs, .. } = &put;
        let (terms, attrs) = (terms.clone(), attrs.clone());
        let first = Change::Put(Box::new(Put { terms: Terms::default(), attrs: same, ..put }));
        let done = self.holder_at(0)?.change_together(first, combined, now_ns).await?;
        Ok(as_asked(done, terms, attrs))
    }

    /// Checks whether a new object may be stored. Returns the attributes that all its copies share.
    fn plan<D: Disk>(
        &self,
        put: &Put<D::File>,
        seen: &Seen,
        now_ns: u64,
    ) -> Result<(CombinedChange, Attrs), StoreError>
    where
        H: CopyHolder<D>,
    {
        let present = seen.best().map(|(_, record)| record.as_ref());
        put.terms.check(self.bucket, self.name, present)?;
        put.attrs.refuse_outdated(self.name, present)?;
        let combined = self.combined(&put.attrs, present, now_ns);
        let version = VersionRule::Set(put.attrs.version.after(present));
        let etag = put.attrs.etag.clone().unwrap_or(Etag::Commit(combined.commit.sequence));
        Ok((combined, Attrs { version, etag: Some(etag), ..put.attrs.clone() }))
    }

    /// Changes the custom metadata of all copies.
    pub async fn set_custom<D: Disk>(
        &self,
        change: CustomChange,
        terms: Terms,
        durability: Durability,
        now_ns: u64,
    ) -> Result<Outcome<D::File>, H::Error>
    where
        H: CopyHolder<D>,
    {
        self.even().await?;
        let seen = self.look().await?;
        let present = seen.best().map(|(_, record)| record.clone()).ok_or_else(|| self.absent())?;
        terms.check(self.bucket, self.name, Some(&present))?;
        let combined = self.combined(&Attrs::default(), Some(&present), now_ns);
        let of_copy = |terms| Change::SetCustom {
            bucket: self.bucket.clone(),
            name: self.name.clone(),
            change: change.clone(),
            terms,
            durability,
        };
        let same = Terms { if_commit: Some(present.commit), ..Terms::default() };
        let changes = self.others().map(|at| (at, of_copy(same.clone()))).collect();
        let replica = self.replica_with(&present, &change, combined)?;
        if let Led::Misplaced = self.lead(changes, replica, &seen, combined, now_ns).await? {
            return Ok(Outcome::Misplaced(Box::new(of_copy(terms))));
        }
        match self.follow(of_copy(same), &seen, combined, now_ns).await? {
            Outcome::Misplaced(_) => Ok(Outcome::Misplaced(Box::new(of_copy(terms)))),
            done => Ok(done),
        }
    }

    /// Removes all copies.
    pub async fn delete<D: Disk>(
        &self,
        terms: Terms,
        durability: Durability,
        now_ns: u64,
    ) -> Result<Outcome<D::File>, H::Error>
    where
        H: CopyHolder<D>,
    {
        let part = |_: Option<CommitId>, durability| self.removal(durability);
        let done = self.remove(&terms, durability, now_ns, part).await?;
        let (bucket, name) = (self.bucket.clone(), self.name.clone());
        let back = || Outcome::Misplaced(Box::new(Change::Delete { bucket, name, terms, durability }));
        Ok(done.unwrap_or_else(back))
    }

    /// Removes all copies of an object with this commit ID, because another node has the object. This is not
    /// a client's removal.
    pub async fn release<D: Disk>(
        &self,
        commit: CommitId,
        map_version: u64,
        now_ns: u64,
    ) -> Result<Outcome<D::File>, H::Error>
    where
        H: CopyHolder<D>,
    {
        let release = |commit| {
            let (bucket, name) = (self.bucket.clone(), self.name.clone());
            Change::Release { bucket, name, commit, map_version }
        };
        let terms = Terms { if_commit: Some(commit), ..Terms::default() };
        // Remove an older copy as well.
        let part = |seen: Option<CommitId>, _| release(seen.unwrap_or(commit));
        let done = self.remove(&terms, Durability::Durable, now_ns, part).await?;
        Ok(done.unwrap_or_else(|| Outcome::Misplaced(Box::new(release(commit)))))
    }

    /// Removes all copies. `part` makes the change for each holder, from the commit ID of its copy. Returns
    /// `None` if the disk set has changed.
    async fn remove<D: Disk>(
        &self,
        terms: &Terms,
        durability: Durability,
        now_ns: u64,
        part: impl Fn(Option<CommitId>, Durability) -> Change<D::File>,
    ) -> Result<Option<Outcome<D::File>>, H::Error>
    where
        H: CopyHolder<D>,
    {
        let seen = self.look().await?;
        let present = seen.best().map(|(_, record)| record.clone());
        // Ask the committers even if no file exists: a journal may still have an object whose file was lost.
        let absent = seen.0.iter().all(Here::is_absent);
        if !absent {
            terms.check(self.bucket, self.name, present.as_deref())?;
        }
        let combined = self.combined(&Attrs::default(), present.as_deref(), now_ns);
        let of = |at: usize| seen.of(at).map(|record| record.commit);
        // Include holders without a visible copy. Their committer may still be storing one, for a request
        // that was given up.
        let changes = (1..self.holders.len()).map(|at| (at, part(of(at), Durability::Durable))).collect();
        let replica = self.no_replica(combined).filter(|_| !absent);
        if let Led::Misplaced = self.lead(changes, replica, &seen, combined, now_ns).await? {
            return Ok(None);
        }
        let last = part(of(0), durability);
        if seen.is_absent(0) {
            // The first holder lost its copy. Send the removal anyway, so that cached open objects are
            // invalidated.
            return match self.holder_at(0)?.change_together(last, combined, now_ns).await {
                Err(error) if !H::refusal(&error).is_some_and(StoreError::is_not_found) => Err(error),
                Ok(Outcome::Misplaced(_) | Outcome::HasCopies(_)) => Ok(None),
                _ if absent => Err(self.absent().into()),
                _ => Ok(Some(Outcome::Deleted(present))),
            };
        }
        match self.follow(last, &seen, combined, now_ns).await? {
            Outcome::Misplaced(_) => Ok(None),
            done => Ok(Some(done)),
        }
    }

    /// Reads the object's record at every holder that may have a copy.
    async fn look<D: Disk>(&self) -> Result<Seen, H::Error>
    where
        H: CopyHolder<D>,
    {
        let mut seen = Seen(Vec::with_capacity(self.holders.len()));
        let mut asked = if self.anywhere { self.holders.len() } else { self.wanted };
        while let Some(some) = self.holders.get(seen.0.len()..asked.min(self.holders.len()))
            && !some.is_empty()
        {
            let heads = some.iter().map(|holder| holder.volume().head(self.bucket, self.name));
            for head in join_all(heads).await {
                seen.0.push(match head {
                    Ok(record) => Here::Has(record),
                    Err(error) => damage(error)?,
                });
            }
            asked = seen.0.iter().filter_map(Here::record).map(|r| usize::from(r.copies)).max().unwrap_or(0);
        }
        Ok(seen)
    }

    /// Copies the content that was prepared for the first holder to each other holder that should have a
    /// copy.
    async fn copies_of<D: Disk>(
        &self,
        prepared: &Prepared<D::File>,
    ) -> Result<Vec<(usize, Prepared<D::File>)>, StoreError>
    where
        H: CopyHolder<D>,
    {
        let first = self.holder_at(0)?.volume().disk();
        let copies = self
            .others()
            .map(|at| async move { Ok((at, self.holder_at(at)?.volume().copy_of(first, prepared).await?)) });
        join_all(copies).await.into_iter().collect()
    }

    /// Sends the change to the other holders in parallel, then to other targets. If one of them fails, the
    /// change is undone at the holders that succeeded.
    async fn lead<D: Disk>(
        &self,
        changes: Vec<(usize, Change<D::File>)>,
        replica: Option<(Replicate<'_, D::File>, Record)>,
        seen: &Seen,
        combined: CombinedChange,
        now_ns: u64,
    ) -> Result<Led, H::Error>
    where
        H: CopyHolder<D>,
    {
        let parts = changes.into_iter().map(|(at, change)| async move {
            let holder = self.holder_at(at)?;
            Ok::<_, H::Error>((at, holder.change_together(change, combined, now_ns).await))
        });
        let mut done = Vec::new();
        let (mut misplaced, mut refused) = (false, None);
        for part in join_all(parts).await {
            match part? {
                (_, Ok(Outcome::Misplaced(_) | Outcome::HasCopies(_))) => misplaced = true,
                (at, Ok(outcome)) => {
                    assert_together(&outcome, combined);
                    done.push(at);
                }
                (_, Err(error)) if H::refusal(&error).is_some_and(StoreError::is_not_found) => {}
                (_, Err(error)) => refused = Some(error),
            }
        }
        if !misplaced && refused.is_none() {
            let Some((replicate, record)) = replica else { return Ok(Led::All) };
            match self.holder_at(0)?.replicate(replicate, record).await {
                Ok(true) => return Ok(Led::All),
                Ok(false) => {}
                Err(error) => refused = Some(error),
            }
        }
        let undone = self.undo(&done, seen, combined.commit).await;
        match refused {
            // The holder that failed may have changed its copy. Return its error, whether or not the undo succeeded.
            Some(error) if !H::is_refusal(&error) => Err(error),
            Some(error) => undone.and(Err(error)),
            None => undone.map(|()| Led::Misplaced),
        }
    }

    /// Sends the change to the first holder, which makes it visible. If the first holder certainly refuses,
    /// the change is undone at the others.
    async fn follow<D: Disk>(
        &self,
        change: Change<D::File>,
        seen: &Seen,
        combined: CombinedChange,
        now_ns: u64,
    ) -> Result<Outcome<D::File>, H::Error>
    where
        H: CopyHolder<D>,
    {
        let done = self.holder_at(0)?.change_together(change, combined, now_ns).await;
        let stays = match &done {
            Ok(Outcome::Misplaced(_) | Outcome::HasCopies(_)) => true,
            Ok(outcome) => {
                assert_together(outcome, combined);
                false
            }
            Err(error) => H::is_refusal(error),
        };
        if stays {
            let others: Vec<usize> = (1..seen.0.len()).collect();
            self.undo(&others, seen, combined.commit).await?;
        }
        Ok(match done? {
            Outcome::HasCopies(back) => Outcome::Misplaced(back),
            done => done,
        })
    }

    /// Undoes the change at the holders in `done`. Keeps it if the previous state may exist nowhere else.
    async fn undo<D: Disk>(&self, done: &[usize], seen: &Seen, commit: CommitId) -> Result<(), H::Error>
    where
        H: CopyHolder<D>,
    {
        if seen.best().is_some() && seen.of(0).is_none() {
            // The first holder lacks the previous state, and the others may have overwritten their copies of it. Keep
            // the new state; the next read brings the copies in sync.
            return Ok(());
        }
        for at in done {
            remove_object(self.holder_at(*at)?, self.bucket, self.name, commit).await?;
        }
        self.even().await.map(drop)
    }

    /// Removals for the copies of all holders from index `from` on.
    fn removals<F>(&self, seen: &Seen, from: usize) -> Vec<(usize, Change<F>)> {
        let there = seen.0.iter().enumerate().skip(from).filter(|(_, here)| !here.is_absent());
        there.map(|(at, _)| (at, self.removal(Durability::Durable))).collect()
    }

    fn removal<F>(&self, durability: Durability) -> Change<F> {
        let (bucket, name) = (self.bucket.clone(), self.name.clone());
        Change::Delete { bucket, name, terms: Terms::default(), durability }
    }

    fn combined<D: Disk>(&self, attrs: &Attrs, present: Option<&Record>, now_ns: u64) -> CombinedChange
    where
        H: CopyHolder<D>,
    {
        let next = || self.holders.first().map(|h| h.volume().mountpath().next_commit()).unwrap_or_default();
        let moved = attrs.moved.map(|moved| moved.created_ns);
        let given = attrs.moved.map(|moved| moved.commit).or(self.targets.and_then(|targets| targets.given));
        let modified_ns = attrs.modified_ns.unwrap_or(now_ns);
        CombinedChange {
            set: self.set,
            commit: given.unwrap_or_else(next),
            created_ns: moved.or(present.map(|p| p.created_ns)).unwrap_or(modified_ns),
            copies: self.count(),
            targets: self.targets,
        }
    }

    /// How many copies the object should have.
    fn count(&self) -> u8 {
        u8::try_from(self.wanted).unwrap_or(u8::MAX)
    }

    /// The holders that should have a copy, without the first.
    fn others(&self) -> std::ops::Range<usize> {
        1..self.wanted.min(self.holders.len()).max(1)
    }

    fn holder_at(&self, at: usize) -> Result<&H, StoreError> {
        self.holders.get(at).ok_or(StoreError::Unavailable("no mountpath is in service"))
    }

    fn absent(&self) -> StoreError {
        StoreError::NotFound { bucket: self.bucket.clone(), name: self.name.clone() }
    }
}

/// Asserts that a new copy has the commit ID and the number of copies of the combined change. With another commit ID,
/// the copy would be out of sync from the start.
fn assert_together<F>(outcome: &Outcome<F>, combined: CombinedChange) {
    if let Outcome::Committed(committed) = outcome {
        let record = &committed.record;
        assert_eq!(
            (record.commit, record.copies),
            (combined.commit, combined.copies),
            "a copy of another commit"
        );
    }
}

/// If the committer returned a PUT without carrying it out, restores the caller's original preconditions and metadata
/// in that PUT, so that the caller can retry it.
fn as_asked<F>(done: Outcome<F>, terms: Terms, attrs: Attrs) -> Outcome<F> {
    match done {
        Outcome::Misplaced(back) | Outcome::HasCopies(back) => Outcome::Misplaced(match *back {
            Change::Put(put) => Box::new(Change::Put(Box::new(Put { terms, attrs, ..*put }))),
            other => Box::new(other),
        }),
        done => done,
    }
}
