//! An object's record in a header between nodes.
//!
//! The text is the encoded record in hex. Long tags follow it after a dot, in base64, with a zero byte after each key and
//! value. Their stored text in hex could take twice the size of a whole head.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use weir_store::{Blocks, RECORD_BYTES_MAX, Record};
use weir_types::{reserved, tag_pairs, tags_text};

/// An object's record, as text for a node that copies the object.
pub fn record_text(record: &Record) -> String {
    let mut own = Record {
        name: None,
        blocks: Blocks::Inline { block_bytes: record.blocks.block_bytes(), sums: Vec::new() },
        tags_file: None,
        part_runs: Vec::new(),
        parts_beside: false,
        boot: None,
        ..record.clone()
    };
    if !own.has_long_tags(RECORD_BYTES_MAX) {
        return hex::encode(own.encode());
    }
    own.custom.remove(reserved::TAGS);
    let tags: String =
        tag_pairs(record.custom.tags()).map(|(key, value)| format!("{key}\0{value}\0")).collect();
    format!("{}.{}", hex::encode(own.encode()), STANDARD.encode(tags))
}

/// Reads the text of [`record_text`].
pub(crate) fn record_of(text: &str) -> Option<Record> {
    let (own, tags) = text.split_once('.').unwrap_or((text, ""));
    let mut record = Record::decode(&hex::decode(own).ok()?).ok()?;
    if !tags.is_empty() {
        let tags = String::from_utf8(STANDARD.decode(tags).ok()?).ok()?;
        let words: Vec<_> = tags.split_terminator('\0').collect();
        let (pairs, []) = words.as_chunks() else { return None };
        record.custom.set(reserved::TAGS, tags_text(pairs.iter().map(|[key, value]| (*key, *value)))).ok()?;
    }
    Some(record)
}

#[cfg(test)]
mod tests {
    use weir_store::{ContentHeaders, Etag, Span};
    use weir_types::limits::HEAD_BYTES_MAX;
    use weir_types::{Checksum, ChecksumKind, CustomMeta};

    use super::*;

    #[test]
    fn a_record_arrives_without_where_its_bytes_were() {
        let mut custom = CustomMeta::default();
        custom.set("k", "v").unwrap();
        let sent = Record {
            size: 9,
            checksums: vec![Checksum::from_hex(ChecksumKind::XxHash2, "26c7827d889f6da3").unwrap()],
            modified_ns: 5,
            custom,
            content: ContentHeaders { content_type: Some("text/x".into()), ..ContentHeaders::default() },
            etag: Some(Etag::Md5([3; 16])),
            spans: vec![Span { file: "%ck/1".into(), offset: 0, length: 9 }],
            ..Record::default()
        };
        let got = record_of(&record_text(&sent)).unwrap();
        assert_eq!(got, sent);
        for bad in ["", "00", "zz", "0"] {
            assert_eq!(record_of(bad), None, "{bad}");
        }
    }

    #[test]
    fn the_longest_tags_leave_room_in_a_head() {
        for letter in ["a", "&", "界", "😀"] {
            let units = letter.encode_utf16().count();
            let tags: Vec<_> = (0..10)
                .map(|n| (format!("{n}{}", letter.repeat(127 / units)), letter.repeat(256 / units)))
                .collect();
            let mut sent = Record::default();
            sent.custom.set("k", "v".repeat(2047)).unwrap();
            sent.content.disposition = Some("d".repeat(1600));
            sent.custom
                .set(reserved::TAGS, tags_text(tags.iter().map(|(k, v)| (k.as_str(), v.as_str()))))
                .unwrap();
            let text = record_text(&sent);
            assert!(text.len() < HEAD_BYTES_MAX - 9000, "{letter}: {}", text.len());
            assert_eq!(record_of(&text), Some(sent));
            assert_eq!(record_of(&text[..text.len() - 1]), None);
        }
    }
}
