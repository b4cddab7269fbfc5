//! The state of an object's copies, as their holders reported it.

use std::sync::Arc;

use crate::{Record, StoreError};

/// The state of one holder's copy.
pub(super) enum Here {
    Absent,
    Has(Arc<Record>),
    Damaged(StoreError),
}

impl Here {
    pub(super) fn record(&self) -> Option<&Arc<Record>> {
        match self {
            Self::Has(record) => Some(record),
            Self::Absent | Self::Damaged(_) => None,
        }
    }

    pub(super) fn is_absent(&self) -> bool {
        matches!(self, Self::Absent)
    }
}

/// The state of all copies, in the order of the holders.
pub(super) struct Seen(pub(super) Vec<Here>);

impl Seen {
    /// The record with the greatest commit ID, and the lowest index of a holder that has this record.
    pub(super) fn best(&self) -> Option<(usize, &Arc<Record>)> {
        let records = self.0.iter().enumerate().filter_map(|(at, here)| Some((at, here.record()?)));
        records.rev().max_by_key(|(_, record)| record.commit)
    }

    pub(super) fn of(&self, at: usize) -> Option<&Arc<Record>> {
        self.0.get(at)?.record()
    }

    /// The error of the first damaged copy, if there is one.
    pub(super) fn damaged(&self) -> Option<StoreError> {
        self.0.iter().find_map(|here| match here {
            Here::Damaged(error) => Some(error.clone()),
            Here::Absent | Here::Has(_) => None,
        })
    }

    pub(super) fn is_absent(&self, at: usize) -> bool {
        self.0.get(at).is_none_or(Here::is_absent)
    }
}

/// Derives the state of a copy from an error. A busy or stalled disk says nothing about the copy, so that error is
/// passed on.
pub(super) fn damage(error: StoreError) -> Result<Here, StoreError> {
    match error {
        error if error.is_not_found() => Ok(Here::Absent),
        error if error.is_shortage() || error.is_stall() => Err(error),
        error => Ok(Here::Damaged(error)),
    }
}
