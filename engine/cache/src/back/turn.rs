//! Chooses between write-back and write-through under a rule. A request that goes to the origin itself waits here for
//! the pending changes before it.

use std::sync::Arc;
use std::time::Duration;

use weir_cluster::{ClusterView, WriteBack};
use weir_replicas::NameGuard;
use weir_types::limits::PENDING_WAIT_SECONDS_MAX;
use weir_types::{Class, Error, ObjectName};

use super::outcome::expect_no_loss;
use super::{Queue, Risk};
use crate::cache::{Moment, Name, SECOND};
use crate::injected::{Bug, injected};

/// Pause between two polls of a request that waits.
const POLL: Duration = Duration::from_millis(50);

/// The thread of a request.
pub trait Waiter {
    /// The current view of the cluster.
    fn view(&self) -> Arc<ClusterView>;

    /// See [`Cache::now`](crate::Cache::now).
    fn now(&self) -> Moment;

    /// Sleeps. Returns `false` if the node is stopping, so that the request must not wait any longer.
    async fn pause(&self, time: Duration) -> bool;
}

/// When the origin gets a change under a rule.
#[must_use]
pub enum WriteMode<'q> {
    /// After its acknowledgement: see [`Queue::accept`].
    Back,
    /// Now. It has all earlier changes, and the key gets no entry until this lock is dropped.
    Through(NameGuard<'q>),
}

impl Queue {
    /// Whether a change can be acknowledged before the origin has it.
    pub fn may_defer(&self, rule: &WriteBack, risk: Risk) -> bool {
        !rule.is_ending
            && match risk {
                Risk::None => true,
                Risk::NeedsOrigin => injected(Bug::ConditionWrittenBack),
                _ if injected(Bug::UntriedWrittenBack) => true,
                Risk::Headers(digest) => {
                    rule.accepted_headers.contains(&digest) || self.accepted_headers().contains(&digest)
                }
                Risk::Unpredictable => false,
            }
    }

    /// Whether the origin has refused the key's last change. The next one repairs that, and so must write back.
    pub async fn needs_repair(&self, waiter: &impl Waiter, name: &ObjectName) -> Result<bool, Error> {
        self.of_own(&|| waiter.view(), name, |table, _, _| table.refused(name).is_some()).await
    }

    /// Chooses the mode of a change. A write-through waits for its place in the order.
    pub async fn choose_mode(
        &self,
        waiter: &impl Waiter,
        name: Name<'_>,
        risk: Risk,
    ) -> Result<WriteMode<'_>, Error> {
        let (began, mut last) = (waiter.now(), None);
        loop {
            match self.try_mode(waiter, name, risk, &mut last).await {
                Ok(Some(mode)) => return Ok(mode),
                Ok(None) => self.pause(waiter, name.name, began).await?,
                // A rule ends only after the origin has all its changes.
                Err(_) if waiter.view().write_back.of(&self.bucket, name.name.as_str()).is_none() => {
                    return Ok(WriteMode::Through(self.keys.lock(name.digest).await));
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// `last` is the greatest stamp of the changes that precede this one, once that is known.
    async fn try_mode(
        &self,
        waiter: &impl Waiter,
        Name { name, digest, .. }: Name<'_>,
        risk: Risk,
        last: &mut Option<u64>,
    ) -> Result<Option<WriteMode<'_>>, Error> {
        let views = &|| waiter.view();
        if self.of_own(views, name, |_, rule, _| self.may_defer(rule, risk)).await?
            || risk != Risk::NeedsOrigin && self.needs_repair(waiter, name).await?
        {
            return Ok(Some(WriteMode::Back));
        }
        let sums = self.round().await?;
        let (last, lock) = (*last.get_or_insert(sums.greatest), self.keys.lock(digest).await);
        // A repeated or late request of one of the key's entries would undo the change.
        let has_entries = self.of_own(views, name, |table, rule, _| {
            expect_no_loss(&self.bucket, rule).map(|()| table.has_entries(name))
        });
        let is_next = !has_entries.await?? && sums.least.is_none_or(|least| least > last);
        Ok(is_next.then_some(WriteMode::Through(lock)))
    }

    /// Waits until the origin has all changes of a key, for a request that only the origin can answer.
    pub async fn wait_for_key(&self, waiter: &impl Waiter, name: &ObjectName) -> Result<(), Error> {
        let (began, views) = (waiter.now(), &|| waiter.view());
        while self
            .of_own(views, name, |table, rule, _| {
                expect_no_loss(&self.bucket, rule).map(|()| table.is_waiting(name))
            })
            .await??
        {
            self.pause(waiter, name, began).await?;
        }
        Ok(())
    }

    async fn pause(&self, waiter: &impl Waiter, name: &ObjectName, began: Moment) -> Result<(), Error> {
        if waiter.now() < began + PENDING_WAIT_SECONDS_MAX * SECOND && waiter.pause(POLL).await {
            return Ok(());
        }
        let bucket = &self.bucket;
        let why = format_args!(
            "the origin must answer this, and lacks earlier changes: see `weir flush {bucket}/{name}`"
        );
        Err(Error::new(Class::Limited { retry_s: 1 }, why))
    }
}
