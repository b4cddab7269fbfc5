//! One change on its way through a round of the committer: its plan, how far it came, and its answer.

use std::sync::Arc;

use weir_types::{Bucket, ObjectName};

use super::Uploader;
use super::beside::Beside;
use super::extents::ExtentChange;
use crate::generation::Slot;
use crate::work::WorkFile;
use crate::{DiskPath, Lead, Outcome, Record, Reply, StoreError};

/// The disk operation that makes a planned change visible.
pub(super) enum Action<F> {
    /// A work file gets a name.
    File {
        work: WorkFile<F>,
        to: DiskPath,
        /// Directories to sync before the rename, where they exist. Otherwise a power loss could leave a new
        /// escaped name beside its plain predecessor.
        before: Vec<DiskPath>,
        /// The record, already set on the work file.
        #[cfg_attr(not(any(test, feature = "sim")), expect(dead_code, reason = "for injected bugs"))]
        record: Vec<u8>,
    },
    /// A file is removed.
    Remove { path: DiskPath },
    /// A file gets another record.
    Record { file: F, record: Vec<u8> },
    /// A directory is removed with its contents.
    Tree { path: DiskPath },
    /// Only the name's extent changes.
    Extent,
    /// The request leads a cold flight or joins one.
    Cold,
    /// There is nothing to do, or the action was carried out.
    None,
}

/// How the change affects the entry of the name in listings.
pub(super) enum Listed {
    Set(Arc<Record>),
    Gone,
    Same,
}

/// One change on its way through a round.
pub(super) struct Step<F> {
    pub(super) reply: Option<Reply<F>>,
    pub(super) outcome: Option<Outcome<F>>,
    pub(super) error: Option<StoreError>,
    /// Bucket and object. Without an object, the change concerns the whole bucket.
    pub(super) name: (Bucket, Option<ObjectName>),
    pub(super) action: Action<F>,
    /// New files beside the object. They get their names in step 3.
    pub(super) beside: Vec<Beside<F>>,
    pub(super) listed: Listed,
    pub(super) extent: ExtentChange,
    /// The answer of a change that only clears up after an object that is gone.
    pub(super) refusal: Option<StoreError>,
    pub(super) durable: bool,
    pub(super) removal: bool,
    /// Whether step 2 succeeded: the bytes of a durable change are durable, but have no name yet.
    pub(super) bytes_synced: bool,
    /// Whether step 4 succeeded: readers see the change.
    pub(super) visible: bool,
    /// Whether step 5 succeeded: the new state of a durable change is durable.
    pub(super) names_synced: bool,
    /// The path that step 4 created or removed.
    pub(super) touched: Option<DiskPath>,
    pub(super) changed_file: Option<F>,
    /// The files beside the object that this change makes useless.
    pub(super) stale_beside: Vec<DiskPath>,
    /// The new files beside the object, once they are in place.
    pub(super) placed_beside: Vec<DiskPath>,
    /// After a removal: the directory from which empty directories are removed upwards, and the directory at
    /// which that stops.
    pub(super) empty_below: Option<(DiskPath, DiskPath)>,
    /// The directory of the upload that this change completes.
    pub(super) done_upload: Option<DiskPath>,
    /// How much the change adds to the number of a user's uploads in progress.
    pub(super) uploads_more: Option<(Uploader, i8)>,
    pub(super) flight: Option<Lead<F>>,
}

impl<F> Step<F> {
    pub(super) fn new(bucket: Bucket, name: Option<ObjectName>, action: Action<F>) -> Self {
        Self {
            reply: None,
            outcome: None,
            error: None,
            name: (bucket, name),
            action,
            beside: Vec::new(),
            listed: Listed::Same,
            extent: ExtentChange::default(),
            refusal: None,
            durable: false,
            removal: false,
            bytes_synced: false,
            visible: false,
            names_synced: false,
            touched: None,
            changed_file: None,
            stale_beside: Vec::new(),
            placed_beside: Vec::new(),
            empty_below: None,
            done_upload: None,
            uploads_more: None,
            flight: None,
        }
    }

    pub(super) fn changes_names(&self) -> bool {
        !matches!(self.action, Action::Cold | Action::None)
    }

    /// The slot of the object in the generation table, if the change affects an object.
    pub(super) fn slot(&self) -> Option<Slot> {
        let (bucket, name) = &self.name;
        match self.listed {
            Listed::Same if !self.extent.is_some() => None,
            _ => name.as_ref().map(|name| Slot::of(bucket, name)),
        }
    }

    /// Whether the change affects every name of a bucket.
    pub(super) fn changes_all(&self) -> bool {
        self.name.1.is_none() && self.changes_names()
    }

    /// Answers before the directories are synced. Only an injected bug calls this.
    #[cfg(any(test, feature = "sim"))]
    pub(super) fn answer_early(&mut self) {
        if self.error.is_none()
            && self.visible
            && self.reply.is_some()
            && let (Some(outcome), Some(reply)) = (self.outcome.take(), self.reply.take())
        {
            reply(Ok(outcome));
        }
    }
}
