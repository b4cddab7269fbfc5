//! Turns a client's change into an entry: steps 2 and 3.

use std::sync::Arc;
use std::time::Duration;

use weir_cluster::{ClusterView, WriteBack};
use weir_store::Record;
use weir_types::{EntryId, Error, ObjectName};

use super::{Changing, Queue, Views};
use crate::back::entry::{self, Entry, Label};
use crate::back::table::Table;
use crate::back::{Waiter, lacks_second_target, limits};
use crate::injected::{Bug, injected};
use crate::{Client, Moment};

/// Only concurrent changes can go to the origin together. So while small writes of several clients pile up, each waits this
/// long before its commit, and overlaps with the others.
const GROUP_DELAY: Duration = Duration::from_millis(25);
/// The largest write that waits, in bytes.
const GROUP_BYTES_MAX: u64 = 64 << 10;
/// The pending changes from which writes wait.
const GROUP_BACKLOG_MIN: u64 = 16;

/// A change that a client has sent.
pub struct New<'n> {
    /// From [`Pending::new_id`](crate::back::Pending::new_id).
    pub id: EntryId,
    /// The name of the remote object.
    pub name: &'n ObjectName,
    /// The size of the new object.
    pub bytes: u64,
    /// Whether the origin gets the object in parts. `None` for a deletion.
    pub has_parts: Option<bool>,
    /// The client. Once it has given up, a stamp would put this change after its next one.
    pub client: &'n Client,
}

impl Queue {
    /// Accepts a change for which [`Self::choose_mode`] has said so. `check` runs while no other change of the key can, and
    /// `commit` gets its result. It stores the entry with the label.
    pub async fn accept<T, E: From<Error>>(
        &self,
        waiter: &impl Waiter,
        new: New<'_>,
        check: impl AsyncFnOnce() -> Result<T, E>,
        commit: impl AsyncFnOnce(Label, T) -> Result<Arc<Record>, E>,
    ) -> Result<Arc<Record>, E> {
        let views = &|| waiter.view();
        expect_second_target(&views())?;
        let _accepting = self.accepting.clone();
        let before = if injected(Bug::StampWithoutRound) { Default::default() } else { self.round().await? };
        if new.bytes <= GROUP_BYTES_MAX && before.accepting > 1 && before.pending.changes >= GROUP_BACKLOG_MIN
        {
            waiter.pause(GROUP_DELAY).await;
        }
        let _lock = self.keys.lock(new.id.digest).await;
        let checked = check().await?;
        // The view is read under the table's lock. So a round that knows of the rule's end also counts this entry.
        let stamps = self.of_own(views, new.name, |table, rule, view| {
            new.client.expect_waiting()?;
            self.expect_room(table, (view, rule), new.name, new.bytes)?;
            table.begin_commit(new.id, new.bytes);
            let after = before.greatest.max(table.last_stamp(new.name));
            Ok::<_, Error>(stamps(rule, after, waiter.now()))
        });
        let (after, stamp) = stamps.await??;
        let mut changing = Changing { queue: self, id: new.id, outcome: None };
        let record =
            commit(Label { note: entry::note(stamp, new.name, new.has_parts), after }, checked).await?;
        let entry =
            Entry::of_record(new.id, &record).ok_or_else(|| Error::internal("an entry has lost its note"))?;
        assert_eq!((entry.stamp, &entry.name), (stamp, new.name), "an entry reads as it was written");
        changing.outcome = Some(Some(entry));
        drop(changing);
        let view = views();
        match view.write_back.at(&self.bucket, &self.prefix) {
            Some(rule) if rule.discards(new.name.as_str(), stamp) => {
                self.table.lock().discard_again();
                return Err(Error::unavailable(
                    "the changes of this key have just been discarded: try again",
                )
                .into());
            }
            Some(rule) if before.least.is_none() && !rule.may_have_lost() => {
                self.table.lock().note_first(new.id)
            }
            _ => {}
        }
        self.work.ring();
        // The other target may have been marked away just before the commit.
        expect_second_target(&view)?;
        Ok(record)
    }

    /// Refuses a body of this size before it is received, if the rule has no room for it.
    pub async fn admit(&self, views: &impl Views, name: &ObjectName, bytes: u64) -> Result<(), Error> {
        expect_second_target(&views())?;
        let has_room = || {
            self.of_own(views, name, |table, rule, view| self.expect_room(table, (view, rule), name, bytes))
        };
        if has_room().await?.is_err() {
            // The other owners may have made room since the last round.
            self.round().await?;
            return has_room().await?;
        }
        Ok(())
    }

    fn expect_room(
        &self,
        table: &Table,
        (view, rule): (&ClusterView, &WriteBack),
        name: &ObjectName,
        bytes: u64,
    ) -> Result<(), Error> {
        // A blocked rule fills up, and only its repair makes room.
        if table.refused(name).is_some() {
            return Ok(());
        }
        let mut sums = self.last_round.lock().clone();
        sums.stored += table.stored();
        limits::expect_room(view, &self.bucket, rule, &sums, bytes)
    }
}

/// The [`Entry::after`] and the stamp of a change that follows the stamp `after`.
///
/// The clock spreads the stamps of concurrent changes, so that later ones wait for fewer of them. It also puts a change
/// behind the entries of missing disks, which no round sees.
fn stamps(rule: &WriteBack, after: u64, now: Moment) -> (u64, u64) {
    let stamp = (now / 1000).max(after.max(rule.decided_until()) + 1);
    (if rule.may_have_lost() { stamp - 1 } else { after }, stamp)
}

fn expect_second_target(view: &ClusterView) -> Result<(), Error> {
    let why =
        "write-back needs two targets, and only one is present: start another, or remove those that are lost";
    if lacks_second_target(view) { Err(Error::unavailable(why)) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use weir_cluster::WriteBacks;
    use weir_types::{Bucket, BucketName, Provider};

    use super::*;

    #[test]
    fn after_a_loss_a_change_follows_those_of_missing_disks() {
        let (bucket, mut rules) =
            (Bucket::global(Provider::Aws, BucketName::new("b").unwrap()), WriteBacks::default());
        rules.cover(&bucket, 1).unwrap();
        let of = |rules: &WriteBacks| stamps(&rules.rules(&bucket)[0], 3, 90_000);
        assert_eq!(of(&rules), (3, 90));
        rules.distrust(&bucket, 2, 2);
        assert_eq!(of(&rules), (89, 90));
    }
}
