//! The finalization, and the state that only a finalized cluster has.

use weir_cluster::{
    BucketPropsPatch, ClusterUuid, Format, KnownOwners, NetInfo, Node, NodeId, RemovalMark, Role,
    WriteBackChange, WriteBackEdit,
};
use weir_types::{Bucket, BucketName, Provider, tagged};

use super::life::{bucket, config, create, start};
use crate::raft::db::key;
use crate::{Command, Db, State};

fn mark(id: u64) -> Option<RemovalMark> {
    Some(RemovalMark { id, node: NodeId::new("gateway0").unwrap() })
}

fn begin(name: &str, id: u64) -> Command {
    Command::BeginRemoval { bucket: bucket(name), bid: None, mark: mark(id) }
}

fn other_target() -> Box<Node> {
    Box::new(Node::new(NodeId::new("target09").unwrap(), Role::Target, NetInfo::new("h", 9)))
}

/// The state of a cluster with one host, as release 0.4.0 created it.
fn old_state() -> State {
    let (mut state, node) =
        (State::default(), |id, role| Node::new(NodeId::new(id).unwrap(), role, NetInfo::new("h", 1)));
    let (uuid, primary) = (ClusterUuid::new("Yx3l2Jk9p").unwrap(), Box::new(node("gateway0", Role::Gateway)));
    state.apply(1, Command::Form { uuid, now_ns: 1, primary, config: Box::default() }).unwrap();
    state.apply(2, Command::Admit(Box::new(node("target00", Role::Target)))).unwrap();
    state
}

fn finalize(checked: &[&str]) -> Command {
    Command::Finalize {
        format: Format::NEWEST,
        checked: checked.iter().map(|id| NodeId::new(*id).unwrap()).collect(),
    }
}

#[test]
fn the_replay_of_a_refused_finalization_keeps_the_format_which_a_snapshot_records() {
    let mut state = old_state();
    assert!(state.apply(3, finalize(&["gateway0"])).unwrap_err().to_string().contains("node target00"));
    assert_eq!(State::decode(&state.encode().unwrap()).unwrap().view().unwrap().format, Format::POSITIONAL);
}

#[test]
fn the_finalization_mirrors_the_pending_changes_of_a_single_target() {
    let (mut state, bucket) = (old_state(), Bucket::global(Provider::Aws, BucketName::new("b").unwrap()));
    let edit = WriteBackEdit::Set { bytes_max: 1, changes_max: 1, replicas: 2 };
    let change = WriteBackChange { bucket: bucket.clone(), prefix: String::new(), edit };
    state.apply(3, Command::AddRemoteBucket { bucket: bucket.clone(), now_ns: 1 }).unwrap();
    state.apply(4, Command::WriteBack(Box::new(change))).unwrap();
    let mirrors = |state: &State| {
        state.view().unwrap().bmd.get(&bucket.entries().unwrap()).unwrap().props.mirror.enabled
    };
    assert!(!mirrors(&state));
    state.apply(5, finalize(&["gateway0", "target00"])).unwrap();
    // Earlier entries have no mirror, so the loss of a disk must still be reported.
    assert!(mirrors(&state) && !state.view().unwrap().write_back.rules(&bucket)[0].is_mirrored);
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
