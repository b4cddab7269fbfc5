//! The header fields in which an origin describes an object beyond its content: its encryption, its lock, its restore
//! from an archive, and the number of its tags. S3 clients get them as the origin states them.

use http::HeaderMap;
use weir_types::CustomMeta;

const ENCRYPTION: &str = "x-amz-server-side-encryption";
const TAG_COUNT: &str = "x-amz-tagging-count";

/// Each field, with the reserved key under which a cached copy keeps it. The keys are short, because every object at AWS
/// has the first one.
const FIELDS: [(&str, &str); 11] = [
    (ENCRYPTION, "weir.sse"),
    ("x-amz-server-side-encryption-aws-kms-key-id", "weir.sse-key"),
    ("x-amz-server-side-encryption-bucket-key-enabled", "weir.sse-bucket-key"),
    ("x-amz-object-lock-mode", "weir.lock-mode"),
    ("x-amz-object-lock-retain-until-date", "weir.lock-until"),
    ("x-amz-object-lock-legal-hold", "weir.lock-hold"),
    ("x-amz-object-lock-event-hold", "weir.lock-event"),
    ("x-amz-object-lock-event-hold-duration-days", "weir.lock-event-days"),
    ("x-amz-object-lock-event-hold-duration-years", "weir.lock-event-years"),
    ("x-amz-restore", "weir.restore"),
    (TAG_COUNT, "weir.tag-count"),
];

/// The values of these fields for one object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OriginFields(Vec<(&'static str, String)>);

impl OriginFields {
    /// The fields in the head of an S3 answer.
    pub(crate) fn of_head(head: &HeaderMap) -> Self {
        let sent = Vec::from_iter(head.iter().filter(|(name, _)| name.as_str().starts_with("x-amz-")));
        Self::by(|name, _| sent.iter().find(|(other, _)| other.as_str() == name)?.1.to_str().ok())
    }

    /// The fields that a copy keeps in its metadata.
    pub fn stored(custom: &CustomMeta) -> Self {
        Self::by(|_, key| custom.get(key))
    }

    /// Those of a request's fields that its object will show.
    pub(crate) fn of_request(sent: &[(&'static str, String)]) -> Self {
        Self::by(|name, _| value_in(sent, name))
    }

    /// Looks each field up by its name and its key. An empty value counts as none.
    fn by<'v>(value: impl Fn(&str, &str) -> Option<&'v str>) -> Self {
        let field = |(name, key): (&'static str, &str)| {
            Some((name, value(name, key).filter(|value| !value.is_empty())?.to_owned()))
        };
        Self(FIELDS.into_iter().filter_map(field).collect())
    }

    /// The same fields, for an object with this many tags.
    #[must_use]
    pub fn with_tags(mut self, count: usize) -> Self {
        self.0.retain(|(name, _)| *name != TAG_COUNT);
        self.0.extend((count > 0).then(|| (TAG_COUNT, count.to_string())));
        self
    }

    /// Whether the object has tags at its origin.
    pub fn has_tags(&self) -> bool {
        value_in(&self.0, TAG_COUNT).is_some()
    }

    /// These fields, and those of `earlier` that they lack.
    #[must_use]
    pub fn or(&self, earlier: &Self) -> Self {
        Self::by(|name, _| value_in(&self.0, name).or(value_in(&earlier.0, name)))
    }

    /// Names and values.
    pub fn all(&self) -> &[(&'static str, String)] {
        &self.0
    }

    /// The fields that the answer to a write has too.
    pub fn of_encryption(&self) -> impl Iterator<Item = &(&'static str, String)> {
        self.0.iter().filter(|(name, _)| name.starts_with(ENCRYPTION))
    }

    /// Replaces the fields in a copy's metadata. A value that does not fit is left out: the origin still has it.
    pub fn store_in(&self, custom: &mut CustomMeta) {
        for (name, key) in FIELDS {
            custom.remove(key);
            if let Some(value) = value_in(&self.0, name) {
                let _ = custom.set(key, value);
            }
        }
    }

    /// The pairs that give a copy these fields when they are merged into its metadata. Empty if it has them already.
    pub fn changes_of(&self, custom: &CustomMeta) -> CustomMeta {
        let mut changes = CustomMeta::default();
        for (name, key) in FIELDS {
            let value = value_in(&self.0, name).unwrap_or_default();
            if custom.get(key).unwrap_or_default() != value {
                let _ = changes.set(key, value);
            }
        }
        changes
    }
}

fn value_in<'f>(fields: &'f [(&'static str, String)], name: &str) -> Option<&'f str> {
    fields.iter().find(|(other, _)| *other == name).map(|(_, value)| value.as_str())
}

#[cfg(test)]
mod tests {
    use weir_types::reserved;

    use super::*;

    fn fields(pairs: &[(&'static str, &str)]) -> OriginFields {
        let header = |(name, value): &(&str, &str)| (name.parse().unwrap(), value.parse().unwrap());
        OriginFields::of_head(&pairs.iter().map(header).collect())
    }

    #[test]
    fn a_copy_keeps_the_fields_out_of_sight_and_follows_their_changes() {
        let first =
            fields(&[(ENCRYPTION, "AES256"), ("x-amz-restore", "ongoing"), ("server", "S3")]).with_tags(2);
        assert_eq!(Vec::from_iter(first.all().iter().map(|(_, value)| value)), ["AES256", "ongoing", "2"]);
        let mut custom = CustomMeta::default();
        first.store_in(&mut custom);
        assert_eq!(OriginFields::stored(&custom), first);
        assert!(reserved::visible(&custom).is_empty() && first.changes_of(&custom).is_empty());

        let second = fields(&[(ENCRYPTION, "AES256"), ("x-amz-object-lock-legal-hold", "ON")]);
        let changes = second.changes_of(&custom);
        assert_eq!(changes.iter().count(), 3);
        changes.iter().for_each(|(key, value)| custom.set(key, value).unwrap());
        assert_eq!(OriginFields::stored(&custom), second);
        OriginFields::default().store_in(&mut custom);
        assert!(custom.is_empty());
    }
}
