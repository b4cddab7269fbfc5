//! DeleteObject and DeleteObjects.

use std::collections::HashMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::future::join_all;
use http::{HeaderMap, Method};
use weir_types::{ChecksumKind, Classified as _, Deleted, ObjectName};

use super::change::Ask;
use super::client::Client;
use super::sign;
use crate::rest::{About, Refusal};
use crate::{ChangeConditions, OriginError, RemoteBucket};

/// Concurrent requests that replace one DeleteObjects.
const SINGLE_DELETES_MAX: usize = 16;

impl Client {
    /// Deletes an object. A missing object is no error, unless the request has conditions.
    pub(crate) async fn delete(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
        conditions: &ChangeConditions,
    ) -> Result<Deleted, OriginError> {
        let endpoint = self.route(bucket, object.as_str()).await?;
        let about = About {
            if_match: conditions.if_match.as_deref(),
            ..About::object(&endpoint, bucket, object.as_str())
        };
        let mut ask = Ask::new(Method::DELETE, bucket, object.as_str(), sign::hash(b""));
        ask.conditions(conditions);
        ask.query.extend(bucket.version_query());
        match self.change(&endpoint, about, &ask, &Bytes::new()).await {
            Ok(answer) => {
                let field = |name| crate::rest::text(answer.headers(), name);
                Ok(Deleted {
                    version: field("x-amz-version-id"),
                    is_marker: field("x-amz-delete-marker").is_some_and(|text| text == "true"),
                })
            }
            Err(OriginError::NotFound { .. }) if *conditions == ChangeConditions::default() => {
                Ok(Deleted::default())
            }
            // An earlier try, whose answer was lost, has deleted the object.
            Err(OriginError::Unsure(error)) if matches!(*error, OriginError::NotFound { .. }) => {
                Ok(Deleted::default())
            }
            Err(error) => self.note(bucket, Err(error)),
        }
    }

    /// Deletes up to `ORIGIN_DELETES_MAX` objects in one request. Each has its own result.
    pub(crate) async fn delete_many(
        &self,
        bucket: &RemoteBucket,
        objects: &[ObjectName],
    ) -> Result<Vec<Result<(), OriginError>>, OriginError> {
        let endpoint = self.route(bucket, "").await?;
        let about = About::bucket(&endpoint, bucket);
        let named = objects.iter().filter(|name| is_xml(name.as_str()));
        let keys: String =
            named.map(|name| format!("<Object><Key>{}</Key></Object>", escaped(name.as_str()))).collect();
        let mut refused: HashMap<String, OriginError> = HashMap::new();
        if !keys.is_empty() {
            let body = Bytes::from(format!("<Delete><Quiet>true</Quiet>{keys}</Delete>"));
            let mut ask = Ask::new(Method::POST, bucket, "", sign::hash(&body));
            ask.query = vec![("delete", "")];
            let md5 = weir_types::checksum::of(ChecksumKind::Md5, &body);
            ask.header("content-md5", STANDARD.encode(md5.value));
            let done = self.change_by_document(&endpoint, about, &ask, &body, "DeleteResult").await;
            // Some S3 services lack DeleteObjects.
            if matches!(done, Err(OriginError::Denied { status: 501, .. })) {
                return Ok(self.delete_each(bucket, objects).await);
            }
            for error in self.note(bucket, done)?.0.all("Error") {
                let key = error.text_of("Key");
                let about = About::object(&endpoint, bucket, key);
                let error = Refusal::of_document(about, error, &HeaderMap::new()).error;
                refused.insert(key.to_owned(), if error.is_clear_refusal() { error } else { error.unsure() });
            }
        }
        let mut results = Vec::with_capacity(objects.len());
        for object in objects {
            results.push(match refused.remove(object.as_str()) {
                Some(error) if !matches!(error, OriginError::NotFound { .. }) => Err(error),
                _ if is_xml(object.as_str()) => Ok(()),
                _ => self.delete(bucket, object, &ChangeConditions::default()).await.map(drop),
            });
        }
        Ok(results)
    }

    async fn delete_each(
        &self,
        bucket: &RemoteBucket,
        objects: &[ObjectName],
    ) -> Vec<Result<(), OriginError>> {
        let (mut results, none) = (Vec::with_capacity(objects.len()), ChangeConditions::default());
        for some in objects.chunks(SINGLE_DELETES_MAX) {
            // During an outage, each further request would use up its own retries.
            if let Some(Err(error)) = results.last().cloned()
                && OriginError::is_temporary(&error)
            {
                results.resize(objects.len(), Err(error));
                break;
            }
            let done = join_all(some.iter().map(|object| self.delete(bucket, object, &none))).await;
            results.extend(done.into_iter().map(|deleted| deleted.map(drop)));
        }
        results
    }
}

/// Whether XML can hold the text. It has no form for most control characters.
fn is_xml(text: &str) -> bool {
    text.chars().all(|c| c >= ' ' && !matches!(c, '\u{fffe}' | '\u{ffff}') || matches!(c, '\t' | '\n' | '\r'))
}

/// The text for an XML document. Line ends are written as references, because a parser would change them.
pub(super) fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\t' | '\n' | '\r' => out.push_str(&format!("&#{};", u32::from(c))),
            c => out.push(c),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use weir_xml::Element;

    use super::*;

    #[test]
    fn keys_survive_xml() {
        let check = |key: &str, fits: bool| {
            assert_eq!(is_xml(key), fits, "{key:?}");
            let xml = format!("<O><Key>{}</Key></O>", escaped(key));
            assert!(!fits || Element::parse(xml.as_bytes()).unwrap().text_of("Key") == key, "{xml}");
        };
        check(" a//../b&c<d>\"'%2F+ ", true);
        check("\tä\r\n\u{10000}", true);
        check("\u{1}", false);
        check("\u{ffff}", false);
    }
}
