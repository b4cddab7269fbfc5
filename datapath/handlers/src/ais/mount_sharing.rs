//! Orders a mount's request with those of other hosts: their directory renames, delegations and conditional changes.

use std::time::{Duration, Instant, UNIX_EPOCH};

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use weir_ais::{AisError, ObjectOp, mount};
use weir_cluster::{Delegations, Job, RenameOrder};
use weir_conn::Conn;
use weir_shard::Op;
use weir_shard::http::answer::Answer;
use weir_shard::http::body::Body;
use weir_shard::http::request::Handled;
use weir_shard::object::place::{KeyLock, Place};
use weir_shard::object::remote_write::back;
use weir_shard::object::{latest, mtime_ns, opened};
use weir_store::Record;
use weir_types::{Access, CustomMeta, ObjectName, reserved};

use super::Ais;
use super::errors::Refusal;
use super::redirect::Asked;

/// How long a lookup waits for the return of a delegation. The mount then retries.
const RECALL_MAX: Duration = Duration::from_secs(5);
/// Pause between two checks for that return.
const RECALL_POLL: Duration = Duration::from_millis(10);
/// The most renames of one key that a trace names.
const TRACED_MAX: usize = 32;
/// A trace takes no further key beyond this many bytes.
const TRACE_BYTES_MAX: usize = 4096;

fn renames(place: &Place) -> impl Iterator<Item = (&Job, &RenameOrder)> {
    let all = place.view.jobs.iter().filter_map(|job| Some((&**job, job.order.renames_prefix()?)));
    all.filter(|(_, rename)| rename.bucket == place.bucket)
}

/// Whether a marker begins a new directory.
pub(super) fn is_of_mkdir(custom: &CustomMeta) -> bool {
    custom.get(reserved::CREATOR).is_some_and(|token| token.starts_with(mount::MKDIR_PREFIX))
}

/// Whether the object has this ETag, or had it while it was pending.
pub(super) fn has_etag(object: &Record, etag: &str) -> bool {
    let etag = etag.trim_matches('"');
    object.etag_text() == etag || object.custom.get(reserved::FIRST_ETAG) == Some(etag)
}

impl Ais<'_, '_> {
    /// Answers a mount's request at the key's owner.
    pub(super) async fn for_mount(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        place: &Place,
        op: ObjectOp,
    ) -> Result<Handled, Refusal> {
        let shard = self.request.shard;
        if let Some(moved) = self.moved(place)? {
            return self.answer(conn, Op::Put, moved).await;
        }
        if matches!(op, ObjectOp::Head(_)) && self.mount_number(mount::TRACE_HEADER)?.is_some() {
            return self.answer(conn, Op::Head, self.trace(place)).await;
        }
        if let Some(id) = self.mount_number(mount::RECALL_HEADER)? {
            let began = Instant::now();
            while shard.shared.delegations.recall(place.digest(), id, began, Instant::now()) {
                if began.elapsed() > RECALL_MAX {
                    return Err(
                        AisError::Locked("another mount has appends to upload: try again".into()).into()
                    );
                }
                shard.handle.sleep(RECALL_POLL).await;
            }
        }
        if let (ObjectOp::Head(_), Some(ms)) = (&op, self.mount_number(mount::UNWRITTEN_HEADER)?) {
            let answer = self.unwritten(place, Duration::from_millis(ms)).await?;
            return self.answer(conn, Op::Head, answer).await;
        }
        let conditions = self.stated_conditions();
        // The condition of a copy is about another key.
        let is_checked = self.is_checked_by_owner(place) && !matches!(op, ObjectOp::Copy { .. });
        if !is_checked && !self.is_of_update(place, &op) {
            return self.here(conn, body, place, op).await;
        }
        // Only the cached object tells a mount's update from a replacement. It is absent during a write-through, and an
        // overlapping write or a 412 of the origin evicts it.
        let _lock = place.lock(shard, KeyLock::Conditions).await;
        let is_outdated =
            |cached: &Record| conditions.if_match.as_ref().is_some_and(|etag| !has_etag(cached, etag));
        if !is_checked && !opened::head(shard, place).await.is_ok_and(|cached| is_outdated(&cached)) {
            return self.here(conn, body, place, op).await;
        }
        match back::check_latest(shard, place, &conditions).await {
            Ok(()) => self.here(conn, body, place, op).await,
            Err(failure) => self.answer_change(conn, Op::Put, place, Err(failure)).await,
        }
    }

    /// The response that vouches for a mount's recent listing. A renamed directory appears without a write of its marker.
    async fn unwritten(&self, place: &Place, time: Duration) -> Result<Answer, Refusal> {
        let since = UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(time);
        let is_unwritten = place.bucket.is_remote()
            && renames(place).all(|(job, _)| job.ended_ns.is_some_and(|ns| Duration::from_nanos(ns) < since))
            && latest::is_unwritten(self.request.shard, place, time).await?;
        Ok(if is_unwritten {
            Answer::new(204).header(mount::UNWRITTEN_HEADER, "1")
        } else {
            Answer::new(204)
        })
    }

    /// Whether the request writes a changed file through to the origin, or asks for the version on which to base that change.
    fn is_of_update(&self, place: &Place, op: &ObjectOp) -> bool {
        let is_step = match op {
            ObjectOp::Put { .. } | ObjectOp::Post { .. } => {
                self.mount_field("if-match").is_some() && self.mount_field(mount::APPEND_HEADER).is_none()
            }
            ObjectOp::Head(_) => self.mount_field("cache-control") == Some("no-cache"),
            _ => false,
        };
        is_step && place.bucket.is_remote() && !place.writes_back()
    }

    /// Whether this node evaluates the request's conditions in place of the origin.
    pub(super) fn is_checked_by_owner(&self, place: &Place) -> bool {
        self.mount_field(mount::CONDITIONS_HEADER) == Some("owner") && place.bucket.is_remote()
    }

    /// The response for a file whose directory was renamed while it was open.
    pub(super) fn moved(&self, place: &Place) -> Result<Option<Answer>, AisError> {
        let since = self.mount_number(mount::OPENED_HEADER)?;
        match since.and_then(|since| place.view.renamed_since(&place.bucket, place.name.as_str(), since)) {
            None => Ok(None),
            Some(key) if !self.grant.may_know(&place.bucket, &key) => {
                Err(AisError::of(self.grant.denial(Access::HEAD_OBJECT)))
            }
            Some(key) => Ok(Some(
                Answer::new(410)
                    .header(mount::MOVED_HEADER, utf8_percent_encode(&key, NON_ALPHANUMERIC).to_string())
                    .header(mount::OPENED_HEADER, place.view.last_rename(&place.bucket).to_string()),
            )),
        }
    }

    /// The response with the keys to which renames have moved objects from this one: those that this node remembers, and then
    /// those that the records of jobs imply.
    fn trace(&self, place: &Place) -> Answer {
        let of_dirs =
            renames(place).filter(|(_, rename)| rename.copied_index > 0).filter_map(|(_, rename)| {
                Some((
                    rename.copied_index,
                    [&rename.to, place.name.as_str().strip_prefix(&rename.from)?].concat(),
                ))
            });
        let mut of_dirs = Vec::from_iter(of_dirs);
        of_dirs.sort_unstable();
        let remembered = self.request.shard.shared.moved_keys.destinations(place.digest(), TRACED_MAX);
        let (mut keys, mut bytes) = (Vec::new(), 0);
        for key in
            remembered.into_iter().chain(of_dirs.into_iter().rev().map(|(_, key)| key).take(TRACED_MAX))
        {
            let text = utf8_percent_encode(&key, NON_ALPHANUMERIC).to_string();
            if self.grant.may_know(&place.bucket, &key) && !keys.contains(&text) && bytes < TRACE_BYTES_MAX {
                bytes += text.len();
                keys.push(text);
            }
        }
        Answer::new(200).header(mount::MOVED_HEADER, keys.join(","))
    }

    /// Whether a rename has moved the directory of a copy's source or destination since the caller's lookups.
    pub(super) fn is_copy_outdated(&self, asked: &Asked<'_>, op: &ObjectOp) -> Result<bool, AisError> {
        let ObjectOp::Copy { to, name, .. } = op else { return Ok(false) };
        let Some(since) = self.mount_number(mount::OPENED_HEADER)? else { return Ok(false) };
        let view = self.request.shard.view();
        let (from, to) = (view.behind(asked.bucket), view.behind(to));
        let _permit = self.grant.admit_to_object(Access::PUT, &to, name.as_str()).map_err(AisError::of)?;
        let is_moved = |bucket, name: &ObjectName| view.renamed_since(bucket, name.as_str(), since).is_some();
        Ok(is_moved(&from, asked.name) || is_moved(&to, name))
    }

    /// The response for the report of an `rmdir`, or for a check whether a marker's directory still has its path.
    /// It never asks the origin.
    pub(super) async fn held_dir(&self, place: &Place) -> Result<Option<Answer>, AisError> {
        let (shard, now_ns) = (self.request.shard, weir_disks::committer::now_ns());
        if self.mount_field(mount::DIR_REMOVED_HEADER).is_some() {
            shard.shared.removed_dirs.record(place.digest(), now_ns);
            return Ok(Some(Answer::new(200)));
        }
        let Some(held_ns) = self.mount_number(mount::DIR_TIME_HEADER)? else { return Ok(None) };
        let since = self.mount_number(mount::OPENED_HEADER)?.unwrap_or(u64::MAX);
        let marker = latest::in_cluster(shard, place).await.ok().flatten();
        let marker = marker.as_ref().map(|(opened, _)| opened.object.record());
        let is_removed = shard.shared.removed_dirs.is_removed(place.digest(), held_ns);
        let covers = |prefix: &String| place.name.as_str().starts_with(prefix);
        let is_replaced = is_removed == Some(true)
            || marker.is_some_and(|marker| is_of_mkdir(&marker.custom) && mtime_ns(marker) > held_ns)
            || renames(place).any(|(_, rename)| {
                rename.copied_index > since && (covers(&rename.from) || covers(&rename.to))
            });
        // Under another map, another node may have got the report.
        let is_same_map =
            self.mount_number(mount::DIR_MAP_HEADER)?.is_none_or(|map| map == place.view.smap.version);
        let is_certain =
            is_removed.is_some() && is_same_map || marker.is_some_and(|marker| mtime_ns(marker) <= held_ns);
        let gap = (!is_certain).then(|| (mount::DIR_GAP_HEADER, "1".to_owned()));
        let fields = mount::dir_stamp(&place.view, &place.bucket, now_ns).into_iter().chain(gap);
        let answer = Answer::new(if is_replaced { 410 } else { 200 });
        Ok(Some(fields.fold(answer, |answer, (name, value)| answer.header(name, value))))
    }

    /// The field that tells a lookup under which key a log's delegation may still be.
    pub(super) fn moved_from(&self, place: &Place, record: &Record) -> Option<(String, String)> {
        self.mount_field(mount::RECALL_HEADER).and(record.custom.get(reserved::LOG))?;
        let since = UNIX_EPOCH.elapsed().ok()?.saturating_sub(Delegations::TTL);
        let recent =
            renames(place).filter(|(job, _)| job.ended_ns.is_some_and(|ns| Duration::from_nanos(ns) > since));
        let moves = recent.filter_map(|(_, rename)| {
            Some((
                rename.copied_index,
                [&rename.from, place.name.as_str().strip_prefix(&rename.to)?].concat(),
            ))
        });
        let (_, key) = moves.max().filter(|(_, key)| self.grant.may_know(&place.bucket, key))?;
        Some((mount::MOVED_FROM_HEADER.to_owned(), utf8_percent_encode(&key, NON_ALPHANUMERIC).to_string()))
    }

    /// The response for a check that takes or returns a delegation.
    pub(super) fn delegation(&self, place: &Place) -> Result<Option<Answer>, AisError> {
        let delegations = &self.request.shard.shared.delegations;
        if let Some(id) = self.mount_number(mount::RETURN_HEADER)? {
            delegations.release(place.digest(), id);
            return Ok(Some(Answer::new(200)));
        }
        let is_granted = self
            .mount_number(mount::DELEGATE_HEADER)?
            .map(|id| delegations.grant(place.digest(), id, Instant::now()));
        Ok(is_granted.map(|is_granted| Answer::new(if is_granted { 200 } else { 412 })))
    }
}
