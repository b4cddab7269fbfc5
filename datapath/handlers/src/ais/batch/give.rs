//! Sends the items that this node owns to the target that assembles a batch.

use std::rc::Rc;
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _};
use weir_ais::{BatchRequest, Query};
use weir_conn::Conn;
use weir_http::BodyLength;
use weir_shard::http::answer::start_head;
use weir_shard::http::request::Handled;
use weir_shard::{Failure, Op, Shard};
use weir_store::StoreError;

use super::ahead::{Next, Role, ahead};
use super::frames::{Frame, REASON_BYTES_MAX};
use super::item::{Found, Mode, Unread, Why};
use super::sources::{FORBIDDEN, KEEP};
use crate::ais::Ais;
use crate::ais::errors::Refusal;

/// Small items are sent together, up to this many bytes.
const GATHER_BYTES: usize = 64 << 10;
/// Interval at which this node tells the assembling target to keep waiting for a slow item.
const WAIT_TICK: Duration = Duration::from_secs(5);

impl Ais<'_, '_> {
    /// Sends the items in order. The answer has no length, and ends with its last item.
    pub(super) async fn give(
        &self,
        conn: &Conn,
        request: Rc<BatchRequest>,
        mode: Mode,
    ) -> Result<Handled, Refusal> {
        let shard = self.request.shard;
        let query = Query::parse(self.request.head.query)?;
        let knows_forbidden = query.get(FORBIDDEN).is_some();
        let keep = query.get(KEEP).is_some() && bool::from(self.request.keep);
        let mut left = request.items.len();
        let numbers = (0..left).collect();
        let mut items = ahead(shard, &self.grant, request, numbers, mode, Role::Owner)?;
        let mut out = Vec::with_capacity(GATHER_BYTES);
        start_head(&mut out, 200, &shard.date()).finish(BodyLength::Absent, keep);
        let sent = async {
            while left > 0 {
                let next = match items.next().now_or_never() {
                    Some(next) => next,
                    None => {
                        flush(conn, &mut out).await?;
                        match shard.handle.timeout(WAIT_TICK, items.next()).await {
                            Ok(next) => next,
                            Err(_) => {
                                out.extend_from_slice(&Frame::Wait.head(0));
                                continue;
                            }
                        }
                    }
                };
                let mut next = next.ok_or(StoreError::GivenUp("the reads of a batch ended early"))?;
                if let (_, Err(unread @ Unread { why: Why::Forbidden, .. })) = &mut next
                    && !knows_forbidden
                {
                    unread.why = Why::Failed;
                }
                send(shard, conn, &mut out, next).await?;
                left -= 1;
            }
            flush(conn, &mut out).await
        };
        // Only log a failure: the assembling target notices that the stream ended early.
        let sent = sent.await.inspect_err(|failure| failure.log_cut(&self.request.id_text()));
        Ok(Handled { op: Op::Get, status: 200, broken: !keep || sent.is_err() })
    }
}

async fn send(shard: &Rc<Shard>, conn: &Conn, out: &mut Vec<u8>, next: Next) -> Result<(), Failure> {
    let (number, found) = next;
    match found {
        Ok(Found::Bytes(bytes)) => {
            out.extend_from_slice(&Frame::Content(bytes.len() as u64).head(number));
            if bytes.len() < GATHER_BYTES {
                out.extend_from_slice(&bytes);
            } else {
                conn.send_two(out, &bytes).await?;
                out.clear();
            }
        }
        Ok(Found::Size(size) | Found::Arriving(size)) => {
            out.extend_from_slice(&Frame::Size(size).head(number));
        }
        Ok(Found::Part(part)) => {
            let (part, place) = *part;
            out.extend_from_slice(&Frame::Content(part.size()).head(number));
            flush(conn, out).await?;
            part.send_rest(shard, conn, &place).await?;
        }
        Err(unread) => {
            let reason = unread.text.as_bytes();
            let reason = reason.get(..REASON_BYTES_MAX).unwrap_or(reason);
            out.extend_from_slice(&Frame::Unread(unread.why, reason.len()).head(number));
            out.extend_from_slice(reason);
        }
    }
    if out.len() >= GATHER_BYTES { flush(conn, out).await } else { Ok(()) }
}

async fn flush(conn: &Conn, out: &mut Vec<u8>) -> Result<(), Failure> {
    if !out.is_empty() {
        conn.send_two(out, &[]).await?;
        out.clear();
    }
    Ok(())
}
