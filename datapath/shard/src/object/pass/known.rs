//! The versions that owners have named to this cache node. A mount with a current listing gets their files without a
//! request to the owner.

use parking_lot::Mutex;
use weir_replicas::spread::Part;
use weir_store::clock::Clock;
use weir_store::{Etag, Record};
use weir_types::{CustomMeta, ObjectName, limits, reserved};

use crate::object::place::Place;

/// The memory for all entries, in bytes: about a million files. For a forgotten one, the owner is asked again.
const BYTES_MAX: usize = 320 << 20;
/// The memory of an entry without its texts, in bytes.
const ENTRY_BYTES: usize = 224;

pub(crate) struct KnownVersions(Mutex<Clock<Known>>);

struct Known {
    bid: u64,
    name: ObjectName,
    part: Part,
    tag: u64,
    modified_ns: u64,
    etag: Box<str>,
    log: Option<Box<str>>,
}

impl Default for KnownVersions {
    fn default() -> Self {
        Self(Mutex::new(Clock::new([0, limits::fitted(BYTES_MAX)])))
    }
}

impl KnownVersions {
    /// Notes the current version of an object.
    pub(crate) fn note(&self, object: &Place, part: Part, record: &Record) {
        let (etag, modified_ns) = (record.etag_text(), weir_cache::written::mtime_ns(record));
        if etag.is_empty() {
            return self.0.lock().remove(object.digest());
        }
        let tag =
            if object.bucket.is_remote() { weir_types::checksum::etag_digest(&etag) } else { modified_ns };
        let log = record.custom.get(reserved::LOG);
        let bytes = log.map_or(0, str::len) + ENTRY_BYTES + object.name.as_str().len() + etag.len();
        let known = Known {
            bid: object.bid(),
            name: object.name.clone(),
            part,
            tag,
            modified_ns,
            etag: etag.into(),
            log: log.map(Box::from),
        };
        self.0.lock().keep(object.digest(), [0, bytes], known);
    }

    /// The version with this size and tag. Its record has only the fields that a mount gets.
    pub(crate) fn find(&self, object: &Place, (size, tag): (u64, u64)) -> Option<(Part, Record)> {
        let mut all = self.0.lock();
        let known = all.find(object.digest())?;
        ((known.bid, &known.name, known.part.size, known.tag) == (object.bid(), &object.name, size, tag))
            .then(|| {
                let etag = Some(Etag::Text(known.etag.to_string()));
                let mut custom = CustomMeta::default();
                known.log.iter().for_each(|log| drop(custom.set(reserved::LOG, &**log)));
                (
                    known.part,
                    Record { size, custom, modified_ns: known.modified_ns, etag, ..Record::default() },
                )
            })
    }
}
