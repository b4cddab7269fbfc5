//! Reads and writes the documents of a bucket, whatever their kind.

use weir_types::limits::DOCUMENT_BYTES_MAX;
use weir_types::{Document, DocumentKind, PublicAccessBlock};

use crate::documents::parse_tagging;
use crate::error::{Result, S3Code, S3Error};
use crate::render::{CONTENT_TYPE, tag_set};
use crate::tags::BUCKET_TAGS_MAX;
use crate::xml::{self, Shape, Writer, malformed};
use crate::{cors, lifecycle, policy};

const BLOCK: &str = "PublicAccessBlockConfiguration";
const SWITCHES: [&str; 4] =
    ["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"];

/// Reads a document for the bucket with this name.
pub fn parse(kind: DocumentKind, body: &[u8], bucket: &str) -> Result<Document> {
    match kind {
        DocumentKind::Policy => policy::parse(body, bucket).map(Document::Policy),
        // The limits on their number and length bound the tags.
        DocumentKind::Tags => parse_tagging(body, BUCKET_TAGS_MAX).map(Document::from),
        _ if body.len() > DOCUMENT_BYTES_MAX => {
            let text =
                format!("the document has {} bytes: expected at most {DOCUMENT_BYTES_MAX}", body.len());
            Err(S3Error::new(S3Code::MaxMessageLengthExceeded, text))
        }
        DocumentKind::PublicAccessBlock => block(body).map(Document::PublicAccessBlock),
        DocumentKind::Lifecycle => lifecycle::parse(body),
        DocumentKind::Cors => cors::parse(body).map(Document::Cors),
    }
}

/// One sentence for each part of a document that probably does not do what its author wants. `is_user` knows the names
/// of the cluster's users.
pub fn doubts(document: &Document, is_remote: bool, is_user: &dyn Fn(&str) -> bool) -> Vec<String> {
    match document {
        Document::Policy(policy) => policy::effect::doubts(policy, is_remote, is_user),
        Document::Cors(rules) => cors::doubts(rules),
        Document::Lifecycle { rules, .. } => {
            let odd = rules.iter().filter(|rule| rule.prefix.contains('*') || rule.prefix.starts_with('/'));
            odd.map(|rule| {
                format!(
                    "the lifecycle rule {:?} is only for keys that begin with exactly {:.100?}",
                    rule.id, rule.prefix
                )
            })
            .collect()
        }
        Document::PublicAccessBlock(_) | Document::Tags(_) => Vec::new(),
    }
}

fn block(body: &[u8]) -> Result<PublicAccessBlock> {
    let root = xml::parse(body, BLOCK)?;
    root.expect_only(&SWITCHES)?;
    let [acls, ignored, policy, restricted] = SWITCHES.map(|name| {
        let text = root.optional(name).unwrap_or("false").trim().to_ascii_lowercase();
        text.parse().map_err(|_| malformed(format!("{name}: expected true or false")))
    });
    Ok(PublicAccessBlock {
        block_public_acls: acls?,
        ignore_public_acls: ignored?,
        block_public_policy: policy?,
        restrict_public_buckets: restricted?,
    })
}

/// The content type and the text of a document.
pub fn render(document: &Document) -> (&'static str, Vec<u8>) {
    let xml = match document {
        Document::Policy(policy) => return ("application/json", policy.text.clone().into()),
        Document::PublicAccessBlock(b) => {
            let mut w = Writer::new(BLOCK);
            let values =
                [b.block_public_acls, b.ignore_public_acls, b.block_public_policy, b.restrict_public_buckets];
            SWITCHES.into_iter().zip(values).for_each(|(name, value)| w.value(name, value));
            w.finish()
        }
        Document::Lifecycle { xml, .. } => xml.clone().into(),
        Document::Cors(rules) => cors::render(rules),
        Document::Tags(tags) => tag_set(tags.iter().map(|(key, value)| (key.as_str(), value.as_str()))),
    };
    (CONTENT_TYPE, xml)
}

/// The answer to a read of a document that the bucket does not have.
pub fn absent(kind: DocumentKind) -> S3Error {
    S3Error::from(match kind {
        DocumentKind::Policy => S3Code::NoSuchBucketPolicy,
        DocumentKind::PublicAccessBlock => S3Code::NoSuchPublicAccessBlockConfiguration,
        DocumentKind::Lifecycle => S3Code::NoSuchLifecycleConfiguration,
        DocumentKind::Cors => S3Code::NoSuchCORSConfiguration,
        DocumentKind::Tags => S3Code::NoSuchTagSet,
    })
}

/// The answer to GetBucketPolicyStatus.
pub fn policy_status(is_public: bool) -> Vec<u8> {
    let mut w = Writer::new("PolicyStatus");
    w.value("IsPublic", is_public);
    w.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_that_no_client_could_read_back_is_refused() {
        let lifecycle = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Prefix>@</Prefix></Filter>\
                         <Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>";
        let cors = "<CORSConfiguration><CORSRule><ID>@</ID><AllowedOrigin>*</AllowedOrigin>\
                    <AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>";
        for (kind, body) in [(DocumentKind::Lifecycle, lifecycle), (DocumentKind::Cors, cors)] {
            let read = |text: &str| parse(kind, body.replace('@', text).as_bytes(), "b").map_err(|e| e.code);
            for text in ["\0", "\u{1}", "&#x1b;", "<![CDATA[\u{8}]]>", "\u{ffff}"] {
                assert_eq!(read(text).err(), Some(S3Code::MalformedXML), "{text:?}");
            }
            let document = read("a\tb\n&#13;ü&amp;").unwrap();
            assert_eq!(parse(kind, &render(&document).1, "b").unwrap(), document);
        }
    }
}
