//! Measures a disk without Weir: direct reads and durable direct writes, at random places of one file.

use std::cell::{Cell, RefCell};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use nix::fcntl::OFlag;
use rand::rngs::SmallRng;
use rand::{Rng, RngCore, SeedableRng};
use weir_ring::{Buf, DiskRing, Fd, Reactor, ReactorConfig};

use super::{Kind, Work, in_parallel};
use crate::error::LoadError;

/// Largest size of the file in bytes. It is far above the cache of a disk.
const FILE_BYTES_MAX: u64 = 8 << 30;
/// Bytes of each write that creates the file.
const CHUNK_BYTES: usize = 4 << 20;
/// Threads for one disk. One thread cannot use all IOPS of an NVMe disk.
const THREADS_MAX: usize = 4;
/// Interval at which a thread checks for the end.
const TURN: Duration = Duration::from_millis(10);

/// The file on the measured disk.
pub(super) struct Probe {
    path: PathBuf,
    bytes: u64,
}

/// The state that the streams of one thread share.
struct Streams {
    ring: DiskRing,
    file: Fd,
    work: Work,
    blocks: u64,
    done: Cell<u64>,
    failure: RefCell<Option<io::Error>>,
}

impl Probe {
    /// Writes a file of at least `bytes_min`. It grows for `time`, up to `bytes_max`. A file system would answer
    /// reads of blocks that were never written without the disk.
    pub(super) fn create(
        dir: &Path,
        (bytes_min, bytes_max): (u64, u64),
        time: Duration,
        stop: &AtomicBool,
    ) -> Result<Self, LoadError> {
        let (path, begun) = (dir.join("alone"), Instant::now());
        let mut file = open(&path, OFlag::empty())?;
        let mut rng = SmallRng::from_os_rng();
        let (mut chunk, mut bytes) = (random(CHUNK_BYTES, &mut rng), 0);
        let goes_on = || begun.elapsed() < time && !stop.load(Ordering::Relaxed);
        while bytes < bytes_min || (bytes < bytes_max.min(FILE_BYTES_MAX) && goes_on()) {
            // No two blocks are alike, so a device that stores equal blocks once gains nothing.
            chunk.chunks_mut(4096).for_each(|block| rng.fill_bytes(&mut block[..8]));
            file.write_all(&chunk).map_err(LoadError::file(&path))?;
            bytes += CHUNK_BYTES as u64;
        }
        file.sync_all().map_err(LoadError::file(&path))?;
        Ok(Self { path, bytes })
    }

    /// Returns the operations per second, with `depth` of them in progress.
    pub(super) fn measure(
        &self,
        work: Work,
        depth: usize,
        time: Duration,
        stop: &AtomicBool,
    ) -> Result<f64, LoadError> {
        let threads = super::cores().min(THREADS_MAX).min(depth);
        let depths: Vec<usize> = (0..threads).map(|thread| (depth + thread) / threads).collect();
        let rates = in_parallel(&depths, |depth| {
            let file =
                open(&self.path, if work.kind == Kind::Put { OFlag::O_DSYNC } else { OFlag::empty() })?;
            self.thread(file, work, *depth, time, stop).map_err(LoadError::file(&self.path))
        })?;
        Ok(rates.into_iter().sum())
    }

    fn thread(
        &self,
        file: File,
        work: Work,
        depth: usize,
        time: Duration,
        stop: &AtomicBool,
    ) -> io::Result<f64> {
        let config = ReactorConfig { buffers: 0, spin: Duration::ZERO, ..ReactorConfig::default() };
        let reactor = Reactor::new(&config).map_err(io::Error::other)?;
        let handle = reactor.handle();
        let streams = Rc::new(Streams {
            ring: handle.disk_ring().map_err(io::Error::other)?,
            file: file.into(),
            work,
            blocks: self.bytes / work.size,
            done: Cell::new(0),
            failure: RefCell::new(None),
        });
        for _ in 0..depth {
            let mut rng = SmallRng::from_os_rng();
            let buf = random(work.size as usize, &mut rng);
            handle.spawn(streams.clone().run(buf, rng)).map_err(io::Error::other)?;
        }
        let begun = Instant::now();
        reactor.block_on(async {
            // A slow disk gets the time for one operation at least.
            while (begun.elapsed() < time || streams.done.get() == 0) && !stop.load(Ordering::Relaxed) {
                handle.sleep(TURN).await;
                streams.failure.take().map_or(Ok(()), Err)?;
            }
            Ok(streams.done.get() as f64 / begun.elapsed().as_secs_f64())
        })
    }

    /// Removes the file.
    pub(super) fn remove(self) -> Result<(), LoadError> {
        fs::remove_file(&self.path).map_err(LoadError::file(&self.path))
    }
}

impl Streams {
    /// Keeps one operation in progress, until one fails or the reactor ends.
    async fn run(self: Rc<Self>, mut buf: Buf, mut rng: SmallRng) {
        let size = self.work.size as usize;
        let error = loop {
            let offset = rng.random_range(0..self.blocks) * self.work.size;
            let outcome;
            (outcome, buf) = match self.work.kind {
                Kind::Get => self.ring.read(&self.file, buf, 0, size, offset).await,
                Kind::Put => self.ring.write(&self.file, buf, 0..size, offset).await,
            };
            match outcome {
                Ok(bytes) if bytes == size => self.done.update(|done| done + 1),
                Ok(bytes) => {
                    break io::Error::other(format!("expected {size} bytes at {offset}, got {bytes}"));
                }
                Err(error) => break error,
            }
        };
        self.failure.replace(Some(error));
    }
}

fn open(path: &Path, flags: OFlag) -> Result<File, LoadError> {
    let mut options = File::options();
    options.read(true).write(true).create(true).custom_flags((OFlag::O_DIRECT | flags).bits());
    options.open(path).map_err(|error| match error.kind() {
        io::ErrorKind::InvalidInput => LoadError::Usage(format!(
            "{}: expected a file system with direct I/O, such as XFS or ext4",
            path.display()
        )),
        _ => LoadError::file(path)(error),
    })
}

/// An aligned buffer of random bytes, which no device can compress.
fn random(bytes: usize, rng: &mut SmallRng) -> Buf {
    let mut buf = Buf::heap(bytes);
    buf.set_len(bytes);
    rng.fill_bytes(&mut buf);
    buf
}
