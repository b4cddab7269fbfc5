//! The additions to the AIS API for `weir mount`: lookups, checks, conditions and the hand-over of files.
//! docs/internals/mount-protocol.md describes them.

use std::sync::Arc;

use weir_ais::mount::{self, Pass};
use weir_ais::{AisError, ObjectOp};
use weir_conn::Conn;
use weir_http::Method;
use weir_origin::{ChangeConditions, OriginError};
use weir_shard::http::answer::Answer;
use weir_shard::http::request::Handled;
use weir_shard::object::place::{Located, Place};
use weir_shard::object::{copies, latest, moves, mtime_ns, outage, pass, put};
use weir_shard::records::note;
use weir_shard::relay::spread;
use weir_shard::{Failure, Op};
use weir_store::{Condition, Record, Terms};
use weir_types::{Access, Bucket, ObjectName, reserved};

use super::errors::{Refusal, about};
use super::pin::Pin;
use super::redirect::Asked;
use super::{Ais, words};

impl Ais<'_, '_> {
    /// A header field, if a mount has sent the request.
    pub(super) fn mount_field(&self, name: &str) -> Option<&str> {
        self.request.is_of_mount().then(|| self.request.head.header(name)).flatten()
    }

    /// The number in a field that turns the request into another operation. A presigned URL does not allow that.
    pub(super) fn mount_number(&self, name: &str) -> Result<Option<u64>, AisError> {
        let Some(text) = self.mount_field(name) else { return Ok(None) };
        self.expect_authenticated_body()?;
        text.parse().map(Some).map_err(|_| AisError::Bad(format!("{name}: expected a number, got {text:?}")))
    }

    /// Whether a mount's request must wait for the rename of a directory.
    pub(super) fn is_locked(&self, asked: &Asked<'_>, op: &ObjectOp) -> bool {
        let is_renaming = |bucket: &Bucket, name: &ObjectName| {
            let view = self.request.shard.view();
            view.is_renaming(&view.behind(bucket), name.as_str())
        };
        self.request.is_of_mount()
            && (is_renaming(asked.bucket, asked.name)
                || matches!(op, ObjectOp::Copy { to, name, .. } if is_renaming(to, name)))
    }

    /// Answers whether a PUT of this size would be accepted.
    pub(super) async fn check(&self, conn: &Conn, place: &Place, bytes: u64) -> Result<Handled, Refusal> {
        let shard = self.request.shard;
        if let Some(answer) = self.held_dir(place).await? {
            return self.answer(conn, Op::Head, answer).await;
        }
        if let Some(answer) = self.moved(place)? {
            return self.answer(conn, Op::Head, answer).await;
        }
        if let Some(answer) = self.delegation(place)? {
            return self.answer(conn, Op::Head, answer).await;
        }
        if shard.view().budgets.quota(&place.bucket).is_some() {
            // The present object counts towards the room.
            moves::own(shard, place).await?;
        }
        let room = put::check(shard, place, bytes).await?;
        let mut answer =
            Answer::new(200).header(mount::OPENED_HEADER, place.view.last_rename(&place.bucket).to_string());
        answer.headers.extend(room.map(|room| (mount::ROOM_HEADER.to_owned(), room.to_string())));
        self.answer(conn, Op::Head, answer).await
    }

    /// Answers a mount's HEAD of a remote object.
    pub(super) async fn look_up(&self, conn: &Conn, place: &Place) -> Result<Handled, Refusal> {
        let found = match self.request.head.refuses_caches() {
            true => latest::record(self.request.shard, place).await,
            false => outage::record(self.request.shard, place).await,
        };
        let answer = match found {
            Ok(record) => {
                let mut answer = Answer { length: Some(record.size), ..Answer::new(200) };
                self.identify(&mut answer, place, &record);
                answer
            }
            // The mount then goes by its last listing, so that a job can save files.
            Err(failure) if place.writes_back() && outage::is_cause(&failure) => {
                words(self.request, &AisError::of(failure)).header(mount::ORIGIN_HEADER, "down")
            }
            Err(failure) => return Err(about(failure, &self.node(), &place.bucket, &place.name)),
        };
        self.answer(conn, Op::Head, answer).await
    }

    /// The wish of a GET that asks for the object's file in place of its bytes.
    pub(super) fn pass(&self, conn: &Conn) -> Option<Pass> {
        (conn.is_local && self.request.side == weir_shard::Side::Public)
            .then(|| self.request.head.header(mount::PASS_HEADER))
            .flatten()
            .and_then(Pass::parse)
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
            Located::Here(place) => match (self.pin(place)?, pass::own(shard, place, pass).await) {
                (Some(pin), Ok(Some((_, record)))) if !pin.is_of(&record) && place.suspect() => {
                    Box::pin(pass::own(shard, place, pass)).await
                }
                (_, found) => found,
            },
            Located::There(owner) if spread::keeper(&owner.view).is_some_and(|node| node.is_cache()) => {
                let listed = match self.named_version()? {
                    Some(Pin::OfMount(size, tag)) => Some((size, tag)),
                    _ => None,
                };
                let kept = spread::pass_kept(shard, &self.grant, (owner, name), pass, listed).await;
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
        note::sent(record.size);
        if matches!(located, Located::There(owner) if owner.bucket.is_remote()) {
            note::kept_file(record.size);
        }
        Ok(Handled { op: Op::Get, status: 200, broken: false })
    }

    /// The conditions of a mount's change. AIS has none, so those of other clients are ignored.
    pub(super) fn conditions(&self, place: &Place) -> ChangeConditions {
        if self.request.is_of_mount() {
            place.note_mount();
        }
        if self.is_checked_by_owner(place) { ChangeConditions::default() } else { self.stated_conditions() }
    }

    pub(super) fn stated_conditions(&self) -> ChangeConditions {
        let field = |name| self.mount_field(name).map(str::to_owned);
        ChangeConditions { if_match: field("if-match"), if_none_match: field("if-none-match") }
    }

    /// The conditions for the committer. An ETag may be the hash of the content, so only a caller who may know it can test one.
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
            answer.headers.extend(self.moved_from(place, record));
            let told = std::mem::take(answer);
            *answer = match self.grant.may_know(&place.bucket, place.name.as_str()) {
                true => identified(told, record),
                false => told.header(mount::MODIFIED_HEADER, mtime_ns(record).to_string()),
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
        match changed {
            Ok((mut answer, record)) => {
                record.iter().for_each(|record| self.identify(&mut answer, place, record));
                self.answer(conn, op, answer).await
            }
            Err(failure) if self.request.is_of_mount() && failure.is_unmet() => {
                self.answer(conn, op, Answer::new(412)).await
            }
            Err(
                failure
                @ (Failure::Unsupported(_) | Failure::Origin(OriginError::Denied { status: 501, .. })),
            ) if self.stated_conditions() != ChangeConditions::default() => {
                let refusal = words(self.request, &AisError::of(failure));
                self.answer(conn, op, refusal.header(mount::CONDITIONS_HEADER, "owner")).await
            }
            Err(failure) => Err(about(failure, &self.node(), &place.bucket, &place.name)),
        }
    }
}

/// The header fields that name a version.
pub(super) fn version_fields(record: &Record) -> impl Iterator<Item = (&'static str, String)> {
    let log = record.custom.get(reserved::LOG).map(|log| (mount::LOG_HEADER, log.to_owned()));
    let created = record.custom.get(reserved::CREATED).map(|time| (mount::CREATED_HEADER, time.to_owned()));
    let former = Vec::from_iter(copies::former_etags(record));
    [(mount::ETAG_HEADER, record.etag_text()), (mount::MODIFIED_HEADER, mtime_ns(record).to_string())]
        .into_iter()
        .chain(log)
        .chain(created)
        .chain((!former.is_empty()).then(|| (mount::FORMER_ETAGS_HEADER, former.join(","))))
}

fn identified(answer: Answer, record: &Record) -> Answer {
    version_fields(record).fold(answer, |answer, (name, value)| answer.header(name, value))
}
