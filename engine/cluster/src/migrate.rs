//! Decodes the values that releases up to 0.4.0 packed into texts, because their positional encoding could not grow.

use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};

use crate::gaps::{APART, Gap};
use crate::{Done, Gaps, NodeId, SortAttempt, SortGap, SortNotes};

/// Implements serde for a type that derives its tagged encoding with `#[serde(remote = "Self")]`.
macro_rules! positional_by {
    ($type:ty, $decode:ident) => {
        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                match to.is_human_readable() {
                    true => Self::serialize(self, to),
                    false => Err(ser::Error::custom("the positional encoding of this type is only read")),
                }
            }
        }

        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                match from.is_human_readable() {
                    true => Self::deserialize(from),
                    false => Deserialize::deserialize(from).map($decode),
                }
            }
        }
    };
}

positional_by!(Done, done);
positional_by!(SortNotes, notes);

fn done((objects, bytes, error): (u64, u64, Option<String>)) -> Done {
    let (gaps, error) = error.as_deref().and_then(gaps_and_rest).unwrap_or((Gaps::default(), error));
    Done { objects, bytes, error, gaps }
}

fn notes(texts: Vec<String>) -> SortNotes {
    let mut notes = SortNotes::default();
    for text in texts {
        match (attempt(&text), sort_gaps(&text)) {
            (Some(attempt), _) => notes.attempt = attempt,
            (_, Some((kind, gaps))) => notes.leave_out(kind, &gaps),
            _ => notes.warnings.push(text),
        }
    }
    notes
}

/// `None` if the text is a plain error.
fn gaps_and_rest(text: &str) -> Option<(Gaps, Option<String>)> {
    let mut fields = text.strip_prefix(APART)?.split(APART);
    let count = fields.next()?.parse().ok()?;
    let named: usize = fields.next()?.parse().ok()?;
    let gap = |_| Some(Gap { name: fields.next()?.into(), why: fields.next()?.into() });
    let first = (0..named).map(gap).collect::<Option<_>>()?;
    let rest: Vec<&str> = fields.collect();
    Some((Gaps { count, first }, (!rest.is_empty()).then(|| rest.join("\0"))))
}

fn attempt(text: &str) -> Option<SortAttempt> {
    let mut words = text.strip_prefix("\0attempt ")?.split_ascii_whitespace();
    let number = words.next()?.parse().ok()?;
    Some(SortAttempt { number, absent: words.map(|id| NodeId::new(id).ok()).collect::<Option<_>>()? })
}

fn sort_gaps(text: &str) -> Option<(SortGap, Gaps)> {
    use SortGap::{Duplicate, MalformedLine, MissingKey, MissingShard, OtherFormat, Unreadable};
    let (gaps, name) = gaps_and_rest(text)?;
    let kinds = [MissingShard, OtherFormat, Unreadable, Duplicate, MalformedLine, MissingKey];
    Some((kinds.into_iter().find(|kind| Some(kind.as_str()) == name.as_deref())?, gaps))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_texts_give_their_gaps_and_attempts() {
        let old = postcard::to_stdvec(&(1u64, 2u64, Some("\x003\x001\0a\0gone\0disk"))).unwrap();
        let Done { gaps, error, .. } = postcard::from_bytes(&old).unwrap();
        assert_eq!(gaps.to_string(), r#"left out 3 inputs: "a": gone; and 2 more"#);
        assert_eq!(error.as_deref(), Some("disk"));
        let old = vec!["attempt 7", "\x002\x000\0missing_shards", "\0attempt 2 target01"];
        let notes: SortNotes = postcard::from_bytes(&postcard::to_stdvec(&old).unwrap()).unwrap();
        assert_eq!((notes.warnings, notes.gaps[&SortGap::MissingShard].count), (vec!["attempt 7".into()], 2));
        assert_eq!((notes.attempt.number, notes.attempt.absent.len()), (2, 1));
    }
}
