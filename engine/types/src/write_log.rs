//! Logs the recent writes of this node to origins, so that stored listings can learn of them.
//!
//! A bucket's log begins when a listing first asks for it. Writes to other buckets cost one lookup.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};

use crate::limits::WRITE_LOG_BYTES_MAX;
use crate::{Bucket, ObjectName};

/// Memory for a write besides its name, in bytes: the entry, an ETag, and the allocator's rounding.
const WRITE_BYTES: usize = 160;

/// A position in one target's log of the writes to one bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WritesCursor {
    /// Identifies the log. Each run of a process has other logs.
    pub log: u64,
    /// Number of writes before the position.
    pub count: u64,
}

/// The effect of a write at the origin.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum WriteOutcome {
    /// The origin refused the write or did not answer, so the object may be as before.
    #[default]
    Unknown,
    /// The origin deleted the object.
    Deleted,
    /// The origin stored the object.
    Stored {
        /// Size in bytes.
        size: u64,
        /// ETag without quotes.
        etag: Option<String>,
        /// Time of the change, nanoseconds since 1970.
        modified_ns: Option<u64>,
    },
    /// There was no write, but a read has seen this size and this ETag, or that the object is absent. Another program may
    /// have written it.
    Seen(Option<(u64, Option<String>)>),
}

/// The writes that follow a position.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OriginWrites {
    /// The writes, oldest first. `None` if the log does not reach back to the position.
    pub writes: Option<Vec<(ObjectName, WriteOutcome)>>,
    /// The position after the last write.
    pub cursor: WritesCursor,
}

/// The logs of all buckets. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct WriteLog(Arc<Mutex<Logs>>);

#[derive(Debug, Default)]
struct Logs {
    buckets: HashMap<Bucket, Log>,
    bytes: usize,
}

#[derive(Debug)]
struct Log {
    /// The position before the oldest write that is kept.
    first: WritesCursor,
    writes: VecDeque<(ObjectName, WriteOutcome)>,
}

impl WriteLog {
    fn logs(&self) -> MutexGuard<'_, Logs> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Prepares the entry of a write. Call this before the origin may carry the write out.
    pub fn begin(&self, bucket: &Bucket, name: &ObjectName) -> LoggedWrite {
        let (bucket, name) = (bucket.clone(), name.clone());
        LoggedWrite { log: self.clone(), bucket, name, outcome: WriteOutcome::Unknown }
    }

    /// Adds an entry at once.
    pub fn note(&self, bucket: &Bucket, name: &ObjectName, outcome: WriteOutcome) {
        self.logs().push(bucket, name, outcome);
    }

    /// The writes to a bucket that have ended since `cursor`. If the bucket has no log yet, `random` identifies its new one.
    pub fn since(&self, bucket: &Bucket, cursor: Option<WritesCursor>, random: u64) -> OriginWrites {
        let mut logs = self.logs();
        let new = || Log { first: WritesCursor { log: random, count: 0 }, writes: VecDeque::new() };
        let Log { first, writes } = logs.buckets.entry(bucket.clone()).or_insert_with(new);
        let known = cursor.filter(|cursor| cursor.log == first.log);
        let known = known.and_then(|cursor| usize::try_from(cursor.count.checked_sub(first.count)?).ok());
        OriginWrites {
            writes: known.filter(|n| *n <= writes.len()).map(|n| writes.range(n..).cloned().collect()),
            cursor: WritesCursor { count: first.count + writes.len() as u64, ..*first },
        }
    }
}

impl Logs {
    fn push(&mut self, bucket: &Bucket, name: &ObjectName, outcome: WriteOutcome) {
        let Some(log) = self.buckets.get_mut(bucket) else { return };
        log.writes.push_back((name.clone(), outcome));
        self.bytes += bytes_of(name);
        // The longest log loses its older half, so a busy bucket does not cost a quiet one its writes.
        if self.bytes > WRITE_LOG_BYTES_MAX
            && let Some(log) = self.buckets.values_mut().max_by_key(|log| log.writes.len())
        {
            let lost = log.writes.len().div_ceil(2);
            self.bytes -= log.writes.drain(..lost).map(|(name, _)| bytes_of(&name)).sum::<usize>();
            log.writes.shrink_to_fit();
            log.first.count += lost as u64;
        }
    }
}

fn bytes_of(name: &ObjectName) -> usize {
    name.as_str().len() + WRITE_BYTES
}

/// A write that enters the log when this value is dropped. Drop it after the origin has answered, and before the client
/// gets its answer.
#[derive(Debug)]
pub struct LoggedWrite {
    log: WriteLog,
    bucket: Bucket,
    name: ObjectName,
    /// The effect at the origin, as far as it is known.
    pub outcome: WriteOutcome,
}

impl Drop for LoggedWrite {
    fn drop(&mut self) {
        self.log.logs().push(&self.bucket, &self.name, std::mem::take(&mut self.outcome));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BucketName, Provider};

    fn bucket(name: &str) -> Bucket {
        Bucket::global(Provider::Aws, BucketName::new(name).unwrap())
    }

    #[test]
    fn a_reader_gets_each_write_once_or_learns_that_it_missed_some() {
        let (log, busy, quiet) = (WriteLog::default(), bucket("busy"), bucket("quiet"));
        let name = ObjectName::new("n".repeat(1000)).unwrap();
        drop(log.begin(&busy, &name));
        assert_eq!(log.logs().bytes, 0, "no listing has asked");
        let mut running = log.begin(&quiet, &name);
        let [of_busy, of_quiet] = [&busy, &quiet].map(|bucket| log.since(bucket, None, 7));
        assert_eq!(of_busy.writes, None);
        running.outcome = WriteOutcome::Deleted;
        drop(running);
        (0..WRITE_LOG_BYTES_MAX / 1000).for_each(|_| drop(log.begin(&busy, &name)));
        assert!(log.logs().bytes <= WRITE_LOG_BYTES_MAX);
        assert_eq!(log.since(&busy, Some(of_busy.cursor), 7).writes, None);
        let news = log.since(&quiet, Some(of_quiet.cursor), 7);
        assert_eq!(news.writes, Some(vec![(name, WriteOutcome::Deleted)]));
        assert_eq!(log.since(&quiet, Some(news.cursor), 7).writes, Some(Vec::new()));
        let of_another_run = WritesCursor { log: 1, ..news.cursor };
        assert_eq!(log.since(&quiet, Some(of_another_run), 7).writes, None);
    }
}
