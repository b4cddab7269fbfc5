//! The steps by which a node replaces the copy of a remote object: it deletes the old copy durably, the origin
//! gets the new object, and the node stores the new copy, relaxed. The process dies at every disk call in turn.
//! Once the deletion is acknowledged, the old copy must never come back.

use crate::common::{Node, bytes, journaled, options};
use weir_store::sim::{Crash, Fault, Faulty, SimDisk};
use weir_store::{InjectedBug, MountpathOptions};

/// Object sizes in bytes. The small one goes through the journal, if the mountpath has one.
const SIZES: [usize; 2] = [100, 100_000];

/// Runs the steps on a disk that dies at call `at`, then crashes it in every way. Returns whether the steps ended
/// before that call, and the number of crashes after which the old copy was back.
fn crash_at(at: u64, size: usize, options: MountpathOptions, bug: Option<InjectedBug>) -> (bool, usize) {
    let disk = Faulty::new(SimDisk::new(), at, Fault::Die { applied: at.is_multiple_of(2) });
    let (old, new) = (bytes(1, size), bytes(2, size));
    let Ok(mut node) = Node::start_with(disk.clone(), options) else { return (false, 0) };
    // Cached copies are normally relaxed. A durable PUT stands for a copy that reached the disk long ago.
    let stored = node.put("b", "o", &old);
    if let Some(bug) = bug {
        node.committer.inject(bug);
    }
    let deleted = stored.is_ok() && node.delete("b", "o").is_ok();
    if deleted {
        let _ = node.put_relaxed("b", "o", &new);
    }
    let mut back = 0;
    for (crash, boot) in Crash::ALL.into_iter().zip([1, 2, 2, 2, 2]) {
        let content = node.restart(crash, boot).content("b", "o");
        assert!(content.is_none() || content == Some(old.clone()) || content == Some(new.clone()), "{at}");
        back += usize::from(deleted && content.as_ref() == Some(&old));
    }
    (disk.fired().is_none(), back)
}

fn old_copies(bug: Option<InjectedBug>) -> usize {
    let mut back = 0;
    for size in SIZES {
        for options in [options(1), journaled(1)] {
            let mut at = 0;
            loop {
                let (ended, found) = crash_at(at, size, options.clone(), bug);
                back += found;
                if ended {
                    break;
                }
                at += 1;
            }
        }
    }
    back
}

#[test]
fn a_deleted_copy_never_comes_back() {
    assert_eq!(old_copies(None), 0);
}

#[test]
fn finds_deletions_that_are_not_durable() {
    assert!(old_copies(Some(InjectedBug::NoSyncOnDelete)) > 0);
    assert!(old_copies(Some(InjectedBug::JournalNotSynced)) > 0);
}
