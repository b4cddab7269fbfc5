//! Direct batches ([`weir_ais::direct`]). The items come from the same sources as those of a get-batch, but any node
//! assembles them, and no item fails another.

use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;

use weir_ais::direct::{self, Status};
use weir_ais::{AisError, BatchRequest, Cname, MessageSize};
use weir_cluster::BatchCounts;
use weir_conn::Conn;
use weir_http::Method;
use weir_shard::http::body::Body;
use weir_shard::http::request::Handled;
use weir_shard::records::note;
use weir_shard::{Failure, Op, Side};

use super::frames::{Head, heartbeat};
use super::item::{Found, Mode, Outcome, Unread};
use super::out::Out;
use super::sources::Sources;
use crate::ais::Ais;
use crate::ais::errors::Refusal;

impl Ais<'_, '_> {
    /// Serves a direct batch.
    pub(super) async fn direct_batch(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        mode: Mode,
    ) -> Result<Handled, Refusal> {
        let (head, view) = (&self.request.head, self.request.shard.view());
        if head.method != Method::Post {
            return Err(AisError::Method { method: head.method.as_str(), allow: "POST" }.into());
        }
        let message = self.message_of(conn, body, MessageSize::as_direct_batch).await?;
        let request = BatchRequest { items: direct::Request::read(&message)?, ..BatchRequest::default() };
        if self.request.side == Side::Peers {
            return self.give(conn, request, mode).await;
        }
        let is_routed = head.header(weir_types::ROUTE_HEADER).is_some();
        let request = Rc::new(BatchRequest { latest: head.has_no_cache(), is_routed, ..request });
        note::batch(&request.items);
        let out = Out::to_client(self.request, conn, &[("Content-Type", direct::CONTENT_TYPE)]);
        let (broken, counts) = (!out.is_chunked(), BatchCounts::default());
        let mut status = 200;
        let sent = self.send_frames(out, &request, mode, &counts, &mut status).await;
        sent.as_ref().map_or(&counts.failed, |()| &counts.sent).fetch_add(1, Relaxed);
        view.ledger.on_demand.batches.add(&counts);
        let sent = sent.inspect_err(|failure| failure.log_cut(&self.request.id_text()));
        sent.map(|()| Handled { op: Op::Get, status, broken }).map_err(|_| Refusal::Broken { status })
    }

    /// Sends a frame for each item. The first refusal becomes the request's `status` in the audit log and the metrics.
    async fn send_frames(
        &self,
        mut out: Out<'_>,
        request: &Rc<BatchRequest>,
        mode: Mode,
        counts: &BatchCounts,
        status: &mut u16,
    ) -> Result<(), Failure> {
        let limit = self.first_limited(request.items.len());
        let (paid, mut fallbacks) = (limit.as_ref().map_or(request.items.len(), |(first, _)| *first), 0);
        let mut sources =
            Sources::plan(self.request.shard, &self.grant, request.clone(), (0..paid).collect(), mode).await;
        for (number, item) in request.items.iter().enumerate() {
            let mut next = match &limit {
                Some((first, refusal)) if number >= *first => Outcome::from(refusal.clone()),
                _ => out.wait(sources.outcome(number), &heartbeat(mode, number)).await?,
            };
            if let Err(Unread { status: status @ Status::Elsewhere, .. }) = &mut next.found {
                *status = Status::Temporary;
            }
            let found = next.found.as_ref().map(Found::size);
            if found.is_err_and(|unread| unread.status == Status::UseGet) {
                // The item's GET counts in its place. The batch costs at least one request.
                fallbacks += 1;
                if fallbacks < paid {
                    self.request.shard.refund(&self.grant);
                }
            } else {
                self.count_item(item, found);
            }
            out.write(&Head::of(mode, number, &next)).await?;
            match next.found {
                Ok(found) => {
                    let is_member = item.archpath.is_some() || item.crc32c.is_some();
                    if is_member { &counts.members } else { &counts.objects }.add(found.size());
                    sources.send(number, found, &mut out).await?;
                }
                Err(unread) => {
                    counts.missing.fetch_add((unread.status != Status::UseGet).into(), Relaxed);
                    if *status == 200 && matches!(unread.status, Status::Denied | Status::Limited) {
                        *status = unread.status as u16;
                        self.request.trail.note_detail(Cname::new(&item.bucket, &item.object).to_string());
                    }
                    out.write(unread.reason()).await?;
                }
            }
        }
        out.finish().await
    }

    /// Counts each item towards the caller's rate limit, and returns the first that exceeds it. The request itself has
    /// paid for item 0.
    fn first_limited(&self, items: usize) -> Option<(usize, Unread)> {
        if !self.request.shard.has_rate_limit(&self.grant) {
            return None;
        }
        (1..items).find_map(|number| {
            let refusal = self.request.pace(&self.grant).err()?;
            Some((number, Unread::direct(Status::Limited, refusal.to_string())))
        })
    }
}
