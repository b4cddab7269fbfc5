//! Sends the items that this node owns to the target that assembles a batch.

use std::rc::Rc;
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _};
use weir_ais::{BatchRequest, Query};
use weir_conn::Conn;
use weir_http::BodyLength;
use weir_shard::http::answer::start_head;
use weir_shard::http::serve::Handled;
use weir_shard::{Failure, Op, Shard};

use super::ahead::{Next, Role, ahead};
use super::frames::{Frame, REASON_BYTES_MAX};
use super::item::{Found, Mode, Why};
use super::sources::FORBIDDEN;
use crate::ais::Ais;
use crate::ais::errors::Refusal;

/// Small items are sent together, up to this many bytes.
const GATHER_BYTES: usize = 64 << 10;
/// Interval at which this node tells the assembling target to keep waiting for a slow item.
const WAIT_TICK: Duration = Duration::from_secs(5);

impl Ais<'_, '_> {
    /// Sends the items in order, then closes the connection: the answer has no length.
    pub(super) async fn give(
        &self,
        conn: &Conn,
        request: Rc<BatchRequest>,
        mode: Mode,
    ) -> Result<Handled, Refusal> {
        let shard = self.request.shard;
        let knows_forbidden = Query::parse(self.request.head.query)?.get(FORBIDDEN).is_some();
        let numbers = (0..request.items.len()).collect();
        let mut items = ahead(shard, &self.grant, request, numbers, mode, Role::Owner)?;
        let mut out = Vec::with_capacity(GATHER_BYTES);
        start_head(&mut out, 200, &shard.date()).finish(BodyLength::Absent, false);
        let sent = async {
            loop {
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
                match next {
                    Some((number, Err(mut unread))) if unread.why == Why::Forbidden && !knows_forbidden => {
                        unread.why = Why::Failed;
                        send(shard, conn, &mut out, (number, Err(unread))).await?;
                    }
                    Some(next) => send(shard, conn, &mut out, next).await?,
                    None => return flush(conn, &mut out).await,
                }
            }
        };
        if let Err(failure) = sent.await {
            // Only log the failure: the assembling target notices that the stream ended early.
            failure.log_cut(&self.request.id_text());
        }
        Ok(Handled { op: Op::Get, status: 200, broken: true })
    }
}

async fn send(shard: &Rc<Shard>, conn: &Conn, out: &mut Vec<u8>, next: Next) -> Result<(), Failure> {
    let (number, found) = next;
    match found {
        Ok(Found::Bytes(bytes)) => {
            out.extend_from_slice(&Frame::Content(bytes.len() as u64).head(number));
            out.extend_from_slice(&bytes);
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
