//! Small bodies that would take much memory or time to parse are refused.

use weir_ais::{
    AisError, BatchRequest, BucketDelete, BucketGet, BucketPatch, BudgetsOp, DownloadStart, EtlMessage,
    JobQuery, SortSpec,
};
use weir_types::{Bucket, BucketName, Provider};

#[track_caller]
fn refused<T>(read: Result<T, AisError>, words: &str) {
    let error = read.err().expect("a refusal");
    let text = error.to_string();
    assert!(error.status() == 400 && text.contains(words) && text.len() < 2000, "{text:.600}");
}

fn list(item: &str, count: usize) -> String {
    format!("[{}]", vec![item; count].join(","))
}

fn bucket() -> Bucket {
    Bucket::global(Provider::Ais, BucketName::new("b").unwrap())
}

#[test]
fn every_parser_refuses_too_many_values() {
    for value in [list(r#"{"":0}"#, 50_000), list("[0]", 200_000), list("0", 400_000)] {
        let body = format!(r#"{{"action":"list","bucket":"ais://b","bytes":{value},"value":null}}"#);
        let (body, many) = (body.as_bytes(), "too many values");
        refused(BucketGet::read(body, "b"), many);
        refused(JobQuery::read(body), many);
        refused(SortSpec::read(body), many);
        refused(DownloadStart::read(body), many);
        refused(EtlMessage::read(body), many);
        refused(BudgetsOp::SetQuota.change(body), many);
        let in_a_text = serde_json::json!({"action": "list", "value": value}).to_string();
        refused(BucketGet::read(in_a_text.as_bytes(), "b"), many);
    }
}

#[test]
fn a_batch_ends_at_its_first_bad_item() {
    // The parser never reaches the end of this body, which is not JSON.
    refused(BatchRequest::read(br#"{"in":[{},{},{}!"#, None), "expected a bucket");
}

#[test]
fn long_names_are_not_multiplied() {
    let name = "n".repeat(10_000);
    let fields: Vec<String> = (0..1000).map(|number| format!(r#""{number}":1"#)).collect();
    let props = format!(r#"{{"action":"set-bprops","value":{{"{name}":{{{}}}}}}}"#, fields.join(","));
    refused(BucketPatch::read(props.as_bytes()), "at most 256 bytes");
    let values = list(r#""""#, 1000);
    let download = format!(
        r#"{{"type":"single","bucket":{{"name":"b"}},"link":"http://h/o","headers":{{"{name}":{values}}}}}"#
    );
    refused(DownloadStart::read(download.as_bytes()), "download headers");
    let aliases = format!("a: &a {}\nb: {}", name.repeat(10), list("*a", 2000));
    refused(EtlMessage::read_yaml(&aliases), "invalid YAML");
}

#[test]
fn long_templates_are_refused() {
    for template in ["{".repeat(600_000) + "}", "{1..1}".repeat(10_000), "x".repeat(20_000) + "{0..9999999}"]
    {
        let delete = format!(r#"{{"action":"delete-listrange","value":{{"template":"{template}"}}}}"#);
        refused(BucketDelete::read(delete.as_bytes(), &bucket()), "a template of");
        let download = format!(r#"{{"type":"range","bucket":{{"name":"b"}},"template":"h/{template}"}}"#);
        refused(DownloadStart::read(download.as_bytes()), "a template of");
    }
}
