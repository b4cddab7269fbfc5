//! Writes, deletions and copies of objects.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Method, Response};
use percent_encoding::utf8_percent_encode;
use serde::Deserialize;

use super::answer::Resource;
use super::read::is_generation;
use super::{Gcs, bucket_path, object_path, parts};
use crate::backend::Object;
use crate::endpoint::QUERY;
use crate::rest::{About, Bodies, Refusal, Source, Web, Writes, from_json};
use crate::{ChangeConditions, ObjectHeaders, OriginError, PutCall, RemoteBucket, Written};

impl Writes for Gcs {
    /// Writes an object in one request: its resource, then its bytes.
    async fn put(
        &self,
        web: &Web,
        (bucket, name): Object<'_>,
        call: &PutCall,
        mut bodies: Bodies,
    ) -> Result<Written, OriginError> {
        no_tags(bucket, &call.headers.tags)?;
        let if_match = call.conditions.if_match.as_deref();
        let about = About { if_match, ..About::object(&self.site, bucket, name.as_str()) };
        let condition = condition(about, &call.conditions)?;
        let mut resource = Resource::of(&call.headers);
        resource.name = name.to_string();
        resource.md5_hash = call.md5.get().map(|md5| STANDARD.encode(md5));
        let json = serde_json::to_string(&resource).unwrap_or_default();
        let mark = format!("weir-{:032x}", rand::random::<u128>());
        // Google refuses the object if the type of its bytes is not that of its resource.
        let kind = call.headers.content.content_type.as_deref().filter(|kind| !kind.contains(['\r', '\n']));
        let kind = kind.unwrap_or("application/octet-stream");
        let before = format!(
            "--{mark}\r\nContent-Type: application/json; charset=UTF-8\r\n\r\n{json}\r\n\
             --{mark}\r\nContent-Type: {kind}\r\n\r\n"
        );
        let after = format!("\r\n--{mark}--\r\n");
        let mut query = vec![("uploadType", "multipart")];
        query.extend(condition.as_ref().map(|(name, value)| (*name, value.as_str())));
        let path = format!("/upload{}/o", bucket_path(bucket));
        let headers = [("content-type", format!("multipart/related; boundary={mark}"))];
        let body = Source::Caller { bodies: &mut bodies, len: call.bytes, before, after };
        let build = |body| self.request(Method::POST, &path, &query, &headers, body);
        web.change(self.asked(about), body, build, |answer| written(about, answer))
            .await
            .map_err(|e| unmet(about, e))
    }

    async fn delete(
        &self,
        web: &Web,
        object: Object<'_>,
        conditions: &ChangeConditions,
    ) -> Result<(), OriginError> {
        let about = About::object(&self.site, object.0, object.1.as_str());
        let condition = condition(about, conditions)?;
        let query: Vec<_> = condition.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let path = object_path(object);
        let build = |body| self.request(Method::DELETE, &path, &query, &[], body);
        web.change(self.asked(about), Source::Memory(Bytes::new()), build, |_| Ok(()))
            .await
            .map_err(|e| unmet(about, e))
    }

    async fn begin(
        &self,
        web: &Web,
        object: Object<'_>,
        headers: &ObjectHeaders,
    ) -> Result<String, OriginError> {
        no_tags(object.0, &headers.tags)?;
        parts::begin(self, web, object, headers).await
    }

    async fn put_part(
        &self,
        web: &Web,
        object: Object<'_>,
        part: (&str, u32),
        call: &PutCall,
        bodies: Bodies,
    ) -> Result<Written, OriginError> {
        parts::put(self, web, object, part, call, bodies).await
    }

    async fn complete(
        &self,
        web: &Web,
        object: Object<'_>,
        upload: &str,
        parts: &[(u32, String)],
        conditions: &ChangeConditions,
    ) -> Result<Written, OriginError> {
        if !object.0.completes_on(conditions) {
            let about = About::object(&self.site, object.0, object.1.as_str());
            return Err(about.unsupported("Google checks no conditions of an upload in parts"));
        }
        match parts::complete(self, web, object, (upload, parts)).await? {
            Some(generation) => Ok(Written {
                etag: Some(generation.clone()),
                version: Some(generation),
                ..Written::default()
            }),
            // The object is written, so a refusal of this read is no refusal of the change.
            None => self.stat(web, object).await.map(Resource::written).map_err(OriginError::unsure),
        }
    }

    async fn abort(&self, web: &Web, object: Object<'_>, upload: &str) -> Result<(), OriginError> {
        parts::abort(self, web, object, upload).await
    }

    /// Google copies large objects between locations in several steps.
    async fn copy(
        &self,
        web: &Web,
        from: Object<'_>,
        to: Object<'_>,
        if_match: Option<&str>,
        headers: Option<&ObjectHeaders>,
    ) -> Result<Written, OriginError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Step {
            done: bool,
            rewrite_token: Option<String>,
            resource: Option<Resource>,
        }
        no_tags(to.0, headers.map_or("", |headers| &headers.tags))?;
        let about = About { if_match, ..About::object(&self.site, to.0, to.1.as_str()) };
        let target = utf8_percent_encode(to.1.as_str(), QUERY);
        let path = format!("{}/rewriteTo/b/{}/o/{target}", object_path(from), to.0.name);
        let body = headers.map(|headers| serde_json::to_string(&Resource::of(headers)).unwrap_or_default());
        let body = Bytes::from(body.unwrap_or_default());
        let json = [("content-type", "application/json".to_owned())];
        let json = if body.is_empty() { &json[..0] } else { &json[..] };
        let mut token = None::<String>;
        loop {
            let mut query = Vec::new();
            query.extend(if_match.map(|generation| ("ifSourceGenerationMatch", generation)));
            query.extend(token.as_deref().map(|token| ("rewriteToken", token)));
            let build = |body| self.request(Method::POST, &path, &query, json, body);
            let read = |answer: &Response<Vec<u8>>| {
                let step = from_json::<Step>(answer.body());
                step.map_err(|error| {
                    Refusal::lasting(about.protocol("the state of a copy", error.to_string()))
                })
            };
            let step = web.change(self.asked(about), Source::Memory(body.clone()), build, read).await?;
            match step {
                Step { done: true, resource: Some(resource), .. } => return Ok(resource.written()),
                Step { rewrite_token: Some(next), .. } if token.as_ref() != Some(&next) => token = Some(next),
                _ => return Err(about.protocol("a copy that advances", "the same state again").unsure()),
            }
        }
    }

    async fn set_tags(
        &self,
        _: &Web,
        (bucket, _): Object<'_>,
        tags: &[(String, String)],
    ) -> Result<(), OriginError> {
        no_tags(bucket, tags.first().map_or("", |(name, _)| name))
    }
}

/// Refuses tags.
fn no_tags(bucket: &RemoteBucket, tags: &str) -> Result<(), OriginError> {
    let about = About { endpoint: "Google Cloud Storage", bucket: Some(bucket), object: "", if_match: None };
    match tags.is_empty() {
        true => Ok(()),
        false => Err(about.unsupported("objects there have no tags; use metadata")),
    }
}

/// The query parameter for the conditions of a change. An `If-Match` ETag that is not a generation can never match: the
/// function then fails with an error made from `about`.
fn condition(
    about: About<'_>,
    conditions: &ChangeConditions,
) -> Result<Option<(&'static str, String)>, OriginError> {
    let plain = |tag: &str| tag.trim().trim_matches('"').to_owned();
    match (&conditions.if_match, &conditions.if_none_match) {
        (None, None) => Ok(None),
        (Some(tag), None) if tag == "*" => Ok(Some(("ifGenerationNotMatch", "0".into()))),
        (None, Some(tag)) if tag == "*" => Ok(Some(("ifGenerationMatch", "0".into()))),
        (Some(tag), None) if is_generation(&plain(tag)) => Ok(Some(("ifGenerationMatch", plain(tag)))),
        (None, Some(tag)) if is_generation(&plain(tag)) => Ok(Some(("ifGenerationNotMatch", plain(tag)))),
        (Some(tag), None) if !tag.contains(',') => Err(About { if_match: Some(tag), ..about }.changed()),
        (None, Some(tag)) if !tag.contains(',') => Ok(None),
        _ => Err(about.unsupported("more than one ETag in the conditions of a change")),
    }
}

/// Google answers 304 if `ifGenerationNotMatch` fails, also to a change.
fn unmet(about: About<'_>, error: OriginError) -> OriginError {
    if matches!(error, OriginError::Denied { status: 304, .. }) { about.changed() } else { error }
}

/// The result of a write.
fn written(about: About<'_>, answer: &Response<Vec<u8>>) -> Result<Written, Refusal> {
    let resource = from_json::<Resource>(answer.body());
    let resource = resource.ok().filter(|resource| resource.generation.is_some());
    let none = || Refusal::lasting(about.protocol("the written object's resource", "another document"));
    resource.map(Resource::written).ok_or_else(none)
}
