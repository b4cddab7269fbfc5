//! Fuzz targets: the parsers that read bytes of clients, disks, origins and peers. Each has valid inputs to start from,
//! and the large inputs that cost it most.
//!
//! A target fails by a panic. Streaming parsers must also give the same result however their input is cut into pieces.
//! `cargo xtask fuzz` runs the targets under libFuzzer.

mod batches;
mod bodies;
mod credentials;
mod disks;
mod documents;
mod mounts;
mod origins;
mod peers;
mod records;
mod requests;
mod sessions;
mod shards;
mod sorts;
#[cfg(test)]
mod tests;
mod words;

use weir_types::limits;

/// A group of parsers that get the same input.
pub struct Target {
    /// Its name on the command line.
    pub name: &'static str,
    /// Parses any bytes, and returns whether a parser accepted them.
    pub check: fn(&[u8]) -> bool,
    /// Inputs that are accepted.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// The largest input that a node passes to these parsers, in bytes.
    pub limit: usize,
    /// Costly inputs of about the given size.
    pub costly: fn(usize) -> Vec<Vec<u8>>,
}

const fn target(
    name: &'static str,
    check: fn(&[u8]) -> bool,
    seeds: fn() -> Vec<Vec<u8>>,
    limit: usize,
    costly: fn(usize) -> Vec<Vec<u8>>,
) -> Target {
    Target { name, check, seeds, limit, costly }
}

/// The size that stands for the limit of a parser that reads a stream of any length.
const STREAM_BYTES: usize = 8 << 20;

/// All targets.
pub const TARGETS: &[Target] = &[
    target("tls", records::records, records::seeds, 256 << 10, records::costly),
    target("head", requests::head, requests::heads, limits::HEAD_BYTES_MAX, requests::costly_heads),
    target("chunks", requests::chunks, requests::chunked_bodies, STREAM_BYTES, requests::costly_chunks),
    target("credential", credentials::head, credentials::heads, limits::HEAD_BYTES_MAX, credentials::costly),
    target("claims", credentials::claims, credentials::tokens, limits::TOKEN_BYTES_MAX, bodies::costly_json),
    target("sts", sessions::call, sessions::calls, limits::STS_BODY_BYTES_MAX, sessions::costly_calls),
    target("session", sessions::terms, sessions::genuine_terms, limits::SESSION_TOKEN_BYTES_MAX / 2, uniform),
    target("word", words::word, words::words, limits::HEAD_BYTES_MAX, words::costly_words),
    target(
        "template",
        words::template,
        words::templates,
        limits::TEMPLATE_BYTES_MAX,
        words::costly_templates,
    ),
    target("regexp", words::regexp, words::regexps, limits::REQUEST_LINE_BYTES_MAX, words::costly_regexps),
    target("xml", bodies::xml, bodies::documents, limits::XML_BYTES_MAX, bodies::costly_xml),
    target("json", bodies::json, bodies::messages, limits::CONTROL_BODY_BYTES_MAX, bodies::costly_json),
    target("batch", batches::message, batches::messages, limits::CONTROL_BODY_BYTES_MAX, batches::costly),
    target("yaml", bodies::yaml, bodies::definitions, limits::ETL_MESSAGE_BYTES_MAX, bodies::costly_yaml),
    target(
        "document",
        documents::document,
        documents::documents,
        limits::DOCUMENT_BYTES_MAX,
        documents::costly,
    ),
    target("event", documents::event, documents::events, limits::CONTROL_BODY_BYTES_MAX, bodies::costly_json),
    target("form", documents::form, documents::forms, STREAM_BYTES, documents::costly_forms),
    target("shard", shards::shard, shards::shards, STREAM_BYTES, shards::costly_shards),
    target("zip", shards::zip, shards::zips, STREAM_BYTES, shards::costly_zips),
    target(
        "sample",
        shards::sample,
        shards::samples,
        limits::RECORD_BYTES_MAX as usize,
        shards::costly_samples,
    ),
    target("index", shards::index_page, shards::index_pages, weir_archive::pages::PAGE_BYTES, uniform),
    target(
        "keymap",
        sorts::key_map,
        sorts::key_maps,
        limits::SORT_KEY_MAP_BYTES_MAX as usize,
        sorts::costly_maps,
    ),
    target("run", sorts::run, sorts::runs, STREAM_BYTES, sorts::costly_runs),
    target("record", disks::record, disks::records, weir_store::RECORD_BYTES_MAX, uniform),
    target("identity", disks::identity, disks::identities, 64 << 10, uniform),
    target("block", disks::block, disks::blocks, limits::JOURNAL_BATCH_BYTES_MAX, uniform),
    target("extent", weir_store::sim::is_part_of_segment, disks::extents, limits::IO_BUFFER_BYTES, uniform),
    target("disk", disks::disk, disks::damages, 8 << 10, disks::costly_damages),
    target("origin", origins::answer, origins::answers, limits::ORIGIN_XML_BYTES_MAX, origins::costly),
    target("peer", peers::message, peers::messages, limits::PEER_PAGE_BYTES_MAX, uniform),
    target("fuse", mounts::request, mounts::requests, 1 << 20, mounts::costly),
    target("lock", mounts::lock, mounts::locks, 64 << 10, uniform),
];

fn texts(texts: &[&str]) -> Vec<Vec<u8>> {
    texts.iter().map(|text| text.as_bytes().to_vec()).collect()
}

/// Makes an input of at most `size` bytes from each beginning, repeated middle, and end.
fn repeated<T: AsRef<[u8]>>(size: usize, shapes: &[[T; 3]]) -> Vec<Vec<u8>> {
    let input = |shape: &[T; 3]| {
        let [begin, middle, end] = shape.each_ref().map(AsRef::as_ref);
        [begin, &middle.repeat((size - begin.len() - end.len()) / middle.len()), end].concat()
    };
    shapes.iter().map(input).collect()
}

/// Inputs for binary formats, in which all lengths and counts are the smallest or the largest.
fn uniform(size: usize) -> Vec<Vec<u8>> {
    [0, 1, 0x7f, 0xff].map(|byte| vec![byte; size]).into()
}
