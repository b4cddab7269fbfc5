//! The bytes that owners have sent early to this target, until their changes come.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use weir_disks::RingFile;
use weir_disks::committer::now_ns;
use weir_store::Prepared;

/// The work files with such bytes. All shards share them, because a change may come over any connection.
#[derive(Default)]
pub struct Tickets(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    /// The last number. Numbers follow the clock, so a later run of the node does not repeat them.
    last: u64,
    files: HashMap<u64, Prepared<RingFile>>,
}

/// One of those files. Dropping this removes it, unless a change has taken it.
pub(crate) struct Ticket {
    table: Arc<Mutex<Table>>,
    pub(crate) number: u64,
}

impl Tickets {
    pub(crate) fn issue(&self, bytes: Prepared<RingFile>) -> Ticket {
        let mut table = self.0.lock();
        let number = now_ns().max(table.last + 1);
        table.last = number;
        table.files.insert(number, bytes);
        Ticket { table: self.0.clone(), number }
    }

    pub(crate) fn take(&self, number: u64) -> Option<Prepared<RingFile>> {
        self.0.lock().files.remove(&number)
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let unused = self.table.lock().files.remove(&self.number);
        // The lock is free again while the file is closed.
        drop(unused);
    }
}
