//! Control requests, and the responses to them.

use std::net::SocketAddr;

use bytes::Bytes;
use futures_channel::oneshot;
use weir_ais::AisOp;
use weir_auth::Grant;
use weir_http::OwnedHead;
use weir_s3::S3Op;
use weir_types::usage::Totals;

/// The operation that the API's router found in the request.
#[derive(Debug)]
pub enum ControlOp {
    /// An operation of the AIS API.
    Ais(Box<AisOp>),
    /// An operation of the S3 API.
    S3(Box<S3Op>),
}

impl ControlOp {
    /// The API's name in metrics.
    pub(crate) fn dialect(&self) -> &'static str {
        match self {
            Self::Ais(_) => "ais",
            Self::S3(_) => "s3",
        }
    }
}

/// A complete and authorized request that is not an object transfer.
#[derive(Debug)]
pub struct ControlRequest {
    /// The operation.
    pub op: ControlOp,
    /// The request's head as received.
    pub head: OwnedHead,
    /// The decoded body, at most [`weir_types::limits::CONTROL_BODY_BYTES_MAX`] (S3: `XML_BYTES_MAX`). Before
    /// a shard submits the request, it must check the body and its trailers against the grant's body rule.
    /// For S3 it must also check them against the operation's body plan.
    pub body: Bytes,
    /// The client's identity and rights.
    pub grant: Grant,
    /// Address of the client.
    pub peer: SocketAddr,
    /// ID of the request in logs and in S3 responses.
    pub request_id: String,
    /// Channel for the response.
    pub reply: oneshot::Sender<ControlResponse>,
}

/// The response. The shard adds `Content-Length`, `Date`, `Connection` and the server's own headers. For HEAD
/// it sends the headers with the body's length, but not the body.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ControlResponse {
    /// HTTP status.
    pub status: u16,
    /// Headers; they must be valid for [`weir_http::ResponseHead::header`].
    pub headers: Vec<(String, String)>,
    /// Body.
    pub body: Bytes,
    /// The request's waits, and its traffic with the origin.
    pub costs: Box<Totals>,
    /// The code and the message of its error, for the request's record.
    pub error: Option<Box<(&'static str, String)>>,
}

impl ControlResponse {
    /// A response without headers and body.
    pub fn new(status: u16) -> Self {
        Self { status, ..Self::default() }
    }

    /// An error response without headers and body.
    pub(crate) fn failed(status: u16, code: &'static str, cause: String) -> Self {
        Self { error: Some(Box::new((code, cause))), ..Self::new(status) }
    }

    /// Adds a header.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl Into<String>) -> Self {
        self.headers.push((name.to_owned(), value.into()));
        self
    }

    /// Sets the body and its content type.
    #[must_use]
    pub fn body(mut self, content_type: &str, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self.with("Content-Type", content_type)
    }

    /// The first header with this name; case does not matter.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(n, _)| n.eq_ignore_ascii_case(name)).map(|(_, v)| v.as_str())
    }
}

/// A request that was not accepted: too many are in progress, or the control core has stopped. Answer it with
/// 503 and `Retry-After`.
#[derive(Debug)]
pub struct Overloaded(pub Box<ControlRequest>);
