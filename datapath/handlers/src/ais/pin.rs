//! The version that a GET of Weir's own clients names, so that its read needs no confirmation by the origin.

use weir_ais::AisError;
use weir_ais::direct::Version;
use weir_ais::mount::PIN_HEADER;
use weir_shard::object::place::Place;
use weir_shard::peers::pinned_version;
use weir_store::Record;
use weir_types::checksum::etag_digest;

use super::Ais;

/// A version of an object.
#[derive(Clone, Copy)]
pub(super) enum Pin {
    /// The size and the tag by which a mount knows it.
    OfMount(u64, u64),
    /// Its number in direct batches.
    OfBatch(Version),
}

impl Pin {
    fn parse(text: &str) -> Option<Self> {
        Some(match text.split_once(' ') {
            Some((size, tag)) => Self::OfMount(size.parse().ok()?, tag.parse().ok()?),
            None => Self::OfBatch(Version(text.parse().ok()?)),
        })
    }

    /// Whether a remote object is of this version.
    pub(super) fn is_of(self, record: &Record) -> bool {
        let etag = record.etag_text();
        match self {
            Self::OfMount(size, tag) => !etag.is_empty() && (size, tag) == (record.size, etag_digest(&etag)),
            Self::OfBatch(version) => version == pinned_version(record),
        }
    }
}

impl Ais<'_, '_> {
    /// The version that the request names.
    pub(super) fn named_version(&self) -> Result<Option<Pin>, AisError> {
        let bad = |text| AisError::Bad(format!("{PIN_HEADER}: expected one or two numbers, got {text:?}"));
        self.request.head.header(PIN_HEADER).map(|text| Pin::parse(text).ok_or_else(|| bad(text))).transpose()
    }

    /// Pins the read of a remote object to the version that the request names.
    pub(super) fn pin(&self, place: &Place) -> Result<Option<Pin>, AisError> {
        Ok(self.named_version()?.filter(|_| place.bucket.is_remote()).inspect(|_| place.pin()))
    }
}
