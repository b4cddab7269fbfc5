//! Answers control requests. Each API has its own module; both use the state and the store through [`ControlCore`].

mod ais;
mod documents;
mod map_json;
mod metrics;
mod s3;
mod space;
#[cfg(test)]
pub(crate) mod tests;

use std::net::SocketAddr;
use std::pin::pin;

pub(crate) use ais::redundancy::create as create_bucket;
pub(crate) use ais::{PrefixCounts, enforce_forever, told, told_change};
pub(crate) use documents::doubts;
pub(crate) use map_json::{map_json, silent_since};

use bytes::Bytes;
use weir_auth::{Grant, Principal, Source};
use weir_cluster::BucketProps;
use weir_http::{Head, Method};
use weir_jobs::Caller;
use weir_types::Access;

use crate::core::ControlCore;
use crate::{ControlOp, ControlRequest, ControlResponse, page};

/// The parts of a request besides its operation.
pub(crate) struct Asked<'r> {
    pub(crate) head: Head<'r>,
    pub(crate) body: Bytes,
    pub(crate) grant: Grant,
    pub(crate) peer: SocketAddr,
    pub(crate) request_id: &'r str,
    /// Number of control requests and calls in progress, this one included.
    pub(crate) under_way: usize,
}

impl Asked<'_> {
    /// The client and its connection, as far as trusted proxies tell.
    pub(crate) fn source(&self, core: &ControlCore) -> Source {
        core.config.gate.source(&self.head, self.peer.ip(), core.config.certificate.is_some())
    }
}

/// Answers a request. Every path checks the grant before anything else.
pub(crate) async fn answer(
    core: &std::sync::Arc<ControlCore>,
    op: ControlOp,
    asked: Asked<'_>,
) -> ControlResponse {
    if let Some(page) = page::serve(core, &op, &asked).await {
        return page;
    }
    let caller = Caller::named(asked.grant.principal().name());
    match op {
        ControlOp::Ais(op) => caller.scope(pin!(ais::answer(core, *op, &asked))).await,
        ControlOp::S3(op) => caller.scope(pin!(s3::answer(core, *op, &asked))).await,
    }
}

/// Answers a probe or the permitted HEAD of a known bucket, without waiting and without a runtime. Many clients send such a
/// HEAD before each transfer. `None` for every other request: [`answer`] takes it, and makes the errors.
pub(crate) fn from_view(core: &ControlCore, request: &ControlRequest) -> Option<ControlResponse> {
    if let Some(response) = ais::probe(core, request) {
        return Some(response);
    }
    let ControlRequest { op, head, body, grant, .. } = request;
    if head.head().method != Method::Head || !body.is_empty() {
        return None;
    }
    match op {
        ControlOp::Ais(op) => ais::from_view(core, op, grant),
        ControlOp::S3(op) => s3::from_view(core, op, &head.head(), grant),
    }
}

/// Whether the bucket's own access mask allows this. Changing the properties is always allowed, because a
/// mask could never be removed otherwise. Clients without credentials may always read (AIS `ais/prxauth.go`).
fn mask_allows(props: &BucketProps, access: Access, grant: &Grant) -> bool {
    let reads = grant.principal() == &Principal::Anonymous && Access::READ_ONLY.allows(access);
    props.access.allows(access) || access == Access::PATCH || reads
}
