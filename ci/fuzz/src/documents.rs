//! Documents of buckets, event messages of origins, and uploads by form.

use weir_s3::bucket_documents::{parse, render};
use weir_s3::form::{Form, Parts};
use weir_types::{BucketName, DocumentKind};

/// A document that is accepted must be shown in a form that is accepted too.
pub(crate) fn document(body: &[u8]) -> bool {
    use DocumentKind::{Cors, Lifecycle, Policy, PublicAccessBlock, Tags};
    let is_accepted = |kind: &DocumentKind| {
        let Ok(document) = parse(*kind, body, "b") else { return false };
        let (_, shown) = render(&document);
        assert!(shown.len() > weir_types::limits::DOCUMENT_BYTES_MAX || parse(*kind, &shown, "b").is_ok());
        true
    };
    [Policy, PublicAccessBlock, Lifecycle, Cors, Tags].into_iter().filter(is_accepted).count() > 0
}

pub(crate) fn documents() -> Vec<Vec<u8>> {
    crate::texts(&[
        r#"{"Version":"2012-10-17","Statement":[{"Effect":"Deny","NotPrincipal":{"AWS":["ann"]},"Action":"s3:Get*",
            "Resource":["arn:aws:s3:::b/${aws:username}/*.k?y"],"Condition":{"NotIpAddress":{"aws:SourceIp":"10.0.0.0/8"},
            "DateLessThan":{"aws:CurrentTime":"2030-01-31T00:00:00Z"},"ForAnyValue:StringLike":{"s3:RequestObjectTagKeys":"a*"}}}]}"#,
        "<LifecycleConfiguration><Rule><ID>a</ID><Status>Enabled</Status><Filter><And><Prefix>p</Prefix>\
         <Tag><Key>k</Key><Value>v</Value></Tag><ObjectSizeLessThan>9</ObjectSizeLessThan></And></Filter>\
         <Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>",
        "<CORSConfiguration><CORSRule><AllowedOrigin>https://*.a</AllowedOrigin><AllowedMethod>GET</AllowedMethod>\
         <ExposeHeader>ETag</ExposeHeader><MaxAgeSeconds>9</MaxAgeSeconds></CORSRule></CORSConfiguration>",
        "<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls></PublicAccessBlockConfiguration>",
    ])
}

pub(crate) fn costly(size: usize) -> Vec<Vec<u8>> {
    let resource = r#"{"Statement":{"Effect":"Deny","Principal":"*","Action":"*","Resource":"arn:aws:s3:::"#;
    let rule = "<Rule><Status>Enabled</Status><Prefix/><Expiration><Days>1</Days></Expiration></Rule>";
    crate::repeated(
        size,
        &[
            ["", "[", ""],
            [resource, "*b", "\"}}"],
            ["<LifecycleConfiguration>", rule, "</LifecycleConfiguration>"],
        ],
    )
}

pub(crate) fn event(body: &[u8]) -> bool {
    weir_s3::events::changed(body).is_ok()
}

pub(crate) fn events() -> Vec<Vec<u8>> {
    crate::texts(&[
        r#"{"Records":[{"eventName":"ObjectCreated:Put","s3":{"bucket":{"name":"b"},"object":{"key":"a%2Fb+c"}}}]}"#,
        r#"{"Message":"{\"detail\":{\"bucket\":{\"name\":\"b\"},\"object\":{\"key\":\"k\"}}}"}"#,
    ])
}

/// The file of a form whose body arrives in pieces of this size.
fn file(body: &[u8], piece_bytes: usize) -> Option<Vec<u8>> {
    let bucket = BucketName::new("b").expect("the name is valid");
    let mut parts = Parts::new("multipart/form-data; boundary=mark").expect("the type has a boundary");
    let mut pieces = body.chunks(piece_bytes);
    let form = loop {
        parts.push(pieces.next()?);
        if let Some(form) = Form::take(&mut parts, pieces.len() == 0, &bucket).ok()? {
            break form;
        }
    };
    let _ = (form.signed(), form.check(0), form.headers(), form.path("/b"), form.wanted("/b"));
    let (mut file, mut out) = (Vec::new(), [0; 4096]);
    while !parts.has_ended() {
        match parts.file(&mut out, pieces.len() == 0).ok()? {
            0 if !parts.has_ended() => parts.push(pieces.next()?),
            bytes => file.extend_from_slice(&out[..bytes]),
        }
    }
    Some(file)
}

pub(crate) fn form(body: &[u8]) -> bool {
    let whole = file(body, 64 << 10);
    // A larger body may break a limit only if it arrives at once.
    if body.len() < weir_types::limits::FORM_FIELDS_BYTES_MAX {
        assert_eq!(whole, file(body, 7));
    }
    whole.is_some()
}

const FIELDS: &str = "--mark\r\nContent-Disposition: form-data; name=\"key\"\r\n\r\nin/${filename}\r\n\
    --mark\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a b.txt\"\r\nContent-Type: text/plain\r\n\r\n";

pub(crate) fn forms() -> Vec<Vec<u8>> {
    ["", "text\r\n--mar"].map(|file| format!("{FIELDS}{file}\r\n--mark--\r\n").into()).into()
}

pub(crate) fn costly_forms(size: usize) -> Vec<Vec<u8>> {
    crate::repeated(
        size,
        &[[FIELDS, "\r\n--mar", "\r\n--mark--"], ["--mark\r\n", "a: b\r\n", ""], ["", "--mark\r\n", ""]],
    )
}
