//! The client as `weir_files` sees it.

use std::ops::Range;
use std::time::Duration;

use percent_encoding::percent_decode_str;
use weir_ais::mount::{
    CHECK_HEADER, DELEGATE_HEADER, DIR_GAP_HEADER, DIR_MAP_HEADER, DIR_REMOVED_HEADER, DIR_TIME_HEADER,
    LOCK_HEADER, MKDIR_PREFIX, MOVED_FROM_HEADER, MOVED_HEADER, NO_CONFLICT, OPENED_HEADER, RECALL_HEADER,
    RETURN_HEADER, ROOM_HEADER, TRACE_HEADER, UNWRITTEN_HEADER,
};
use weir_client::{Method, Request, Response, Tries};
use weir_files::{
    Allowance, Cluster, Creator, DirCheck, DirStamp, Errno, Expect, Failure, Page, PageQuery, Result, Retry,
    Source, Stored, Transfer, Upload, path,
};

use weir_types::{ByteLock, LockRequest};

use super::write::{opened, patience};
use super::{Client, dir_stamp, tries_of};
use crate::ahead::PIECE_BYTES;
use crate::failure::of_request;

/// The longest wait for a node that judges locks. A renewal must reach its successor within the grace period.
const LOCK_PATIENCE: Duration = Duration::from_secs(5);

type Field = (&'static str, String);

fn unless_absent(answer: Result<Response>) -> Result<Option<Response>> {
    match answer {
        Err(failure) if failure.errno == Errno::ENOENT => Ok(None),
        answer => answer.map(Some),
    }
}

impl Client {
    fn head_with(&self, path: &str, field: Option<Field>, retry: Retry) -> Result<Option<Response>> {
        unless_absent(self.send(&self.about(Method::Head, path).headers(field), &mut tries_of(retry)))
    }

    fn check_of(&self, path: &str, size: u64, fields: impl IntoIterator<Item = Field>) -> Request<'_> {
        self.about(Method::Head, path).headers(fields).header(CHECK_HEADER, size)
    }

    /// The path of a percent-encoded key.
    fn path_of(&self, key: &str) -> String {
        let key = percent_decode_str(key).decode_utf8_lossy();
        let within =
            key.strip_prefix(&self.settings.prefix).filter(|path| path.split('/').all(path::is_name));
        within.map_or_else(|| [path::OUTSIDE, &key].concat(), str::to_owned)
    }

    fn id_in(&self, name: &'static str) -> Field {
        (name, self.settings.id().to_string())
    }
}

impl Cluster for Client {
    fn is_remote(&self) -> bool {
        self.told.read().bucket.as_ref().unwrap_or(&self.settings.bucket).is_remote()
    }

    fn lists_all(&self, dir: &str) -> bool {
        !self.is_remote() || self.bucket().is_listed_by_origin(&self.prefix_of(dir))
    }

    fn list(&self, dir: &str, query: &PageQuery, asked_ns: u64, retry: Retry) -> Result<Page> {
        self.ask_origin(retry, |cluster| self.list_with(cluster, dir, query, asked_ns, false))
    }

    fn caches_metadata(&self) -> bool {
        self.told.read().caches_metadata
    }

    fn head(&self, path: &str, is_fresh: bool, retry: Retry) -> Result<Option<Stored>> {
        // A node limits its wait for the origin, unless the request refuses the cache.
        let answer = if is_fresh {
            let request = self.about(Method::Head, path).header("Cache-Control", "no-cache");
            unless_absent(self.ask_origin(retry, |cluster| cluster.send(&request).map_err(of_request)))?
        } else {
            self.head_with(path, None, retry)?
        };
        Ok(answer.map(|answer| self.version(&answer.headers, answer.length.unwrap_or(0))))
    }

    fn write_time_ns(&self, path: &str) -> Result<Option<u64>> {
        let answer = self.head_with(path, None, Retry::Never)?;
        Ok(answer.and_then(|answer| answer.headers.parsed(weir_ais::mount::MODIFIED_HEADER)))
    }

    fn look_up(&self, path: &str) -> Result<Option<Stored>> {
        let recall = |path: &str| self.head_with(path, Some(self.id_in(RECALL_HEADER)), Retry::Never);
        let mut answer = recall(path)?;
        if let Some(old) = answer.as_ref().and_then(|answer| answer.headers.get(MOVED_FROM_HEADER)) {
            answer = match recall(&self.path_of(old)) {
                Err(failure) if failure.errno != Errno::EACCES => return Err(failure),
                _ => recall(path)?,
            };
        }
        Ok(answer.map(|answer| self.version(&answer.headers, answer.length.unwrap_or(0))))
    }

    fn is_unwritten(&self, path: &str, time: Duration) -> bool {
        let fields = [self.id_in(RECALL_HEADER), (UNWRITTEN_HEADER, time.as_millis().to_string())];
        let answer =
            self.cluster.send_with(&self.about(Method::Head, path).headers(fields), &mut Tries::single());
        answer.is_ok_and(|answer| answer.headers.get(UNWRITTEN_HEADER).is_some())
    }

    fn delegate(&self, path: &str, since: Option<u64>) -> bool {
        let fields = opened(since).into_iter().chain([self.id_in(DELEGATE_HEADER)]);
        self.send(&self.check_of(path, 0, fields), &mut Tries::single()).is_ok()
    }

    fn return_delegation(&self, path: &str) {
        drop(self.send(&self.check_of(path, 0, [self.id_in(RETURN_HEADER)]), &mut Tries::single()));
    }

    fn lock(&self, path: &str, request: &LockRequest) -> Result<Option<ByteLock>> {
        let request = self.check_of(path, 0, [(LOCK_HEADER, request.to_string())]).timeout(LOCK_PATIENCE);
        let answer = self.send(&request, &mut Tries::single()).map_err(|failure| match failure.errno {
            Errno::ENOSPC => Failure { errno: Errno::ENOLCK, ..failure },
            _ => failure,
        })?;
        match answer.headers.get(LOCK_HEADER) {
            Some(NO_CONFLICT) => Ok(None),
            Some(text) => Ok(Some(ByteLock::parse(text).ok_or(Errno::EPROTO)?)),
            None => Err(Failure::new(Errno::ENOLCK, "a node is too old for file locks: upgrade the cluster")),
        }
    }

    fn download(
        &self,
        source: &Source,
        range: Range<u64>,
        take: &mut dyn FnMut(&[u8]) -> Result<()>,
    ) -> Result<()> {
        let (mut download, mut piece) = (self.read(source, range.clone())?, Vec::new());
        range.clone().step_by(PIECE_BYTES as usize).try_for_each(|at| {
            piece.resize(PIECE_BYTES.min(range.end - at) as usize, 0);
            download.fill(&mut piece).and_then(|()| take(&piece))
        })
    }

    fn check(&self, path: &str, size: u64, retry: Retry) -> Result<Allowance> {
        let answer = self.send(&self.check_of(path, size, None), &mut tries_of(retry))?;
        let [room, index] = [ROOM_HEADER, OPENED_HEADER].map(|name| answer.headers.parsed(name));
        Ok(Allowance { room, index })
    }

    fn locate(&self, path: &str, since: u64, retry: Retry) -> Result<(Option<String>, u64)> {
        match self.cluster.send_with(&self.check_of(path, 0, opened(Some(since))), &mut tries_of(retry)) {
            Ok(answer) => Ok((None, answer.headers.parsed(OPENED_HEADER).unwrap_or(since))),
            Err(error) => match (error.header(MOVED_HEADER), error.header(OPENED_HEADER).map(str::parse)) {
                (Some(key), Some(Ok(index))) => Ok((Some(self.path_of(key)), index)),
                _ => match of_request(error) {
                    // The owner denies a new path that the caller may not know. With the old index, so it does each upload.
                    Failure { errno: Errno::EACCES, .. } if self.check(path, 0, retry).is_ok() => {
                        Ok((Some([path::OUTSIDE, &self.name(path)].concat()), since))
                    }
                    failure => Err(failure),
                },
            },
        }
    }

    fn destinations(&self, path: &str) -> Result<Vec<String>> {
        let answer = self.head_with(path, Some((TRACE_HEADER, "1".into())), Retry::Never)?;
        let keys = answer.as_ref().and_then(|answer| answer.headers.get(MOVED_HEADER)).unwrap_or_default();
        Ok(keys.split_terminator(',').map(|key| self.path_of(key)).collect())
    }

    fn check_dir(&self, dir: &str, since: Option<DirStamp>, timeout: Option<Duration>) -> Result<DirCheck> {
        // The prefix of the mount is the marker of its top directory.
        let marker = if dir.is_empty() { String::new() } else { path::marker(dir) };
        let mut request = self
            .check_of(&marker, 0, opened(since.map(|since| since.index)))
            .headers(since.map(|since| (DIR_MAP_HEADER, since.map_version.to_string())))
            .header(DIR_TIME_HEADER, since.map_or(u64::MAX, |since| since.time_ns));
        if let Some(timeout) = timeout {
            request = request.timeout(timeout);
        }
        let answer = self.send(&request, &mut Tries::single())?;
        let now = dir_stamp(&answer.headers).ok_or(Errno::EPROTO)?;
        Ok(DirCheck { now, has_gap: answer.headers.get(DIR_GAP_HEADER).is_some() })
    }

    fn report_removal(&self, dir: &str) -> Result<()> {
        let request = self.check_of(&path::marker(dir), 0, [(DIR_REMOVED_HEADER, "1".to_owned())]);
        self.send(&request, &mut Tries::default()).map(drop)
    }

    fn create(&self, path: &str, creator: Creator) -> Result<Stored> {
        let token = match creator {
            Creator::Mkdir(token) => format!("{MKDIR_PREFIX}{token:016x}"),
            Creator::Other(token) => format!("{token:016x}"),
        };
        self.create_empty(path, token)
    }

    fn upload(&self, upload: &Upload<'_>, retry: Retry) -> Result<Stored> {
        self.store(upload, retry)
    }

    fn abort(&self, path: &str, id: &str) {
        self.abort_upload(path, id);
    }

    fn copy(&self, transfer: Transfer<'_>) -> Result<(Stored, String)> {
        self.copy_object(transfer)
    }

    fn delete(&self, path: &str, expect: &Expect, since: Option<u64>) -> Result<()> {
        let request = self.about(Method::Delete, path).headers(opened(since)).timeout(patience(0));
        match self.send_if(request, expect, &mut Tries::default()) {
            Err(failure) if !matches!(failure.errno, Errno::ENOENT | Errno::ESTALE) => Err(failure),
            _ => Ok(()),
        }
    }

    fn rename_dir(&self, from: &str, to: &str, token: u64, since: Option<u64>) -> Result<()> {
        self.rename_prefix(from, to, token, since)
    }
}
