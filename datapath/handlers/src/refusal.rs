//! A refused request, for both APIs.

use weir_conn::{Conn, ConnError};
use weir_shard::http::answer::Answer;
use weir_shard::http::body::BodyError;
use weir_shard::http::request::{Handled, Request};
use weir_shard::object::get::SendFailure;
use weir_shard::{Failure, Op};
use weir_store::StoreError;
use weir_types::{Class, Error};

/// A refusal. `E` is the error type of the API.
pub(crate) enum Refusal<E> {
    /// The connection is closed, so there is nobody to answer.
    Gone(ConnError),
    /// The head is already sent. Only closing the connection tells the client about the error.
    Broken {
        /// The status in that head.
        status: u16,
    },
    /// An error to answer, and whether to close the connection, because the rest of the body cannot be read.
    Answer(E, bool),
}

impl<E> Refusal<E> {
    /// The end of a request whose answer has this status, by the result of sending an object.
    pub(crate) fn unless_sent(
        request: &Request<'_>,
        status: u16,
        sent: Result<Handled, SendFailure>,
        refusal: impl FnOnce(Failure) -> Self,
    ) -> Result<Handled, Self> {
        match sent {
            Ok(handled) => Ok(handled),
            Err(failed) if failed.head_left => {
                failed.error.log_cut(&request.id_text());
                Err(Self::Broken { status })
            }
            Err(failed) => Err(refusal(failed.error)),
        }
    }
}

impl<E> From<ConnError> for Refusal<E> {
    fn from(error: ConnError) -> Self {
        Self::Gone(error)
    }
}

impl<E> From<StoreError> for Refusal<E>
where
    Self: From<Failure>,
{
    fn from(error: StoreError) -> Self {
        Failure::from(error).into()
    }
}

impl<E> Refusal<E> {
    /// The refusal for a failure. `of_body` answers a body with invalid framing, and `of_class` all other failures.
    pub(crate) fn of(
        failure: Failure,
        of_body: fn(BodyError) -> E,
        of_class: impl FnOnce(Error) -> E,
    ) -> Self {
        match failure {
            Failure::Conn(error) | Failure::Body(BodyError::Conn(error)) => Self::Gone(error),
            // After this error, the beginning of the next request is unknown.
            Failure::Body(error) => Self::Answer(of_body(error), true),
            failure => {
                let error = Error::from(failure);
                if matches!(error.class, Class::Damaged | Class::Internal) {
                    tracing::error!("{error}");
                }
                Self::Answer(of_class(error), false)
            }
        }
    }

    /// Turns "no such object" into "try again" if the object may be on another target. Clients take a 404 for
    /// the proof that an object does not exist, and no object may vanish while it moves.
    pub(crate) fn unless_moving(self, status: fn(&E) -> u16, may_be_elsewhere: impl FnOnce() -> bool) -> Self
    where
        Self: From<Failure>,
    {
        match self {
            Self::Answer(error, _) if status(&error) == 404 && may_be_elsewhere() => Failure::Behind.into(),
            other => other,
        }
    }

    /// Ends the request with this refusal. The rest of a refused upload is read and dropped, or the
    /// connection is half-closed after the answer. If the connection were reset instead, some clients would
    /// then send a shorter upload.
    pub(crate) async fn end(
        self,
        request: &Request<'_>,
        conn: &Conn,
        op: Op,
        words: impl FnOnce(&E) -> Answer,
    ) -> Result<Handled, ConnError> {
        match self {
            Self::Gone(error) => Err(error),
            Self::Broken { status } => Ok(Handled { op, status, broken: true }),
            Self::Answer(error, close) => {
                let mut answer = words(&error);
                answer.close = close;
                request.answer(conn, op, answer).await
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use weir_ais::AisError;
    use weir_auth::Denied;
    use weir_cluster::ClusterError;
    use weir_disks::CommitError;
    use weir_etl::EtlError;
    use weir_origin::OriginError;
    use weir_s3::S3Error;
    use weir_shard::object::place::PlaceError;
    use weir_shard::peers::LinkError;
    use weir_store::{DiskError, FlightError};
    use weir_types::{Bucket, BucketName, ChecksumKind, ObjectName, Provider, RangeError};

    use super::*;

    fn bucket() -> Bucket {
        Bucket::global(Provider::Ais, BucketName::new("b").unwrap())
    }

    fn name() -> ObjectName {
        ObjectName::new("o").unwrap()
    }

    /// `expected` has the AIS status, AIS's type name if there is one, the S3 code, and `retry` if jobs retry.
    #[track_caller]
    fn check(error: impl Into<Error>, expected: &str) {
        let error = error.into();
        let ais = AisError::about(error.clone(), "t[1]", &bucket(), &name());
        let retry = if error.is_temporary() { "retry" } else { "" };
        let got = format!("{} {} {} {retry}", ais.status(), ais.tcode(), S3Error::of(error).code);
        assert_eq!(got.split_whitespace().collect::<Vec<_>>().join(" "), expected);
    }

    #[test]
    fn errors_of_the_store_have_one_answer() {
        use StoreError as E;
        let (text, disk) = (String::new, |errno| E::from(DiskError::from_errno("write", "p", errno)));
        check(E::NotFound { bucket: bucket(), name: name() }, "404 ErrNotFound NoSuchKey");
        check(E::Flight(FlightError::NotFound), "404 ErrNotFound NoSuchKey");
        check(E::NoSuchUpload { id: text() }, "404 ErrNotFound NoSuchUpload");
        check(E::BucketClosed { bucket: bucket(), removing: false }, "404 ErrBckNotFound NoSuchBucket");
        check(E::BucketClosed { bucket: bucket(), removing: true }, "503 ServiceUnavailable retry");
        check(E::Precondition { what: "If-Match", name: name(), got: text() }, "400 PreconditionFailed");
        check(E::Part { id: text(), number: 1, expected: text(), got: text() }, "400 InvalidPart");
        check(E::SizeMismatch { expected: 2, got: 1 }, "400 IncompleteBody");
        let kind = ChecksumKind::Md5;
        check(E::ChecksumMismatch { kind, expected: text(), got: text() }, "400 ErrDataCksum BadDigest");
        check(E::RecordTooLarge { got: 2, max: 1 }, "400 MetadataTooLarge");
        check(E::TooMany { what: "uploads", max: 1 }, "429 ErrRateLimitFrontend SlowDown retry");
        for error in
            [E::NoLease, E::NotOwner, E::Replicas(text()), E::Contended(""), E::GivenUp(""), disk(24)]
        {
            check(error, "503 ServiceUnavailable retry");
        }
        check(E::Poisoned(text()), "503 ServiceUnavailable");
        check(E::Away { name: name(), disk: text() }, "503 ServiceUnavailable");
        check(disk(28), "507 ErrCapExceeded InsufficientStorage");
        check(disk(5), "500 InternalError");
        check(E::Truncated { name: name(), expected: 2, got: 1 }, "500 InternalError");
        check(CommitError::Overloaded, "503 SlowDown retry");
    }

    #[test]
    fn errors_of_origins_have_one_answer() {
        use OriginError as E;
        let text = String::new;
        let denied = |status, code: &str| E::Denied { place: text(), status, code: code.into(), got: text() };
        let down = E::Unreachable { endpoint: text(), got: text() };
        check(E::BucketNotFound { bucket: text() }, "404 ErrBckNotFound NoSuchBucket");
        check(denied(403, "InvalidObjectState"), "403 InvalidObjectState");
        check(denied(400, "ExpiredToken"), "403 AccessDenied");
        check(denied(418, "Teapot"), "400 InvalidRequest");
        check(E::Range { place: text(), size: 1 }, "416 ErrRangeNotSatisfiable InvalidRange");
        check(E::Changed { place: text(), expected: text() }, "502 PreconditionFailed");
        check(FlightError::of_origin(down.clone()), "502 ServiceUnavailable retry");
        check(down, "502 ServiceUnavailable retry");
        check(E::Protocol { place: text(), expected: "", got: text() }, "502 ServiceUnavailable");
        check(E::NotConfigured { bucket: text(), wanted: text() }, "501 ErrUnsupp NotImplemented");
        check(E::Busy { waiting: 1 }, "503 SlowDown retry");
    }

    #[test]
    fn errors_of_the_shard_have_one_answer() {
        let answered = |status| Failure::Peer { node: "t[2]".into(), error: LinkError::Answered(status) };
        for failure in [Failure::Behind, Failure::NotHeld, PlaceError::MarkedAway.into(), answered(502)] {
            check(failure, "503 ServiceUnavailable retry");
        }
        check(answered(500), "503 ServiceUnavailable");
        check(ClusterError::BucketBeingRemoved(bucket()), "503 ServiceUnavailable retry");
        check(PlaceError::Masked, "403 AccessDenied");
        check(Failure::Range(RangeError::Malformed), "416 ErrRangeNotSatisfiable InvalidArgument");
        check(EtlError::Failed(String::new()), "422 InvalidRequest");
        check(EtlError::NotFound(String::new()), "404 InvalidRequest");
        check(Denied::Signature, "401 SignatureDoesNotMatch");
        check(Denied::TooFast(2), "429 ErrRateLimitFrontend SlowDown retry");
    }
}
