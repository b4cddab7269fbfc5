//! Converts the store's records into the values of the AIS API.

use std::borrow::Cow;
use std::fmt;

use weir_ais::headers::HeaderSink;
use weir_ais::{ChunkFacts, EcFacts, Location, ObjectFacts};
use weir_http::FieldLines;
use weir_shard::Shard;
use weir_shard::object::place::Place;
use weir_store::Record;
use weir_types::{Checksum, CustomMeta, reserved};

static NO_CHECKSUM: Checksum = Checksum::NONE;

/// A record as the AIS API shows it. It has the data that [`ObjectFacts`] borrows.
pub(crate) struct Facts<'p> {
    place: &'p Place,
    record: &'p Record,
    node: &'p str,
    mountpath: Cow<'p, str>,
    copies: Vec<String>,
    atime_ns: u64,
    version: String,
    custom: CustomMeta,
    present: bool,
    ec: Option<EcFacts>,
    chunks: Option<ChunkFacts>,
    modified_ns: u64,
    etag: String,
}

impl<'p> Facts<'p> {
    /// The facts for the answer to a GET or a PUT.
    pub(crate) fn of(shard: &'p Shard, place: &'p Place, record: &'p Record, present: bool) -> Self {
        let largest = record.part_runs.iter().map(|(_, bytes)| *bytes).max();
        let mut custom = reserved::visible(&record.custom);
        if let Some(remote) = &record.remote {
            let standard =
                [("source", Some(remote.provider.as_str().to_owned())), ("ETag", remote.etag.clone())];
            for (key, value) in standard {
                // A pair that does not fit beside the client's own metadata is left out.
                let _ = value.map(|value| custom.set(key, value));
            }
        }
        Self {
            place,
            record,
            node: shard.shared.identity.target.as_str(),
            mountpath: Cow::default(),
            copies: Vec::new(),
            // Access times are not stored, so the time of the last change is shown.
            atime_ns: if present { record.modified_ns } else { 0 },
            version: if is_versioned(place) { record.version_text() } else { String::new() },
            custom,
            present,
            ec: Some(&place.info().props.ec).filter(|ec| ec.enabled).map(|ec| EcFacts {
                generation: record.commit.sequence.cast_signed(),
                data: ec.data_slices as u32,
                parity: ec.parity_slices as u32,
                replicated: !place.has_slices(record.size),
            }),
            chunks: largest.map(|max_bytes| ChunkFacts { count: record.part_count(), max_bytes }),
            modified_ns: record.last_modified_ns(),
            etag: String::new(),
        }
    }

    /// Adds the facts that only the answer to a HEAD shows.
    pub(crate) fn for_head(self) -> Self {
        let (place, record) = (self.place, self.record);
        let (mountpath, copies) =
            (place.mountpath().to_string_lossy(), place.mountpaths_of(record.copies.into()));
        Self { mountpath, copies, etag: record.etag_text(), ..self }
    }

    pub(crate) fn facts(&self) -> ObjectFacts<'_> {
        ObjectFacts {
            bucket: &self.place.bucket,
            name: self.place.name.as_str(),
            checksum: self.record.checksums.first().unwrap_or(&NO_CHECKSUM),
            atime_ns: self.atime_ns,
            version: &self.version,
            custom: &self.custom,
            present: self.present,
            location: self.present.then_some(Location { node: self.node, mountpath: &self.mountpath }),
            copies: &self.copies,
            ec: self.ec,
            chunks: self.chunks,
            modified_ns: self.modified_ns,
            etag: &self.etag,
        }
    }
}

/// Whether clients see the versions of a bucket's objects. For remote objects, these are the versions of
/// their origin.
fn is_versioned(place: &Place) -> bool {
    place.bucket.is_remote() || place.info().props.versioning.enabled
}

/// Collects header fields for an answer.
#[derive(Default)]
pub(crate) struct Fields(pub(crate) Vec<(String, String)>);

/// Writes header fields directly.
#[derive(Default)]
pub(crate) struct Lines(pub(crate) FieldLines);

impl HeaderSink for Lines {
    fn header(&mut self, name: &'static str, value: fmt::Arguments<'_>) {
        weir_shard::http::answer::report(name, self.0.header(name, value).map(drop));
    }
}

impl HeaderSink for Fields {
    fn header(&mut self, name: &'static str, value: fmt::Arguments<'_>) {
        self.0.push((name.to_owned(), value.to_string()));
    }
}
