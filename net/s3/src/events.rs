//! Reads the messages in which an origin tells of changed objects (S3 user guide, "Event message structure").
//!
//! MinIO and Ceph send the same records. A message may also come inside a notification of SNS, or from EventBridge.

use percent_encoding::percent_decode_str;
use serde::Deserialize;

/// An object that may have changed.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Changed {
    /// The name of its bucket at the origin.
    pub bucket: String,
    /// Its name.
    pub key: String,
}

#[derive(Deserialize)]
struct Message {
    #[serde(rename = "Records", default)]
    records: Vec<Record>,
    /// The message inside a notification of SNS.
    #[serde(rename = "Message")]
    inner: Option<String>,
    /// The subject of an event of EventBridge.
    detail: Option<Subject>,
}

#[derive(Deserialize)]
struct Record {
    #[serde(rename = "eventName", default)]
    event: String,
    s3: Option<Subject>,
}

#[derive(Deserialize)]
struct Subject {
    bucket: Option<Bucket>,
    object: Option<Object>,
}

#[derive(Deserialize)]
struct Bucket {
    name: String,
}

#[derive(Deserialize)]
struct Object {
    key: Option<String>,
}

/// The objects that a message names, each once. There are none in a test event. Fails if the message is no JSON object
/// of these kinds.
pub fn changed(message: &[u8]) -> Result<Vec<Changed>, serde_json::Error> {
    let mut message: Message = serde_json::from_slice(message)?;
    if let Some(inner) = &message.inner {
        message = serde_json::from_str(inner)?;
    }
    // MinIO can report reads too. A check of the name is a read, so it would cause the next event.
    let changes = message.records.into_iter().filter(|record| !record.event.contains("ObjectAccessed"));
    let mut all = Vec::new();
    for subject in changes.filter_map(|record| record.s3).chain(message.detail) {
        let (Some(Bucket { name }), Some(Object { key: Some(key) })) = (subject.bucket, subject.object)
        else {
            continue;
        };
        // S3 and MinIO encode a key as forms do, and others do not. A check of the wrong name does no harm.
        let decoded =
            percent_decode_str(&key.replace('+', " ")).decode_utf8().ok().map(|key| key.into_owned());
        all.extend(decoded.into_iter().chain([key]).map(|key| Changed { bucket: name.clone(), key }));
    }
    all.sort_unstable();
    all.dedup();
    Ok(all)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn messages_of_all_senders_name_their_objects() {
        let keys = |message: serde_json::Value| {
            Vec::from_iter(
                changed(message.to_string().as_bytes()).unwrap().into_iter().map(|changed| changed.key),
            )
        };
        let subject = |key: &str| json!({ "bucket": { "name": "b" }, "object": { "key": key, "size": 1 } });
        let of_s3 =
            |event: &str, key: &str| json!({ "Records": [{ "eventName": event, "s3": subject(key) }] });
        assert_eq!(keys(of_s3("ObjectCreated:Put", "a/b")), ["a/b"]);
        assert_eq!(keys(of_s3("s3:ObjectRemoved:Delete", "a%2Fb+%C3%A9%2B")), ["a%2Fb+%C3%A9%2B", "a/b é+"]);
        assert_eq!(keys(of_s3("ObjectCreated:Put", "%FF")), ["%FF"]);
        assert_eq!(keys(json!({ "Type": "Notification", "Message": of_s3("", "k").to_string() })), ["k"]);
        assert_eq!(keys(json!({ "source": "aws.s3", "detail": subject("k") })), ["k"]);
        for event in
            ["LifecycleExpiration:Delete", "LifecycleExpiration:DeleteMarkerCreated", "LifecycleTransition"]
        {
            assert_eq!(keys(of_s3(event, "k")), ["k"], "{event}");
        }
        assert!(keys(of_s3("s3:ObjectAccessed:Head", "k")).is_empty());
        assert!(keys(json!({ "Service": "Amazon S3", "Event": "s3:TestEvent", "Bucket": "b" })).is_empty());
        assert!(changed(b"<Event/>").is_err() && changed(br#"{"Records":7}"#).is_err());
    }
}
