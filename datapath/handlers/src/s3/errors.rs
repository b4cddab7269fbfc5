//! Turns failures into refusals of S3 requests.

use weir_s3::{S3Code, S3Error};
use weir_shard::Failure;
use weir_shard::http::body::BodyError;
use weir_shard::http::fields::FAILOVER_HEADER;
use weir_types::Class;

/// A refused S3 request.
pub(crate) type Refusal = crate::refusal::Refusal<S3Error>;

impl From<S3Error> for Refusal {
    fn from(error: S3Error) -> Self {
        Self::Answer(error, false)
    }
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Self {
        Self::of(failure, of_body, |error| match error.class {
            // Newer AWS SDKs ignore `Retry-After`, and would use up their attempts within 0.2 s. The unit is milliseconds.
            Class::Unavailable => {
                S3Error::of(error).with_header(FAILOVER_HEADER, "1").with_header("x-amz-retry-after", "1000")
            }
            Class::Blocked => S3Error::of(error).with_header(FAILOVER_HEADER, "1"),
            _ => S3Error::of(error),
        })
    }
}

fn of_body(error: BodyError) -> S3Error {
    match error {
        BodyError::S3(error) => error,
        BodyError::Http(error) if error.status() == 413 => {
            S3Error::new(S3Code::EntityTooLarge, error.to_string())
        }
        other => S3Error::new(S3Code::IncompleteBody, other.to_string()),
    }
}
