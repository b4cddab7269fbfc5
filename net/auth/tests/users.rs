//! Access keys of the cluster's users, and withdrawn tokens.

use std::sync::Arc;

use weir_auth::{
    Denied, Directory, Gate, Grant, Principal, Secret, SharedDirectory, TrustedNetwork, UserKey, token_digest,
};
use weir_types::{Access, Bucket, BucketName, Provider, Rule};

use crate::signer::{DAY, ID, Plan, Refusal, SECRET, admit, gate};

fn bucket(name: &str) -> Bucket {
    Bucket::global(Provider::Ais, BucketName::new(name).unwrap())
}

fn key(id: &str, secret: &str, serial: u64) -> (Arc<str>, UserKey) {
    let secret = Secret::new(secret);
    (id.into(), UserKey { user: "ann".into(), secret, serial, ends: None, rules: None })
}

/// Ann may read below `ann/` in bucket `b`.
fn ann() -> (Arc<str>, Vec<Rule>) {
    ("ann".into(), vec![Rule::within(bucket("b"), "ann/", Access::GET)])
}

fn signed(gate: &Gate, id: &str, secret: &str) -> Result<Grant, Refusal> {
    let mut plan = Plan::new("GET", "/b/ann/x");
    (plan.id, plan.secret) = (id.to_owned(), secret.to_owned());
    admit(gate, &plan.in_header(), DAY)
}

fn denied(gate: &Gate, id: &str, secret: &str) -> Option<Denied> {
    match signed(gate, id, secret) {
        Ok(_) => None,
        Err(Refusal::Denied(denied)) => Some(denied),
        Err(other) => panic!("{other:?}"),
    }
}

#[test]
fn a_change_holds_for_the_next_request() {
    let users = SharedDirectory::default();
    // A shard has its own clone, with its own cache of signing keys.
    let gate = gate().with_users(users.clone()).clone();
    assert_eq!(denied(&gate, "K1", "first secret"), Some(Denied::UnknownKey));
    users.replace(Directory::new([ann()], [key("K1", "first secret", 5)], []));
    let grant = signed(&gate, "K1", "first secret").unwrap();
    assert_eq!(*grant.principal(), Principal::User { name: "ann".into(), key: "K1".into() });
    assert!(grant.require_object(Access::GET, &bucket("b"), "ann/x").is_ok());
    assert!(grant.require_object(Access::GET, &bucket("b"), "bob/x").is_err());
    assert!(grant.require(Access::GET, &bucket("b")).is_err(), "the whole bucket");
    assert!(grant.require_cluster(Access::LIST_BUCKETS).is_err());
    // The same ID with another secret is another key.
    users.replace(Directory::new([ann()], [key("K1", "second secret", 9)], []));
    assert_eq!(denied(&gate, "K1", "first secret"), Some(Denied::Signature));
    assert_eq!(denied(&gate, "K1", "second secret"), None);
    users.replace(Directory::new([ann()], [], []));
    assert_eq!(denied(&gate, "K1", "second secret"), Some(Denied::UnknownKey));
    assert_eq!(denied(&gate, ID, SECRET), None, "keys of the configuration stay");
}

#[test]
fn keys_end_and_may_have_less_than_their_user() {
    let users = SharedDirectory::default();
    let gate = gate().with_users(users.clone());
    let (id, ended) = key("ENDED", "a secret of ann", 1);
    let (other, narrow) = key("NARROW", "a secret of ann", 2);
    let narrow = UserKey { rules: Some(vec![Rule::within(bucket("b"), "ann/2024/", Access::ALL)]), ..narrow };
    let (last, lost) = key("LOST", "a secret of bob", 3);
    users.replace(Directory::new(
        [ann()],
        [
            (id, UserKey { ends: Some(DAY), ..ended }),
            (other, narrow),
            (last, UserKey { user: "bob".into(), ..lost }),
        ],
        [],
    ));
    assert_eq!(denied(&gate, "ENDED", "a secret of ann"), Some(Denied::KeyEnded));
    assert_eq!(denied(&gate, "LOST", "a secret of bob"), Some(Denied::UnknownKey), "its user is gone");
    let grant = signed(&gate, "NARROW", "a secret of ann").unwrap();
    assert!(grant.require_object(Access::GET, &bucket("b"), "ann/2024/x").is_ok());
    assert!(grant.require_object(Access::GET, &bucket("b"), "ann/x").is_err());
    assert!(grant.require_object(Access::PUT, &bucket("b"), "ann/2024/x").is_err());
}

#[test]
fn a_withdrawn_token_is_refused() {
    let users = SharedDirectory::default();
    let gate = gate().with_users(users.clone());
    let ask = |token: &str| {
        let request = format!("GET / HTTP/1.1\r\nHost: h\r\nAuthorization: Bearer {token}\r\n\r\n");
        admit(&gate, &request, DAY).map(drop)
    };
    // Both have the same subject, permissions and times.
    let [first, second] = [(); 2].map(|()| gate.issue("ann", Access::ALL, 60, DAY).unwrap());
    assert_eq!((ask(&first), ask(&second)), (Ok(()), Ok(())));
    users.replace(Directory::new([], [], [token_digest(&first)]));
    assert_eq!(ask(&first), Err(Refusal::Denied(Denied::TokenWithdrawn)));
    assert_eq!(ask(&second), Ok(()));
    assert!(Denied::TokenWithdrawn.to_string().contains("revoked"), "AIS's tools look for this word");
}

/// A trusted network may stand for a user of the cluster, with the rights of that user.
#[test]
fn a_network_may_have_the_rights_of_a_user() {
    let users = SharedDirectory::default();
    let network = TrustedNetwork::new("127.0.0.0/8", "ann", None).unwrap();
    let gate = gate().with_users(users.clone()).with_exempt(vec![network], vec![], []);
    let may_read = || {
        let grant = admit(&gate, "GET /b/ann/x HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n", DAY).unwrap();
        assert_eq!(grant.principal().name(), "ann");
        ["ann/x", "bob/x"].map(|name| grant.require_object(Access::GET, &bucket("b"), name).is_ok())
    };
    assert_eq!(may_read(), [false, false], "nobody has this name");
    users.replace(Directory::new([ann()], [], []));
    assert_eq!(may_read(), [true, false]);
}

#[test]
fn a_new_user_inherits_no_token_of_a_removed_one() {
    let users = SharedDirectory::default();
    let gate = gate().with_users(users.clone());
    let is_admitted = |issued| {
        let token = gate.issue("ann", Access(0), 3600, issued).unwrap();
        admit(
            &gate,
            &format!("GET /b/ann/x HTTP/1.1\r\nHost: h\r\nAuthorization: Bearer {token}\r\n\r\n"),
            DAY,
        )
        .is_ok()
    };
    for (removed, expected) in [("bob", [true; 3]), ("ann", [false, false, true])] {
        let (digest, expiry) = weir_auth::user_revocation(removed, DAY - 10);
        let directory =
            Directory::new([ann()], [], [digest]).with_creation_times([("ann".into(), DAY * 1_000_000_000)]);
        users.replace(directory.with_user_revocations(|asked| (*asked == digest).then_some(expiry)));
        assert_eq!([DAY - 11, DAY - 10, DAY - 9].map(is_admitted), expected, "{removed}");
    }
}

#[test]
fn a_proxy_lends_its_network_only_to_trusted_clients() {
    let networks = [
        ("10.1.0.0/16", "lab", Access::READ_ONLY),
        ("10.2.0.0/16", "guest", Access::ALL),
        ("10.0.0.0/8", "lab", Access::ALL),
        ("fd00::/8", "lab", Access::ALL),
        ("127.0.0.1/32", "lab", Access::ALL),
    ];
    let networks =
        networks.map(|(text, user, access)| TrustedNetwork::new(text, user, Some(access)).unwrap());
    let gate = gate().with_exempt(networks.into(), vec![weir_auth::OpenRoute::Health], []);
    let is_admitted = |path: &str, fields: &str| {
        admit(&gate, &format!("GET {path} HTTP/1.1\r\nHost: 127.0.0.1\r\n{fields}\r\n\r\n"), DAY).is_ok()
    };
    for fields in [
        "Accept: */*",
        "X-Forwarded-For: 10.3.0.1, 127.0.0.1\r\nX-Forwarded-Proto: https",
        "X-Forwarded-For: 10.3.0.1:4711,::ffff:10.3.0.2, [fd00::1]",
        "Forwarded: For=\"[fd00::1]:4711\";proto=https;by=192.0.2.1, for=10.3.0.1",
        "X-Real-IP: fd00::1\r\nVia: 1.1 proxy",
    ] {
        assert!(is_admitted("/b/o", fields), "{fields}");
    }
    for fields in [
        "X-Forwarded-For: 192.0.2.1",
        "X-Forwarded-For: 10.3.0.1, 192.0.2.1",
        "X-Forwarded-For: 192.0.2.1, 10.3.0.1",
        "X-Forwarded-For: 10.3.0.1\r\nx-forwarded-for: 192.0.2.1",
        "X-Forwarded-For: 10.3.0.1\r\nX-Real-IP: 192.0.2.1",
        "Forwarded: for=10.3.0.1;x=\", for=192.0.2.1",
        "CF-Connecting-IP: 2001:db8::1",
        // Trusted with fewer permissions, and as another user.
        "X-Forwarded-For: 10.1.0.1",
        "X-Forwarded-For: 10.2.0.1",
        // The client is hidden.
        "X-Forwarded-For: unknown",
        "X-Forwarded-For:",
        "Forwarded: for=_hidden",
        "X-Forwarded-Proto: https",
        "Via: 1.1 proxy",
    ] {
        assert!(!is_admitted("/b/o", fields) && is_admitted("/v1/health", fields), "{fields}");
    }
}
