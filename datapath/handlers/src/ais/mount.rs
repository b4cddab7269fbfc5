//! The additions to the AIS API for `weir mount`: conditions, the hand-over of files, and reports.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use weir_ais::AisError;
use weir_ais::mount::{self, MountMap, Pass};
use weir_conn::Conn;
use weir_http::Method;
use weir_origin::{ChangeConditions, OriginError};
use weir_shard::http::answer::Answer;
use weir_shard::http::request::Handled;
use weir_shard::object::pass;
use weir_shard::object::place::{Located, Place};
use weir_shard::relay::spread;
use weir_shard::{Failure, Op};
use weir_store::{Condition, Record, Terms};
use weir_types::{Access, Class, Classified as _, ObjectName, Reason};

use super::Ais;
use super::errors::{Refusal, about};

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
        let map = weir_ais::json(&MountMap::of(&view, bucket));
        self.answer(conn, Op::Control, Answer::new(200).body(weir_ais::CONTENT_JSON, map)).await
    }

    /// The wish of a GET that asks for the object's file in place of its bytes.
    pub(super) fn pass(&self, conn: &Conn) -> Option<Pass> {
        conn.is_local.then(|| self.request.head.header(mount::PASS_HEADER)).flatten().and_then(Pass::parse)
    }

    /// Answers such a GET: 200 with the file, or 204 if the mount must read the bytes by requests.
    pub(super) async fn hand_over(
        &self,
        conn: &Conn,
        name: &ObjectName,
        located: &Located,
        pass: Pass,
    ) -> Result<Handled, Refusal> {
        let shard = self.request.shard;
        let found = match located {
            Located::Here(place) => pass::own(shard, place, pass).await,
            Located::There(owner) if spread::keeper(&owner.view).is_some_and(|node| node.is_cache()) => {
                let kept = spread::pass_kept(shard, &self.grant, (owner, name), pass).await;
                kept.map(|kept| kept.map(|(file, record)| (file, Arc::new(record))))
            }
            Located::There(_) => return self.answer(conn, Op::Head, Answer::new(204)).await,
        };
        // The mount's next request is a usual GET, which finds the same failure or a way around it.
        let found = found.inspect_err(|failure| tracing::debug!(%name, "no file for a mount: {failure}"));
        let Some((file, record)) = found.ok().flatten().filter(|_| pass != Pass::Later) else {
            return self
                .answer(conn, Op::Head, Answer::new(204).header(mount::PASS_HEADER, mount::READ_HERE))
                .await;
        };
        let mut head = Vec::with_capacity(256);
        let answer =
            identified(Answer::new(200), &record).header(mount::SIZE_HEADER, record.size.to_string());
        answer.write_head(&mut head, Method::Get, &shard.date(), self.request.keep.into());
        conn.send_with_file(&head, &file).await?;
        Ok(Handled { op: Op::Get, status: 200, broken: false })
    }

    /// The conditions of a mount's change. AIS has none, so those of other clients are ignored.
    pub(super) fn conditions(&self, place: &Place) -> ChangeConditions {
        if self.request.is_of_mount() {
            place.note_mount();
        }
        let field =
            |name| self.request.head.header(name).filter(|_| self.request.is_of_mount()).map(str::to_owned);
        ChangeConditions { if_match: field("if-match"), if_none_match: field("if-none-match") }
    }

    /// The same for the committer. An ETag may be the hash of the content, so only a caller who may know it can test one.
    pub(super) fn terms(&self, place: &Place) -> Result<Terms, Refusal> {
        let ChangeConditions { if_match, if_none_match } = self.conditions(place);
        let names_etag = [&if_match, &if_none_match].into_iter().flatten().any(|text| text != "*");
        if names_etag && !self.grant.may_know(&place.bucket, place.name.as_str()) {
            return Err(AisError::of(self.grant.denial(Access::HEAD_OBJECT)).into());
        }
        let condition = |text: String| match text.as_str() {
            "*" => Condition::Any,
            etag => Condition::Etags(vec![etag.trim_matches('"').to_owned()]),
        };
        Ok(Terms {
            if_match: if_match.map(condition),
            if_none_match: if_none_match.map(condition),
            ..Terms::default()
        })
    }

    /// Tells a mount which version an answer is about.
    pub(super) fn identify(&self, answer: &mut Answer, place: &Place, record: &Record) {
        if self.request.is_of_mount() {
            let told = std::mem::take(answer);
            *answer = match self.grant.may_know(&place.bucket, place.name.as_str()) {
                true => identified(told, record),
                false => told.header(mount::MODIFIED_HEADER, record.last_modified_ns().to_string()),
            };
        }
    }

    /// Answers a change, with the record that it has stored. A mount gets 412 if its condition does not hold.
    pub(super) async fn answer_change(
        &self,
        conn: &Conn,
        op: Op,
        place: &Place,
        changed: Result<(Answer, Option<Arc<Record>>), Failure>,
    ) -> Result<Handled, Refusal> {
        let is_unmet = |failure: &Failure| {
            matches!(failure.class(), Class::Refused(Reason::Precondition(_)))
                || matches!(failure, Failure::Origin(OriginError::Changed { .. }))
        };
        match changed {
            Ok((mut answer, record)) => {
                record.iter().for_each(|record| self.identify(&mut answer, place, record));
                self.answer(conn, op, answer).await
            }
            Err(failure) if self.request.is_of_mount() && is_unmet(&failure) => {
                self.answer(conn, op, Answer::new(412)).await
            }
            Err(failure) => Err(about(failure, &self.node(), &place.bucket, &place.name)),
        }
    }
}

fn identified(answer: Answer, record: &Record) -> Answer {
    let modified = record.last_modified_ns().to_string();
    answer.header(mount::ETAG_HEADER, record.etag_text()).header(mount::MODIFIED_HEADER, modified)
}
