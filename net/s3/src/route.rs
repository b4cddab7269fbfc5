//! Turns a request head into one typed operation. It also answers requests for S3 features that this server
//! does not have.

use weir_types::{DocumentKind, DocumentUse};

use crate::address::{Address, S3Config, address};
use crate::attrs::Acl;
use crate::body::BodyPlan;
use crate::conditions::precondition_failed;
use crate::error::{Result, S3Code, S3Error};
use crate::known::{expect_known, expect_plain_post};
use crate::listing::{ListObjects, ListVersions};
use crate::names::{bucket_name, check_new_bucket};
use crate::op::{Absent, BucketOp, CreateBucket, S3Op};
use crate::request::{Query, RequestHead};
use crate::settings::Setting;
use crate::uploads::{ListBuckets, ListUploads};

/// The operation of an S3 request, other than a preflight or a form. Errors are checked in this order: address, method, parameters, headers.
pub fn route<H: RequestHead + ?Sized>(head: &H, config: &S3Config) -> Result<S3Op> {
    let address = address(head, config)?;
    let query = Query::parse(head.query())?;
    let op = operation(head, address, &query)?;
    expect_known(head, &query, &op)?;
    Ok(op)
}

fn operation<H: RequestHead + ?Sized>(head: &H, address: Address, query: &Query) -> Result<S3Op> {
    match address {
        Address::Service => match head.method() {
            "GET" => Ok(S3Op::ListBuckets(ListBuckets::parse(query)?)),
            _ => Err(method_not_allowed("GET")),
        },
        Address::Bucket(name) => {
            let creates = head.method() == "PUT" && subresource(query).is_none();
            if creates {
                check_new_bucket(&name)?;
            }
            Ok(S3Op::Bucket { bucket: bucket_name(&name)?, op: bucket_op(head, query)? })
        }
        Address::Object(bucket, key) => {
            let op = crate::object_route::object_op(head, query, &bucket, &key)?;
            Ok(S3Op::Object {
                bucket,
                key,
                version: crate::object_route::version(query.get("versionId"))?,
                op,
            })
        }
    }
}

pub(crate) fn method_not_allowed(allowed: &'static str) -> S3Error {
    S3Error::from(S3Code::MethodNotAllowed).with_header("allow", allowed)
}

/// A fixed document from its root element and its content.
macro_rules! document {
    ($root:literal, $inside:literal) => {
        Absent::Document(concat!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<",
            $root,
            " xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">",
            $inside,
            "</",
            $root,
            ">"
        ))
    };
}

/// Subresources of buckets that this server does not have: the name in the query, and the answer to GET.
const ABSENT: &[(&str, Absent)] = &[
    ("website", Absent::Error(S3Code::NoSuchWebsiteConfiguration)),
    ("encryption", Absent::Error(S3Code::ServerSideEncryptionConfigurationNotFoundError)),
    ("replication", Absent::Error(S3Code::ReplicationConfigurationNotFoundError)),
    ("object-lock", Absent::Error(S3Code::ObjectLockConfigurationNotFoundError)),
    ("ownershipControls", Absent::Error(S3Code::OwnershipControlsNotFoundError)),
    ("logging", document!("BucketLoggingStatus", "")),
    ("notification", document!("NotificationConfiguration", "")),
    ("accelerate", document!("AccelerateConfiguration", "")),
    ("requestPayment", document!("RequestPaymentConfiguration", "<Payer>BucketOwner</Payer>")),
    ("analytics", Absent::Error(S3Code::NoSuchConfiguration)),
    ("inventory", Absent::Error(S3Code::NoSuchConfiguration)),
    ("metrics", Absent::Error(S3Code::NoSuchConfiguration)),
    ("intelligent-tiering", Absent::Error(S3Code::NoSuchConfiguration)),
    ("metadataTable", Absent::Error(S3Code::NoSuchConfiguration)),
    ("metadataConfiguration", Absent::Error(S3Code::NoSuchConfiguration)),
    ("abac", Absent::Error(S3Code::NoSuchConfiguration)),
];

/// Subresources of buckets that this server has.
const PRESENT: &[&str] =
    &["location", "versioning", "versions", "uploads", "acl", "policyStatus", "delete", "session"];

fn absent(query: &Query) -> Option<&'static (&'static str, Absent)> {
    ABSENT.iter().find(|(name, _)| query.has(name))
}

/// The subresource that the query names.
fn subresource(query: &Query) -> Option<&'static str> {
    let mut present = DocumentKind::ALL.map(DocumentKind::as_str).into_iter().chain(PRESENT.iter().copied());
    absent(query).map(|(name, _)| *name).or_else(|| present.find(|name| query.has(name)))
}

fn bucket_op<H: RequestHead + ?Sized>(head: &H, query: &Query) -> Result<BucketOp> {
    if let Some((name, answer)) = absent(query) {
        return match head.method() {
            "GET" => Ok(BucketOp::Absent(Setting::Read(name), *answer)),
            // S3's answer for a bucket without versioning. No bucket of this server has versions.
            "PUT" if *name == "object-lock" => Ok(BucketOp::Absent(
                Setting::Change(name),
                Absent::Refused(S3Code::InvalidBucketState, "object lock needs a bucket that keeps versions"),
            )),
            "DELETE" if matches!(answer, Absent::Error(_)) => Ok(BucketOp::DeleteAbsent(name)),
            "PUT" | "POST" | "DELETE" => Err(S3Error::not_implemented(name)),
            _ => Err(method_not_allowed("GET")),
        };
    }
    let document = DocumentKind::ALL.into_iter().find(|kind| query.has(kind.as_str()));
    match (head.method(), subresource(query)) {
        ("GET", _) if let Some(kind) = document => Ok(BucketOp::Document(kind, DocumentUse::Get, None)),
        ("PUT", _) if let Some(kind) = document => {
            Ok(BucketOp::Document(kind, DocumentUse::Put, Some(BodyPlan::parse_document(head)?)))
        }
        ("DELETE", _) if let Some(kind) = document => Ok(BucketOp::Document(kind, DocumentUse::Delete, None)),
        ("GET", Some("location")) => Ok(BucketOp::GetLocation),
        ("GET", Some("versioning")) => Ok(BucketOp::GetVersioning),
        ("GET", Some("versions")) => Ok(BucketOp::ListVersions(ListVersions::parse(query)?)),
        ("GET", Some("uploads")) => Ok(BucketOp::ListUploads(ListUploads::parse(query)?)),
        ("GET", Some("acl")) => Ok(BucketOp::GetAcl),
        ("GET", Some("policyStatus")) => Ok(BucketOp::GetPolicyStatus),
        ("GET", Some("session")) => Err(S3Error::not_implemented("a session of a directory bucket")),
        ("GET", None) => Ok(BucketOp::ListObjects(ListObjects::parse(query)?)),
        ("HEAD", _) => Ok(BucketOp::Head),
        ("PUT", Some("versioning")) => Ok(BucketOp::PutVersioning(BodyPlan::parse_document(head)?)),
        ("PUT", Some("acl")) => Ok(BucketOp::PutAcl(Acl::parse(head)?, BodyPlan::parse_document(head)?)),
        ("PUT", None) => create_bucket(head),
        ("DELETE", None) => Ok(BucketOp::Delete),
        ("POST", Some("delete")) => Ok(BucketOp::DeleteObjects(BodyPlan::parse_document(head)?)),
        ("POST", None) => {
            expect_plain_post(head, query)?;
            Err(precondition_failed("Bucket POST must be of the enclosure-type multipart/form-data"))
        }
        _ => Err(method_not_allowed("GET, HEAD, PUT, DELETE, POST")),
    }
}

fn create_bucket<H: RequestHead + ?Sized>(head: &H) -> Result<BucketOp> {
    let lock = head.header("x-amz-bucket-object-lock-enabled");
    let has_lock = lock.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
    match head.header("x-amz-object-ownership") {
        // All local buckets and objects have one owner, so these values have the same effect.
        None | Some("BucketOwnerEnforced" | "BucketOwnerPreferred" | "ObjectWriter") => {}
        Some(other) => {
            return Err(S3Error::argument("x-amz-object-ownership", other, "the value is not known"));
        }
    }
    Ok(BucketOp::Create(CreateBucket {
        acl: Acl::parse(head)?,
        has_lock,
        body: BodyPlan::parse_document(head)?,
    }))
}

#[cfg(test)]
#[path = "route_tests.rs"]
mod tests;
