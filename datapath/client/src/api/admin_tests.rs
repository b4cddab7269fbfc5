//! Responses that are incomplete, or that come from another release.

use serde_json::{Value, json};
use weir_ais::live::{LiveJson, NodeRow, NodeState};
use weir_ais::{CacheRuleMsg, PendingAction, PendingMsg, settings_json};
use weir_cluster::{BucketProps, ClusterConfig, Settings as _};
use weir_types::{Bucket, BucketName, Provider};

use super::{Redundancy, without_nulls};
use crate::mock::{answer, node};
use crate::{Client, Error, Result};

/// Makes a call to a node that responds with this body.
fn ask<T>(body: &Value, call: impl Fn(&Client) -> Result<T>) -> Result<T> {
    let (client, _requests) = node(vec![answer("200 OK", "", &body.to_string())]);
    call(&client)
}

fn without(mut body: Value, pointer: &str) -> Value {
    let (parent, field) = pointer.rsplit_once('/').unwrap();
    body.pointer_mut(parent).unwrap().as_object_mut().unwrap().remove(field).unwrap();
    body
}

/// Expects that the call takes the whole body, and fails without any one of these fields.
fn check_required<T>(whole: &Value, pointers: &[&str], call: impl Fn(&Client) -> Result<T>) {
    ask(whole, &call).unwrap();
    for pointer in pointers {
        let outcome = ask(&without(whole.clone(), pointer), &call);
        assert!(matches!(outcome, Err(Error::Protocol { .. })), "{pointer}");
    }
}

fn live() -> Value {
    json!(LiveJson { nodes: vec![NodeRow::default()], ..LiveJson::default() })
}

fn retry() -> PendingMsg {
    PendingMsg::new(&Bucket::global(Provider::Aws, BucketName::new("b").unwrap()), "", PendingAction::Retry)
}

#[test]
fn an_incomplete_report_is_not_a_healthy_one() {
    let pointers = ["/problems", "/nodes", "/disks", "/jobs", "/cluster/has_leader", "/nodes/0/state"];
    check_required(&live(), &pointers, Client::live);
}

#[test]
fn reports_of_other_releases_pass_through_unchanged() {
    let earlier = without(live(), "/waits");
    assert_eq!(json!(ask(&earlier, Client::live).unwrap()), earlier);

    let mut later = live();
    for field in ["state", "fault", "new"] {
        later["nodes"][0][field] = "new".into();
    }
    let read = ask(&later, Client::live).unwrap();
    assert_eq!((read.nodes[0].state, json!(read)), (NodeState::Unknown, later));

    let rights = json!([{ "allow": ["read"], "on": "*", "new": 1 }]);
    let users = json!([{ "name": "ann", "created": "", "rights": rights, "keys": [] }]);
    assert_eq!(json!(ask(&users, Client::users).unwrap()), users);
}

#[test]
fn missing_figures_do_not_end_a_flush() {
    let body = json!({ "write_back": [{
        "bucket": "s3://b", "prefix": "", "max_pending": 9, "max_pending_changes": 9, "pending_replicas": 2,
        "ending": false, "index": 5,
        "pending": { "changes": 1, "bytes": 1, "staged_bytes": 0, "oldest_seconds": 0, "stamp": 7, "stuck": null },
    }]});
    let pointers = [
        "/write_back",
        "/write_back/0/pending",
        "/write_back/0/pending/changes",
        "/write_back/0/pending/stamp",
    ];
    let call = |client: &Client| client.act_on_pending(&retry());
    check_required(&body, &pointers, call);
    assert!(ask(&body, call).unwrap()[0].discard().is_err());
}

#[test]
fn absent_figures_and_ttls_are_not_invented() {
    let body = json!({
        "buckets": [{ "bucket": "s3://b", "metadata_ttl": null, "rules": [] }],
        "missing_targets": [], "counting_targets": [], "counted_seconds_ago": 0,
        "default_max_age": null, "pointer_files": [],
    });
    let call = |client: &Client| client.cache(None);
    check_required(&body, &["/buckets", "/buckets/0/rules", "/missing_targets", "/default_max_age"], call);
    let cache = ask(&body, call).unwrap();
    assert!(cache.buckets[0].figures.is_none() && cache.default_max_age.is_none());
}

#[test]
fn a_missing_setting_is_not_its_default() {
    let config = settings_json(&ClusterConfig::default()).into();
    check_required(&config, &["/space", "/space/highwm"], Client::watermarks);

    let mut props = BucketProps::default();
    assert!(!Redundancy::of(&settings_json(&props).into()).unwrap().has_backend);
    for (name, value) in [("ec.enabled", "true"), ("mirror.copies", "3"), ("backend_bck.name", "b")] {
        props.set(name, value).unwrap();
    }
    let mut shown = Value::from(settings_json(&props));
    shown["ec"]["new"] = 1.into();
    let Redundancy { ec, mirror, has_backend } = Redundancy::of(&shown).unwrap();
    assert_eq!((ec, mirror, has_backend), (props.ec, props.mirror, true));
    assert!(Redundancy::of(&without(shown, "/ec/enabled")).is_err());
}

#[test]
fn requests_omit_unset_fields() {
    assert_eq!(without_nulls(&retry()), json!({ "bucket": "s3://b", "prefix": "", "action": "retry" }));
    let rule = CacheRuleMsg { pin: Some(false), ..CacheRuleMsg::default() };
    assert_eq!(without_nulls(&rule), json!({ "bucket": "", "prefix": "", "pin": false, "unset": [] }));
}
