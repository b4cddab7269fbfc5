//! Fuzz targets: the parsers that read bytes of clients and of disks, each with valid inputs to start from.
//!
//! A target fails by a panic. Streaming parsers must also give the same result however their input is cut into pieces.
//! `cargo xtask fuzz` runs the targets under libFuzzer.

mod bodies;
mod requests;
mod shards;

use weir_store::Record;

/// A group of parsers that get the same input.
pub struct Target {
    /// Its name on the command line.
    pub name: &'static str,
    /// Parses any bytes, and returns whether a parser accepted them.
    pub check: fn(&[u8]) -> bool,
    /// Inputs that are accepted.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

/// All targets.
pub const TARGETS: &[Target] = &[
    Target { name: "head", check: requests::head, seeds: requests::heads },
    Target { name: "chunks", check: requests::chunks, seeds: requests::chunked_bodies },
    Target { name: "xml", check: bodies::xml, seeds: bodies::documents },
    Target { name: "json", check: bodies::json, seeds: bodies::messages },
    Target { name: "shard", check: shards::shard, seeds: shards::shards },
    Target { name: "zip", check: shards::zip, seeds: shards::zips },
    Target { name: "sample", check: shards::sample, seeds: shards::samples },
    Target { name: "record", check: record, seeds: records },
];

/// The metadata record of an object. A record that was read must survive being written again.
fn record(bytes: &[u8]) -> bool {
    let mut bytes = bytes.to_vec();
    // Correct the checksum first. Otherwise the decoder would refuse every mutated record without parsing it.
    if let Some((envelope, body)) = bytes.split_at_mut_checked(8) {
        envelope[4..].copy_from_slice(&weir_archive::crc32c(body).to_le_bytes());
    }
    let Ok(record) = Record::decode(&bytes) else { return false };
    assert_eq!(Record::decode(&record.encode()).as_ref(), Ok(&record));
    true
}

fn records() -> Vec<Vec<u8>> {
    let mut record = Record { size: 1 << 20, version: 3, ..Record::default() };
    let plain = record.encode();
    record.custom.set("key", "value").expect("the pair is within the limits");
    vec![plain, record.encode()]
}

fn texts(texts: &[&str]) -> Vec<Vec<u8>> {
    texts.iter().map(|text| text.as_bytes().to_vec()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each seed must be valid. If the parser refused it at its first byte, the fuzzer would never reach
    /// the rest of the parser.
    #[test]
    fn seeds_are_accepted_and_their_beginnings_are_answered() {
        for Target { name, check, seeds } in TARGETS {
            for seed in seeds() {
                assert!(check(&seed), "{name}: {}", seed.escape_ascii());
                (0..seed.len()).step_by(7).for_each(|end| _ = check(&seed[..end]));
            }
        }
    }
}
