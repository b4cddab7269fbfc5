//! Azure's answers: the head of a blob, and errors.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, Response, StatusCode};
use weir_types::{Checksum, ChecksumKind};
use weir_xml::Element;

use super::directories::IS_FOLDER;
use super::names;
use crate::rest::{About, Said, content, modified, plain_etag, size, text};
use crate::{OriginError, OriginObject, Written};

/// The metadata in the head of an answer about a blob. In a Data Lake account, a directory exists only as its marker, and a
/// file only without a slash at its end.
pub(super) fn facts<B>(about: About<'_>, response: &Response<B>) -> Result<OriginObject, OriginError> {
    let head = response.headers();
    if text(head, "x-ms-resource-type")
        .is_some_and(|kind| (kind == "directory") != about.object.ends_with('/'))
    {
        return Err(about.absent());
    }
    let size = size(response).ok_or_else(|| about.protocol("the size of the object", "none"))?;
    // In an answer with a range, Content-MD5 is that of the range.
    let md5 = match response.status() {
        StatusCode::PARTIAL_CONTENT => text(head, "x-ms-blob-content-md5"),
        _ => text(head, "content-md5"),
    };
    let md5 = md5.and_then(|md5| STANDARD.decode(md5).ok()).filter(|md5| md5.len() == 16);
    let user = |(name, value): (&http::HeaderName, &http::HeaderValue)| {
        let name = Some(name.as_str()).filter(|name| *name != IS_FOLDER || !about.object.ends_with('/'))?;
        let name = names::decoded(name.strip_prefix("x-ms-meta-")?);
        Some((name, String::from_utf8_lossy(value.as_bytes()).into_owned()))
    };
    Ok(OriginObject {
        size,
        etag: text(head, "etag").map(|etag| plain_etag(&etag)),
        version: text(head, "x-ms-version-id"),
        last_modified: modified(head),
        content: content(head),
        user: head.iter().filter_map(user).collect(),
        checksum: md5.map(|value| Checksum { kind: ChecksumKind::Md5, value }),
        stated_checksum: None,
        storage_class: text(head, "x-ms-access-tier").and_then(|tier| class(&tier)),
        tags: text(head, "x-ms-tag-count").and_then(|count| count.parse().ok()).unwrap_or(0),
        ..OriginObject::default()
    })
}

/// The storage class for the name of an Azure access tier. `None` for the usual tier, `Hot`.
pub(super) fn class(tier: &str) -> Option<String> {
    (!matches!(tier, "" | "Hot")).then(|| tier.to_uppercase())
}

/// The result of a write.
pub(super) fn written(head: &HeaderMap) -> Written {
    Written {
        etag: text(head, "etag").map(|etag| plain_etag(&etag)),
        version: text(head, "x-ms-version-id"),
        modified: modified(head),
        ..Written::default()
    }
}

/// Reads an error. An answer to HEAD has its code in the head only.
pub(super) fn said(head: &HeaderMap, body: &[u8]) -> Said {
    let document = Element::parse(body).unwrap_or_default();
    let code = text(head, "x-ms-error-code").unwrap_or_else(|| document.text_below("Code").to_owned());
    // Keep only the first line of the message. The second has the ID of the request, and the third the time.
    let message = document.text_below("Message").lines().next().unwrap_or_default().to_owned();
    let message = match code.as_str() {
        "SnapshotsPresent" => format!("{message} Delete the snapshots with Azure's tools first"),
        "InvalidBlobOrBlock" | "InvalidBlockList" => format!(
            "{message} Another writer of this name has dropped the blocks, or has left its own. \
             Write a small object under the name to remove them, then upload again"
        ),
        _ => message,
    };
    let (code, status) = match code.as_str() {
        "ContainerNotFound" | "ContainerBeingDeleted" | "ContainerDisabled" => ("NoSuchBucket", Some(404)),
        "BlobArchived" | "BlobBeingRehydrated" => ("InvalidObjectState", Some(403)),
        // Azure's code for a write whose condition was that the object does not exist.
        "BlobAlreadyExists" => ("PreconditionFailed", Some(412)),
        "BlobImmutableDueToPolicy" => ("AccessDenied", Some(403)),
        "PublicAccessNotPermitted" | "AuthorizationPermissionMismatch" | "AuthorizationFailure" => {
            ("AccessDenied", Some(403))
        }
        "InvalidBlockList" | "InvalidBlockId" | "InvalidBlobOrBlock" => ("InvalidPart", Some(400)),
        "Md5Mismatch" => ("BadDigest", None),
        // The status says enough.
        "BlobNotFound"
        | "ResourceNotFound"
        | "ConditionNotMet"
        | "InvalidRange"
        | "NoAuthenticationInformation" => ("", None),
        code => (code, None),
    };
    Said { status, ..Said::new(code, message) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_have_the_meaning_of_s3() {
        let check = |code: &'static str, body: &str, expected: (&str, Option<u16>, &str)| {
            let mut head = HeaderMap::new();
            if !code.is_empty() {
                head.insert("x-ms-error-code", code.parse().unwrap());
            }
            let said = said(&head, body.as_bytes());
            assert_eq!((said.code.as_str(), said.status, said.message.as_str()), expected, "{code}");
        };
        check("BlobArchived", "", ("InvalidObjectState", Some(403), ""));
        check("BlobNotFound", "", ("", None, ""));
        let xml = "\u{feff}<?xml version=\"1.0\"?><Error><Code>ServerBusy</Code><Message>Busy.\nRequestId:1</Message></Error>";
        check("", xml, ("ServerBusy", None, "Busy."));
        check("", "", ("", None, ""));
    }
}
