//! Turns failures into S3 errors. No other file of this crate does.

use weir_auth::Denied;
use weir_cluster::ClusterError;
use weir_etl::EtlError;
use weir_origin::OriginError;
use weir_s3::{S3Code, S3Error};
use weir_shard::Failure;
use weir_shard::http::body::BodyError;
use weir_shard::object::place::PlaceError;
use weir_store::{FlightError, StoreError};
use weir_types::RangeError;

/// A refused S3 request.
pub(crate) type Refusal = crate::refusal::Refusal<S3Error>;

impl From<S3Error> for Refusal {
    fn from(error: S3Error) -> Self {
        Self::Answer(error, false)
    }
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Conn(error) => Self::Gone(error),
            Failure::Body(BodyError::Conn(error)) => Self::Gone(error),
            // After this error, the beginning of the next request is unknown.
            Failure::Body(BodyError::Http(error)) => {
                let code = match error.status() {
                    413 => S3Code::EntityTooLarge,
                    _ => S3Code::IncompleteBody,
                };
                Self::Answer(S3Error::new(code, error.to_string()), true)
            }
            Failure::Body(BodyError::S3(error)) => Self::Answer(error, true),
            Failure::Place(error) => place(&error).into(),
            Failure::Store(error) => store(&error).into(),
            Failure::Full(why) => S3Error::new(S3Code::InsufficientStorage, why).into(),
            Failure::Quota(why) => S3Error::new(S3Code::QuotaExceeded, why).into(),
            Failure::Overloaded(why) => S3Error::new(S3Code::SlowDown, why).into(),
            Failure::Behind | Failure::NotHeld | Failure::Peer { .. } => {
                S3Error::new(S3Code::ServiceUnavailable, failure.to_string()).into()
            }
            Failure::Origin(error) => origin(&error).into(),
            Failure::Range(error) => range(error).into(),
            Failure::NotPromoted(why) => S3Error::new(S3Code::InvalidRequest, why).into(),
            Failure::Transform(EtlError::Busy(why)) => S3Error::new(S3Code::SlowDown, why).into(),
            Failure::Transform(error) => S3Error::new(S3Code::InvalidRequest, error.to_string()).into(),
            Failure::Unsupported(what) => S3Error::new(S3Code::NotImplemented, what).into(),
        }
    }
}

pub(crate) fn denied(denied: &Denied) -> S3Error {
    let (status, name) = denied.s3();
    let known = S3Code::ALL.iter().find(|code| code.as_str() == name && code.status() == status);
    let error = S3Error::new(known.copied().unwrap_or(S3Code::AccessDenied), denied.to_string());
    match denied {
        Denied::TooFast(seconds) => error.with_header("Retry-After", seconds.to_string()),
        _ => error,
    }
}

pub(crate) fn cluster(error: &ClusterError) -> S3Error {
    match error {
        ClusterError::BucketNotFound(bucket) => S3Error::no_such_bucket(bucket.name.as_str()),
        other => S3Error::new(S3Code::InvalidBucketName, other.to_string()),
    }
}

fn place(error: &PlaceError) -> S3Error {
    match error {
        PlaceError::Cluster(error) => cluster(error),
        PlaceError::Origin(why) => S3Error::new(S3Code::ServiceUnavailable, why.clone()),
        PlaceError::Masked | PlaceError::Denied(_) => S3Error::new(S3Code::AccessDenied, error.to_string()),
        PlaceError::NoDisk | PlaceError::NoTarget | PlaceError::MarkedAway | PlaceError::Elsewhere(_) => {
            S3Error::new(S3Code::ServiceUnavailable, error.to_string())
        }
    }
}

fn range(error: RangeError) -> S3Error {
    match error {
        RangeError::Unsatisfiable { size } => S3Error::from(S3Code::InvalidRange)
            .with("ActualObjectSize", size.to_string())
            .with_header("content-range", format!("bytes */{size}")),
        RangeError::Malformed => S3Error::new(S3Code::InvalidArgument, error.to_string()),
    }
}

fn origin(error: &OriginError) -> S3Error {
    match error {
        OriginError::NotFound { object, .. } => S3Error::no_such_key(object),
        OriginError::BucketNotFound { bucket } => S3Error::no_such_bucket(bucket),
        OriginError::Range { size, .. } => range(RangeError::Unsatisfiable { size: *size }),
        OriginError::Changed { .. } => S3Error::new(S3Code::PreconditionFailed, error.to_string()),
        _ => S3Error::new(refused(error).unwrap_or(S3Code::ServiceUnavailable), error.to_string()),
    }
}

/// The S3 code for an origin's refusal. This is the origin's own code if this API has it with the same
/// status, such as `InvalidObjectState`.
fn refused(error: &OriginError) -> Option<S3Code> {
    let (status, code) = error.refusal()?;
    let other = if status == 403 { S3Code::AccessDenied } else { S3Code::InvalidRequest };
    Some(S3Code::from_name(code).filter(|known| known.status() == status).unwrap_or(other))
}

fn store(error: &StoreError) -> S3Error {
    let text = error.to_string();
    match error {
        StoreError::NotFound { name, .. } => S3Error::no_such_key(name.as_str()),
        StoreError::Precondition { what, .. } => weir_s3::conditions::refused_write(what, text),
        StoreError::Outdated { .. } => S3Error::new(S3Code::PreconditionFailed, text),
        StoreError::ChecksumMismatch { .. } => S3Error::new(S3Code::BadDigest, text),
        StoreError::SizeMismatch { .. } => S3Error::new(S3Code::IncompleteBody, text),
        StoreError::NoSpace(_) => S3Error::new(S3Code::InsufficientStorage, text),
        StoreError::NoSuchUpload { id } => S3Error::from(S3Code::NoSuchUpload).with("UploadId", id.clone()),
        StoreError::Part { number, .. } => {
            S3Error::new(S3Code::InvalidPart, text).with("PartNumber", number.to_string())
        }
        StoreError::BucketClosed { bucket, removing: false } => S3Error::no_such_bucket(bucket.name.as_str()),
        // The bucket's removal may still be refused, so the client should retry.
        StoreError::NoLease | StoreError::NotOwner | StoreError::BucketClosed { removing: true, .. } => {
            S3Error::new(S3Code::ServiceUnavailable, text)
        }
        StoreError::Custom(_) | StoreError::RecordTooLarge { .. } => {
            S3Error::new(S3Code::MetadataTooLarge, text)
        }
        StoreError::Path(_) => S3Error::new(S3Code::KeyTooLongError, text),
        StoreError::TooMany { .. } => S3Error::new(S3Code::SlowDown, text),
        StoreError::Flight(FlightError::NotFound) => S3Error::from(S3Code::NoSuchKey),
        StoreError::Flight(_)
        | StoreError::Poisoned(_)
        | StoreError::Unavailable(_)
        | StoreError::Replicas(_)
        | StoreError::Contended(_)
        | StoreError::GivenUp(_)
        | StoreError::Away { .. } => S3Error::new(S3Code::ServiceUnavailable, text),
        StoreError::Corrupt { .. }
        | StoreError::Truncated { .. }
        | StoreError::Record { .. }
        | StoreError::Disk(_)
        | StoreError::Bug(_)
        | StoreError::Identity(_) => {
            tracing::error!("{text}");
            S3Error::new(S3Code::InternalError, text)
        }
    }
}
