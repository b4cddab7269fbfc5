//! Takes over the journal of the previous process. Its changes stay where they are, and this process appends to the
//! same segments. So a start writes nothing back, however many changes the journal has.

use std::sync::Arc;

use super::earlier::{Earlier, Left};
use super::format::{Found, Kind};
use super::segment::{write_header, write_zeros};
use super::{Bugs, Journal, Other, Segment, USE_BITS};
use crate::{BootId, Disk, DiskError, DiskErrorKind, DiskPath};

impl<D: Disk> Journal<D> {
    /// Continues a journal that is [usable](Earlier::is_usable). The caller then enters the names that wait for
    /// write-back, and calls [`begin_write_back`](Self::begin_write_back).
    ///
    /// After a power loss, a segment may have batches beyond its valid end: the disk wrote them, but lost an earlier
    /// batch. A new batch in the gap could make them look valid, so this function erases them first.
    pub(crate) async fn resume(
        disk: D,
        earlier: &mut Earlier<D::File>,
        epoch: u64,
        boot: BootId,
        bugs: Bugs,
    ) -> Result<Self, DiskError> {
        let mut uses = epoch << USE_BITS;
        let (mut segments, mut active) = ([None, None], None);
        for left in std::mem::take(&mut earlier.files) {
            let Left { which, file, bytes, number, same_boot, end, batches } = left;
            let mut number = number.unwrap_or(0);
            match (batches, same_boot) {
                (0, false) => {
                    number = uses;
                    uses += 1;
                    write_header(&disk, &file, number, boot).await?;
                }
                // The previous process may have died before it synced the header or the last batch. Later batches
                // depend on the header, and readers are about to see the changes.
                (_, true) => disk.sync_data(&file).await?,
                (_, false) if bugs.left_behind => {}
                (_, false) => write_zeros(&disk, &file, end, bytes).await?,
            }
            if batches > 0 {
                active = Some((which, end, batches));
            }
            if let Some(slot) = segments.get_mut(which) {
                *slot = Some(Segment { file, bytes, number, names: Default::default(), mentions: 0 });
            }
        }
        let refused = || DiskError::at("journal", &DiskPath::root(), DiskErrorKind::Refused);
        let [Some(first), Some(second)] = segments else { return Err(refused()) };
        let mut journal = Self::with(disk, [first, second], uses, boot, bugs);
        if let Some((which, end, batches)) = active {
            (journal.active, journal.at, journal.batch) = (which, end, batches);
            if journal.idle_segment().number < journal.segment().number {
                journal.other = Other::Full { until: 0 };
            }
        }
        for entry in &earlier.entries {
            journal.note_earlier(entry);
        }
        Ok(journal)
    }

    fn note_earlier(&mut self, entry: &Found) {
        let Found { kind, commit, bucket, name: Some(name), segment, .. } = entry else { return };
        let key = Arc::new((bucket.clone(), name.clone()));
        if *kind == Kind::Void {
            self.note_void(&key);
        }
        let Some(segment) = self.segments.get_mut(*segment) else { return };
        match kind {
            Kind::Void => segment.mentions += 1,
            Kind::Put => drop(segment.names.insert(key, Some(*commit))),
            Kind::Delete | Kind::Destroy => drop(segment.names.insert(key, None)),
        }
    }

    /// Schedules the older segment to be emptied once the first `names` names of the backlog are written back.
    pub(crate) fn begin_write_back(&mut self, names: usize) {
        if let Other::Full { until } = &mut self.other {
            *until = names as u64;
        }
        self.backlog.allow_present();
    }

    /// Whether both segments hold changes, and `segment` is the older one.
    pub(crate) fn is_full(&self, segment: usize) -> bool {
        segment != self.active && matches!(self.other, Other::Full { .. })
    }
}
