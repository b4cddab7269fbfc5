//! Sends the items that this node reads to the node that assembles a batch.

use std::rc::Rc;

use weir_ais::{BatchRequest, Query};
use weir_conn::Conn;
use weir_shard::Op;
use weir_shard::http::request::Handled;
use weir_shard::records::note;
use weir_store::StoreError;

use super::ahead::Ahead;
use super::frames::{Head, heartbeat};
use super::item::{Found, Mode};
use super::out::Out;
use super::reads::Role;
use super::sources::{KEEP, LATEST, STAND_IN};
use crate::ais::Ais;
use crate::ais::errors::Refusal;

impl Ais<'_, '_> {
    /// Sends the items in order. The answer has no length, and ends with its last item.
    pub(super) async fn give(
        &self,
        conn: &Conn,
        request: BatchRequest,
        mode: Mode,
    ) -> Result<Handled, Refusal> {
        self.request.caught_up().await?;
        let (shard, query) = (self.request.shard, Query::parse(self.request.head.query)?);
        let has = |name| query.get(name).is_some();
        let keep = has(KEEP) && bool::from(self.request.keep);
        let role = if has(STAND_IN) { Role::StandIn } else { Role::Owner };
        if mode != Mode::Sizes {
            note::batch(&request.items);
        }
        let numbers = 0..request.items.len();
        let request = Rc::new(BatchRequest { latest: has(LATEST), ..request });
        let mut items = Ahead::begin(shard, &self.grant, request, numbers.clone().collect(), mode, role)?;
        let mut out = Out::to_peer(shard, conn, keep);
        let sent = async {
            for number in numbers {
                let next = out.wait(items.next(shard), &heartbeat(mode, number)).await?;
                let next = next.ok_or(StoreError::GivenUp("the reads of a batch ended early"))?;
                out.write(&Head::of(mode, number, &next)).await?;
                match next.found {
                    Ok(Found::Size(_)) => {}
                    Ok(found) => out.content(found).await?,
                    Err(unread) => out.write(unread.reason()).await?,
                }
            }
            out.finish().await
        };
        // Only log a failure: the assembling node notices that the stream ended early.
        let sent = sent.await.inspect_err(|failure| failure.log_cut(&self.request.id_text()));
        Ok(Handled { op: Op::Get, status: 200, broken: !keep || sent.is_err() })
    }
}
