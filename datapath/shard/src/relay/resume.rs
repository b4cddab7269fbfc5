//! Resumes the body of a relayed GET at another node.
//!
//! The client's own request goes there with the missing range, under the grant with which it was admitted. Its
//! bytes count only if they are of the version that the client has begun to read. Any replica may send them, also without
//! a quorum, because the owner has already shown that version.
//!
//! An origin's checksum covers only the whole object. So a cold download with one is requested from its first byte again,
//! and this node compares the bytes that the client has by their CRC.

use std::cell::Cell;
use std::pin::pin;
use std::sync::atomic::Ordering;

use weir_cluster::hrw;
use weir_conn::Conn;
use weir_http::{HttpError, Method, OwnedHead};
use weir_ring::{Fd, sys};
use weir_types::{Access, ByteRange, limits};

use super::exchange::{Attempt, Response};
use super::extent::Extent;
use super::head::Carried;
use super::{Mode, Payload, Progress, Relay, counted};
use crate::fail::Failure;
use crate::http::body::Body;
use crate::http::request::Request;
use crate::metrics::{Op, RESUMES};
use crate::object::place::There;
use crate::peers::{self, Failover, LinkError, probe, stand_in};

/// The fields that have chosen the version and the range of the first response.
const SELECTORS: [&str; 6] =
    ["range", "if-range", "if-match", "if-none-match", "if-modified-since", "if-unmodified-since"];

impl<'h> Relay<'_, 'h> {
    /// Runs the transfer of a response with this head. Ends it if it stalls at a silent node, and can be resumed.
    pub(super) async fn guarded<T>(
        &self,
        (sock, head, progress): (Fd, &[u8], &Progress),
        way: &Failover<'_>,
        transfer: impl Future<Output = T> + Unpin,
    ) -> T {
        let mut seen = None;
        let gives_up = || {
            // If bytes are waiting, the client is the one that pauses.
            let is_stalled = seen.replace(progress.sent.get()) == seen
                && peers::is_silent(self.request.shard, &self.there.owner)
                && sys::is_quiet(&sock);
            progress.is_abandoned.set(is_stalled && way.has_alternative() && self.extent(head).is_some());
            progress.is_abandoned.get()
        };
        self.or_shut_down(&sock, gives_up, transfer).await
    }

    /// Sends the rest of the response with this head, which has ended with `failure`.
    pub(super) async fn resume(
        &self,
        (conn, body): (&mut Conn, &mut Body),
        (head, progress): (&[u8], &Progress),
        way: &mut Failover<'_>,
        mut failure: Failure,
    ) -> Result<(), Failure> {
        let Some(extent) = self.extent(head) else { return Err(failure) };
        let mut tried = vec![self.there.clone()];
        for _ in 0..limits::RELAY_RESUMES_MAX {
            way.renew();
            if !self.may_resume(&failure, progress, way).await {
                break;
            }
            let sent = progress.sent.get();
            let from = if progress.unverified.is_some() { 0 } else { sent };
            let fields = self.fields_for(&extent, from).map_err(|error| self.failed(error.into()))?;
            let (mut asked, pairs) = (fields.head(), self.request.head.query.split('&'));
            let query = Vec::from_iter(pairs.filter(|pair| !pair.starts_with("partNumber="))).join("&");
            // The copy has the client's own path, which a handler may have replaced.
            (asked.path, asked.query) = (self.request.head.path, &query);
            let relay =
                Relay { request: &Request { head: asked, ..*self.request }, mode: Mode::Resumed, ..*self };
            let Some((there, mut response)) =
                relay.find_rest((conn, body), (&extent, from), way, &mut tried).await?
            else {
                break;
            };
            RESUMES.fetch_add(1, Ordering::Relaxed);
            let (relay, link) = (Relay { there: &there, ..relay }, &mut response.link);
            link.conn.consume(response.reply.bytes());
            let (sock, unsent) = (link.conn.sock.clone(), if progress.has_head.get() { &[] } else { head });
            let transfer = pin!(async {
                counted::skip(&mut link.conn, &there, progress).await?;
                relay.pass(conn, link, unsent, extent.rest(sent).len, progress).await
            });
            match relay.guarded((sock, head, progress), way, transfer).await {
                Ok(()) => return Ok(()),
                Err(next) => failure = next,
            }
        }
        Err(failure)
    }

    async fn may_resume(&self, failure: &Failure, progress: &Progress, way: &Failover<'_>) -> bool {
        let (shard, There { bucket, owner, .. }) = (self.request.shard, &*way.there);
        let is_readable = shard.view().bucket(bucket).is_ok_and(|info| info.props.access.allows(Access::GET));
        if !(stand_in::is_unanswered(failure) && is_readable && way.has_alternative()) {
            return false;
        }
        // A healthy node breaks a download off if it does not match the origin's checksum. The client must see that.
        // It also does so if its disk fails after this node has sent bytes. One verified read tells the two apart.
        let needs_comparison = progress.has_own_bytes.take() && progress.unverified.is_some();
        progress.is_abandoned.take()
            || needs_comparison
            || !bucket.is_remote()
            || !probe::is_up_since(shard, owner, self.request.began).await
    }

    fn fields_for(&self, extent: &Extent, sent: u64) -> Result<OwnedHead, HttpError> {
        let ByteRange { start, len } = extent.rest(sent);
        let fields =
            SELECTORS.iter().fold(self.request.head.to_owned(), |all, name| all.head().without_field(name));
        let fields = match len == extent.size {
            true => fields,
            false => fields
                .head()
                .with_field("Range", &format!("bytes={start}-{}", (start + len).saturating_sub(1)))?,
        };
        match extent.etag.as_ref().filter(|_| self.is_s3()) {
            Some(etag) => fields.head().with_field("If-Match", &format!("\"{etag}\"")),
            None => Ok(fields),
        }
    }

    /// Asks the replicas that are not `tried` yet, and then the node that the key fails over to.
    async fn find_rest(
        &self,
        (conn, body): (&mut Conn, &mut Body),
        (extent, sent): (&Extent, u64),
        way: &mut Failover<'_>,
        tried: &mut Vec<There>,
    ) -> Result<Option<(There, Response<'h>)>, Failure> {
        let (shard, view, bucket) = (self.request.shard, self.request.shard.view(), &self.there.bucket);
        let protected = view.bmd.protected(bucket, hrw::object_digest(bucket, way.name.as_str()));
        for id in protected.iter().flat_map(|name| name.witnesses()) {
            if tried.iter().any(|there| there.owner == *id) {
                continue;
            }
            let there = There { view: view.clone(), bucket: bucket.clone(), owner: id.clone() };
            tried.push(there.clone());
            let abandons = &|| peers::is_silent(shard, id);
            let attempt = Attempt { carried: Carried::Nothing, abandons, is_spent: &Cell::new(false) };
            let asked =
                Relay { there: &there, mode: Mode::Held, ..*self }.exchange(conn, body, attempt).await;
            if let Some(response) = asked.ok().filter(|response| self.continues(extent, sent, response, way))
            {
                return Ok(Some((there, response)));
            }
        }
        if !way.after_silence().await {
            return Ok(None);
        }
        let response = self.route(conn, body, Payload::Nothing, way).await?;
        let error = match response.reply.status {
            _ if self.continues(extent, sent, &response, way) => {
                return Ok(Some((There::clone(&way.there), response)));
            }
            200 | 206 | 412 | 416 => {
                HttpError::Reply("expected the version that the download began with").into()
            }
            status => LinkError::Answered(status),
        };
        Err(peers::failed(&way.there, error))
    }

    fn continues(&self, extent: &Extent, sent: u64, response: &Response<'_>, way: &Failover<'_>) -> bool {
        // The origin may give a pending object another ETag. The owner knows both, and has checked `If-Match`.
        let is_checked = self.is_s3() && extent.etag.is_some() && self.writes_back(way);
        self.extent(response.link.conn.pending()).is_some_and(|next| {
            extent.is_continued_by(sent, &next) && (is_checked || extent.has_version_of(&next))
        })
    }

    /// `None` if a response with this head cannot be resumed. The output of a transformer and members of archives cannot.
    fn extent(&self, head: &[u8]) -> Option<Extent> {
        let asked = &self.request.head;
        let is_derived = |(name, value): (&str, &str)| {
            !value.is_empty() && (name.starts_with("etl_") || name.starts_with("arch"))
        };
        let is_plain = !asked.query.split('&').filter_map(|pair| pair.split_once('=')).any(is_derived);
        Extent::of(head, self.is_s3() || self.there.bucket.is_remote())
            .filter(|_| asked.method == Method::Get && self.op == Op::Get && is_plain)
    }

    fn writes_back(&self, way: &Failover<'_>) -> bool {
        self.there.view.write_back.of(&self.there.bucket, way.name.as_str()).is_some()
    }
}
