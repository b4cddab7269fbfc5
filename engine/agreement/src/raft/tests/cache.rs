//! The rules of the cache in snapshots, and the buckets that the cache reserves.

use weir_cluster::{BucketPropsPatch, CacheChange, ClusterUuid, Edit, NetInfo, Node, NodeId, Role};
use weir_types::{Bucket, BucketName, Provider};

use crate::raft::command::Command;
use crate::raft::state::State;

fn formed() -> State {
    let primary = Box::new(Node::new(NodeId::new("gateway1").unwrap(), Role::Gateway, NetInfo::new("h", 1)));
    let (mut state, uuid) = (State::default(), ClusterUuid::new("Yx3l2Jk9p").unwrap());
    state.apply(1, Command::Form { uuid, now_ns: 1, primary, config: Box::default() }).unwrap();
    state
}

fn bucket() -> Bucket {
    Bucket::global(Provider::Aws, BucketName::new("b").unwrap())
}

#[test]
fn snapshots_have_the_rules_and_keep_the_older_format_without_them() {
    let pin = |prefix: &str, pin| {
        Command::Cache(Box::new(CacheChange {
            bucket: bucket(),
            prefix: prefix.into(),
            pin,
            budget: Edit::Keep,
            no_cache: Edit::Keep,
            max_age: Edit::Keep,
            metadata_ttl: Edit::Keep,
            sizes: None,
        }))
    };
    let mut state = formed();
    let older = state.encode().unwrap();
    state.apply(1, pin("a", Edit::Set(true))).unwrap();
    state.apply(1, pin("ab", Edit::Set(false))).unwrap();
    let decoded = State::decode(&state.encode().unwrap()).unwrap();
    assert_eq!(decoded, state);
    assert_eq!(
        ["ac", "abc"].map(|name| decoded.view().unwrap().cache.of(&bucket(), name).pinned),
        [true, false]
    );
    for prefix in ["a", "ab"] {
        state.apply(1, pin(prefix, Edit::Unset)).unwrap();
    }
    assert_eq!(state.encode().unwrap(), older);
}

#[test]
fn no_client_creates_a_bucket_of_blocks() {
    let props = BucketPropsPatch::new([], false).unwrap();
    let refused = formed().apply(2, Command::CreateBucket { bucket: bucket().blocks(), props, now_ns: 2 });
    assert!(refused.unwrap_err().to_string().contains("reserved for the blocks"));
}
