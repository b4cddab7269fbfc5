//! Multipart uploads, and copies and tags of objects.

mod copy;
mod list;
mod list_parts;

use std::time::SystemTime;

use bytes::Bytes;
use http::{HeaderMap, Method};
use weir_types::{ChecksumKind, ObjectName};
use weir_xml::Element;

use super::change::{Ask, written};
use super::checksums::{self, Use};
use super::client::Client;
use super::delete::escaped;
use super::put::describe;
use super::sign;
use crate::backend::Object;
use crate::endpoint::Endpoint;
use crate::rest::{About, plain_etag, text};
use crate::{
    ChangeConditions, Completion, CopyCall, CopySource, Made, ObjectHeaders, OriginError, RemoteBucket,
    UploadChecksum, Written,
};

/// Most abort requests for one upload. A part whose answer was lost may reach the origin after the first abort.
const ABORTS_MAX: usize = 3;
/// The header that names the kind of an upload's checksums, in the request and in its answer.
const ALGORITHM: &str = "x-amz-checksum-algorithm";

impl Client {
    /// Begins an upload and returns its ID.
    pub(crate) async fn begin_upload(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
        headers: &ObjectHeaders,
    ) -> Result<String, OriginError> {
        Ok(self
            .begin_stating(&*self.route(bucket, object.as_str()).await?, (bucket, object), headers, None)
            .await?
            .0)
    }

    /// Begins an upload that keeps this checksum, or else a plain one. Returns its ID, and whether it keeps the checksum.
    pub(crate) async fn begin_checked_upload(
        &self,
        (bucket, object): Object<'_>,
        headers: &ObjectHeaders,
        checksum: UploadChecksum,
    ) -> Result<(String, bool), OriginError> {
        let endpoint = self.route(bucket, object.as_str()).await?;
        let begin = |checksum| self.begin_stating(&endpoint, (bucket, object), headers, checksum);
        if endpoint.refused_checksums.has(Use::Upload(checksum)) {
            return begin(None).await;
        }
        match begin(Some(checksum)).await {
            Ok((id, true)) => return Ok((id, true)),
            // It is unknown whether this upload would demand checksums of its parts, or refuse them.
            Ok((id, false)) => self.abort_upload(bucket, object, &id).await?,
            Err(error) if checksums::may_be_unknown(&error) => {}
            Err(error) => return Err(error),
        }
        let begun = begin(None).await?;
        endpoint.refused_checksums.note(&endpoint.url, Use::Upload(checksum));
        Ok(begun)
    }

    /// Returns the ID of a new upload, and whether the origin's answer confirms the checksum.
    async fn begin_stating(
        &self,
        endpoint: &Endpoint,
        (bucket, object): Object<'_>,
        headers: &ObjectHeaders,
        checksum: Option<UploadChecksum>,
    ) -> Result<(String, bool), OriginError> {
        let about = About::object(endpoint, bucket, object.as_str());
        let mut ask = Ask::new(Method::POST, bucket, object.as_str(), sign::hash(b""));
        ask.query = vec![("uploads", "")];
        describe(&mut ask, headers);
        let algorithm = checksum.and_then(|checksum| checksums::algorithm(checksum.kind));
        algorithm.into_iter().for_each(|name| ask.header(ALGORITHM, name));
        // Servers that do not know this header keep composite checksums.
        if checksum.is_some_and(|checksum| !checksum.is_composite) {
            ask.header("x-amz-checksum-type", "FULL_OBJECT");
        }
        let root = "InitiateMultipartUploadResult";
        let begun = self.change_by_document(endpoint, about, &ask, &Bytes::new(), root).await;
        let (document, head) = self.note(bucket, begun)?;
        let is_confirmed =
            algorithm.zip(text(&head, ALGORITHM)).is_some_and(|(asked, got)| got.eq_ignore_ascii_case(asked));
        match document.word_of("UploadId") {
            "" => Err(about.protocol("an UploadId", "none")),
            id => Ok((id.to_owned(), is_confirmed)),
        }
    }

    /// Completes an upload.
    pub(crate) async fn complete_by(
        &self,
        (bucket, object): Object<'_>,
        upload: &str,
        Completion { parts, checksums, expected, early }: &Completion,
        conditions: &ChangeConditions,
    ) -> Result<Made, OriginError> {
        let endpoint = self.route(bucket, object.as_str()).await?;
        let about = About {
            if_match: conditions.if_match.as_deref(),
            ..About::object(&endpoint, bucket, object.as_str())
        };
        let part = |(at, (number, etag)): (usize, &(u32, String))| {
            let (etag, sum) =
                (escaped(etag), checksums.get(at).and_then(checksums::element).unwrap_or_default());
            format!("<Part><PartNumber>{number}</PartNumber><ETag>&quot;{etag}&quot;</ETag>{sum}</Part>")
        };
        let parts_text: String = parts.iter().enumerate().map(part).collect();
        let body = Bytes::from(format!("<CompleteMultipartUpload>{parts_text}</CompleteMultipartUpload>"));
        let mut ask = Ask::new(Method::POST, bucket, object.as_str(), sign::hash(&body));
        ask.query = vec![("uploadId", upload)];
        ask.conditions(conditions);
        expected.iter().for_each(|(name, value)| ask.header(name, value));
        ask.early = Some(early);
        let root = "CompleteMultipartUploadResult";
        match self.change_by_document(&endpoint, about, &ask, &body, root).await {
            Ok((document, head)) => Ok(made(&document, &head)),
            Err(error) => match self.completed_before(bucket, object, parts, &error).await {
                Some(written) => Ok(written.into()),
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
        is_same.then(|| facts.into())
    }

    /// Removes an upload with its parts. It is no error if there is none.
    pub(crate) async fn abort_upload(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
        upload: &str,
    ) -> Result<(), OriginError> {
        let endpoint = self.route(bucket, object.as_str()).await?;
        let about = About::object(&endpoint, bucket, object.as_str());
        let mut ask = Ask::new(Method::DELETE, bucket, object.as_str(), sign::hash(b""));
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
        let if_match = if_match.and_then(super::facts::quoted_etag);
        let conditions = Vec::from_iter(if_match.map(|etag| ("x-amz-copy-source-if-match", etag)));
        let source = CopySource { bucket: from.clone(), name: source.clone(), conditions };
        let (replaces_metadata, headers) = (headers.is_some(), headers.cloned().unwrap_or_default());
        let call = CopyCall { replaces_metadata, headers, ..CopyCall::of(source) };
        Ok(self.copy_by((to, object), &call).await?.written)
    }

    /// Replaces an object's tags.
    pub(crate) async fn set_tags(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
        tags: &[(String, String)],
    ) -> Result<(), OriginError> {
        let endpoint = self.route(bucket, object.as_str()).await?;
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
        let mut ask = Ask::new(method, bucket, object.as_str(), sign::hash(&body));
        ask.query = vec![("tagging", "")];
        self.note(bucket, self.change(&endpoint, about, &ask, &body).await).map(drop)
    }
}

/// The result of a write, from the XML document of its answer. The version comes from the answer's `head`.
fn made(document: &Element, head: &HeaderMap) -> Made {
    let of_head = written(head);
    let etag = Some(plain_etag(document.word_of("ETag"))).filter(|etag| !etag.is_empty());
    Made {
        written: Written { etag, modified: modified_in(document).or(of_head.modified), ..of_head },
        checksum: checksum_in(document),
        source_version: text(head, "x-amz-copy-source-version-id").filter(|version| version != "null"),
    }
}

fn modified_in(element: &Element) -> Option<SystemTime> {
    super::list::instant(element.word_of("LastModified"))
}

/// The flexible checksum among the children of an element.
fn checksum_in(element: &Element) -> Option<(ChecksumKind, String)> {
    checksums::KINDS.into_iter().find_map(|(kind, _, name)| {
        let value = element.word_of(&format!("Checksum{name}"));
        (!value.is_empty()).then(|| (kind, value.to_owned()))
    })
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
