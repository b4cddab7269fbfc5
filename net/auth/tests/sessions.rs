//! Sessions at times that no running node can show, and with tokens that no node has made.

use weir_auth::{Denied, Directory, Gate, Grant, Secret, SessionKey, SharedDirectory, UserKey};
use weir_http::{HeaderSlots, parse_head};
use weir_types::policy::Policy;
use weir_types::{Access, Rule};

use crate::signer::{DAY, Plan, Refusal, admit, gate};

fn with_session(plan: Plan, key: &SessionKey) -> Plan {
    let mut plan = plan.header("x-amz-security-token", &key.token);
    (plan.id, plan.secret) = (key.id.to_string(), key.secret.reveal());
    plan
}

fn open(gate: &Gate, request: &str, seconds: u64, policy: Option<Policy>) -> Result<SessionKey, Denied> {
    let mut slots = HeaderSlots::default();
    let (head, _) = parse_head(request.as_bytes(), &mut slots).unwrap().unwrap();
    gate.open_session(&gate.admit_to_sts(&head, b"", DAY)?, "job", DAY + seconds, policy)
}

fn asking() -> Plan {
    let mut plan = Plan::new("POST", "/");
    plan.service = "sts".into();
    plan
}

fn read(gate: &Gate, key: &SessionKey, now: u64) -> Result<Grant, Refusal> {
    admit(gate, &with_session(Plan::new("GET", "/b/o"), key).in_header(), now)
}

fn refusal(gate: &Gate, key: &SessionKey, now: u64) -> Option<Refusal> {
    read(gate, key, now).err()
}

const ENDED: Option<Refusal> = Some(Refusal::Denied(Denied::SessionEnded));

#[test]
fn a_session_ends_at_its_second_and_no_later_one_outlasts_it() {
    let gate = gate();
    let first = open(&gate, &asking().in_header(), 600, None).unwrap();
    let second = open(&gate, &with_session(asking(), &first).in_header(), 3600, None).unwrap();
    for key in [&first, &second] {
        assert_eq!(
            (key.ends, refusal(&gate, key, DAY + 599), refusal(&gate, key, DAY + 600)),
            (DAY + 600, None, ENDED)
        );
    }
}

#[test]
fn a_session_ends_with_the_time_of_its_key_or_token() {
    let users = SharedDirectory::default();
    let set = |ends| {
        let key = UserKey { user: "ann".into(), secret: Secret::new("secret"), serial: 1, ends, rules: None };
        users.replace(Directory::new(
            [("ann".into(), vec![Rule::everywhere(Access::GET)])],
            [("K".into(), key)],
            [],
        ));
    };
    let gate = gate().with_users(users.clone());
    set(None);
    let mut plan = asking();
    (plan.id, plan.secret) = ("K".into(), "secret".into());
    let of_key = open(&gate, &plan.in_header(), 3600, None).unwrap();
    assert_eq!(refusal(&gate, &of_key, DAY + 100), None);
    // A rotation gives the old key an end.
    set(Some(DAY + 100));
    let token = gate.issue("ann", Access(0), 100, DAY).unwrap();
    let request = format!("POST / HTTP/1.1\r\nHost: h\r\nAuthorization: Bearer {token}\r\n\r\n");
    for key in [&of_key, &open(&gate, &request, 3600, None).unwrap()] {
        assert_eq!((refusal(&gate, key, DAY + 99), refusal(&gate, key, DAY + 100)), (None, ENDED));
    }
}

#[test]
fn every_changed_character_of_a_token_is_refused() {
    let gate = gate();
    let mut key = open(&gate, &asking().in_header(), 600, None).unwrap();
    let token = key.token.clone();
    for at in 0..token.len() {
        key.token.clone_from(&token);
        key.token.replace_range(at..=at, if &token[at..=at] == "A" { "B" } else { "A" });
        assert!(refusal(&gate, &key, DAY).is_some(), "{at}");
    }
    key.token = token;
    assert_eq!(refusal(&gate, &key, DAY), None);
    let elsewhere = gate.clone().with_cluster_secret(Secret::new("the secret of another cluster"));
    assert_eq!(refusal(&elsewhere, &key, DAY), Some(Refusal::Denied(Denied::Session)));
}

#[test]
fn a_signature_for_sts_opens_nothing_else() {
    let mut plan = Plan::new("GET", "/b/o");
    plan.service = "sts".into();
    assert!(matches!(admit(&gate(), &plan.in_header(), DAY), Err(Refusal::Denied(Denied::Malformed(_)))));
}

#[test]
fn a_policy_that_nobody_has_evaluated_permits_nothing() {
    let (gate, policy) =
        (gate(), Policy { text: String::new(), bucket: String::new(), statements: Vec::new() });
    let key = open(&gate, &asking().in_header(), 600, Some(policy)).unwrap();
    let grant = read(&gate, &key, DAY).unwrap();
    assert!(matches!(grant.require_cluster(Access::ADMIN), Err(Denied::BySession(..))));
    assert!(grant.require_listing().is_err());
}
