//! The inputs of sorts other than shards: a user's key map, and the files of sorted samples (runs).

use std::sync::Arc;

use weir_dsort::{BlockReader, BlockWriter, KeyMap, Member, Position, Sample};

pub(crate) fn key_map(bytes: &[u8]) -> bool {
    KeyMap::read(bytes, ",").map(|map| map.lookup("train/cat-001")).is_ok()
}

pub(crate) fn key_maps() -> Vec<Vec<u8>> {
    crate::texts(&[
        r#"{"cats-%d":["cat-[0-9]+","tiger"],"dogs-{0..9}":["dog"]}"#,
        "cat,cats-%03d\ndog.*,dogs-@10\n",
    ])
}

pub(crate) fn costly_maps(size: usize) -> Vec<Vec<u8>> {
    let long_template = format!(r#"{{"{}-%d":["#, "t".repeat(size / 2));
    crate::repeated(
        size,
        &[
            ["[", r#"{"":0},"#, "0]"],
            [long_template.as_str(), r#""a","#, r#""a"]}"#],
            ["", r"\w", ",a-%d"],
            ["", "\\W\\W\\W\\W\\W\\W\\W\\W,a-%d\n", ""],
            ["(?i)", r"[\s\S]", ",a-%d"],
        ],
    )
}

pub(crate) fn run(bytes: &[u8]) -> bool {
    let mut reader = BlockReader::<Sample>::default();
    for piece in bytes.chunks(61) {
        reader.feed(piece);
        loop {
            match reader.read() {
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(_) => return false,
            }
        }
    }
    reader.finish().is_ok()
}

pub(crate) fn runs() -> Vec<Vec<u8>> {
    let members = vec![Member { name: "a.txt".into(), position: Position::At(512), size: 5 }];
    let mut writer = BlockWriter::default();
    let sample = Sample { group: 0, key: b"a".to_vec(), shard: Arc::default(), place: 1, members };
    writer.push(&sample).expect("a sample can be encoded");
    writer.end_block();
    vec![writer.take()]
}

/// Many blocks, and a short block that claims to unpack to 1 GiB.
pub(crate) fn costly_runs(size: usize) -> Vec<Vec<u8>> {
    let many = crate::repeated(size, &[[Vec::new(), runs().concat(), Vec::new()]]);
    [many, vec![vec![1, 0, 0, 0, 0, 0, 0, 0x40, 0]]].concat()
}
