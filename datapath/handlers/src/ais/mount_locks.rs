//! Passes a mount's request about file locks to the target that has those of the key.

use std::time::Instant;

use weir_ais::{AisError, mount};
use weir_cluster::{FileLocks, LockRefusal};
use weir_conn::Conn;
use weir_shard::Op;
use weir_shard::http::answer::Answer;
use weir_shard::http::body::Body;
use weir_shard::http::request::Handled;
use weir_shard::object::place::There;
use weir_types::{Access, Error, LockRequest};

use super::Ais;
use super::errors::Refusal;
use super::redirect::Asked;

impl Ais<'_, '_> {
    /// As on a local disk, anybody who can open a file can lock it.
    pub(super) async fn lock_file(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        asked: &Asked<'_>,
        text: &str,
    ) -> Result<Handled, Refusal> {
        let (shared, view, key) =
            (&self.request.shard.shared, self.request.shard.view(), asked.name.as_str());
        let bucket = view.behind(asked.bucket).into_owned();
        let admit = |access| self.grant.admit_to_object(access, &bucket, key);
        let _permit = admit(Access::GET).or_else(|_| admit(Access::PUT)).map_err(AisError::of)?;
        let request = LockRequest::parse(text).ok_or_else(|| {
            AisError::Bad(format!("{}: expected a request such as \"take 7 1 w0-99\"", mount::LOCK_HEADER))
        })?;
        view.bucket(&bucket).map_err(AisError::of)?;
        let unavailable = |why: &'static str| AisError::of(Error::unavailable(why));
        let server =
            FileLocks::server(&view, &bucket, key).ok_or_else(|| unavailable("no target is online"))?;
        if !view.me.is(server) {
            let there = There { owner: server.id.clone(), view: view.clone(), bucket };
            return self.elsewhere(conn, body, asked, &there).await;
        }
        let now = Instant::now();
        if !shared.lease.holds(now) {
            return Err(unavailable("a target without a quorum grants no file locks").into());
        }
        let answer = match shared.file_locks.apply(&view, (&bucket, key), request, now) {
            Ok(conflict) => Answer::new(200).header(
                mount::LOCK_HEADER,
                conflict.map_or(mount::NO_CONFLICT.into(), |lock| lock.to_string()),
            ),
            Err(LockRefusal::Grace) => {
                return Err(
                    AisError::Locked("other mounts may still reclaim their locks: try again".into()).into()
                );
            }
            Err(LockRefusal::Full) => Answer::new(507),
        };
        self.answer(conn, Op::Head, answer).await
    }
}
