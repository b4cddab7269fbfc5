//! Writes and deletions of blobs.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Method, Response};
use quick_xml::escape::escape;

use super::{Azure, answer, blocks, directories, names};
use crate::backend::Object;
use crate::rest::{About, Bodies, Reads, Source, Web, Writes};
use crate::{ChangeConditions, ObjectHeaders, OriginError, PutCall, Written};

/// Header fields: names in lower case, and values.
pub(super) type Fields = Vec<(String, String)>;

/// The fields that describe a blob.
pub(super) fn described(headers: &ObjectHeaders) -> Fields {
    let c = &headers.content;
    let fields = [
        ("x-ms-blob-content-type", &c.content_type),
        ("x-ms-blob-cache-control", &c.cache_control),
        ("x-ms-blob-content-disposition", &c.disposition),
        ("x-ms-blob-content-encoding", &c.encoding),
        ("x-ms-blob-content-language", &c.language),
    ];
    let fields = fields.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value.clone()?)));
    let user = headers.user.iter();
    let user = user
        .map(|(name, value)| (format!("x-ms-meta-{}", names::encoded(name)).to_lowercase(), value.clone()));
    let tags = (!headers.tags.is_empty()).then(|| ("x-ms-tags".to_owned(), headers.tags.clone()));
    // S3's storage classes have no exact counterparts in Azure. Send the class only if it names an Azure access tier.
    let tier = headers.storage_class.as_deref().and_then(|class| {
        ["Hot", "Cool", "Cold", "Archive"].into_iter().find(|tier| tier.eq_ignore_ascii_case(class))
    });
    let tier = tier.map(|tier| ("x-ms-access-tier".to_owned(), tier.to_owned()));
    fields.chain(user).chain(tags).chain(tier).collect()
}

pub(super) fn conditions(conditions: &ChangeConditions) -> Fields {
    let fields = [("if-match", &conditions.if_match), ("if-none-match", &conditions.if_none_match)];
    fields.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value.clone()?))).collect()
}

impl Writes for Azure {
    async fn put(
        &self,
        web: &Web,
        object: Object<'_>,
        call: &PutCall,
        mut bodies: Bodies,
    ) -> Result<Written, OriginError> {
        let if_match = call.conditions.if_match.as_deref();
        let about = About { if_match, ..About::object(&self.site, object.0, object.1.as_str()) };
        let mut headers = described(&call.headers);
        headers.push(("x-ms-blob-type".into(), "BlockBlob".into()));
        headers.extend(conditions(&call.conditions));
        headers.extend(call.md5.get().map(|md5| ("content-md5".to_owned(), STANDARD.encode(md5))));
        let is_directory = call.bytes == 0 && directories::may_be_one(self, web, object).await?;
        let path = if is_directory {
            directories::prepare_put(self, web, object, &mut headers).await?;
            self.path_or_directory(web, object).await?
        } else {
            self.object_path(web, object).await?
        };
        let build = |body| self.request(Method::PUT, &path, &[], &headers, body);
        let read = |response: &Response<Vec<u8>>| Ok(answer::written(response.headers()));
        let body = Source::stream(&mut bodies, call.bytes);
        match web.change(self.asked(about), body, build, read).await {
            // The directory may exist already.
            Err(error @ (OriginError::Changed { .. } | OriginError::Denied { status: 409, .. }))
                if is_directory && call.conditions == ChangeConditions::default() =>
            {
                self.head(web, object).await.map(Written::from).map_err(|_| error)
            }
            done => done,
        }
    }

    /// Azure refuses to delete a blob that has snapshots. They are their owner's backups, so the node leaves it at that.
    async fn delete(
        &self,
        web: &Web,
        object: Object<'_>,
        terms: &ChangeConditions,
    ) -> Result<(), OriginError> {
        if directories::may_be_one(self, web, object).await? {
            return directories::delete(self, web, object, terms).await;
        }
        match self.delete_path(web, object, &self.object_path(web, object).await?, terms).await {
            Err(error) if directories::is_not_empty(&error) => {
                Err(About::object(&self.site, object.0, object.1.as_str()).absent())
            }
            deleted => deleted,
        }
    }

    async fn begin(
        &self,
        web: &Web,
        object: Object<'_>,
        headers: &ObjectHeaders,
    ) -> Result<String, OriginError> {
        blocks::begin(self, web, object, headers).await
    }

    async fn put_part(
        &self,
        web: &Web,
        object: Object<'_>,
        part: (&str, u32),
        call: &PutCall,
        bodies: Bodies,
    ) -> Result<Written, OriginError> {
        blocks::put(self, web, object, part, call, bodies).await
    }

    async fn complete(
        &self,
        web: &Web,
        object: Object<'_>,
        upload: &str,
        parts: &[(u32, String)],
        conditions: &ChangeConditions,
    ) -> Result<Written, OriginError> {
        blocks::complete(self, web, object, (upload, parts), conditions).await
    }

    /// Sends no request: after a week, Azure itself deletes blocks that no block list has committed.
    async fn abort(&self, _: &Web, _: Object<'_>, _: &str) -> Result<(), OriginError> {
        Ok(())
    }

    async fn copy(
        &self,
        _: &Web,
        _: Object<'_>,
        (to, _): Object<'_>,
        _: Option<&str>,
        _: Option<&ObjectHeaders>,
    ) -> Result<Written, OriginError> {
        Err(About::bucket(&self.site, to).unsupported("copies within Azure"))
    }

    async fn set_tags(
        &self,
        web: &Web,
        object: Object<'_>,
        tags: &[(String, String)],
    ) -> Result<(), OriginError> {
        let about = About::object(&self.site, object.0, object.1.as_str());
        let (path, is_removal) = (self.path_or_directory(web, object).await?, tags.is_empty());
        let tag = |(key, value): &(String, String)| {
            format!("<Tag><Key>{}</Key><Value>{}</Value></Tag>", escape(key), escape(value))
        };
        let tags: String = tags.iter().map(tag).collect();
        let xml = Bytes::from(format!(
            "<?xml version=\"1.0\" encoding=\"utf-8\"?><Tags><TagSet>{tags}</TagSet></Tags>"
        ));
        let headers = [("content-type".to_owned(), "application/xml".to_owned())];
        let build = |body| self.request(Method::PUT, &path, &[("comp", "tags")], &headers, body);
        match web.change(self.asked(about), Source::Memory(xml), build, |_| Ok(())).await {
            Err(error) if is_removal => self.unless_untagged(web, object, error).await,
            done => done,
        }
    }
}

impl Azure {
    /// Deletes the blob or the empty directory at `path`. Errors name `object`.
    pub(super) async fn delete_path(
        &self,
        web: &Web,
        object: Object<'_>,
        path: &str,
        terms: &ChangeConditions,
    ) -> Result<(), OriginError> {
        let if_match = terms.if_match.as_deref();
        let about = About { if_match, ..About::object(&self.site, object.0, object.1.as_str()) };
        let headers = conditions(terms);
        let build = |body| self.request(Method::DELETE, path, &[], &headers, body);
        web.change(self.asked(about), Source::Memory(Bytes::new()), build, |_| Ok(())).await
    }
}
