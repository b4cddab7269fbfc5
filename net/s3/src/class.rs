//! The S3 code for each class of errors. The data path and the control API both use this map.

use weir_types::{Absent, Class, Error, RangeError, Reason, Upstream};

use crate::conditions::refused_write;
use crate::{S3Code, S3Error};

impl S3Error {
    /// The answer for an error.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub fn of(error: impl Into<Error>) -> Self {
        let Error { class, message } = error.into();
        let code = match class {
            Class::Absent(Absent::Object(Some(key))) => return Self::no_such_key(&key),
            Class::Absent(Absent::Object(None)) => return S3Code::NoSuchKey.into(),
            Class::Absent(Absent::Bucket(Some(bucket))) => return Self::no_such_bucket(bucket.name.as_str()),
            Class::Absent(Absent::Bucket(None)) => S3Code::NoSuchBucket,
            Class::Absent(Absent::Upload(id)) => {
                return Self::from(S3Code::NoSuchUpload).with("UploadId", id);
            }
            Class::Absent(Absent::Node(_) | Absent::Transformer(_)) => S3Code::InvalidRequest,
            Class::Refused(reason) => return refused(reason, message),
            Class::Busy => S3Code::SlowDown,
            Class::Limited { retry_s } => {
                return Self::new(S3Code::SlowDown, message).with_header("Retry-After", retry_s.to_string());
            }
            Class::Conflict => S3Code::OperationAborted,
            Class::Unavailable | Class::Blocked | Class::Origin(Upstream::Down | Upstream::Failed) => {
                S3Code::ServiceUnavailable
            }
            Class::Origin(Upstream::Changed) => S3Code::PreconditionFailed,
            Class::NoSpace => S3Code::InsufficientStorage,
            Class::Damaged | Class::Internal => S3Code::InternalError,
        };
        Self::new(code, message)
    }
}

#[deny(clippy::wildcard_enum_match_arm)]
fn refused(reason: Reason, message: String) -> S3Error {
    let code = match reason {
        Reason::Invalid | Reason::Transform => S3Code::InvalidRequest,
        Reason::Unsupported => S3Code::NotImplemented,
        Reason::Forbidden => S3Code::AccessDenied,
        Reason::Credential { code, .. } => S3Code::from_name(code).unwrap_or(S3Code::AccessDenied),
        Reason::Quota => S3Code::QuotaExceeded,
        Reason::BucketExists(bucket) => {
            return S3Error::from(S3Code::BucketAlreadyOwnedByYou).with("BucketName", bucket.name.as_str());
        }
        Reason::BucketName => S3Code::InvalidBucketName,
        Reason::TooManyBuckets(_) => S3Code::TooManyBuckets,
        Reason::NameTooLong => S3Code::KeyTooLongError,
        Reason::Metadata => S3Code::MetadataTooLarge,
        Reason::Precondition(what) => return refused_write(what, message),
        Reason::Range(RangeError::Malformed) => S3Code::InvalidArgument,
        Reason::Range(RangeError::Unsatisfiable { size }) => {
            return S3Error::from(S3Code::InvalidRange)
                .with("ActualObjectSize", size.to_string())
                .with_header("content-range", format!("bytes */{size}"));
        }
        Reason::Part(number) => {
            return S3Error::new(S3Code::InvalidPart, message).with("PartNumber", number.to_string());
        }
        Reason::Length { .. } => S3Code::IncompleteBody,
        Reason::Checksum { .. } => S3Code::BadDigest,
        // The origin's own code stays if this API has it with the same status, such as `InvalidObjectState`.
        Reason::ByOrigin { status, code } => {
            let other = match status {
                403 => S3Code::AccessDenied,
                405 => S3Code::MethodNotAllowed,
                _ => S3Code::InvalidRequest,
            };
            S3Code::from_name(&code).filter(|known| known.status() == status).unwrap_or(other)
        }
    };
    S3Error::new(code, message)
}
