//! A wall clock that the test sets. A preloaded library shifts the time of each process that gets this clock.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use super::{is_emulated, output_of};

const SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../ci/clients/harness/clock.c");

pub(crate) struct Clock {
    dir: PathBuf,
    ahead_seconds: i64,
}

impl Clock {
    /// A clock that is this far ahead of the real one. Its files go into `dir`.
    pub(crate) fn ahead(dir: &Path, seconds: i64) -> Self {
        fs::write(dir.join("shift"), [0; 16]).unwrap();
        let mut compiler = Command::new(if is_emulated() { "aarch64-linux-gnu-gcc" } else { "cc" });
        output_of(compiler.args(["-shared", "-fPIC", "-o", "shift.so", SOURCE, "-ldl"]).current_dir(dir));
        let mut clock = Self { dir: dir.to_owned(), ahead_seconds: 0 };
        clock.set_ahead(seconds);
        clock
    }

    /// A clock that runs on from this time.
    pub(crate) fn at(dir: &Path, time: SystemTime) -> Self {
        let seconds = |time: SystemTime| time.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
        Self::ahead(dir, seconds(time).cast_signed() - seconds(SystemTime::now()).cast_signed())
    }

    /// Steps the clock, also in the processes that run already.
    pub(crate) fn set_ahead(&mut self, seconds: i64) {
        let file = fs::File::options().write(true).open(self.dir.join("shift"));
        file.unwrap().write_all_at(&seconds.to_ne_bytes(), 0).unwrap();
        self.ahead_seconds = seconds;
    }

    pub(crate) fn now(&self) -> SystemTime {
        let shift = Duration::from_secs(self.ahead_seconds.unsigned_abs());
        if self.ahead_seconds < 0 { SystemTime::now() - shift } else { SystemTime::now() + shift }
    }

    /// Makes this the clock of a command of `weir`.
    pub(crate) fn give_to(&self, command: &mut Command) {
        let library = self.dir.join("shift.so");
        match is_emulated() {
            true => command.env("QEMU_SET_ENV", format!("LD_PRELOAD={}", library.display())),
            false => command.env("LD_PRELOAD", library),
        };
        command.env("CLOCK_FILE", self.dir.join("shift"));
    }
}
