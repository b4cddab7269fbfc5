//! A file that tells the next start of the node which writes had no answer from their origin when the process ended.
//!
//! Such a write may still take effect, so the restarted node must not cache that object for a while. The file has one
//! byte for each of 65,536 slots, and a name's hash selects its slot. The byte is 1 while a name of the slot is in
//! doubt. Names that share a slot share the doubt, which only costs reads at the origin.
//!
//! The file is never flushed, because that would slow down every write. So it survives the process, but not a power
//! loss. Threads of its own write it, because shards and origin threads must not wait for a disk. They divide the slots.

use std::collections::{HashMap, HashSet, VecDeque};
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use futures_channel::oneshot;
use weir_cache::Doubts;
use weir_threads::Place;
use weir_types::{Bucket, ChecksumKind, ObjectName, checksum};

type Slot = u16;

/// The file, and the doubts that it had when it was opened.
#[derive(Debug)]
pub(crate) struct DoubtFile {
    /// Each write in progress has at most two orders in the queue of its slot's thread. Never empty.
    orders: Vec<Sender<Order>>,
    inherited: HashSet<Slot>,
    inherited_until: Instant,
}

#[derive(Debug)]
enum Order {
    Mark(Slot, oneshot::Sender<()>),
    Clear(Slot),
    ClearLater(Slot),
}

impl DoubtFile {
    /// Opens or creates the file. `doubt` is the time for which a write without an answer may still take effect.
    pub(crate) fn open(path: &Path, doubt: Duration, threads: usize) -> io::Result<Self> {
        let file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
        let mut bytes = Vec::new();
        (&file).take(1 << Slot::BITS).read_to_end(&mut bytes)?;
        let inherited: HashSet<Slot> =
            (0..=Slot::MAX).zip(bytes).filter(|(_, byte)| *byte != 0).map(|(slot, _)| slot).collect();
        // The time counts from now, because the time of the crash is unknown.
        let inherited_until = Instant::now() + doubt;
        let (threads, mut orders) = (threads.max(1), Vec::new());
        for thread in 0..threads {
            let own = || inherited.iter().filter(|slot| usize::from(**slot) % threads == thread);
            let writer = Writer {
                file: file.try_clone()?,
                doubt,
                marks: own().map(|slot| (*slot, 1)).collect(),
                expiring: own().map(|slot| (inherited_until, *slot)).collect(),
                has_failed: false,
            };
            let (sender, queue) = mpsc::channel();
            weir_threads::spawn("origin-doubts", Place::Service, move || writer.run(&queue))?;
            orders.push(sender);
        }
        Ok(Self { orders, inherited, inherited_until })
    }

    /// Whether a write of an earlier process may still change this object.
    fn doubts(&self, bucket: &Bucket, name: &ObjectName, now: Instant) -> bool {
        now < self.inherited_until
            && !self.inherited.is_empty()
            && self.inherited.contains(&slot(bucket, name))
    }

    /// Adds a mark to the slot. The receiver completes when the file has the mark.
    fn mark(&self, slot: Slot) -> oneshot::Receiver<()> {
        let (tell, written) = oneshot::channel();
        self.order(Order::Mark(slot, tell));
        written
    }

    /// Removes one mark from the slot, because the origin has answered.
    fn clear(&self, slot: Slot) {
        self.order(Order::Clear(slot));
    }

    /// Removes one mark from the slot when the time of doubt has passed.
    fn clear_later(&self, slot: Slot) {
        self.order(Order::ClearLater(slot));
    }

    fn order(&self, order: Order) {
        let (Order::Mark(slot, _) | Order::Clear(slot) | Order::ClearLater(slot)) = order;
        // The thread runs as long as a sender exists, so sending cannot fail.
        let _ = self.orders[usize::from(slot) % self.orders.len()].send(order);
    }
}

impl Doubts for DoubtFile {
    fn is_inherited(&self, bucket: &Bucket, name: &ObjectName) -> bool {
        self.doubts(bucket, name, Instant::now())
    }

    fn mark(&self, bucket: &Bucket, name: &ObjectName) -> oneshot::Receiver<()> {
        self.mark(slot(bucket, name))
    }

    fn clear(&self, bucket: &Bucket, name: &ObjectName) {
        self.clear(slot(bucket, name));
    }

    fn clear_later(&self, bucket: &Bucket, name: &ObjectName) {
        self.clear_later(slot(bucket, name));
    }
}

/// The byte of the file that stands for this object.
fn slot(bucket: &Bucket, name: &ObjectName) -> Slot {
    let hash = checksum::of(ChecksumKind::Md5, format!("{bucket}/{name}").as_bytes()).value;
    Slot::from_be_bytes([hash[0], hash[1]])
}

/// The state of a thread that writes the file.
struct Writer {
    file: File,
    doubt: Duration,
    /// Number of marks in each slot that has any.
    marks: HashMap<Slot, u32>,
    /// Marks of writes without an answer, oldest first, with the time at which they end.
    expiring: VecDeque<(Instant, Slot)>,
    has_failed: bool,
}

impl Writer {
    fn run(mut self, queue: &Receiver<Order>) {
        loop {
            let now = Instant::now();
            while let Some(&(end, slot)) = self.expiring.front()
                && end <= now
            {
                self.expiring.pop_front();
                self.clear(slot);
            }
            match queue.recv_timeout(self.expiring.front().map_or(Duration::MAX, |(end, _)| *end - now)) {
                Ok(Order::Mark(slot, tell)) => {
                    *self.marks.entry(slot).or_default() += 1;
                    self.write(slot, 1);
                    // Sending fails if the write was cancelled.
                    let _ = tell.send(());
                }
                Ok(Order::Clear(slot)) => self.clear(slot),
                Ok(Order::ClearLater(slot)) => self.expiring.push_back((Instant::now() + self.doubt, slot)),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn clear(&mut self, slot: Slot) {
        let marks = self.marks.remove(&slot).unwrap_or(0);
        if marks > 1 {
            self.marks.insert(slot, marks - 1);
        } else {
            self.write(slot, 0);
        }
    }

    /// A failure does not stop the write to the origin: the mark matters only if the process also dies.
    fn write(&mut self, slot: Slot, byte: u8) {
        if let Err(error) = self.file.write_all_at(&[byte], slot.into())
            && !std::mem::replace(&mut self.has_failed, true)
        {
            tracing::warn!("cannot record the writes that are in progress at origins: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_executor::block_on;
    use weir_types::{BucketName, Provider};

    use super::*;

    const LONG: Duration = Duration::from_secs(3600);

    fn key(name: &str) -> (Bucket, ObjectName) {
        (Bucket::global(Provider::Aws, BucketName::new("b").unwrap()), ObjectName::new(name).unwrap())
    }

    /// Marks a name. When this returns, all earlier orders are carried out too.
    fn marked(file: &DoubtFile, name: &str) -> Slot {
        let (bucket, name) = key(name);
        let slot = slot(&bucket, &name);
        block_on(file.mark(slot)).unwrap();
        slot
    }

    /// Whether a process that starts now doubts the name after this time.
    fn next_start_doubts(path: &Path, name: &str, after: Duration) -> bool {
        let (bucket, name) = key(name);
        DoubtFile::open(path, LONG, 1).unwrap().doubts(&bucket, &name, Instant::now() + after)
    }

    #[test]
    fn the_next_start_doubts_the_writes_without_an_answer() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("doubts");
        let file = DoubtFile::open(&path, LONG, 1).unwrap();
        file.clear(marked(&file, "answered"));
        file.clear_later(marked(&file, "given up"));
        marked(&file, "twice");
        file.clear(marked(&file, "twice"));
        marked(&file, "open");
        let names = ["answered", "never written", "given up", "twice", "open"];
        let doubted = names.map(|name| next_start_doubts(&path, name, Duration::ZERO));
        assert_eq!(doubted, [false, false, true, true, true]);
        assert!(!next_start_doubts(&path, "open", LONG));
    }

    #[test]
    fn several_threads_write_one_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("doubts");
        let file = DoubtFile::open(&path, LONG, 3).unwrap();
        let slots: HashSet<Slot> = (0..20).map(|name| marked(&file, &name.to_string())).collect();
        assert_eq!(DoubtFile::open(&path, LONG, 2).unwrap().inherited, slots);
    }

    #[test]
    fn marks_leave_the_file_after_the_time_of_doubt() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("doubts");
        marked(&DoubtFile::open(&path, LONG, 1).unwrap(), "inherited");
        let file = DoubtFile::open(&path, Duration::ZERO, 1).unwrap();
        file.clear_later(marked(&file, "given up"));
        marked(&file, "open");
        let doubted =
            ["inherited", "given up", "open"].map(|name| next_start_doubts(&path, name, Duration::ZERO));
        assert_eq!(doubted, [false, false, true]);
    }
}
