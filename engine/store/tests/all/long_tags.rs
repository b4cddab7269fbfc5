//! Tags that need a file of their own. The script of the crash tests has such tags too.

use weir_store::Durability::Durable;
use weir_store::ListQuery;
use weir_store::sim::{Crash, Fault, Faulty, SimDisk, block_on};
use weir_types::reserved::TAGS;

use crate::common::*;

fn tags(letter: &str, length: usize) -> String {
    format!("k={}", letter.repeat(length - 2))
}

fn files_beside(node: &Node) -> usize {
    node.disk.inner().paths().iter().filter(|path| path.contains("/%ck/")).count()
}

#[test]
fn only_tags_that_earlier_releases_refuse_get_a_file() {
    let mut node = Node::fresh_journaled();
    for (length, metadata, files) in
        [(2039, 1, 0), (2040, 1, 1), (1600, 2000, 0), (1800, 2000, 1), (34_580, 2000, 1)]
    {
        node.put("b", "o", b"content").unwrap();
        let (tags, metadata) = (tags("v", length), "m".repeat(metadata));
        node.one(set_custom("b", "o", &[(TAGS, &tags), ("user", &metadata)], Durable)).unwrap();
        node = node.restart(Crash::Dropped, 2);
        node.settle();
        assert_eq!(
            (files_beside(&node), node.get("b", "o").unwrap().1.custom.tags()),
            (files, &*tags),
            "{length}"
        );
        let query = ListQuery { limit: 10, ..ListQuery::default() };
        let page = block_on(node.volume().list(&bucket("b"), &query)).unwrap();
        let listed = page.rows.get(0).unwrap().object().unwrap().custom;
        assert!(listed.has_tag("k", &tags[2..]) && listed.bytes() < 4096, "{length}");
    }
}

#[test]
fn a_power_loss_after_the_sweep_brings_back_no_record_without_its_tags() {
    let (old, new) = (tags("a", 3000), tags("b", 3000));
    for at in 1.. {
        let disk = Faulty::new(SimDisk::new(), at, Fault::Die { applied: true });
        let Ok(mut node) = Node::start(disk.clone(), 1) else { continue };
        if node.put("b", "o", b"content").is_err()
            || node.one(set_custom("b", "o", &[(TAGS, &old)], Durable)).is_err()
        {
            continue;
        }
        let is_done = node.one(set_custom("b", "o", &[(TAGS, &new)], Durable)).is_ok();
        let mut node = node.restart(Crash::Kept, 1);
        node.settle();
        assert_eq!(files_beside(&node), 1, "call {at}");
        // Another object's file makes the sweep's removal durable.
        node.put("b", "other", b"content").unwrap();
        node.one(set_custom("b", "other", &[(TAGS, &old)], Durable)).unwrap();
        let (_, record) = node
            .restart(Crash::Dropped, 2)
            .get("b", "o")
            .unwrap_or_else(|error| panic!("call {at}: {error}"));
        assert!(record.custom.tags() == new || record.custom.tags() == old && !is_done, "call {at}");
        if !disk.is_dead() {
            break;
        }
    }
}
