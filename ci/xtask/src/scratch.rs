//! Gives each test a temporary directory, on a file system that is neither nearly full nor empty.
//!
//! A node judges a disk by the share of it that is used. Above `space.highwm` it evicts and warns, and some tests
//! lower that mark to 1 % to cause an eviction. If the host's disk does not suit, the run gets another file system.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use crate::schedule::Test;
use crate::steps::{Steps, program, runs, say};

/// The used percent of a file system that suit the tests. With their data it must stay below `space.lowwm`, where the room
/// for pins ends.
const USED_PERCENT: RangeInclusive<u64> = 2..=68;
/// The bytes that a run may add to the host's disk, with its packages, images and rigs. On a small disk they are many
/// percent.
const GROWTH_BYTES: u64 = 10 << 30;
/// The size of a file system of our own. Its image is sparse, so it takes only the room that the tests fill.
const IMAGE_SIZE: &str = "64G";
/// A file system in memory that every user may write. It has the extended attributes that nodes need from Linux 6.6 on.
const MEMORY: &str = "/dev/shm";

/// The directory of one run. It is removed when dropped.
#[derive(Debug)]
pub(crate) struct Scratch {
    dir: PathBuf,
    is_mounted: bool,
}

impl Scratch {
    /// Calls `run` with tests whose temporary files go into a new directory. Returns `None` if there is no place for it.
    pub(crate) fn with<R>(
        steps: &mut Steps,
        mut tests: Vec<Test>,
        run: impl FnOnce(&mut Steps, Vec<Test>) -> R,
    ) -> Option<R> {
        let scratch = Self::below(&std::env::temp_dir());
        let scratch = scratch.map_err(|error| steps.fail("a file system for the tests", error)).ok()?;
        for (number, test) in tests.iter_mut().enumerate() {
            // pytest keeps its directories under the user's name. Two runs that clean up one place fail at times.
            test.command.env("TMPDIR", &scratch.dir).env("LOGNAME", format!("t{number}"));
        }
        Some(run(steps, tests))
    }

    fn below(host: &Path) -> Result<Self, String> {
        let mut scratch = Self::make(host)?;
        let space = scratch.space()?;
        if space.suits() && space.grown(GROWTH_BYTES).suits() {
            return Ok(scratch);
        }
        if !scratch.mount() {
            if space.suits() {
                return Ok(scratch);
            }
            scratch = Self::make(Path::new(MEMORY))?;
        }
        let kind = if scratch.is_mounted { "a file system of their own" } else { "memory" };
        say(&format!(
            "{} % of {} are used, so the tests use {kind} at {}",
            space.used_percent(),
            host.display(),
            scratch.dir.display()
        ));
        let ballast = (scratch.space()?.total() * USED_PERCENT.start() / 100 + 1).to_string();
        let _ = program("fallocate", &["-l", &ballast]).arg(scratch.dir.join("ballast")).output();
        if scratch.space()?.suits() {
            return Ok(scratch);
        }
        let (least, most) = USED_PERCENT.into_inner();
        Err(format!(
            "expected a file system of which {least} to {most} % are used: name one in TMPDIR, or run as root"
        ))
    }

    fn make(parent: &Path) -> Result<Self, String> {
        // The name is short, because the path of a Unix socket has at most 107 bytes.
        let dir = parent.join(format!("w{}", std::process::id()));
        std::fs::create_dir(&dir).map_err(|e| format!("{}: {e}", dir.display()))?;
        let scratch = Self { dir, is_mounted: false };
        scratch.share();
        Ok(scratch)
    }

    /// Lets every user make files in the directory, as in `/tmp`. Some tests go on as another user.
    fn share(&self) {
        runs("chmod", &["1777", &self.dir.to_string_lossy()]);
    }

    /// Mounts a new file system on the directory. That needs root. The kernel frees the image when it is unmounted.
    fn mount(&mut self) -> bool {
        let (dir, image) = (self.dir.to_string_lossy(), self.dir.with_extension("img"));
        let name = image.to_string_lossy();
        self.is_mounted = runs("truncate", &["-s", IMAGE_SIZE, &name])
            && runs("mkfs.ext4", &["-q", "-m", "0", "-E", "lazy_journal_init=1", &name])
            && runs("mount", &["-o", "loop,discard,noinit_itable", &name, &dir]);
        let _ = std::fs::remove_file(&image);
        self.share();
        self.is_mounted
    }

    fn space(&self) -> Result<Space, String> {
        let space =
            nix::sys::statvfs::statvfs(&self.dir).map_err(|e| format!("{}: {e}", self.dir.display()))?;
        let bytes = |blocks: u64| blocks * space.fragment_size();
        Ok(Space { used: bytes(space.blocks() - space.blocks_free()), free: bytes(space.blocks_available()) })
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if self.is_mounted {
            runs("umount", &["--lazy", &self.dir.to_string_lossy()]);
        }
        // A test that was killed may have left a mount of its own behind.
        runs("rm", &["-rf", "--one-file-system", &self.dir.to_string_lossy()]);
    }
}

/// The bytes of a file system, as a node counts them.
#[derive(Debug, Clone, Copy)]
struct Space {
    used: u64,
    free: u64,
}

impl Space {
    fn total(self) -> u64 {
        self.used + self.free
    }

    /// The space after so many more bytes are written.
    fn grown(self, bytes: u64) -> Self {
        let taken = bytes.min(self.free);
        Self { used: self.used + taken, free: self.free - taken }
    }

    fn used_percent(self) -> u64 {
        self.used * 100 / self.total().max(1)
    }

    fn suits(self) -> bool {
        USED_PERCENT.contains(&self.used_percent())
    }
}

#[cfg(test)]
#[path = "../../skip.rs"]
mod skip;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_is_empty_full_or_soon_full_is_replaced() {
        let host = tempfile::tempdir().unwrap();
        let path = host.path().to_str().unwrap();
        if !runs("mount", &["-t", "tmpfs", "none", path]) {
            return skip::skip("this process may not mount");
        }
        assert!(runs("fallocate", &["-l", "500M", &format!("{path}/filler")]));
        let used_with = |size: &str| {
            assert!(runs("mount", &["-o", &format!("remount,size={size}"), path]));
            let scratch = Scratch::below(host.path()).unwrap();
            (scratch.is_mounted, scratch.space().unwrap().used_percent())
        };
        let found = ["100g", "16g", "8g", "540m"].map(used_with);
        let left: Vec<_> = std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert!(runs("umount", &["--lazy", path]));
        assert_eq!(found, [(true, 2), (false, 3), (true, 2), (true, 2)]);
        assert_eq!(left, ["filler"]);
    }
}
