//! The reports of mounts.

use std::sync::atomic::Ordering;

use weir_ais::mount::{self, MountMap};
use weir_ais::{AisError, AisOp, Query};
use weir_conn::Conn;
use weir_shard::http::answer::Answer;
use weir_shard::http::request::Handled;
use weir_shard::{ControlOp, Op};
use weir_types::Access;

use super::Ais;
use super::errors::Refusal;

impl Ais<'_, '_> {
    /// Counts a mount's figures, and tells it where the nodes are.
    pub(super) async fn take_report(&self, conn: &Conn) -> Result<Handled, Refusal> {
        let (shard, head) = (self.request.shard, &self.request.head);
        let ((named, counts), view) = (mount::read_report(head.path, head.query)?, shard.view());
        let bucket = view.behind(&named).into_owned();
        let may = |access| self.grant.require_some(access, &bucket).map(drop);
        may(Access::GET).or_else(|_| may(Access::PUT)).map_err(AisError::of)?;
        for (counter, count) in shard.metrics.mounts.iter().zip(counts) {
            counter.fetch_add(count, Ordering::Relaxed);
        }
        let query = Query::parse(head.query)?;
        if query.text("mount").is_some() || query.flag("space") {
            let op = ControlOp::Ais(Box::new(AisOp::MountReport(bucket.clone())));
            // If the control core is overloaded, the mount still needs its map. It reports again soon.
            if let Some(answer) = self.request.control(op, self.grant.clone(), Vec::new()).await {
                return self.answer(conn, Op::Control, answer).await;
            }
        }
        let map = weir_ais::json(&MountMap::of(&view, bucket, &query, self.request.source().is_forwarded));
        self.answer(conn, Op::Control, Answer::new(200).body(weir_ais::CONTENT_JSON, map)).await
    }
}
