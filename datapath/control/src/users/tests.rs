//! Tests of the users in the replicated state, and of the files that open the secrets of their keys.

use std::sync::Arc;

use weir_agreement::{Command, MemberConfig, State};
use weir_auth::{Gate, Opener, Secret, SharedDirectory};
use weir_cluster::{ClusterUuid, NetInfo, Node, NodeId, Role, Seal, UserKey, UsersChange};
use weir_jobs::memory::Memory;

use crate::api::tests::{block_on, submit};
use crate::{Control, ControlConfig, ControlHandle};

#[test]
fn snapshots_have_users_and_keep_the_older_format_without_them() {
    let mut state = State::default();
    let gateway = Node::new(NodeId::new("gateway1").unwrap(), Role::Gateway, NetInfo::new("h", 1));
    let uuid = ClusterUuid::new("Yx3l2Jk9p").unwrap();
    state
        .apply(1, Command::Form { uuid, now_ns: 1, primary: Box::new(gateway), config: Box::default() })
        .unwrap();
    let older = state.encode().unwrap();
    let seal = Seal { opener: [1; 16], sealed: vec![2] };
    let key = UserKey {
        user: "ann".into(),
        created_ns: 1,
        ends: Some(2),
        rules: None,
        secret: vec![3],
        serial: 0,
        creator: None,
    };
    for change in [
        UsersChange::SetUser { name: "ann".into(), rules: Vec::new(), now_ns: 1 },
        UsersChange::SealAnew { seen: Vec::new(), seals: vec![seal] },
        UsersChange::AddKey { id: "KEY".into(), key: Box::new(key), replaces: None },
        UsersChange::Withdraw { tokens: vec![([4; 32], 5)], now: 1 },
    ] {
        state.apply(1, Command::Users(Box::new(change))).unwrap();
    }
    assert_eq!(State::decode(&state.encode().unwrap()).unwrap(), state);
    assert_eq!(State::decode(&older).unwrap().encode().unwrap(), older);
    let again = State::decode(&older).unwrap();
    assert!(again.view().unwrap().users.is_empty());
}

struct Running {
    handle: ControlHandle,
    users: SharedDirectory,
}

impl Running {
    fn start(dir: &tempfile::TempDir, openers: Vec<Opener>) -> Self {
        let config = ControlConfig {
            openers,
            ..ControlConfig::new(MemberConfig::new(dir.path(), NetInfo::new("127.0.0.1", 1)))
        };
        let users = config.users.clone();
        Self { handle: Control::start(config, Arc::new(Memory::default())).unwrap(), users }
    }

    fn post(&self, path: &str, body: &str) -> (u16, String) {
        let gate = Gate::anonymous_loopback_only();
        let answer = block_on(submit(&self.handle, &gate, &format!("POST {path}"), body)).unwrap();
        (answer.status, String::from_utf8_lossy(&answer.body).into_owned())
    }

    /// Whether the gates of this node know the secret of a key.
    fn knows(&self, id: &str, secret: &str) -> bool {
        let serial = self.handle.view().users.key(id).unwrap().serial;
        self.users.load().secret(id, serial).is_some_and(|known| known.matches(secret.as_bytes()))
    }
}

#[test]
fn each_key_file_opens_the_secrets() {
    let dir = tempfile::tempdir().unwrap();
    let [join, token, other] = ["the join secret of all", "the token key of this node", "of another cluster"]
        .map(|text| Opener::new(&Secret::new(text)));
    let node = Running::start(&dir, vec![join.clone()]);
    assert_eq!(node.post("/v1/users/ann", r#"{"rights":[]}"#).0, 200);
    let (status, made) = node.post("/v1/keys", r#"{"user":"ann"}"#);
    assert_eq!(status, 200, "{made}");
    let made: serde_json::Value = serde_json::from_str(&made).unwrap();
    let (id, secret) = (made["id"].as_str().unwrap(), made["secret"].as_str().unwrap());
    assert!(node.knows(id, secret));
    node.handle.join();

    // After one start with both files, the second file alone can decrypt the secrets.
    let node = Running::start(&dir, vec![join, token.clone()]);
    while node.handle.view().users.seals().len() < 2 {
        std::thread::yield_now();
    }
    node.handle.join();
    let node = Running::start(&dir, vec![token]);
    assert!(node.knows(id, secret));
    node.handle.join();

    for (openers, words) in [(vec![other], "does not have"), (vec![], "requires no credentials")] {
        let node = Running::start(&dir, openers);
        assert!(!node.knows(id, secret));
        let (status, text) = node.post("/v1/keys", r#"{"user":"ann"}"#);
        assert!(status == 400 && text.contains(words), "{status} {text}");
        node.handle.join();
    }
}
