//! Every kind of delete request removes damaged objects, even while the node moves objects between its disks.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use crate::http::until;
use crate::support::{Running, start};

/// Number of objects in the bucket, and their size in bytes, which is more than one block.
const OBJECTS: usize = 40;
const BYTES: usize = 300_000;

fn objects_on(dir: &Path) -> Vec<String> {
    let Ok(entries) = fs::read_dir(dir.join("mp1/@ais/kept/%ob")) else { return Vec::new() };
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

/// Damages an object so that it cannot be moved: one bit of a block, its length, or its record.
fn spoil(path: &PathBuf, way: usize) {
    let file = File::options().write(true).open(path).unwrap();
    match way % 3 {
        0 => file.write_all_at(b"!spoilt!", 1000).unwrap(),
        1 => file.set_len(1000).unwrap(),
        _ => weir_ring::sys::fsetxattr(&file, c"user.weir", b"WR no record").unwrap(),
    }
    file.sync_all().unwrap();
}

/// A node whose first disk is leaving, and the damaged objects that remain on that disk.
fn with_stayed(dir: &Path) -> (Running, Vec<String>) {
    let node = start(dir, &["mp1", "mp2"], |_| {}).unwrap();
    let single_copy = br#"{"action":"create-bck","value":{"mirror":{"enabled":false}}}"#;
    assert_eq!(node.ask("POST /v1/buckets/kept?provider=ais", single_copy).0, 200);
    for n in 0..OBJECTS {
        assert_eq!(node.ask(&format!("PUT /kept/o{n}"), &vec![n as u8; BYTES]).0, 200);
    }
    let mut stay = objects_on(dir);
    assert!(stay.len() > 6, "{stay:?}");
    stay.truncate(6);
    stay.iter().enumerate().for_each(|(way, name)| spoil(&dir.join("mp1/@ais/kept/%ob").join(name), way));
    let detach = format!(r#"{{"action":"detach-mp","value":{:?}}}"#, dir.join("mp1"));
    let answer = node.ask("DELETE /v1/daemon/mountpaths", detach.as_bytes());
    assert_eq!(answer.0, 200, "{answer:?}");
    until("the others are moved", || objects_on(dir) == stay);
    (node, stay)
}

#[test]
fn a_bulk_delete_removes_damaged_objects_during_a_resilver() {
    let dir = tempfile::tempdir().unwrap();
    let (node, stay) = with_stayed(dir.path());
    let keys: String = stay.iter().map(|name| format!("<Object><Key>{name}</Key></Object>")).collect();
    let answer = node.ask("POST /kept?delete", format!("<Delete>{keys}</Delete>").as_bytes());
    assert!(answer.0 == 200 && !answer.1.contains("<Error>"), "{answer:?}");
    let statuses: Vec<u16> = stay.iter().map(|name| node.ask(&format!("GET /kept/{name}"), b"").0).collect();
    assert_eq!(statuses, [404; 6]);
    until("nothing is left of them", || objects_on(dir.path()).is_empty());
}

#[test]
fn so_does_a_delete_of_each() {
    let dir = tempfile::tempdir().unwrap();
    let (node, stay) = with_stayed(dir.path());
    for name in &stay {
        let answer = node.ask(&format!("DELETE /kept/{name}"), b"");
        assert_eq!(answer.0, 204, "{name}: {answer:?}");
        assert_eq!(node.ask(&format!("GET /kept/{name}"), b"").0, 404, "{name}");
    }
    until("nothing is left of them", || objects_on(dir.path()).is_empty());
}
