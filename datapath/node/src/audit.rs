//! Writes the audit log to files of bounded size.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use weir_shard::http::audit::{AuditQueue, Audited};
use weir_threads::Place;

use crate::config::{AuditConfig, AuditLog};
use crate::{NodeConfig, NodeError};

/// Name of the newest file. Older files have a number as a suffix, and the oldest has the greatest.
const NAME: &str = "audit.log";
/// How often the thread writes the lines that wait.
const TICK: Duration = Duration::from_millis(10);

/// The thread that writes the log. When this value is dropped, the thread writes all queued lines and ends.
pub(crate) struct AuditWriter {
    pub(crate) queue: AuditQueue,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl AuditWriter {
    /// Begins the log. `None` if the configuration wants none.
    pub(crate) fn start(config: &NodeConfig) -> Result<Option<Self>, NodeError> {
        let audited = match config.audit.log {
            AuditLog::Off => return Ok(None),
            AuditLog::Changes => Audited::Changes,
            AuditLog::All => Audited::All,
        };
        let failed = |error| NodeError::Io { what: "audit log".into(), error };
        let mut files = Files::open(config.dir.join("audit"), &config.audit).map_err(failed)?;
        let queue = AuditQueue::new(audited);
        let stop = Arc::<AtomicBool>::default();
        let (lines, stopped) = (queue.clone(), stop.clone());
        let run = move || write(&mut files, &lines, &stopped);
        let thread = weir_threads::spawn("audit", Place::Service, run).map_err(failed)?;
        Ok(Some(Self { queue, stop, thread: Some(thread) }))
    }
}

impl Drop for AuditWriter {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            // It only fails if the thread has panicked, and then there is nothing left to write.
            let _ = thread.join();
        }
    }
}

fn write(files: &mut Files, queue: &AuditQueue, stopped: &AtomicBool) {
    let (mut is_failing, mut is_last, mut lines) = (false, false, Vec::new());
    while !is_last {
        std::thread::sleep(TICK);
        // Read the flag first, so that lines queued before it was set are written.
        is_last = stopped.load(Ordering::Acquire);
        queue.take(&mut lines);
        if lines.is_empty() {
            continue;
        }
        match files.write(&lines) {
            Ok(()) => is_failing = false,
            Err(error) if !is_failing => {
                is_failing = true;
                tracing::error!("the audit log misses lines, because they cannot be written: {error}");
            }
            Err(_) => {}
        }
    }
}

struct Files {
    dir: PathBuf,
    bytes_max: u64,
    files: u32,
    file: File,
    bytes: u64,
}

impl Files {
    fn open(dir: PathBuf, config: &AuditConfig) -> io::Result<Self> {
        fs::DirBuilder::new().recursive(true).mode(0o750).create(&dir)?;
        let file = open(&dir)?;
        let bytes = file.metadata()?.len();
        Ok(Self { dir, bytes_max: config.file_mib << 20, files: config.files, file, bytes })
    }

    /// Writes whole lines. A line is never split between two files.
    fn write(&mut self, mut lines: &[u8]) -> io::Result<()> {
        let is_end = |byte: &u8| *byte == b'\n';
        while !lines.is_empty() {
            let room = usize::try_from(self.bytes_max.saturating_sub(self.bytes)).unwrap_or(usize::MAX);
            let last = match lines[..room.min(lines.len())].iter().rposition(is_end) {
                Some(last) => last,
                None if self.bytes > 0 => {
                    self.rotate()?;
                    continue;
                }
                None => lines.iter().position(is_end).unwrap_or(lines.len() - 1),
            };
            let (now, rest) = lines.split_at(last + 1);
            self.file.write_all(now)?;
            self.bytes += now.len() as u64;
            lines = rest;
        }
        Ok(())
    }

    /// Gives each file the next number. The oldest one is replaced.
    fn rotate(&mut self) -> io::Result<()> {
        let path = |number: u32| match number {
            0 => self.dir.join(NAME),
            number => self.dir.join(format!("{NAME}.{number}")),
        };
        if self.files == 1 {
            fs::remove_file(path(0))?;
        }
        for number in (1..self.files).rev() {
            match fs::rename(path(number - 1), path(number)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        (self.file, self.bytes) = (open(&self.dir)?, 0);
        Ok(())
    }
}

/// Opens the newest file. Only the node's user and its group may read it.
fn open(dir: &std::path::Path) -> io::Result<File> {
    File::options().create(true).append(true).mode(0o640).open(dir.join(NAME))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_files_make_room() {
        let dir = tempfile::tempdir().unwrap();
        let lines = ("x".repeat((1 << 19) - 1) + "\n").repeat(3);
        for files in [1, 3] {
            let config = AuditConfig { file_mib: 1, files, ..AuditConfig::default() };
            let path = dir.path().join(files.to_string());
            // Each round acts as a new process, which appends to the newest file.
            for _ in 0..3 {
                Files::open(path.clone(), &config).unwrap().write(lines.as_bytes()).unwrap();
            }
            let mut found: Vec<(String, u64)> = fs::read_dir(&path)
                .unwrap()
                .flatten()
                .map(|e| (e.file_name().into_string().unwrap(), e.metadata().unwrap().len()))
                .collect();
            found.sort();
            let all = [("audit.log", 1 << 19), ("audit.log.1", 1 << 20), ("audit.log.2", 1 << 20)];
            let expected: Vec<_> =
                all.iter().take(files as usize).map(|(n, b)| ((*n).to_owned(), *b)).collect();
            assert_eq!(found, expected);
        }
    }
}
