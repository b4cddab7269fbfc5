//! Stores, copies and deletes objects.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use nix::errno::Errno;
use serde_json::json;
use weir_files::Expect;
use weir_http::Method;
use weir_types::limits::PARTS_MAX;

use super::peer::{Body, Call};
use super::{Client, Source, Stored, To, Tries};
use crate::ahead::PIECE_BYTES;
use crate::counts::Count;
use crate::failure::{Failure, Result};

/// A larger file is sent in parts, in bytes. Parts use several shards, but the node must join them.
const SINGLE_BYTES_MAX: u64 = 64 << 20;
/// The least size of a part, in bytes.
const PART_BYTES_MIN: u64 = 32 << 20;
/// Parts of one file that are sent at the same time.
const PARTS_TOGETHER: u64 = 8;
/// Uploads of one file. A lost node takes its upload with it.
const UPLOADS_MAX: usize = 3;
/// The longest wait for a node that stores a body, which may include its way to the origin.
const WRITE_PATIENCE: Duration = Duration::from_secs(120);
/// A node gets another second for each this many bytes that it copies or joins.
const COPY_BYTES_PER_SECOND: u64 = 10 << 20;

/// A file on its way into an object.
pub(crate) struct Upload<'u> {
    pub(crate) path: &'u str,
    pub(crate) file: &'u File,
    pub(crate) size: u64,
    pub(crate) expect: &'u Expect,
    /// Whether an earlier try may have stored these bytes already.
    pub(crate) may_be_stored: bool,
    /// Gets the ID of a multipart upload when it begins, and `None` when it has ended.
    pub(crate) note_id: &'u dyn Fn(Option<&str>),
}

fn patience(bytes: u64) -> Duration {
    WRITE_PATIENCE + Duration::from_secs(bytes / COPY_BYTES_PER_SECOND)
}

fn condition(expect: &Expect) -> Option<(&'static str, String)> {
    match expect {
        Expect::Any => None,
        Expect::Absent => Some(("If-None-Match", "*".to_owned())),
        Expect::Etag(etag) => Some(("If-Match", format!("\"{etag}\""))),
    }
}

impl Client {
    /// Stores a file. Fails with `EEXIST` or `ESTALE` if the name has another object than the expected one.
    pub(crate) fn store(&self, upload: &Upload<'_>) -> Result<Stored> {
        let (mut expect, mut uploads) = (upload.expect, 1);
        let mut tries = Tries { may_have_effect: upload.may_be_stored, ..Tries::default() };
        loop {
            let failure = match self.send_file(upload, expect, &mut tries) {
                Ok(stored) => return Ok(stored),
                Err(failure) => failure,
            };
            // The object that is in the way may be this one, if an answer was lost.
            if matches!(failure.status, 404 | 412)
                && tries.may_have_effect
                && let Some(stored) = self.find_same(upload)?
            {
                return Ok(stored);
            }
            let lost =
                |errno| Failure::new(errno, format!("another writer has changed {} meanwhile", upload.path));
            match (failure.status, expect) {
                // Some kinds of origins have no conditions.
                (501, Expect::Absent | Expect::Etag(_)) => expect = &Expect::Any,
                (400 | 404, _) if upload.size > SINGLE_BYTES_MAX && uploads < UPLOADS_MAX => uploads += 1,
                (412, Expect::Absent) => return Err(lost(Errno::EEXIST)),
                (404 | 412, Expect::Etag(_)) => return Err(lost(Errno::ESTALE)),
                _ => return Err(failure),
            }
        }
    }

    fn send_file(&self, upload: &Upload<'_>, expect: &Expect, tries: &mut Tries) -> Result<Stored> {
        let Upload { path, size, .. } = *upload;
        if size <= SINGLE_BYTES_MAX {
            return self.put(upload, 0..size, &[], condition(expect), tries);
        }
        let begin = json!({ "action": "mpt-upload" }).to_string();
        let call = Call { body: Body::Bytes(begin.as_bytes()), ..self.about(Method::Post, path, &[]) };
        let id =
            String::from_utf8_lossy(&self.fetch(To::Owner(path), &call, &mut Tries::default())?).into_owned();
        (upload.note_id)(Some(&id));
        let stored = self.send_parts(upload, &id).and_then(|count| {
            let parts = Vec::from_iter((1..=count).map(|number| json!({ "part-number": number })));
            let order = json!({ "action": "mpt-complete", "value": parts }).to_string();
            let mut call = self.about(Method::Post, path, &[("uploadId", &id)]);
            (call.fields, call.patience) = (Vec::from_iter(condition(expect)), patience(size));
            let answer =
                self.send(To::Owner(path), &Call { body: Body::Bytes(order.as_bytes()), ..call }, tries)?;
            Ok(self.version(&answer, size))
        });
        if stored.is_err() {
            self.abort(path, &id);
        }
        (upload.note_id)(None);
        stored
    }

    fn put(
        &self,
        upload: &Upload<'_>,
        range: Range<u64>,
        more: &[(&str, &str)],
        condition: Option<(&'static str, String)>,
        tries: &mut Tries,
    ) -> Result<Stored> {
        let (len, mut call) = (range.end - range.start, self.about(Method::Put, upload.path, more));
        (call.fields, call.patience) = (Vec::from_iter(condition), patience(len));
        let answer =
            self.send(To::Owner(upload.path), &Call { body: Body::File(upload.file, range), ..call }, tries)?;
        self.counts.add(Count::WrittenBytes, len);
        Ok(self.version(&answer, len))
    }

    /// Returns the number of parts.
    fn send_parts(&self, upload: &Upload<'_>, id: &str) -> Result<u64> {
        let part_bytes = upload.size.div_ceil(PARTS_MAX.into()).next_multiple_of(PART_BYTES_MIN);
        let (count, next) = (upload.size.div_ceil(part_bytes), AtomicU64::new(0));
        // The threads share no closure of the caller.
        let (path, file, size, expect) = (upload.path, upload.file, upload.size, upload.expect);
        let send_some = || loop {
            let at = next.fetch_add(1, Relaxed);
            if at >= count {
                return Ok(());
            }
            let part = Upload { path, file, size, expect, may_be_stored: false, note_id: &|_| () };
            let (range, number) = (at * part_bytes..size.min((at + 1) * part_bytes), (at + 1).to_string());
            let sent = self.put(
                &part,
                range,
                &[("partNumber", &number), ("uploadId", id)],
                None,
                &mut Tries::default(),
            );
            sent.inspect_err(|_| next.store(count, Relaxed))?;
        };
        std::thread::scope(|scope| {
            let start = |_| std::thread::Builder::new().spawn_scoped(scope, send_some).ok();
            let others = Vec::from_iter((1..count.min(PARTS_TOGETHER)).filter_map(start));
            let own = send_some();
            let ends =
                others.into_iter().map(|thread| thread.join().unwrap_or_else(|_| Err(Errno::EIO.into())));
            Vec::from_iter(ends).into_iter().chain([own]).collect::<Result<()>>().map(|()| count)
        })
    }

    /// Ends a multipart upload without an object. If that fails, the job `cleanup` removes it.
    pub(crate) fn abort(&self, path: &str, id: &str) {
        let order = json!({ "action": "mpt-abort" }).to_string();
        let call = Call {
            body: Body::Bytes(order.as_bytes()),
            ..self.about(Method::Delete, path, &[("uploadId", id)])
        };
        drop(self.send(To::Owner(path), &call, &mut Tries { is_single: true, ..Tries::default() }));
    }

    /// The object of the upload's name, if it has the upload's bytes.
    fn find_same(&self, upload: &Upload<'_>) -> Result<Option<Stored>> {
        let Some(stored) = self.head(upload.path, true)?.filter(|stored| stored.version.size == upload.size)
        else {
            return Ok(None);
        };
        let source = Source { path: upload.path.into(), version: stored.version, is_here: false };
        let (mut download, mut theirs, mut ours) =
            (self.read(&source, 0..upload.size)?, Vec::new(), Vec::new());
        for at in (0..upload.size).step_by(PIECE_BYTES as usize) {
            for piece in [&mut theirs, &mut ours] {
                piece.resize(PIECE_BYTES.min(upload.size - at) as usize, 0);
            }
            download.fill(&mut theirs)?;
            upload.file.read_exact_at(&mut ours, at)?;
            if theirs != ours {
                return Ok(None);
            }
        }
        Ok(Some(stored))
    }

    /// Has the cluster copy an object of `size` bytes. Returns the copy, if the object has that size.
    pub(crate) fn copy(&self, from: &str, to: &str, size: u64) -> Result<Stored> {
        let mut call =
            self.about(Method::Put, from, &[("object_to", &self.settings.bucket.uname(&self.name(to)))]);
        call.patience = patience(size);
        self.send(To::Owner(from), &call, &mut Tries::default()).map(|answer| self.version(&answer, size))
    }

    /// Deletes an object. Success means that the expected one is gone, so another one may be there.
    pub(crate) fn delete(&self, path: &str, expect: &Expect) -> Result<()> {
        let mut call = self.about(Method::Delete, path, &[]);
        (call.fields, call.patience) = (Vec::from_iter(condition(expect)), WRITE_PATIENCE);
        match self.fetch(To::Owner(path), &call, &mut Tries::default()) {
            Err(failure) if failure.status == 501 && *expect != Expect::Any => {
                self.delete(path, &Expect::Any)
            }
            Err(failure) if !matches!(failure.status, 404 | 412) => Err(failure),
            _ => Ok(()),
        }
    }
}
