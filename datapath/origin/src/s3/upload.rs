//! Multipart uploads, and copies and tags of objects.

use bytes::Bytes;
use http::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use weir_types::{ChecksumKind, ObjectName};

use super::change::Ask;
use super::client::Client;
use super::delete::escaped;
use super::put::describe;
use super::signed;
use super::xml::Element;
use crate::rest::{About, plain_etag};
use crate::{ChangeConditions, ObjectHeaders, OriginError, RemoteBucket, Written};

/// Most abort requests for one upload. A part whose answer was lost may reach the origin after the first abort.
const ABORTS_MAX: usize = 3;
/// The characters that are percent-encoded in the header with the path of a copy's source.
const PATH: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');

impl Client {
    /// Begins an upload and returns its ID.
    pub(crate) async fn begin_upload(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
        headers: &ObjectHeaders,
    ) -> Result<String, OriginError> {
        let endpoint = self.route(bucket).await?;
        let about = About::object(&endpoint, bucket, object.as_str());
        let mut ask = Ask::new(Method::POST, bucket, object.as_str(), signed::hash(b""));
        ask.query = vec![("uploads", "")];
        describe(&mut ask, headers);
        let root = "InitiateMultipartUploadResult";
        let begun = self.change_by_document(&endpoint, about, &ask, &Bytes::new(), root).await;
        let (document, _) = self.note(bucket, begun)?;
        match document.word_of("UploadId") {
            "" => Err(about.protocol("an UploadId", "none")),
            id => Ok(id.to_owned()),
        }
    }

    /// Completes an upload from these parts: number and ETag, in order.
    pub(crate) async fn complete_upload(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
        upload: &str,
        parts: &[(u32, String)],
        conditions: &ChangeConditions,
    ) -> Result<Written, OriginError> {
        let endpoint = self.route(bucket).await?;
        let about = About {
            if_match: conditions.if_match.as_deref(),
            ..About::object(&endpoint, bucket, object.as_str())
        };
        let part = |(number, etag): &(u32, String)| {
            format!(
                "<Part><PartNumber>{number}</PartNumber><ETag>&quot;{}&quot;</ETag></Part>",
                escaped(etag)
            )
        };
        let parts_text: String = parts.iter().map(part).collect();
        let body = Bytes::from(format!("<CompleteMultipartUpload>{parts_text}</CompleteMultipartUpload>"));
        let mut ask = Ask::new(Method::POST, bucket, object.as_str(), signed::hash(&body));
        ask.query = vec![("uploadId", upload)];
        ask.conditions(conditions);
        let root = "CompleteMultipartUploadResult";
        match self.change_by_document(&endpoint, about, &ask, &body, root).await {
            Ok((document, head)) => Ok(described(&document, head)),
            Err(error) => match self.completed_before(bucket, object, parts, &error).await {
                Some(written) => Ok(written),
                None => self.note(bucket, Err(error)),
            },
        }
    }

    /// Finds the object if an earlier request completed the upload but its answer was lost. A retry then fails with
    /// `error`, because the upload is gone or a condition on the object does not hold.
    async fn completed_before(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
        parts: &[(u32, String)],
        error: &OriginError,
    ) -> Option<Written> {
        let may_be_done = match error {
            OriginError::NotFound { .. } => true,
            OriginError::Unsure(error) => {
                matches!(**error, OriginError::NotFound { .. } | OriginError::Changed { .. })
            }
            _ => false,
        };
        let expected = etag_of(parts).filter(|_| may_be_done)?;
        let facts = self.head(bucket, object).await.ok()?;
        let is_same = facts.etag.as_ref() == Some(&expected);
        is_same.then_some(Written { etag: facts.etag, version: facts.version, modified: facts.last_modified })
    }

    /// Removes an upload with its parts. It is no error if there is none.
    pub(crate) async fn abort_upload(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
        upload: &str,
    ) -> Result<(), OriginError> {
        let endpoint = self.route(bucket).await?;
        let about = About::object(&endpoint, bucket, object.as_str());
        let mut ask = Ask::new(Method::DELETE, bucket, object.as_str(), signed::hash(b""));
        ask.query = vec![("uploadId", upload)];
        for _ in 0..ABORTS_MAX {
            match self.change(&endpoint, about, &ask, &Bytes::new()).await {
                Ok(_) => {}
                Err(OriginError::NotFound { .. }) => break,
                Err(OriginError::Unsure(error)) if matches!(*error, OriginError::NotFound { .. }) => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Copies an object at the origin, if it still has the ETag `if_match`. Without `headers` the copy gets the
    /// source's metadata.
    pub(crate) async fn copy(
        &self,
        (from, source): (&RemoteBucket, &ObjectName),
        (to, object): (&RemoteBucket, &ObjectName),
        if_match: Option<&str>,
        headers: Option<&ObjectHeaders>,
    ) -> Result<Written, OriginError> {
        let endpoint = self.route(to).await?;
        let about = About { if_match, ..About::object(&endpoint, to, object.as_str()) };
        let mut ask = Ask::new(Method::PUT, to, object.as_str(), signed::hash(b""));
        let path = utf8_percent_encode(source.as_str(), PATH);
        ask.header("x-amz-copy-source", format!("/{}/{path}", from.name));
        if let Some(etag) = if_match.and_then(super::facts::quoted_etag) {
            ask.header("x-amz-copy-source-if-match", etag);
        }
        if let Some(headers) = headers {
            ask.header("x-amz-metadata-directive", "REPLACE");
            describe(&mut ask, headers);
        }
        let copied = self.change_by_document(&endpoint, about, &ask, &Bytes::new(), "CopyObjectResult").await;
        let (document, head) = self.note(to, copied)?;
        Ok(described(&document, head))
    }

    /// Replaces an object's tags.
    pub(crate) async fn set_tags(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
        tags: &[(String, String)],
    ) -> Result<(), OriginError> {
        let endpoint = self.route(bucket).await?;
        let about = About::object(&endpoint, bucket, object.as_str());
        let tag = |(key, value): &(String, String)| {
            format!("<Tag><Key>{}</Key><Value>{}</Value></Tag>", escaped(key), escaped(value))
        };
        let body = match tags {
            [] => Bytes::new(),
            tags => {
                let tags: String = tags.iter().map(tag).collect();
                Bytes::from(format!("<Tagging><TagSet>{tags}</TagSet></Tagging>"))
            }
        };
        let method = if tags.is_empty() { Method::DELETE } else { Method::PUT };
        let mut ask = Ask::new(method, bucket, object.as_str(), signed::hash(&body));
        ask.query = vec![("tagging", "")];
        self.note(bucket, self.change(&endpoint, about, &ask, &body).await).map(drop)
    }
}

/// The result of a write, from the XML document of its answer. The version comes from the answer's `head`.
fn described(document: &Element, head: Written) -> Written {
    let etag = Some(plain_etag(document.word_of("ETag"))).filter(|etag| !etag.is_empty());
    let modified = OffsetDateTime::parse(document.word_of("LastModified"), &Rfc3339).ok().map(Into::into);
    Written { etag, modified: modified.or(head.modified), ..head }
}

/// The ETag that S3 gives an object of these parts: the MD5 of the parts' MD5s, and their number. `None` if a
/// part's ETag is no MD5.
fn etag_of(parts: &[(u32, String)]) -> Option<String> {
    let digests: Vec<Vec<u8>> = parts
        .iter()
        .map(|(_, etag)| hex::decode(etag).ok().filter(|md5| md5.len() == 16))
        .collect::<Option<_>>()?;
    let md5 = weir_types::checksum::of(ChecksumKind::Md5, &digests.concat());
    Some(format!("{}-{}", md5.hex(), parts.len()))
}
