//! Signature Version 2 in presigned URLs and forms. boto3 makes these by default.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use hmac::{Hmac, Mac};
use sha1::Sha1;
use weir_http::{Head, query_pairs};
use weir_types::limits::{PRESIGNED_SECONDS_MAX, SIGNATURE_SKEW_SECONDS_MAX};

use crate::gate::unchained;
use crate::sigv4::AccessKeys;
use crate::{Denied, Grant, is_session_token};

/// The query parameters that the signature covers, in its order.
const SIGNED: [&str; 22] = [
    "acl",
    "cors",
    "delete",
    "lifecycle",
    "location",
    "logging",
    "partNumber",
    "policy",
    "response-cache-control",
    "response-content-disposition",
    "response-content-encoding",
    "response-content-language",
    "response-content-type",
    "response-expires",
    "tagging",
    "torrent",
    "uploadId",
    "uploads",
    "versionId",
    "versioning",
    "versions",
    "website",
];

/// The parameters that may come without a signature. Any other one could turn the link into another operation.
const UNSIGNED: [&str; 20] = [
    "AWSAccessKeyId",
    "Expires",
    "Signature",
    "content-md5",
    "content-type",
    "continuation-token",
    "delimiter",
    "encoding-type",
    "fetch-owner",
    "key-marker",
    "list-type",
    "marker",
    "max-keys",
    "max-parts",
    "max-uploads",
    "part-number-marker",
    "prefix",
    "start-after",
    "upload-id-marker",
    "version-id-marker",
];

/// Whether a query parameter stands for a header field. The server must add it to the head before it asks the gate.
pub fn stands_for_field(parameter: &str) -> bool {
    matches!(parameter, "content-md5" | "content-type") || parameter.starts_with("x-amz-")
}

/// Checks a presigned URL. `path` is the request's path in path style.
pub(crate) fn admit_query(keys: &AccessKeys, head: &Head<'_>, path: &str, now: u64) -> Result<Grant, Denied> {
    let mut pairs = query_pairs(head.query).collect::<Result<Vec<_>, _>>().map_err(|_| Denied::BadEscape)?;
    pairs.sort_by(|a, b| a.0.cmp(&b.0));
    let is_known = |name: &str| SIGNED.contains(&name) || UNSIGNED.contains(&name) || stands_for_field(name);
    if pairs.windows(2).any(|two| two[0].0 == two[1].0) || !pairs.iter().all(|(name, _)| is_known(name)) {
        return Err(Denied::MalformedQuery(
            "Signature Version 2 does not cover all these parameters: use Version 4",
        ));
    }
    let value = |wanted: &str| pairs.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.as_ref());
    let (Some(id), Some(expires), Some(signature)) =
        (value("AWSAccessKeyId"), value("Expires"), value("Signature"))
    else {
        return Err(Denied::MalformedQuery("expected AWSAccessKeyId, Expires and Signature"));
    };
    match expires.parse::<u64>() {
        Ok(end) if end < now => return Err(Denied::Expired),
        Ok(end) if end - now <= PRESIGNED_SECONDS_MAX + SIGNATURE_SKEW_SECONDS_MAX => {}
        _ => return Err(Denied::MalformedQuery("Expires: expected a time within 604800 seconds")),
    }
    let field = |name| head.header(name).unwrap_or_default();
    let start = format!(
        "{}\n{}\n{}\n{expires}\n{}",
        head.method,
        field("content-md5"),
        field("content-type"),
        amz_lines(head)
    );
    let signed = pairs.iter().filter(|(name, _)| SIGNED.contains(&name.as_ref()));
    let signed: Vec<_> = signed
        .map(|(name, value)| [&**name, if value.is_empty() { "" } else { "=" }, &**value].concat())
        .collect();
    let query = if signed.is_empty() { String::new() } else { format!("?{}", signed.join("&")) };
    // Some clients sign the path of a bucket with a final slash, and send it without.
    let of_bucket = (!is_object(path)).then_some("/");
    let texts = std::iter::once("").chain(of_bucket).map(|slash| format!("{start}{path}{slash}{query}"));
    let token = head.header("x-amz-security-token").filter(|token| is_session_token(token));
    keys.admit((id, token), now, |key| {
        let is_valid = texts.into_iter().any(|text| is_signed(key.secret().expose(), &text, signature));
        if is_valid { unchained(head) } else { Err(Denied::Signature) }
    })
}

fn is_object(path: &str) -> bool {
    path.strip_prefix("/s3/").or(path.strip_prefix('/')).is_none_or(|rest| rest.contains('/'))
}

/// A line for each `x-amz-` field, in the order of their names.
fn amz_lines(head: &Head<'_>) -> String {
    let mut names: Vec<String> = head.iter().map(|(name, _)| name.to_ascii_lowercase()).collect();
    names.retain(|name| name.starts_with("x-amz-"));
    names.sort();
    names.dedup();
    names.iter().map(|name| format!("{name}:{}\n", Vec::from_iter(head.headers(name)).join(","))).collect()
}

/// Whether `signature` is the one that the secret gives the text. The comparison takes constant time.
pub(crate) fn is_signed(secret: &[u8], text: &str, signature: &str) -> bool {
    let Ok(mac) = Hmac::<Sha1>::new_from_slice(secret) else { return false };
    BASE64.decode(signature).is_ok_and(|signature| mac.chain_update(text).verify_slice(&signature).is_ok())
}
