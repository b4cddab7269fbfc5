//! The thread that collects the records of requests, logs the slow ones, and saves the daily totals.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

use weir_cluster::hrw::digest;
use weir_shard::records::Recorder;
use weir_threads::Place;
use weir_types::limits::USAGE_SAVE_SECONDS;
use weir_types::tagged;
use weir_types::usage::{DayTotals, Record, TracePage};
use weir_work::Records as _;

use crate::NodeError;

/// The running thread.
pub(crate) struct UsageThread {
    stop: mpsc::Sender<()>,
    thread: JoinHandle<()>,
}

impl UsageThread {
    /// Loads the totals in `dir`, and starts the thread.
    pub(crate) fn start(dir: PathBuf, recorder: Arc<Recorder>) -> Result<Self, NodeError> {
        load(&dir, &recorder);
        let (stop, stopped) = mpsc::channel();
        let thread = weir_threads::spawn("usage", Place::Service, move || run(&dir, &recorder, &stopped));
        Ok(Self {
            stop,
            thread: thread.map_err(|error| NodeError::Io { what: "usage thread".into(), error })?,
        })
    }

    /// Saves the totals, and ends the thread.
    pub(crate) fn join(self) -> std::thread::Result<()> {
        drop(self.stop);
        self.thread.join()
    }
}

fn run(dir: &Path, recorder: &Recorder, stopped: &mpsc::Receiver<()>) {
    let mut unsaved = BTreeSet::new();
    for second in 1u64.. {
        let is_last = stopped.recv_timeout(Duration::from_secs(1)) != Err(RecvTimeoutError::Timeout);
        log_slow(recorder.tick());
        if is_last || second.is_multiple_of(USAGE_SAVE_SECONDS) {
            let mut failure = None;
            unsaved.extend(recorder.take_changed_days());
            unsaved.retain(|day| {
                let saved = save(dir, *day, &recorder.days(*day..=*day));
                saved.map_err(|error| failure = Some(format!("{}: {error}", dir.display()))).is_err()
            });
            if recorder.set_save_error(failure.clone())
                && let Some(failure) = failure
            {
                tracing::warn!("cannot save the daily totals, which stay in memory: {failure}");
            }
        }
        if is_last {
            return;
        }
    }
}

fn log_slow(slow: TracePage) {
    for Record { id, user, client, op, bucket, key, status, totals, disk, peer, .. } in slow.records {
        tracing::info!(
            request = id,
            user,
            client,
            op,
            bucket,
            key,
            status,
            bytes = totals.sent_bytes + totals.received_bytes,
            misses = totals.misses,
            ms = totals.micros / 1000,
            limit_ms = totals.limit_micros / 1000,
            disk_ms = totals.disk_micros / 1000,
            peer_ms = totals.peer_micros / 1000,
            origin_ms = totals.origin_micros / 1000,
            disk,
            peer,
            "slow request"
        );
    }
    if slow.dropped > 0 {
        tracing::info!("{} more slow requests in the last second: see `weir trace`", slow.dropped);
    }
}

/// Statistics must not keep a node from starting, so a damaged file is only reported.
fn load(dir: &Path, recorder: &Recorder) {
    let files = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    for path in files.filter(|path| path.extension().is_none()) {
        match read(&path) {
            Ok(totals) => recorder.store_days(totals),
            Err(error) => tracing::warn!("ignoring the daily totals in {}: {error}", path.display()),
        }
    }
    drop(recorder.take_changed_days());
}

fn read(path: &Path) -> io::Result<Vec<DayTotals>> {
    let bytes = fs::read(path)?;
    let intact = bytes.split_last_chunk().filter(|(content, sum)| digest(content).to_le_bytes() == **sum);
    tagged::decode(intact.ok_or_else(|| io::Error::other("wrong checksum"))?.0).map_err(io::Error::other)
}

/// Replaces the file of a day. After a crash or an error, it has its old content.
fn save(dir: &Path, day: u32, totals: &[DayTotals]) -> io::Result<()> {
    let (path, temporary) = (dir.join(day.to_string()), dir.join("day.tmp"));
    if totals.is_empty() {
        return if path.exists() { fs::remove_file(path) } else { Ok(()) };
    }
    let mut bytes = tagged::encode(totals).map_err(io::Error::other)?;
    bytes.extend(digest(&bytes).to_le_bytes());
    if !dir.exists() {
        fs::DirBuilder::new().mode(0o700).create(dir)?;
    }
    let mut file = File::create(&temporary)?;
    // The cluster's state needs the space more than a partial file does.
    file.write_all(&bytes)
        .and_then(|()| file.sync_data())
        .inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    fs::rename(temporary, path)?;
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_save_keeps_the_file_and_damage_is_found() {
        let dir = tempfile::tempdir().unwrap();
        let (dir, totals) = (dir.path(), |version| [DayTotals { day: 7, version, ..DayTotals::default() }]);
        save(dir, 7, &totals(1)).unwrap();
        fs::create_dir(dir.join("day.tmp")).unwrap();
        assert!(save(dir, 7, &totals(2)).is_err());
        assert_eq!(read(&dir.join("7")).unwrap(), totals(1));
        let good = fs::read(dir.join("7")).unwrap();
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 1;
            fs::write(dir.join("7"), bad).unwrap();
            assert!(read(&dir.join("7")).is_err());
        }
    }
}
