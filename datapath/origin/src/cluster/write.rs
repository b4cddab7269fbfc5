//! Writes and deletions at an attached cluster.

use std::collections::BTreeMap;
use std::time::SystemTime;

use bytes::Bytes;
use http::{HeaderValue, Method, Response};
use percent_encoding::utf8_percent_encode;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Cluster, identity, target};
use crate::backend::Object;
use crate::endpoint::QUERY;
use crate::rest::{self, About, Bodies, Reads, Source, Web, Writes};
use crate::{ChangeConditions, ContentHeaders, ObjectHeaders, OriginError, PutCall, Written};

type Custom = BTreeMap<String, String>;

/// A multipart upload. Callers get this value, in JSON, as the upload ID. The ID carries the metadata because the AIS
/// API takes metadata only after the upload is complete.
#[derive(Serialize, Deserialize)]
struct Upload {
    id: String,
    custom: Custom,
}

impl Upload {
    fn query(&self) -> String {
        format!("&uploadId={}", utf8_percent_encode(&self.id, QUERY))
    }
}

/// The content headers, each with the key of the custom metadata that stores it in the attached cluster.
pub(super) fn fields(content: &mut ContentHeaders) -> [(&'static str, &mut Option<String>); 6] {
    [
        ("Content-Type", &mut content.content_type),
        ("Cache-Control", &mut content.cache_control),
        ("Content-Disposition", &mut content.disposition),
        ("Content-Encoding", &mut content.encoding),
        ("Content-Language", &mut content.language),
        ("Expires", &mut content.expires),
    ]
}

fn custom(about: About<'_>, headers: &ObjectHeaders) -> Result<Custom, OriginError> {
    if !headers.tags.is_empty() || !headers.encryption.is_empty() {
        return Err(about.unsupported("attached clusters have neither tags nor encryption"));
    }
    let mut content = headers.content.clone();
    let content =
        fields(&mut content).into_iter().filter_map(|(name, value)| Some((name.to_owned(), value.take()?)));
    Ok(content.chain(headers.user.iter().cloned()).collect())
}

impl Cluster {
    /// Describes the object of a change, for error messages. Fails if the change has conditions.
    fn changed<'a>(
        &'a self,
        object: Object<'a>,
        conditions: Option<&ChangeConditions>,
    ) -> Result<About<'a>, OriginError> {
        let about = About::object(&self.site, object.0, object.1.as_str());
        match conditions.is_none_or(|conditions| *conditions == ChangeConditions::default()) {
            true => Ok(about),
            false => Err(about.unsupported("attached clusters have no conditional changes")),
        }
    }

    /// Sends a message about an object, and returns the text of the answer.
    async fn act(
        &self,
        web: &Web,
        about: About<'_>,
        (method, query): (Method, &str),
        message: Value,
    ) -> Result<String, OriginError> {
        let target = target(about)? + query;
        let build = |body| {
            self.site.request(method.clone(), &target).header("content-type", "application/json").body(body)
        };
        let read = |answer: &Response<Vec<u8>>| Ok(String::from_utf8_lossy(answer.body()).into_owned());
        web.change(self.asked(about), Source::Memory(Bytes::from(message.to_string())), build, read).await
    }

    /// Sends an object or a part.
    async fn send(
        &self,
        web: &Web,
        about: About<'_>,
        (query, custom): (&str, &Custom),
        body: Source<'_>,
    ) -> Result<Written, OriginError> {
        let target = target(about)? + query;
        let build = |body| {
            let mut request = self.site.request(Method::PUT, &target);
            for (name, value) in custom {
                request = request.header("ais-custom-md", HeaderValue::try_from(format!("{name}={value}"))?);
            }
            request.body(body)
        };
        let read = |answer: &Response<Vec<u8>>| {
            let (etag, version) = (identity(answer.headers()), rest::text(answer.headers(), "ais-version"));
            Ok(Written { etag, version, modified: Some(SystemTime::now()), ..Written::default() })
        };
        web.change(self.asked(about), body, build, read).await
    }
}

impl Writes for Cluster {
    async fn put(
        &self,
        web: &Web,
        object: Object<'_>,
        call: &PutCall,
        mut bodies: Bodies,
    ) -> Result<Written, OriginError> {
        let about = self.changed(object, Some(&call.conditions))?;
        self.send(web, about, ("", &custom(about, &call.headers)?), Source::stream(&mut bodies, call.bytes))
            .await
    }

    async fn delete(
        &self,
        web: &Web,
        object: Object<'_>,
        conditions: &ChangeConditions,
    ) -> Result<(), OriginError> {
        let about = self.changed(object, Some(conditions))?;
        self.act(web, about, (Method::DELETE, ""), json!({ "action": "" })).await.map(drop)
    }

    async fn begin(
        &self,
        web: &Web,
        object: Object<'_>,
        headers: &ObjectHeaders,
    ) -> Result<String, OriginError> {
        let about = self.changed(object, None)?;
        let custom = custom(about, headers)?;
        let id = self.act(web, about, (Method::POST, ""), json!({ "action": "mpt-upload" })).await?;
        Ok(json!(Upload { id, custom }).to_string())
    }

    async fn put_part(
        &self,
        web: &Web,
        object: Object<'_>,
        (upload, number): (&str, u32),
        call: &PutCall,
        mut bodies: Bodies,
    ) -> Result<Written, OriginError> {
        let about = self.changed(object, None)?;
        let query = format!("{}&partNumber={number}", about.json::<Upload>(upload.as_bytes())?.query());
        let written =
            self.send(web, about, (&query, &Custom::new()), Source::stream(&mut bodies, call.bytes)).await?;
        // The attached cluster gives a part no ETag, but S3 clients need one.
        Ok(Written { etag: Some(call.md5.get().map_or_else(|| number.to_string(), hex::encode)), ..written })
    }

    async fn complete(
        &self,
        web: &Web,
        object: Object<'_>,
        upload: &str,
        parts: &[(u32, String)],
        conditions: &ChangeConditions,
    ) -> Result<Written, OriginError> {
        let about = self.changed(object, Some(conditions))?;
        let upload: Upload = about.json(upload.as_bytes())?;
        let parts: Vec<_> =
            parts.iter().map(|(number, _)| json!({ "part-number": number, "etag": "" })).collect();
        let message = json!({ "action": "mpt-complete", "value": parts });
        self.act(web, about, (Method::POST, &upload.query()), message).await?;
        // The object is written, so a refusal of the next requests is no refusal of the change.
        if !upload.custom.is_empty() {
            let message = json!({ "action": "", "value": upload.custom });
            self.act(web, about, (Method::PATCH, ""), message).await.map_err(OriginError::unsure)?;
        }
        // The answer to the completion does not describe the object.
        let facts = self.head(web, object).await.map_err(OriginError::unsure)?;
        Ok(facts.into())
    }

    async fn abort(&self, web: &Web, object: Object<'_>, upload: &str) -> Result<(), OriginError> {
        let about = self.changed(object, None)?;
        let query = about.json::<Upload>(upload.as_bytes())?.query();
        self.act(web, about, (Method::DELETE, &query), json!({ "action": "mpt-abort" })).await.map(drop)
    }

    async fn set_tags(&self, _: &Web, object: Object<'_>, _: &[(String, String)]) -> Result<(), OriginError> {
        Err(self.changed(object, None)?.unsupported("attached clusters have no tags"))
    }
}
