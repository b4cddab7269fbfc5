//! The header fields of the S3 API that name a request and its node.
//!
//! Every S3 answer has each of them exactly once. The node that carries out the request adds them, and a node
//! that relays the answer leaves them unchanged.

use weir_http::FieldLines;

use crate::http::answer::report;
use crate::shard::Shard;

/// The request's number.
pub const REQUEST_ID: &str = "x-amz-request-id";
/// The ID of the node that answers, like `HostId` in an error document.
pub const HOST_ID: &str = "x-amz-id-2";

/// The value of [`HOST_ID`].
pub fn host_id(shard: &Shard) -> &str {
    shard.shared.identity.target.as_str()
}

/// Both fields, for a request whose head cannot be parsed. Such a request may be for either API.
pub(crate) fn unread(shard: &Shard) -> FieldLines {
    let mut lines = FieldLines::default();
    let id = format_args!("{:016X}", shard.next_request());
    report(REQUEST_ID, lines.header(REQUEST_ID, id).map(drop));
    report(HOST_ID, lines.header(HOST_ID, host_id(shard)).map(drop));
    lines
}
