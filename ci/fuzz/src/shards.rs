//! Shards of samples: tar, zip, TFRecord and MessagePack. No member that an index names may lie outside its shard.

use weir_archive::{Format, Index, Records, Scanner, pages, records, tar, zip};

const INDEX_BYTES_MAX: usize = 1 << 20;
const FORMS: [Records; 2] = [Records::TfRecord, Records::MsgPack];

pub(crate) fn shard(bytes: &[u8]) -> bool {
    let bytes = &with_tar_checksums(bytes);
    let mut accepted = false;
    for format in [Format::Tar, Format::TfRecord, Format::MsgPack] {
        let index = scan(bytes, format, Some(bytes.len() as u64), bytes.len().max(1));
        let streamed = scan(bytes, format, None, 61);
        assert_eq!(index.is_some(), streamed.is_some(), "{format:?}");
        let Some((index, streamed)) = index.zip(streamed) else { continue };
        assert!(index.entries().eq(streamed.entries()), "{format:?}");
        assert!(index.entries().all(|entry| entry.data + entry.packed <= bytes.len() as u64), "{format:?}");
        accepted |= !index.is_empty();
    }
    accepted
}

/// Corrects the checksum of each tar header. Otherwise the scanner would refuse almost every changed header unread.
fn with_tar_checksums(bytes: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for header in bytes.chunks_exact_mut(512).filter(|block| block[257..].starts_with(b"ustar")) {
        header[148..156].fill(b' ');
        let sum: u32 = header.iter().copied().map(u32::from).sum();
        header[148..155].copy_from_slice(format!("{sum:06o}\0").as_bytes());
    }
    bytes
}

fn scan(bytes: &[u8], format: Format, total: Option<u64>, piece: usize) -> Option<Index> {
    let (mut scanner, mut index) = (Scanner::new(format, total), Index::new(INDEX_BYTES_MAX));
    bytes.chunks(piece).try_for_each(|piece| scanner.feed(piece, &mut index)).ok()?;
    scanner.finish().ok().map(|_| index)
}

pub(crate) fn shards() -> Vec<Vec<u8>> {
    let tars = [tar::Dialect::Pax, tar::Dialect::Gnu].map(|dialect| {
        let mut out = Vec::new();
        for name in ["a.txt".into(), "long/".repeat(60) + "ü"] {
            tar::header(&mut out, &name, 5, 1, dialect);
            out.extend_from_slice(b"hello");
            out.resize(out.len() + tar::padding(5) as usize, 0);
        }
        out.resize(out.len() + 1024, 0);
        out
    });
    [tars, FORMS.map(file_of_records)].concat()
}

fn file_of_records(form: Records) -> Vec<u8> {
    let (mut writer, mut out) = (records::Writer::new(form), Vec::new());
    writer.sample(&mut out, "key", &[("txt".into(), 5)]).expect("the sample is small");
    writer.field(&mut out, "txt", 5);
    writer.content(b"hello");
    out.extend_from_slice(b"hello");
    writer.end(&mut out);
    out
}

/// Parses a single record. Within a whole file, the fuzzer would hardly get past the checksums of TFRecord.
pub(crate) fn sample(bytes: &[u8]) -> bool {
    let mut accepted = false;
    for (form, other) in FORMS.into_iter().zip(FORMS.into_iter().rev()) {
        let _ = records::convert(form, bytes, "name", other);
        if let Ok(fields) = records::fields(form, bytes) {
            accepted |= fields.iter().filter(|field| field.text().is_ok()).count() > 0;
        }
    }
    accepted
}

pub(crate) fn samples() -> Vec<Vec<u8>> {
    let [framed, map] = FORMS.map(file_of_records);
    vec![framed[12..framed.len() - 4].to_vec(), map]
}

pub(crate) fn zip(bytes: &[u8]) -> bool {
    let Ok(directory) = zip::Directory::locate(bytes, bytes.len() as u64) else { return false };
    let entries = &bytes[directory.offset as usize..][..directory.bytes as usize];
    let (mut reader, mut index) = (zip::DirectoryReader::new(directory), Index::new(INDEX_BYTES_MAX));
    let read = entries.chunks(61).try_for_each(|piece| reader.feed(piece, &mut index));
    if read.and_then(|()| reader.finish()).is_err() {
        return false;
    }
    index.entries().all(|entry| zip::data_offset(&bytes[entry.header as usize..], entry.header).is_ok())
}

pub(crate) fn zips() -> Vec<Vec<u8>> {
    let (mut writer, mut out) = (zip::Writer::default(), Vec::new());
    for name in ["a.txt", "d/ü"] {
        writer.begin(&mut out, name, 5);
        writer.content(b"hello");
        out.extend_from_slice(b"hello");
        writer.end(&mut out);
    }
    writer.finish(&mut out);
    vec![out]
}

pub(crate) fn costly_shards(size: usize) -> Vec<Vec<u8>> {
    let mut member = Vec::new();
    tar::header(&mut member, "a", 0, 1, tar::Dialect::Pax);
    let [framed, map] = FORMS.map(file_of_records);
    let middles = [member, framed, map, vec![0x80], vec![0x91]];
    crate::repeated(size, &middles.map(|middle| [Vec::new(), middle, Vec::new()]))
}

pub(crate) fn costly_samples(size: usize) -> Vec<Vec<u8>> {
    // A MessagePack list or map of `count` items, after `before`.
    let counted = |before: &[u8], item: &[u8]| {
        let count = (size - 16) / item.len();
        [before, &(count as u32).to_be_bytes(), &item.repeat(count)].concat()
    };
    // An example of TFRecord, whose features come in many pieces.
    let features = b"\x0a\x05\x0a\x03\x0a\x01a".repeat(size / 7);
    vec![counted(b"\x81\xa1a\xdd", b"\x00"), counted(b"\xdf", b"\xa1a\x00"), vec![0x91; size], features]
}

pub(crate) fn costly_zips(size: usize) -> Vec<Vec<u8>> {
    let (mut writer, mut out) = (zip::Writer::default(), Vec::new());
    for _ in 0..size / 128 {
        writer.begin(&mut out, "a", 0);
        writer.end(&mut out);
    }
    writer.finish(&mut out);
    vec![out, b"PK\x05\x06".repeat(size / 4)]
}

/// A page of a shard's stored index.
pub(crate) fn index_page(page: &[u8]) -> bool {
    let head = pages::Head::decode(page).map(|head| (head.list(), head.pages_of(b"a.txt").next()));
    let loaded = pages::load(page, &mut Index::new(INDEX_BYTES_MAX));
    head.is_some() | loaded.is_some() | pages::look_up(page, b"a.txt").is_some()
}

pub(crate) fn index_pages() -> Vec<Vec<u8>> {
    let shard = shards().swap_remove(0);
    let index = scan(&shard, Format::Tar, None, shard.len()).expect("the shard is valid");
    let mut encoder = pages::Encoder::new(&index, 0);
    std::iter::from_fn(|| encoder.next_page(&index)).map(|(_, page)| page).collect()
}
