//! One pending change, and the note in its record that tells its stamp and its name.

use serde::{Deserialize, Serialize};
use weir_store::{ListedObject, Record};
use weir_types::{CustomMeta, CustomMetaError, EntryId, ObjectName, reserved};

/// Precedes a control character of a name in a note, which metadata cannot hold. The character is moved up by `SHIFT`.
const ESCAPE: char = '\t';
const SHIFT: u32 = 0x40;

/// A pending change. Entries are ordered as the origin must get them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Entry {
    /// Its place in the order of its rule.
    pub stamp: u64,
    /// The name of its object in the internal bucket.
    pub id: EntryId,
    /// The origin must first have all changes up to this stamp. Those between it and `stamp` were concurrent.
    pub after: u64,
    /// The name of the remote object.
    pub name: ObjectName,
    /// The new object. `None` for a deletion.
    pub object: Option<Stored>,
    /// When the cluster accepted it, in nanoseconds since 1970.
    pub accepted_ns: u64,
    /// Whether the origin gets the object in parts.
    pub has_parts: bool,
}

/// A new object, as listings show it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Stored {
    /// Size in bytes.
    pub size: u64,
    /// The ETag that S3 will compute.
    pub etag: String,
    /// See [`reserved::CREATED`].
    #[serde(default)]
    pub created_ns: Option<u64>,
}

impl Stored {
    fn new(size: u64, etag: String, custom: &CustomMeta) -> Self {
        Self { size, etag, created_ns: reserved::created_ns(custom) }
    }
}

impl Entry {
    /// The bytes that the origin must get.
    pub fn bytes(&self) -> u64 {
        self.object.as_ref().map_or(0, |object| object.size)
    }

    /// The entry in a row of the internal bucket's listing. `None` if the row is no entry.
    pub fn of_row(name: &str, row: &ListedObject) -> Option<Self> {
        let etag = row.remote.as_ref().and_then(|remote| remote.etag.clone()).unwrap_or_default();
        Self::read(
            EntryId::parse(name)?,
            &row.custom,
            Stored::new(row.size, etag, &row.custom),
            row.modified_ns,
        )
    }

    /// The entry in a record of the internal bucket.
    pub(super) fn of_record(id: EntryId, record: &Record) -> Option<Self> {
        Self::read(
            id,
            &record.custom,
            Stored::new(record.size, record.etag_text(), &record.custom),
            record.modified_ns,
        )
    }

    fn read(id: EntryId, custom: &CustomMeta, object: Stored, accepted_ns: u64) -> Option<Self> {
        let (stamp, rest) = custom.get(reserved::PENDING)?.split_once(' ')?;
        let (kind, name) = rest.split_once(' ')?;
        let object = (kind != "delete").then_some(object);
        let name = ObjectName::new(unescaped(name)?).ok()?;
        let stamp: u64 = stamp.parse().ok()?;
        let after = custom.get(reserved::AFTER).and_then(|after| after.parse().ok()).unwrap_or(u64::MAX);
        Some(Self {
            stamp,
            after: after.min(stamp.checked_sub(1)?),
            id,
            name,
            object,
            accepted_ns,
            has_parts: kind == "parts",
        })
    }
}

/// The metadata that makes an object an entry.
pub struct Label {
    pub(super) note: String,
    pub(super) after: u64,
}

impl Label {
    /// Adds it to the object's metadata.
    pub fn write(&self, custom: &mut CustomMeta) -> Result<(), CustomMetaError> {
        custom.set(reserved::PENDING, &self.note)?;
        // If this pair does not fit, the change waits for all smaller stamps.
        let _ = custom.set(reserved::AFTER, self.after.to_string());
        Ok(())
    }
}

/// The value of [`reserved::PENDING`]. `has_parts` is `None` for a deletion.
pub(super) fn note(stamp: u64, name: &ObjectName, has_parts: Option<bool>) -> String {
    let kind = has_parts.map_or("delete", |has_parts| if has_parts { "parts" } else { "put" });
    let mut note = format!("{stamp} {kind} ");
    for char in name.as_str().chars() {
        match char::from_u32(u32::from(char) + SHIFT).filter(|_| char.is_control()) {
            Some(shifted) => note.extend([ESCAPE, shifted]),
            None => note.push(char),
        }
    }
    note
}

fn unescaped(text: &str) -> Option<String> {
    let mut chars = text.chars();
    let one = |char, rest: &mut std::str::Chars<'_>| match char {
        ESCAPE => char::from_u32(u32::from(rest.next()?).checked_sub(SHIFT)?),
        plain => Some(plain),
    };
    std::iter::from_fn(|| Some(one(chars.next()?, &mut chars))).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_note_keeps_every_name(text in "[\\x01-\\xff]{1,300}", stamp: u64, has_parts: Option<bool>) {
            let (name, mut record) = (ObjectName::new(text).unwrap(), Record::default());
            record.custom.set(reserved::PENDING, note(stamp, &name, has_parts)).unwrap();
            let entry = Entry::of_record(EntryId { digest: 1, map_version: 2, nonce: 3 }, &record).unwrap();
            prop_assert_eq!((entry.stamp, entry.name), (stamp, name));
            prop_assert_eq!(entry.object.map(|_| entry.has_parts), has_parts);
        }
    }
}
