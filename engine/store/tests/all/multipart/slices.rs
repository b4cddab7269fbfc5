//! Tests of objects that are not written from a client's bytes: slices, stubs, and tars that share blocks.

use weir_archive::{Format, tar};
use weir_store::sim::{Crash, block_on};
use weir_store::{Attrs, Durability, Expected, Prepared, SlicedRange, WriteOptions};
use weir_types::{ByteRange, ChecksumKind, Scheme, SlicesId, checksum};

use crate::common::*;

fn cut(node: &Node, scheme: Scheme, content: &[u8]) -> Vec<Prepared<F>> {
    let mut cutter = block_on(node.volume().cutter(scheme, &Vec::from_iter(0..scheme.slices()))).unwrap();
    content.chunks(100_003).for_each(|piece| block_on(cutter.feed(piece)).unwrap());
    block_on(cutter.finish()).unwrap()
}

fn read(node: &Node, slice: &Prepared<F>) -> Vec<u8> {
    let slice = slice.bytes();
    Vec::from_iter(slice.chunks().flat_map(|chunk| block_on(slice.read(&node.disk, chunk)).unwrap()))
}

#[test]
fn any_slices_give_the_object_if_they_are_enough() {
    let scheme = Scheme { data: 3, parity: 2 };
    for size in [1, 1000, (384 << 10) - 1, 384 << 10, (384 << 10) + 1] {
        let (mut node, content) = (Node::fresh(), bytes(1, size));
        let record = node.put("b", "o", &content).unwrap().record;
        let slices = cut(&node, scheme, &content);
        assert!(slices.iter().all(|slice| slice.size == size.div_ceil(3) as u64));
        for kept in (0..32u32).filter(|kept| matches!(kept.count_ones(), 2 | 3)) {
            let some: Vec<_> = (0..5).map(|at| (kept >> at & 1 == 1).then(|| slices[at].bytes())).collect();
            let joined = block_on(node.volume().join_slices(scheme, &some, &record, Vec::new()));
            let expected = (kept.count_ones() == 3).then(|| checksum::Crc32c::of(&content));
            assert_eq!(joined.ok().map(|joined| joined.crc32c), expected, "{size} bytes out of {kept:05b}");
        }
        let swapped = [1, 0, 2, 3, 4].map(|at| Some(slices[at].bytes()));
        assert!(block_on(node.volume().join_slices(scheme, &swapped, &record, Vec::new())).is_err());
    }
}

#[test]
fn the_data_slices_give_every_range() {
    let (scheme, cell) = (Scheme { data: 3, parity: 2 }, 128 << 10);
    for size in [1, 1000, 3 * cell, 3 * cell + 1, 7 * cell + 5] {
        let (node, content) = (Node::fresh(), bytes(1, size));
        let slices = Vec::from_iter(cut(&node, scheme, &content).iter().map(|slice| read(&node, slice)));
        let edges = [0, 1, cell - 1, cell, 3 * cell, 4 * cell + 1, size - size / 9, size - 1, size];
        for (start, end) in edges.into_iter().flat_map(|start| edges.map(|end| (start, end))) {
            let Some(expected) = content.get(start..end) else { continue };
            let range = ByteRange { start: start as u64, len: expected.len() as u64 };
            let sliced = SlicedRange { size: size as u64, range };
            let mut left = Vec::from_iter(slices.iter().enumerate().map(|(number, slice)| {
                let share = sliced.in_slice(scheme, number);
                &slice[share.start as usize..][..share.len as usize]
            }));
            let pieces = sliced.pieces(scheme).map(|(number, len)| left[number].split_off(..len).unwrap());
            assert!(Vec::from_iter(pieces).concat() == expected, "{start}..{end} of {size}");
            assert!(left.iter().all(|rest| rest.is_empty()), "{start}..{end} of {size}");
        }
    }
}

/// Stored slices must stay readable even if the erasure coding library changes.
#[test]
fn parity_is_that_of_the_format() {
    let double = |a: u8| a << 1 ^ if a >= 128 { 0x1d } else { 0 };
    let times =
        |a: u8, b: u8| (0..8).rev().fold(0, |sum, bit| double(sum) ^ if b >> bit & 1 == 1 { a } else { 0 });
    let inverse = |a| (1..=255).find(|b| times(a, *b) == 1).unwrap();
    let content = bytes(2, 400);
    let slices = cut(&Node::fresh(), Scheme { data: 4, parity: 2 }, &content);
    for row in [4u8, 5] {
        let byte =
            |at| (0..4).fold(0, |sum, j| sum ^ times(inverse(row ^ j), content[usize::from(j) * 100 + at]));
        assert_eq!(
            slices[usize::from(row)].crc32c,
            checksum::Crc32c::of(&Vec::from_iter((0..100).map(byte)))
        );
    }
}

/// These bytes are on users' disks. They follow from docs/FORMAT.md, and must never change.
#[test]
fn parity_has_fixed_bytes() {
    let check = |data: u8, expected: &[&str]| {
        let node = Node::fresh();
        let slices = cut(&node, Scheme { data, parity: expected.len() as u8 }, b"Weir keeps it.");
        let parity = slices[data.into()..].iter().map(|slice| hex::encode(read(&node, slice)));
        assert_eq!(Vec::from_iter(parity), expected, "{data} data slices");
    };
    check(2, &["866760d23797a6"]);
    check(3, &["5df6ef385c", "6929a1d6b5"]);
    check(4, &["a4a14ce5", "4cf79d38"]);
    check(8, &["8841", "64d3", "1388"]);
}

#[test]
fn a_stub_survives_a_power_loss_and_gives_no_bytes() {
    let whole = Node::fresh().put("b", "o", &bytes(1, 300_000)).unwrap().record;
    let id = SlicesId { content: whole.content_id(), scheme: Scheme { data: 4, parity: 2 } };
    let mut node = Node::fresh_journaled();
    let stub = block_on(node.volume().stub(&whole.with_slices(Some(id)), Vec::new())).unwrap();
    node.one(put("b", "o", stub, Attrs::moved(&whole))).unwrap();
    node.one(set_custom("b", "o", &[("k", "v")], Durability::Durable)).unwrap();
    let mut node = node.restart(Crash::Dropped, 2);
    let object = block_on(node.volume().open(&bucket("b"), &name("o"))).unwrap();
    let moved = block_on(node.volume().carry(&object)).unwrap();
    let moved = committed(node.one(put("c", "o", moved, Attrs::moved(object.record())))).unwrap().record;
    assert_eq!((moved.slices(), moved.content_id(), moved.size), (Some(id), id.content, 300_000));
    assert!(node.get("b", "o").is_err() && node.get("c", "o").is_err());
    assert_eq!(node.list_all("b"), ["o"]);
}

#[test]
fn a_tar_grows_by_sharing_its_blocks() {
    let (mut node, old) = (Node::fresh(), bytes(1, (9 << 20) + 1536));
    node.disk.inner().set_shares(true);
    node.put("b", "s.tar", &old).unwrap();
    let new = [&old[..old.len() - tar::END_BYTES], &[7; 1024], &[0; tar::END_BYTES]].concat();
    let open = |node: &Node| block_on(node.volume().open(&bucket("b"), &name("s.tar"))).unwrap();
    let options = WriteOptions { kinds: &[ChecksumKind::XxHash2], ..WriteOptions::default() };
    let mut writer = block_on(node.volume().writer(&options)).unwrap();
    assert_eq!(block_on(writer.continue_tar(&open(&node), (9 << 20) + 512)).unwrap(), 9 << 20);
    block_on(writer.write(new[9 << 20..].to_vec())).1.unwrap();
    node.one(put("b", "s.tar", block_on(writer.finish(&Expected::default())).unwrap(), Attrs::default()))
        .unwrap();

    let node = node.restart(Crash::Dropped, 2);
    let (content, record) = node.get("b", "s.tar").unwrap();
    assert!(content == new);
    assert_eq!(record.checksum(), checksum::of(ChecksumKind::Crc32c, &new));
    assert_eq!(block_on(open(&node).index_head(Format::Tar)).unwrap().end, (9 << 20) + 1536);
}
