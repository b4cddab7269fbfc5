//! The replicas of a protected object on other targets, as its owner describes them.
//!
//! This crate does not contact targets. It only describes the change that they must make, and the holder of the first
//! copy sends that change to them ([`CopyHolder::replicate`]).

use std::sync::Arc;

use super::{Copies, CopyHolder};
use crate::{Attrs, CombinedChange, CommitId, CustomChange, Disk, Prepared, Record, StoreError, VersionRule};

/// A change that other targets must make.
#[derive(Clone, Copy)]
pub enum Replicate<'r, F> {
    /// Store these bytes.
    Put(&'r Prepared<F>),
    /// Replace the metadata of the object with this commit ID.
    SetCustom(CommitId),
    /// Remove the object.
    Remove,
}

type Replica<'r, F> = Option<(Replicate<'r, F>, Record)>;

impl<H> Copies<'_, H> {
    /// The record of the valid copy; `None` if there is no object.
    pub async fn present<D: Disk>(&self) -> Result<Option<Arc<Record>>, H::Error>
    where
        H: CopyHolder<D>,
    {
        let seen = self.look().await?;
        match (seen.best(), seen.damaged()) {
            (Some((_, record)), _) => Ok(Some(record.clone())),
            (None, Some(error)) => Err(error.into()),
            (None, None) => Ok(None),
        }
    }

    /// The change that other targets must make for a PUT: store the same bytes, with this record.
    pub(super) fn replica_of<'p, F>(
        &self,
        prepared: &'p Prepared<F>,
        attrs: &Attrs,
        combined: CombinedChange,
        now_ns: u64,
    ) -> Replica<'p, F> {
        self.targets?;
        let record = Record {
            size: prepared.size,
            checksums: prepared.checksums.clone(),
            version: match attrs.version {
                VersionRule::Set(version) => version,
                VersionRule::Next => 1,
            },
            modified_ns: attrs.modified_ns.unwrap_or(now_ns),
            created_ns: combined.created_ns,
            custom: attrs.custom.clone(),
            content: attrs.content.clone(),
            etag: attrs.etag.clone(),
            remote: attrs.remote.clone(),
            commit: combined.commit,
            ..Record::default()
        };
        Some((Replicate::Put(prepared), record))
    }

    /// The change that other targets must make for new custom metadata.
    pub(super) fn replica_with<F>(
        &self,
        present: &Record,
        change: &CustomChange,
        combined: CombinedChange,
    ) -> Result<Replica<'static, F>, StoreError> {
        if self.targets.is_none() {
            return Ok(None);
        }
        let mut record = present.clone();
        change.clone().apply(&mut record)?;
        record.commit = combined.commit;
        Ok(Some((Replicate::SetCustom(present.commit), record)))
    }

    /// The change that other targets must make for a removal.
    pub(super) fn no_replica<F>(&self, combined: CombinedChange) -> Replica<'static, F> {
        self.targets?;
        Some((Replicate::Remove, Record { commit: combined.commit, ..Record::default() }))
    }
}
