//! Tests the calls for buckets, objects and jobs against a mock node.

use serde_json::{Value, json};
use weir_ais::{BucketSummary, DownloadJob, JobStatus, LsoRes, Snap};
use weir_types::{Bucket, BucketName, Provider};

use super::{Jobs, ListQuery, ObjectProps};
use crate::mock::{answer, node};
use crate::{Client, Error, Headers, Result};

fn bucket() -> Bucket {
    Bucket::global(Provider::Aws, BucketName::new("b").unwrap())
}

fn json_of(request: &str) -> Value {
    serde_json::from_str(request.split_once("\r\n\r\n").unwrap().1).unwrap()
}

/// A node that gives each request this response.
fn responding(body: &Value) -> Client {
    node(vec![answer("200 OK", "", &body.to_string()); 3]).0
}

#[test]
fn a_missing_field_is_an_error() {
    let check = |whole: Value, at: &str, fields: &str, call: fn(Client) -> Result<()>| {
        call(responding(&whole)).unwrap();
        for field in fields.split(' ') {
            let mut body = whole.clone();
            body.pointer_mut(at).unwrap().as_object_mut().unwrap().remove(field).unwrap();
            assert!(matches!(call(responding(&body)), Err(Error::Protocol { .. })), "{field}");
        }
    };
    check(json!(JobStatus::default()), "", "err aborted end_time", |client| client.job_status("j").map(drop));
    let parts = json!({ "t": [Snap::new("j", "lru", 1, None)] });
    check(parts, "/t/0", "err aborted end-time stats", |client| client.job_parts(Jobs::All).map(drop));
    let download = json!(DownloadJob::new("j", String::new(), 1, None));
    check(download, "", "error_cnt aborted all_dispatched", |client| client.download_status("j").map(drop));
    let list = |client: Client| client.list_page(&bucket(), &ListQuery::default(), "").map(drop);
    let page = json!(LsoRes::page("u", vec![Default::default()], 2));
    check(page.clone(), "", "entries continuation_token", list);
    check(page, "/entries/0", "name", list);
    check(json!([BucketSummary::default()]), "/0", "ObjCount TotalSize", |client| {
        client.summaries(None, "", false).map(drop)
    });
    check(json!([{ "name": "b", "provider": "aws" }]), "/0", "name provider", |client| {
        client.buckets(None).map(drop)
    });
    assert!(responding(&json!("")).rename_bucket(&bucket(), &bucket()).is_err(), "no job has started");
}

#[test]
fn a_listing_that_does_not_advance_fails() {
    let client = responding(&json!(LsoRes { continuation_token: "a".into(), ..LsoRes::default() }));
    assert!(matches!(
        Vec::from_iter(client.objects(&bucket(), ListQuery::default()))[..],
        [Err(Error::Protocol { .. })]
    ));
}

#[test]
fn listings_turn_pages() {
    let page = |token: &str, names: &[&str]| {
        let entries: Vec<_> =
            names.iter().map(|n| format!(r#"{{"name":"{n}","size":"3","flags":64}}"#)).collect();
        let body = format!(
            r#"{{"uuid":"u1","continuation_token":"{token}","entries":[{}],"flags":0}}"#,
            entries.join(",")
        );
        answer("200 OK", "Content-Type: application/json\r\n", &body)
    };
    let last = answer("200 OK", "", r#"{"uuid":"u1","continuation_token":"","entries":[],"flags":0}"#);
    let (client, asked) = node(vec![page("b", &["a", "b"]), page("c", &["c"]), last]);
    let ask = ListQuery { prefix: "p".into(), ..ListQuery::default() };
    let names: Vec<_> = client.objects(&bucket(), ask).map(|e| e.unwrap().name).collect();
    assert_eq!(names, ["a", "b", "c"]);
    let first = asked.recv().unwrap();
    assert!(first.starts_with("GET /v1/buckets/b?provider=aws HTTP/1.1\r\n"), "{first}");
    let lower = first.to_lowercase();
    assert!(
        lower.contains("content-type: application/json")
            && lower.contains("authorization: bearer secret-token")
    );
    assert_eq!(json_of(&first).pointer("/value/prefix"), Some(&"p".into()));
    let second = json_of(&asked.recv().unwrap());
    assert_eq!(second.pointer("/value/continuation_token"), Some(&"b".into()));
    assert_eq!(second.pointer("/value/uuid"), Some(&"u1".into()));
}

#[test]
fn eviction_and_destruction_say_which() {
    let (client, asked) = node(vec![answer("200 OK", "", ""), answer("200 OK", "", "")]);
    client.evict_object(&bucket(), "dir/o 1").unwrap();
    let question = asked.recv().unwrap();
    assert!(question.starts_with("DELETE /v1/objects/b/dir/o%201?provider=aws "), "{question}");
    assert_eq!(json_of(&question).get("name"), Some(&"b/dir/o 1".into()));
    client.destroy_bucket(&bucket()).unwrap();
    assert_eq!(json_of(&asked.recv().unwrap()).get("action"), Some(&"evict-remote-bck".into()));
}

#[test]
fn a_retried_delete_accepts_a_missing_object() {
    let delete = |statuses: &[&str]| {
        let (client, _) =
            node(statuses.iter().map(|status| answer(status, "Retry-After: 0\r\n", "")).collect());
        client.delete_object(&bucket(), "o").is_ok()
    };
    assert!(delete(&["503 Busy", "404 Not Found"]));
    assert!(!delete(&["404 Not Found"]) && !delete(&["429 Limited", "404 Not Found"]));
}

#[test]
fn a_precondition_is_never_ignored() {
    assert!(matches!(responding(&Value::Null).put_object(&bucket(), "o", b"", true), Err(Error::Config(_))));
}

#[test]
fn headers_become_properties() {
    let props = ObjectProps::of(&Headers::from_iter([
        ("content-length", "9"),
        ("ais-checksum-type", "crc32c"),
        ("ais-checksum-value", "e3069283"),
        ("etag", "\"x\""),
        ("ais-present", "true"),
        ("ais-custom-md", "a=1"),
        ("ais-custom-md", "b=2=3"),
        ("ais-mirror-copies", "2"),
        ("ais-mirror-paths", "[/mp1,/mp2]"),
    ]));
    assert_eq!((props.size, props.present, props.etag.as_deref()), (9, Some(true), Some("x")));
    assert_eq!(props.custom["b"], "2=3");
    assert_eq!(props.parsed_checksum().unwrap().hex(), "e3069283");
    assert_eq!((props.copies, props.mountpaths), (Some(2), vec!["/mp1".to_owned(), "/mp2".to_owned()]));
}
