//! The finalization, and the state that only a finalized cluster has.

use std::collections::BTreeSet;

use weir_cluster::{
    BucketPropsPatch, Format, KnownOwners, NetInfo, Node, NodeId, RemovalMark, Role, WriteBackChange,
    WriteBackEdit,
};
use weir_types::{Bucket, BucketName, Provider, tagged};

use super::life::{bucket, config, create, start};
use crate::raft::db::key;
use crate::{Command, Db, MemberConfig, Saved};

fn mark(id: u64) -> Option<RemovalMark> {
    Some(RemovalMark { id, node: NodeId::new("gateway0").unwrap() })
}

fn begin(name: &str, id: u64) -> Command {
    Command::BeginRemoval { bucket: bucket(name), bid: None, mark: mark(id) }
}

fn other_target() -> Box<Node> {
    Box::new(Node::new(NodeId::new("target09").unwrap(), Role::Target, NetInfo::new("h", 9)))
}

#[tokio::test]
async fn the_format_changes_only_at_the_finalization() {
    // The state comes from the log, or from a snapshot.
    for snapshot_entries in [1000, 1] {
        let dir = tempfile::tempdir().unwrap();
        let config = MemberConfig { format: Format::POSITIONAL, snapshot_entries, ..config(dir.path()) };
        for (name, format) in [("before", Format::POSITIONAL), ("after", Format::NEWEST)] {
            let node = start(&config).await;
            if format.is_tagged() {
                assert!(node.finalize().await.unwrap() && !node.finalize().await.unwrap());
            }
            node.propose(create(name)).await.unwrap();
            node.propose(begin(name, 1)).await.unwrap();
            let backup = node.backup().await.unwrap();
            assert!(backup.starts_with(format!("WEIRST0{}", format.min(Format::TAGGED)).as_bytes()));
            assert!(Saved::decode(&backup).unwrap().known_buckets().unwrap().contains(&bucket(name)));
            node.shutdown().await;
            drop(node);
            assert_eq!(closed(&config).await.value_now(key::FORMAT).unwrap(), Some(format));
        }
        let view = start(&config).await.view().unwrap();
        assert!(view.is_finalized());
        assert_eq!(["before", "after"].map(|name| view.bmd.mark(&bucket(name)).cloned()), [None, mark(1)]);
    }
}

/// Opens the state file, once the last snapshot task has released it.
async fn closed(config: &MemberConfig) -> Db {
    for _ in 0..10_000 {
        match Db::open(&config.state_dir) {
            Ok(db) => return db,
            Err(_) => tokio::time::sleep(std::time::Duration::from_millis(10)).await,
        }
    }
    panic!("the state file stays open");
}

#[tokio::test]
async fn an_unchecked_node_prevents_the_finalization() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(&MemberConfig { format: Format::POSITIONAL, ..config(dir.path()) }).await;
    let checked = BTreeSet::from([node.identity().gateway.clone(), node.identity().target.clone()]);
    node.propose(Command::Admit(other_target())).await.unwrap();
    let late = node.propose(Command::Finalize { format: Format::TAGGED, checked }).await.unwrap_err();
    for error in [late, node.finalize().await.unwrap_err()] {
        assert!(error.to_string().contains("node target09"), "{error}");
    }
    assert_eq!((node.format(), node.view().unwrap().format), (Format::POSITIONAL, Format::POSITIONAL));
}

#[tokio::test]
async fn the_finalization_mirrors_the_pending_changes_of_a_single_target() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(&MemberConfig { format: Format::POSITIONAL, ..config(dir.path()) }).await;
    let bucket = Bucket::global(Provider::Aws, BucketName::new("b").unwrap());
    let edit = WriteBackEdit::Set { bytes_max: 1, changes_max: 1, replicas: 2 };
    let change = WriteBackChange { bucket: bucket.clone(), prefix: String::new(), edit };
    node.propose(Command::AddRemoteBucket { bucket: bucket.clone(), now_ns: 1 }).await.unwrap();
    node.propose(Command::WriteBack(Box::new(change))).await.unwrap();
    let mirrors = || node.view().unwrap().bmd.get(&bucket.entries().unwrap()).unwrap().props.mirror.enabled;
    assert!(!mirrors());
    node.finalize().await.unwrap();
    // Earlier entries have no mirror, so the loss of a disk must still be reported.
    assert!(mirrors() && !node.view().unwrap().write_back.rules(&bucket)[0].is_mirrored);
}

#[test]
fn the_state_file_of_a_later_format_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    Db::open(dir.path()).unwrap().put_now(key::FORMAT, &Format(99)).unwrap();
    assert!(
        Db::open(dir.path()).is_err_and(|error| error.to_string().contains("format 99, expected at most"))
    );
}

#[tokio::test]
async fn late_commands_of_one_removal_do_not_touch_another() {
    let dir = tempfile::tempdir().unwrap();
    let (node, b) = (start(&config(dir.path())).await, bucket("b"));
    let destroy = |mark| Command::DestroyMarked { bucket: b.clone(), bid: None, mark };
    let unmark =
        |mark: Option<RemovalMark>, is_deleted| Command::unmark(b.clone(), mark.as_ref(), is_deleted);
    // Each command, and afterwards: whether the bucket exists, and whether it is marked.
    for (command, expected) in [
        (create("b"), (true, false)),
        (begin("b", 1), (true, true)),
        (unmark(mark(1), false), (true, false)),
        (destroy(mark(1)), (true, false)),
        (begin("b", 2), (true, true)),
        (destroy(mark(1)), (true, true)),
        (destroy(None), (true, true)),
        (unmark(mark(1), false), (true, true)),
        (unmark(None, false), (true, true)),
        (destroy(mark(2)), (false, true)),
        (unmark(mark(2), false), (false, true)),
        (unmark(mark(1), true), (false, true)),
        (unmark(mark(2), true), (false, false)),
    ] {
        let result = node.propose(command.clone()).await;
        let bmd = node.view().unwrap().bmd.clone();
        assert_eq!((bmd.get(&b).is_some(), bmd.removing().contains(&b)), expected, "{command:?}: {result:?}");
    }
}

#[tokio::test]
async fn owners_change_by_a_failover_and_by_a_change_that_was_undone() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(&config(dir.path())).await;
    let buckets = ["plain", "protected"].map(bucket);
    // As another node would receive them.
    let changes = async |commands: Vec<Command>| {
        let sent = buckets.each_ref().map(|bucket| node.view().unwrap().owners(bucket));
        let known: [KnownOwners; 2] = tagged::decode(&tagged::encode(&sent).unwrap()).unwrap();
        for command in commands {
            node.propose(command).await.unwrap();
        }
        [0, 1].map(|at| node.view().unwrap().owners_changed(&buckets[at], known[at]))
    };
    let (join, id) = (Command::Admit(other_target()), other_target().id);
    assert_eq!(changes(vec![join.clone(), Command::RemoveNode { node: id.clone() }]).await, [true, true]);
    let props = [("ec.enabled", "true"), ("ec.objsize_limit", "-1"), ("ec.parity_slices", "1")];
    let props = BucketPropsPatch::new(props.map(|(key, value)| (key.into(), value.into())), false).unwrap();
    assert_eq!(
        changes(vec![join, Command::CreateBucket { bucket: bucket("protected"), props, now_ns: 1 }]).await,
        [true, true]
    );
    assert_eq!(changes(vec![create("plain")]).await, [false, false]);
    assert_eq!(
        changes(vec![Command::LoseReplicas { node: id, has_lost_data: true, has_mirrors: false }]).await,
        [false, true]
    );
}
