//! Uploads staging files.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use weir_ais::mount::{APPEND_HEADER, CREATED_HEADER, KEEP_HEADER, LOG_HEADER, OPENED_HEADER};
use weir_client::{Body, Method, Tries};
use weir_files::{Errno, Expect, Failure, Result, Retry, Stored, Upload};
use weir_types::limits::PARTS_MAX;

use super::{Client, tries_of};
use crate::counts::Count;
use crate::failure::of_staging;
use crate::process::CALLER;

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

pub(super) fn patience(bytes: u64) -> Duration {
    WRITE_PATIENCE + Duration::from_secs(bytes / COPY_BYTES_PER_SECOND)
}

/// The header fields that say how the object is made.
fn fields(upload: &Upload<'_>) -> Vec<(&'static str, String)> {
    let how = match upload.offset {
        0 => upload.keeps_metadata.then(|| (KEEP_HEADER, "metadata".to_owned())),
        offset => Some((APPEND_HEADER, offset.to_string())),
    };
    how.into_iter()
        .chain(upload.log.map(|log| (LOG_HEADER, log.to_string())))
        .chain(upload.created_ns.map(|time_ns| (CREATED_HEADER, time_ns.to_string())))
        .chain(opened(upload.opened))
        .collect()
}

pub(super) fn opened(index: Option<u64>) -> Option<(&'static str, String)> {
    index.map(|index| (OPENED_HEADER, index.to_string()))
}

impl Client {
    pub(super) fn store(&self, upload: &Upload<'_>, retry: Retry) -> Result<Stored> {
        let (mut tries, mut uploads) = (tries_of(retry), 1);
        let has_parts = upload.range.end - upload.range.start > SINGLE_BYTES_MAX;
        assert!(!has_parts || upload.offset == 0, "an append is one request");
        loop {
            let sent = match has_parts {
                true => self.send_in_parts(upload, retry, &mut tries),
                false => self.put(upload, upload.range.clone(), None, &mut tries),
            };
            let Err(failure) = sent else { return sent };
            let end = |failure| Failure { may_have_effect: tries.may_have_effect, ..failure };
            match failure.errno {
                Errno::EINVAL | Errno::ENOENT if has_parts && uploads < UPLOADS_MAX => uploads += 1,
                Errno::ENOENT if matches!(upload.expect, Expect::Etag(_)) => {
                    return Err(end(Errno::ESTALE.into()));
                }
                Errno::ENOENT => return Err(end(Failure::new(Errno::EIO, failure.why))),
                _ => return Err(end(failure)),
            }
        }
    }

    fn send_in_parts(&self, upload: &Upload<'_>, retry: Retry, tries: &mut Tries) -> Result<Stored> {
        let (path, size) = (upload.path, upload.range.end - upload.range.start);
        let begin = self.about(Method::Post, path).headers(fields(upload)).begin_upload();
        let id = String::from_utf8_lossy(&self.fetch(&begin, &mut tries_of(retry))?).into_owned();
        (upload.note_id)(Some(&id));
        let stored = self.send_parts(upload, &id).and_then(|count| {
            let request = self
                .about(Method::Post, path)
                .headers(opened(upload.opened))
                .complete_upload(&id, count)
                .timeout(patience(size));
            Ok(self.version(&self.send_if(request, &upload.expect, tries)?.headers, size))
        });
        if stored.is_err() {
            self.abort_upload(path, &id);
        }
        (upload.note_id)(None);
        stored
    }

    /// Sends all of an upload, or the part with this upload ID and number.
    fn put(
        &self,
        upload: &Upload<'_>,
        range: Range<u64>,
        part: Option<(&str, u64)>,
        tries: &mut Tries,
    ) -> Result<Stored> {
        let (len, file) = (range.end - range.start, self.staging.file(upload.file).map_err(of_staging)?);
        let (fields, expect) =
            if part.is_none() { (fields(upload), &upload.expect) } else { (Vec::new(), &Expect::Any) };
        let request = self.about(Method::Put, upload.path).headers(fields).body(Body::File(&file, range));
        let request = if let Some((id, number)) = part { request.part(id, number) } else { request };
        let answer = self.send_if(request.timeout(patience(upload.offset + len)), expect, tries)?;
        self.counts.add(Count::WrittenBytes, len);
        Ok(self.version(&answer.headers, upload.offset + len))
    }

    /// Returns the number of parts.
    fn send_parts(&self, upload: &Upload<'_>, id: &str) -> Result<u64> {
        let Range { start, end } = upload.range;
        let part_bytes = (end - start).div_ceil(PARTS_MAX.into()).next_multiple_of(PART_BYTES_MIN);
        let (count, next, caller) = ((end - start).div_ceil(part_bytes), AtomicU64::new(0), CALLER.get());
        let send_some = || loop {
            CALLER.set(caller);
            let at = next.fetch_add(1, Relaxed);
            if at >= count {
                return Ok(());
            }
            let range = start + at * part_bytes..end.min(start + (at + 1) * part_bytes);
            let sent = self.put(upload, range, Some((id, at + 1)), &mut Tries::default());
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
    pub(super) fn abort_upload(&self, path: &str, id: &str) {
        let request = self.about(Method::Delete, path).abort_upload(id);
        drop(self.send(&request, &mut Tries::single()));
    }
}
