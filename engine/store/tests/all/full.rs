//! Disks without free inodes or bytes, and the limits that keep one client from taking all of a disk.

use weir_store::sim::{Crash, Fault, Faulty, SimDisk, block_on};
use weir_store::{Attrs, Change, Disk as _, Durability, MountpathOptions, Outcome, StoreError, WriteOptions};
use weir_types::limits::UPLOADS_MAX;
use weir_types::reserved;

use crate::common::*;

/// Takes all free inodes, as another program might.
fn use_up_inodes(node: &Node) {
    node.disk.inner().set_inodes_max(node.disk.inner().paths().len());
}

/// A node with 20 old objects and no free inode. Then small objects come in batches of `together`, until the node
/// refuses them. Returns the names of all objects.
fn without_inodes(together: usize) -> (Node, Vec<String>) {
    let options = MountpathOptions { ready_files: 0, ..journaled(1) };
    let mut node = Node::start_with(Faulty::new(SimDisk::new(), 0, Fault::NoSpace), options).unwrap();
    let mut names: Vec<String> = (0..20).map(|i| format!("old{i:02}")).collect();
    names.iter().for_each(|name| drop(node.put("b", name, name.as_bytes()).unwrap()));
    block_on(node.committer.close(|| true)).unwrap();
    use_up_inodes(&node);
    for batch in 0..100 {
        let new: Vec<String> = (0..together).map(|i| format!("new{batch:02}-{i}")).collect();
        let put = |name: &String| node.put_change("b", name, name.as_bytes(), Durability::Durable).unwrap();
        let done = node.execute(new.iter().map(put).collect());
        if done.iter().all(|done| matches!(done, Err(StoreError::NoSpace(_)))) {
            return (node, names);
        }
        names.extend(new);
        node.pass_time(batch);
    }
    panic!("a disk without inodes takes objects without end");
}

fn all_there(node: &Node, names: &[String]) {
    names.iter().for_each(|name| assert_eq!(node.content("b", name).as_deref(), Some(name.as_bytes())));
    let mut sorted = names.to_vec();
    sorted.sort();
    assert_eq!(node.list_all("b"), sorted);
}

#[test]
fn a_disk_without_inodes_starts_again_and_again() {
    let (mut node, names) = without_inodes(1);
    // The epoch gets a second digit on the way, and the journal is to change its size.
    for (round, crash) in Crash::ALL.into_iter().cycle().take(12).enumerate() {
        let (epoch, boot) = (node.mountpath.identity().epoch, round as u8 + 2);
        let disk = node.disk.inner().crash(crash, 1);
        disk.set_inodes_max(0);
        let journal_bytes = JOURNAL_BYTES << (round % 2);
        let options = MountpathOptions { journal_bytes, ..journaled(boot) };
        node = Node::start_with(Faulty::new(disk, 0, Fault::NoSpace), options).unwrap();
        assert_eq!(node.mountpath.identity().epoch, epoch + 1);
        all_there(&node, &names);
    }
}

#[test]
fn a_disk_without_inodes_takes_deletes_in_any_order() {
    for (together, newest_first, durability) in
        [(1, true, Durability::Durable), (8, false, Durability::Durable), (8, false, Durability::Relaxed)]
    {
        let (mut node, mut names) = without_inodes(together);
        if !newest_first {
            names.reverse();
        }
        while let Some(name) = names.pop() {
            let deleted = node.one(delete("b", &name, durability));
            assert!(deleted.is_ok(), "{name} of {together}: {:?}", deleted.err());
            if names.len() % 10 == 0 {
                all_there(&node.restart(Crash::Kept, 1), &names);
            }
        }
        node.put("b", "again", b"again").unwrap();
        node.settle();
        all_there(&node, &["again".into()]);
    }
}

#[test]
fn a_stalled_writer_holds_little_more_than_it_has_written() {
    const PIECE: usize = 256 << 10;
    let node = Node::fresh();
    let used = || block_on(node.disk.space()).unwrap().used;
    let (before, options) = (used(), WriteOptions { size_hint: Some(1 << 30), ..WriteOptions::default() });
    let mut writer = block_on(node.volume().writer(&options)).unwrap();
    assert_eq!(used() - before, 1 << 20);
    for _ in 0..6 {
        block_on(writer.write(bytes(1, PIECE))).1.unwrap();
    }
    assert_eq!(used() - before, 5 << 20);
}

#[test]
fn one_user_leaves_room_for_the_uploads_of_others() {
    let begin = |user| {
        let attrs = Attrs { custom: pairs(&[(reserved::UPLOADER, user)]), ..Attrs::default() };
        Change::CreateUpload {
            bucket: bucket("b"),
            name: name("o"),
            attrs,
            durability: Durability::Relaxed,
            is_replicated: false,
        }
    };
    let mut node = Node::fresh();
    let mut ids = Vec::new();
    for _ in 0..UPLOADS_MAX {
        let Ok(Outcome::Upload(id)) = node.one(begin("ann")) else { panic!("after {} uploads", ids.len()) };
        ids.push(id);
    }
    let mut node = node.restart(Crash::Kept, 1);
    assert!(matches!(node.one(begin("ann")), Err(StoreError::TooMany { max: UPLOADS_MAX, .. })));
    for upload in ids.drain(..2) {
        let durability = Durability::Relaxed;
        node.one(Change::AbortUpload { bucket: bucket("b"), name: name("o"), upload, durability }).unwrap();
    }
    let are_begun = ["bob", "ann", "ann", "ann", "bob"].map(|user| node.one(begin(user)).is_ok());
    assert_eq!(are_begun, [true, true, true, false, true]);
}
