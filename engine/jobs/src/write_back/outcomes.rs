//! Flushes, discards, and the acceptance of a loss. [`weir_cache::back::Flush`] has the rules.

use weir_agreement::ControlError;
use weir_cache::back::{Changes, Flush, Sums, expect_whole_loss};
use weir_cluster::{DiscardScope, HeldDeletions, WriteBack, WriteBackEdit};
use weir_types::{Bucket, Error, Keys};
use weir_work::peer::PendingQuestion;

use super::patiently;
use super::rounds::rule_of;
use crate::core::Core;

/// A hold reaches this far past the known stamps, which count microseconds. So it also covers the deletions that are
/// acknowledged while the cluster agrees on it.
const HOLD_MARGIN: u64 = 60_000_000;

/// The effect of a discard.
#[derive(Clone, Debug)]
pub struct Discard {
    /// Its changes. Later ones of the same keys stay.
    pub scope: DiscardScope,
    /// The changes that it drops.
    pub dropped: Changes,
    /// The deletions that wait for a confirmation afterwards.
    pub held: Changes,
    /// Whether it drops all of a rule that may have lost changes, and so accepts that loss.
    pub accepts_loss: bool,
    hold: Option<HeldDeletions>,
    rule: WriteBack,
}

impl Core {
    /// Retries the failed changes of a rule, and returns the flush of all that are pending now.
    pub async fn begin_flush(&self, bucket: &Bucket, prefix: &str) -> Result<(Flush, Sums), Error> {
        let flush = Flush { until: u64::MAX, since: self.view()?.index };
        let sums = self.unless_dropped(bucket, prefix, flush, self.retry_pending(bucket, prefix)).await?;
        Ok((Flush { until: sums.greatest, ..flush }, sums))
    }

    /// The changes for which a flush still waits. If there are none, all have arrived.
    pub async fn poll_flush(&self, bucket: &Bucket, prefix: &str, flush: Flush) -> Result<Sums, Error> {
        self.unless_dropped(bucket, prefix, flush, self.pending(bucket, prefix, Some(flush.until))).await
    }

    async fn unless_dropped(
        &self,
        bucket: &Bucket,
        prefix: &str,
        flush: Flush,
        sums: impl Future<Output = Result<Sums, Error>>,
    ) -> Result<Sums, Error> {
        // After a loss, no owner may be left to answer.
        flush.expect_complete(&*self.view()?, bucket, prefix)?;
        let sums = sums.await;
        flush.expect_complete(&*self.view()?, bucket, prefix).and(sums)
    }

    /// Finds the effect of a discard in the rule with this prefix, and changes nothing.
    pub async fn plan_discard(
        &self,
        bucket: &Bucket,
        prefix: &str,
        scope: DiscardScope,
    ) -> Result<Discard, Error> {
        let rule = rule_of(&*self.view()?, bucket, prefix)?.0.clone();
        let greatest = self.pending(bucket, prefix, None).await?.greatest;
        let scope = DiscardScope { until: scope.until.min(greatest), ..scope };
        let dropped = self.changes(bucket, prefix, PendingQuestion::Dropped(scope.clone())).await?;
        let deletions =
            |after| self.changes(bucket, prefix, PendingQuestion::Deletions(after, Some(scope.clone())));
        let mut hold = dropped.first_write.map(|after| self.hold(&rule, after, greatest));
        let mut held = match hold {
            Some(hold) => deletions(hold.after).await?,
            None => Changes::default(),
        };
        // An earlier hold stays while it has deletions.
        if let Some(old) = rule.held.filter(|old| hold.is_none_or(|new| old.after < new.after)) {
            let of_old = deletions(old.after).await?;
            if of_old.first.first().is_some_and(|first| first.stamp <= old.until) {
                (hold, held) = (Some(self.hold(&rule, old.after, greatest)), of_old);
            }
        }
        let accepts_loss = rule.may_have_lost()
            && !scope.is_one_key
            && prefix.starts_with(&scope.keys)
            && expect_whole_loss(&*self.view()?, bucket, prefix).is_ok();
        Ok(Discard { scope, dropped, held, accepts_loss, hold, rule })
    }

    /// Carries out a discard. Fails if the rule has changed since it was planned.
    pub async fn discard(&self, bucket: &Bucket, plan: &Discard) -> Result<(), ControlError> {
        let Discard { scope, hold, rule: WriteBack { prefix, changed, .. }, .. } = plan;
        if plan.dropped.amount.changes > 0 {
            let edit = WriteBackEdit::DiscardHolding { scope: scope.clone(), held: *hold, changed: *changed };
            // A rule remembers only its last discard, so the entries of the one before must be gone.
            patiently(|| async {
                let busy = || {
                    Error::unavailable(
                        "changes that were discarded within the last minute are not removed yet",
                    )
                };
                (self.pending(bucket, prefix, Some(u64::MAX)).await?.discarded == 0)
                    .then_some(())
                    .ok_or_else(busy)
            })
            .await?;
            self.edit_write_back(bucket, prefix, edit).await?;
        }
        if plan.accepts_loss { self.accept_loss(bucket, prefix).await } else { Ok(()) }
    }

    /// Fails if accepting a rule's loss, or also `confirming` its held changes, would affect more than these keys.
    pub async fn expect_release_within(
        &self,
        bucket: &Bucket,
        rule: &WriteBack,
        keys: &DiscardScope,
        confirming: bool,
    ) -> Result<(), Error> {
        let prefix = &rule.prefix;
        if !keys.is_one_key && prefix.starts_with(&keys.keys)
            || !(rule.may_have_lost() || confirming && self.holds_others(bucket, rule, keys).await?)
        {
            return Ok(());
        }
        let flag = if confirming { "--resume" } else { "--accept-loss" };
        let (keys, all) = (&keys.keys, Keys::uri_of(bucket, prefix));
        Err(Error::invalid(format!(
            "{flag} applies to the whole rule, and would affect changes outside {bucket}/{keys}: to do that, run `weir flush {all} {flag}`"
        )))
    }

    async fn holds_others(
        &self,
        bucket: &Bucket,
        rule: &WriteBack,
        keys: &DiscardScope,
    ) -> Result<bool, Error> {
        let Some(held) = rule.held.filter(|_| rule.confirmed_from == 0) else {
            // After a loss, a returning target may still bring overwrites of any key.
            return Ok(rule.confirmed_from > 0);
        };
        let others = self
            .changes(bucket, &rule.prefix, PendingQuestion::Deletions(held.after, Some(keys.clone())))
            .await?;
        Ok(others.first.first().is_some_and(|first| first.stamp <= held.until))
    }

    /// Lets a rule go on without the changes that it may have lost. Its pending deletions and overwrites are held.
    pub async fn accept_loss(&self, bucket: &Bucket, prefix: &str) -> Result<(), ControlError> {
        let view = self.view()?;
        let Some(rule) = view.write_back.at(bucket, prefix).filter(|rule| rule.may_have_lost()) else {
            return Ok(());
        };
        let held = Some(self.hold(rule, 0, self.pending(bucket, prefix, None).await?.greatest));
        let edit = WriteBackEdit::AcceptLoss { held, changed: rule.changed };
        self.edit_write_back(bucket, prefix, edit).await
    }

    /// Warns of the changes that this target owns, because it is about to stop.
    pub fn warn_of_pending(&self) {
        let Ok(view) = self.view() else { return };
        for (bucket, rule) in view.write_back.iter() {
            let (pending, prefix) = (self.pending_here(bucket, rule).pending, &rule.prefix);
            if pending.changes > 0 {
                tracing::warn!(
                    "stopping with {pending} pending that the origin lacks: keep this node's disks until `weir flush {bucket}/{prefix}` succeeds"
                );
            }
        }
    }

    fn hold(&self, rule: &WriteBack, after: u64, greatest: u64) -> HeldDeletions {
        HeldDeletions {
            after,
            until: greatest.max(rule.decided_until()).max(self.cache.now() / 1000) + HOLD_MARGIN,
        }
    }

    async fn changes(&self, bucket: &Bucket, prefix: &str, what: PendingQuestion) -> Result<Changes, Error> {
        let all = patiently(|| self.ask_owners::<Changes>(bucket, prefix, what.clone(), true)).await?;
        Ok(all.into_iter().map(|(_, changes)| changes).fold(Changes::default(), Changes::with))
    }
}
