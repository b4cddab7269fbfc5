//! Remembers what origins said about single names: that a copy was current, an object's metadata, or that there is none.
//!
//! An answer counts only until the name is written through Weir. So it can hide only the changes of other programs.

use weir_cluster::hrw;
use weir_store::clock::Clock;
use weir_types::limits::{CONFIRMATIONS_MAX, ORIGIN_ANSWERS_BYTES_MAX, fitted};
use weir_types::{Bucket, ObjectName};

use crate::cache::{Moment, Name};
use crate::read::Said;
use crate::stripes::{STRIPES, Stripes};

/// Memory of an answer besides its name and its record's texts, in bytes.
const ANSWER_BYTES: usize = 512;

pub(crate) struct Answers {
    /// The answers about names without a copy.
    kept: Stripes<Clock<(Subject, Moment, Said)>>,
    /// What requests for single names said about copies.
    pub(crate) confirmed: Confirmations,
    /// What clients' listings said about them. A long listing must not displace the other confirmations.
    pub(crate) listed: Confirmations,
}

/// For names with a copy: a hash of its version, and the time from which on the origin had that.
pub(crate) struct Confirmations(Stripes<Clock<(u64, Moment)>>);

/// A name between two writes.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Subject {
    bucket: Bucket,
    bid: u64,
    name: ObjectName,
    version: Option<Box<str>>,
    writes: u64,
}

impl Subject {
    pub(crate) fn new(of: Name<'_>, writes: u64) -> Self {
        let (bucket, name, version) = (of.bucket.clone(), of.name.clone(), of.version.map(Into::into));
        Self { bucket, bid: of.bid, name, version, writes }
    }
}

impl Default for Answers {
    fn default() -> Self {
        Self {
            kept: Stripes::new(|| Clock::new([usize::MAX, fitted(ORIGIN_ANSWERS_BYTES_MAX) / STRIPES])),
            confirmed: Confirmations::new(),
            listed: Confirmations::new(),
        }
    }
}

fn key_of(name: Name<'_>) -> u64 {
    name.digest ^ name.version.map_or(0, |version| hrw::digest(version.as_bytes()))
}

impl Answers {
    /// The last answer, and the time at which its request began.
    pub(crate) fn find(&self, name: Name<'_>, subject: &Subject) -> Option<(Said, Moment)> {
        let mut kept = self.kept.lock(key_of(name));
        let (_, asked, said) = kept.find(key_of(name)).filter(|(of, ..)| of == subject)?;
        Some((said.clone(), *asked))
    }

    pub(crate) fn keep(&self, name: Name<'_>, subject: Subject, asked: Moment, said: Said) {
        let texts = said.as_ref().map_or(name.name.as_str().len(), |record| record.encode().len());
        let costs = [1, ANSWER_BYTES + name.name.as_str().len() + texts];
        self.kept.lock(key_of(name)).keep(key_of(name), costs, (subject, asked, said));
    }

    pub(crate) fn forget(&self, name: Name<'_>) {
        self.kept.lock(key_of(name)).remove(key_of(name));
    }

    pub(crate) fn forget_all(&self, bucket: &Bucket, is_meant: impl Fn(&str) -> bool) {
        let goes = |(of, ..): &(Subject, Moment, Said)| of.bucket == *bucket && is_meant(of.name.as_str());
        self.kept.each(|kept| kept.sweep(usize::MAX, goes));
    }
}

impl Confirmations {
    fn new() -> Self {
        Self(Stripes::new(|| Clock::new([fitted(CONFIRMATIONS_MAX) / STRIPES, 0])))
    }

    /// The last time from which on the origin is known to have had this version. 0 if there is none.
    pub(crate) fn last(&self, digest: u64, version: u64) -> Moment {
        let mut confirmed = self.0.lock(digest);
        confirmed.find(digest).filter(|(of, _)| *of == version).map_or(0, |(_, asked)| *asked)
    }

    pub(crate) fn confirm(&self, digest: u64, version: u64, asked: Moment) {
        let mut confirmed = self.0.lock(digest);
        if confirmed.find(digest).is_none_or(|(of, earlier)| *of != version || *earlier < asked) {
            confirmed.keep(digest, [1, 0], (version, asked));
        }
    }
}
