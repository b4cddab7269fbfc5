//! Tests of record files: this crate reads files that TensorFlow and Python wrote, and conversions keep all fields. The
//! tests with real clients check that other programs read this crate's files.

use proptest::prelude::*;
use weir_archive::records::{KEY, Writer, convert, fields, file_name, files};
use weir_archive::{ArchiveError, Format, Index, Records, Scanner};

/// Written by TensorFlow 2: `{__key__: d/7, image/encoded: ff d8, label: -3, box: [0.5, 2]}` and
/// `{names: [a, bc], ids: [1, 300]}`.
const OF_TENSORFLOW: &str = "5d00000000000000615bbbb90a5b0a120a075f5f6b65795f5f12070a050a03642f370a130a03626f78120c120a0a08\
    0000003f000000400a170a0d696d6167652f656e636f64656412060a040a02ffd80a170a056c6162656c120e1a0c0a0afdffffffffffffffff01bf\
    eb93412600000000000000734fe3000a240a0e0a0369647312071a050a0301ac020a120a056e616d657312090a070a01610a026263edda54d7";
/// Written by Python's msgpack: the same first record, and `{names: [a, bc], id: 300, none: None, more: {x: [1]}}`.
const OF_PYTHON: &str = "84a75f5f6b65795f5fa3642f37a5696d616765c402ffd8a56c6162656cfda3626f7892cb3fe0000000000000cb4000000000\
    00000084a56e616d657392a161c4026263a26964cd012ca46e6f6e65c0a46d6f726581a1789101";

fn bytes(hex: &str) -> Vec<u8> {
    let digits: Vec<u8> =
        hex.bytes().filter_map(|digit| (digit as char).to_digit(16)).map(|d| d as u8).collect();
    digits.chunks(2).map(|pair| pair[0] << 4 | pair[1]).collect()
}

fn format_of(form: Records) -> Format {
    if form == Records::TfRecord { Format::TfRecord } else { Format::MsgPack }
}

/// The names and the bytes of all records.
fn records(form: Records, file: &[u8], piece: usize) -> Result<Vec<(String, Vec<u8>)>, ArchiveError> {
    let mut scanner = Scanner::new(format_of(form), Some(file.len() as u64));
    let mut index = Index::new(1 << 24);
    file.chunks(piece).try_for_each(|piece| scanner.feed(piece, &mut index))?;
    assert_eq!(scanner.finish()?, file.len() as u64);
    let record = |entry: weir_archive::Entry<'_>| {
        let bytes = &file[entry.data as usize..(entry.data + entry.size) as usize];
        assert_eq!(entry.crc32c, Some(weir_archive::crc32c(bytes)));
        (String::from_utf8(entry.name.to_vec()).unwrap(), bytes.to_vec())
    };
    Ok(index.entries().map(record).collect())
}

fn texts(form: Records, record: &[u8]) -> Vec<(String, String)> {
    let text = |field: &weir_archive::records::Field<'_>| {
        let text = field.text().map(|text| String::from_utf8_lossy(&text).into_owned());
        (field.name.to_owned(), text.unwrap_or_else(|error| error.to_string()))
    };
    fields(form, record).unwrap().iter().map(text).collect()
}

fn expect(got: Vec<(String, String)>, expected: &[(&str, &str)]) {
    let got: Vec<(&str, &str)> = got.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect();
    assert_eq!(got, expected);
}

#[test]
fn records_of_other_programs_are_read() {
    for piece in [1, 7, 1000] {
        let read = records(Records::TfRecord, &bytes(OF_TENSORFLOW), piece).unwrap();
        assert_eq!(read.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["d/7", ""]);
        let image = [(KEY, "d/7"), ("box", "0.5\n2"), ("image/encoded", "\u{fffd}\u{fffd}"), ("label", "-3")];
        expect(texts(Records::TfRecord, &read[0].1), &image);
        expect(texts(Records::TfRecord, &read[1].1), &[("ids", "1\n300"), ("names", "a\nbc")]);

        let read = records(Records::MsgPack, &bytes(OF_PYTHON), piece).unwrap();
        assert_eq!(read.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["d/7", ""]);
        let image = [(KEY, "d/7"), ("image", "\u{fffd}\u{fffd}"), ("label", "-3"), ("box", "0.5\n2")];
        expect(texts(Records::MsgPack, &read[0].1), &image);
        let refused = ArchiveError::Field("more".into()).to_string();
        let all = [("names", "a\nbc"), ("id", "300"), ("none", ""), ("more", refused.as_str())];
        expect(texts(Records::MsgPack, &read[1].1), &all);
        assert!(convert(Records::MsgPack, &read[1].1, "s/1", Records::TfRecord).is_err());
    }
}

#[test]
fn a_record_that_is_converted_twice_is_the_same() {
    // The second record has no sample name, so the conversion adds that field and no other.
    for (place, (name, record)) in
        records(Records::TfRecord, &bytes(OF_TENSORFLOW), 99).unwrap().into_iter().enumerate()
    {
        let there = convert(Records::TfRecord, &record, "s/1", Records::MsgPack).unwrap();
        let back = convert(Records::MsgPack, &there, "unused", Records::TfRecord).unwrap();
        let (before, after) = (texts(Records::TfRecord, &record), texts(Records::TfRecord, &back));
        assert_eq!(after[place..], before[..], "{name}");
        assert!(place == 1 || back == record);
        assert_eq!(after[0].1, if place == 0 { "d/7" } else { "s/1" });
    }
}

#[test]
fn names_of_files() {
    for (sample, field, expected) in [
        ("d.x/7", "left.jpg", "d.x/7.left.jpg"),
        ("/7.a", "image/encoded", "/7_a.image.encoded"),
        ("7", "", "7"),
    ] {
        assert_eq!(file_name(sample, field), expected);
    }
}

#[test]
fn a_conversion_that_would_lose_values_is_refused() {
    let of_files = |hex: &str| files(Records::MsgPack, &bytes(hex), "s");
    for (record, hex) in [
        ("{f: [a\\nb, c]}", "81 a166 92 a3610a62 a163"),
        ("{f: [1, nil, 2]}", "81 a166 93 01 c0 02"),
        ("{f/a: 1, f.a: 2}", "82 a3662f61 01 a3662e61 02"),
    ] {
        let refused = of_files(hex).unwrap_err().to_string();
        assert!(refused.starts_with("the field \"f"), "{record}: {refused}");
    }
    for (record, hex) in [
        ("{f: 1700000061.25}", "81 a166 cb41d954fc4f500000"),
        ("{f: 1e300}", "81 a166 cb7e37e43c8800759c"),
        ("{f: [16777217, 0.5]}", "81 a166 92 ce01000001 ca3f000000"),
    ] {
        let refused = convert(Records::MsgPack, &bytes(hex), "s", Records::TfRecord).unwrap_err();
        assert!(matches!(refused, ArchiveError::Lossy { .. }), "{record}: {refused}");
    }
    // One value may have line ends. A record without fields, and a key that is no text, are kept too.
    let file = |name: &str, content: &[u8]| Ok(vec![(name.to_owned(), content.to_vec())]);
    assert_eq!(of_files("81 a166 a3610a62"), file("s.f", b"a\nb"));
    assert_eq!(of_files("81 a75f5f6b65795f5f a173"), file("s", b""));
    let binary_key = "81 a75f5f6b65795f5f c401ff";
    assert_eq!(of_files(binary_key), file("s.__key__", b"\xff"));
    let there = convert(Records::MsgPack, &bytes(binary_key), "s", Records::TfRecord).unwrap();
    assert_eq!(convert(Records::TfRecord, &there, "s", Records::MsgPack), Ok(bytes(binary_key)));
}

#[test]
fn the_fields_of_a_record_are_limited() {
    let map = |count: u32| [&[0xdf][..], &count.to_be_bytes(), &b"\xa1f\x01".repeat(count as usize)].concat();
    assert_eq!(fields(Records::MsgPack, &map(65_536)).unwrap().len(), 65_536);
    let refused = fields(Records::MsgPack, &map(65_537)).unwrap_err().to_string();
    assert!(refused.contains("more than 65536 fields"), "{refused}");
}

type Sample = (String, Vec<(String, Vec<u8>)>);

fn written(form: Records, samples: &[Sample]) -> Vec<u8> {
    let (mut out, mut writer) = (Vec::new(), Writer::new(form));
    for (name, fields) in samples {
        let sizes: Vec<_> =
            fields.iter().map(|(name, content)| (name.clone(), content.len() as u64)).collect();
        writer.sample(&mut out, name, &sizes).unwrap();
        for (name, content) in fields {
            writer.field(&mut out, name, content.len() as u64);
            writer.content(content);
            out.extend_from_slice(content);
            writer.end(&mut out);
        }
    }
    out
}

fn samples() -> impl Strategy<Value = Vec<Sample>> {
    let size = prop_oneof![0..300usize, 65_500..65_600usize];
    let field = ("[a-z.]{0,9}", size).prop_map(|(name, size)| (name, vec![7; size]));
    prop::collection::vec(("[a-z/]{1,300}", prop::collection::vec(field, 0..20)), 0..6)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    #[test]
    fn samples_round_trip(all in samples(), piece in 1..90_000usize) {
        for form in [Records::TfRecord, Records::MsgPack] {
            let read = records(form, &written(form, &all), piece).unwrap();
            prop_assert_eq!(read.len(), all.len());
            for ((name, record), (expected, contents)) in read.iter().zip(&all) {
                prop_assert_eq!(name, expected);
                let fields = fields(form, record).unwrap();
                let got: Vec<_> = fields[1..].iter().map(|f| (f.name.to_owned(), f.text().unwrap())).collect();
                prop_assert!(got == *contents);
            }
        }
    }

    /// Readers must terminate, and must not report a record outside the file.
    #[test]
    fn damaged_records_end_in_errors(all in samples(), at: prop::sample::Index, byte: u8, cut: bool) {
        for form in [Records::TfRecord, Records::MsgPack] {
            let mut file = written(form, &all);
            if file.is_empty() {
                continue;
            }
            let at = at.index(file.len());
            let changed = file[at] != byte;
            if cut { file.truncate(at) } else { file[at] = byte }
            let read = records(form, &file, 999);
            let is_damaged = if cut { at > 0 } else { changed };
            if form == Records::TfRecord && is_damaged {
                // Only a truncated file may be read without an error, because the cut may fall between two records.
                prop_assert!(read.is_err() || cut);
            }
            for (_, record) in read.unwrap_or_default() {
                let _ = fields(form, &record).map(|fields| fields.iter().for_each(|field| drop(field.text())));
            }
        }
    }
}

#[test]
fn records_are_not_longer_than_the_file() {
    let head = |length: u64| {
        let mut out = Vec::new();
        Writer::new(Records::TfRecord).record(&mut out, length);
        out
    };
    let scan = |format, bytes: &[u8], total| {
        Scanner::new(format, total).feed(bytes, &mut Index::new(1 << 20)).map(drop).unwrap_err()
    };
    let truncated = scan(Format::TfRecord, &head(1 << 20), Some(4096));
    assert_eq!(truncated, ArchiveError::Truncated { end: 4096, expected: (1 << 20) + 16 });
    // A huge length must be refused even if the file's size is unknown, as it is for a compressed file.
    for length in [1 << 40, u64::MAX] {
        assert!(matches!(
            scan(Format::TfRecord, &head(length), None),
            ArchiveError::LongRecord { at: 0, .. }
        ));
    }
    // A map with text of 4 GiB, and lists within lists.
    let long = scan(Format::MsgPack, &[0x81, 0xdb, 255, 255, 255, 255], None);
    assert!(matches!(long, ArchiveError::LongRecord { .. }), "{long}");
    let deep = [&[0x81, 0xa1, b'a'][..], &[0x91; 100]].concat();
    assert!(matches!(scan(Format::MsgPack, &deep, None), ArchiveError::Damaged { .. }));
}
