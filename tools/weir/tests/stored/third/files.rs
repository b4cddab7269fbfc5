//! Checks that an archive has each kind of file, so that no other check passes for lack of data. `docs/FORMAT.md`
//! describes the files.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::cache::CACHED_BLOCKS;
use super::{ENTRIES, backup, long_tags};
use crate::stored::world::{ALONE, NODES};

/// The beginning of a record of format 2.
const FORMAT_2: &[u8] = b"WR\x02\x00";

/// Checks the directories of an archive on which no node has started yet. `is_tagged` says that it has cluster format 2.
pub(crate) fn check(dir: &Path, is_tagged: bool, has_extents: bool) {
    let backup = if is_tagged { b"WEIRST02" } else { b"WEIRST01" };
    for node in ENTRIES {
        let files = Files::of(dir, node);
        let expect =
            |what: &str, is_there: bool| assert!(is_there, "{}: the archive lacks {what}", NODES[node]);
        expect("a journal", files.with("/.weir/journal-").next().is_some());
        expect(
            "an index of names",
            files.any("/.weir/names/manifest-", |bytes| bytes.starts_with(b"WEIRNM01")),
        );
        expect("a sidecar", files.any("/%ck/", |bytes| bytes.starts_with(b"WEIRCK01")));
        expect("an inventory", files.any("/control/inventories/", |bytes| bytes.ends_with(b"weirinv1")));
        expect("a backup", fs::read(backup::path(dir, node)).unwrap().starts_with(backup));

        if has_extents {
            expect("extents", files.with("/%wk/extents.0").next().is_some());
        } else {
            let is_header =
                |path: &PathBuf| fs::read(path).unwrap().is_empty() && has(&record(path), b"weir.blocks");
            expect("the header of a partial object", files.with("/ruled/%ob/partial").any(is_header));
            let blocks = Vec::from_iter((0..3).rev().filter(|block| has_block(dir, node, *block)));
            assert_eq!(blocks, CACHED_BLOCKS, "{}", NODES[node]);
        }

        for name in ["/tagged/%ob/lasting", "/data/%ob/with checksums beside it"] {
            expect("a record of format 2", files.with(name).any(|path| record(path).starts_with(FORMAT_2)));
        }
        for (place, mark) in
            [("/tagged/%ck/", "lasting"), ("/data/%ck/", "large"), ("/tagged/%mu/", "upload")]
        {
            expect(
                "a file of long tags",
                files.any(place, |bytes| bytes == long_tags::encoded(mark).as_bytes()),
            );
        }
    }
    assert!(Files::of(dir, ALONE).any("/data/%ck/", |bytes| has(bytes, b"WEIRIX02")), "no index of a shard");
    check_protected(&Files::of(dir, 1));
}

/// Whether the latest extent of each mountpath is in a footer, and so outlasts this boot.
pub(crate) fn has_all_footers(dir: &Path) -> bool {
    const ENTRY_BYTES: usize = 22;
    const TRAILER_BYTES: usize = 20;
    let is_in_footer = |recent: &PathBuf| {
        let list = fs::read(recent).unwrap();
        list.last_chunk::<{ ENTRY_BYTES + TRAILER_BYTES }>().is_none_or(|end| {
            has(&fs::read(recent.with_file_name("extents.0")).unwrap(), &end[..ENTRY_BYTES])
        })
    };
    ENTRIES.into_iter().all(|node| Files::of(dir, node).with("/extents.recent-").all(is_in_footer))
}

/// Each protected object has its long tags on several targets.
fn check_protected(files: &Files) {
    assert!(files.with("/#weir-slices/").next().is_some(), "the archive lacks slices");
    for (bucket, name) in long_tags::protected() {
        let (objects, place) = (format!("/{bucket}/%ob/"), format!("/{bucket}/%ck/"));
        let replicas = files.with(&objects).filter(|path| path.ends_with(&name));
        let records = replicas.filter(|path| record(path).starts_with(FORMAT_2)).count();
        let tags =
            files.with(&place).filter(|path| fs::read(path).unwrap() == long_tags::encoded(&name).as_bytes());
        assert!(records > 1 && tags.count() == records, "{bucket}/{name}: {records} records of format 2");
    }
}

/// Whether the standalone node or the cluster has this block of the partial object.
fn has_block(dir: &Path, node: usize, block: usize) -> bool {
    Files::of(dir, node)
        .with("/#weir-blocks/")
        .any(|path| path.extension() == Some(block.to_string().as_ref()))
}

/// The files of the standalone node, or of all nodes of the cluster.
pub(crate) struct Files(Vec<PathBuf>);

impl Files {
    pub(crate) fn of(dir: &Path, node: usize) -> Self {
        let nodes = if node == ALONE { &NODES[..1] } else { &NODES[1..] };
        let (mut files, mut pending) = (Vec::new(), Vec::from_iter(nodes.iter().map(|name| dir.join(name))));
        while let Some(path) = pending.pop() {
            match fs::read_dir(&path) {
                Ok(entries) => pending.extend(entries.map(|entry| entry.unwrap().path())),
                Err(_) => files.push(path),
            }
        }
        Self(files)
    }

    /// The files whose path contains `part`.
    pub(crate) fn with(&self, part: &str) -> impl Iterator<Item = &PathBuf> {
        self.0.iter().filter(move |path| path.to_string_lossy().contains(part))
    }

    /// Whether one of the files whose path contains `part` has fitting content.
    fn any(&self, part: &str, fits: impl Fn(&[u8]) -> bool) -> bool {
        self.with(part).any(|path| fits(&fs::read(path).unwrap()))
    }
}

/// The record of a file, followed by the rest of a tar. The standard library cannot read an attribute.
fn record(path: &Path) -> Vec<u8> {
    const KEYWORD: &[u8] = b"SCHILY.xattr.user.weir=";
    let mut tar = Command::new("tar");
    let output = tar
        .args(["--create", "--file=-", "--xattrs", "--xattrs-include=user.weir"])
        .arg(path)
        .output()
        .unwrap();
    let at = output.stdout.windows(KEYWORD.len()).position(|bytes| bytes == KEYWORD);
    output.stdout[at.unwrap_or_else(|| panic!("{} has no record", path.display())) + KEYWORD.len()..].to_vec()
}

fn has(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}
