//! Removes half-written files when a signal ends the process.
//!
//! A download goes to a temporary file beside its destination, which is renamed at the end. [`PartFile`] removes the
//! file if the download fails. On SIGINT, SIGTERM and SIGHUP, a thread removes all such files and then runs the
//! signal's default action. A command that must do more than that uses [`flag`].

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError};

use procfs::process::Process;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use signal_hook::low_level::emulate_default_handler;

/// The temporary files that currently exist. They are created, renamed and removed under this lock.
static FILES: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// A temporary file. Dropping this value removes the file, unless it was renamed.
#[derive(Debug)]
pub(crate) struct PartFile(PathBuf);

impl PartFile {
    /// Creates the file. An existing one is an error, because it may be a link that somebody else has put there.
    pub(crate) fn create(path: PathBuf) -> io::Result<(Self, File)> {
        static WATCH: Once = Once::new();
        WATCH.call_once(watch);
        let mut files = files();
        let file = File::create_new(&path)?;
        files.insert(path.clone());
        Ok((Self(path), file))
    }

    /// Renames the file to `to`, and replaces any file there.
    pub(crate) fn rename(self, to: &Path) -> io::Result<()> {
        let mut files = files();
        fs::rename(&self.0, to)?;
        files.remove(&self.0);
        Ok(())
    }
}

impl Drop for PartFile {
    fn drop(&mut self) {
        if files().remove(&self.0) {
            // Ignore a failure here, so that the user sees the error that ended the download.
            drop(fs::remove_file(&self.0));
        }
    }
}

fn files() -> MutexGuard<'static, BTreeSet<PathBuf>> {
    FILES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A flag that SIGINT, SIGTERM and SIGHUP set. They do not end the process, so the caller can clean up. SIGHUP stays
/// ignored under `nohup`.
pub(crate) fn flag() -> io::Result<Arc<AtomicBool>> {
    let flag = Arc::new(AtomicBool::new(false));
    for signal in
        [SIGINT, SIGTERM, SIGHUP].into_iter().filter(|signal| *signal != SIGHUP || !is_ignored(SIGHUP))
    {
        signal_hook::flag::register(signal, flag.clone())?;
    }
    Ok(flag)
}

fn is_ignored(signal: i32) -> bool {
    Process::myself().and_then(|own| own.stat()).is_ok_and(|stat| stat.sigignore >> (signal - 1) & 1 == 1)
}

/// Waits for signals in a thread. Signals that the parent has set to be ignored, as `nohup` does, stay ignored.
fn watch() {
    let signals = [SIGINT, SIGTERM, SIGHUP].into_iter().filter(|signal| !is_ignored(*signal));
    let Ok(mut signals) = Signals::new(signals) else { return };
    std::thread::spawn(move || {
        for signal in &mut signals {
            // Hold the lock until the process has ended, so that no thread creates another file after the cleanup.
            let files = files();
            files.iter().for_each(|file| drop(fs::remove_file(file)));
            drop(emulate_default_handler(signal));
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_not_renamed_goes_away() {
        let dir = tempfile::tempdir().unwrap();
        let (part, to) = (dir.path().join("part"), dir.path().join("to"));
        drop(PartFile::create(part.clone()).unwrap());
        assert!(!part.exists());
        let (kept, _file) = PartFile::create(part.clone()).unwrap();
        assert!(PartFile::create(part.clone()).is_err(), "the file is there already");
        kept.rename(&to).unwrap();
        assert!(to.exists() && !part.exists());
    }

    #[test]
    fn ignored_signals_are_read() {
        // Rust's runtime ignores SIGPIPE, and no process can ignore SIGKILL.
        assert!(is_ignored(signal_hook::consts::SIGPIPE) && !is_ignored(signal_hook::consts::SIGKILL));
    }
}
