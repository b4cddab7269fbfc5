//! Lets concurrent requests with the same question share one round of calls.
//!
//! A request gets only the result of a round that began after it arrived. So it sees every write that was acknowledged
//! before it, as if it had run the round itself.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::OnceCell;
use weir_agreement::{ControlError, runtime};
use weir_store::ListQuery;
use weir_types::Bucket;

use crate::Caller;

/// How long a round waits for the one before it, which may hang at a faulty target or origin.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// The rounds by their question. The requests in progress keep them alive, and so bound their number.
pub(crate) struct SharedRounds<K, V>(Mutex<Questions<K, V>>);

struct Questions<K, V> {
    rounds: BTreeMap<K, Weak<Rounds<V>>>,
    /// The size at which ended rounds are removed next. Doubling it keeps that work linear.
    sweep_at: usize,
}

/// The rounds for pages of listings, by user, source and query.
pub(crate) type SharedPages<P, S = Bucket> =
    SharedRounds<(u64, S, [String; 3], usize), Result<P, ControlError>>;

struct Rounds<V> {
    /// The result of the round that has not begun yet.
    next: Mutex<Arc<OnceCell<V>>>,
    /// The round that began last holds this lock.
    last: Mutex<Arc<tokio::sync::Mutex<()>>>,
}

impl<K, V> Default for SharedRounds<K, V> {
    fn default() -> Self {
        Self(Mutex::new(Questions { rounds: BTreeMap::new(), sweep_at: 0 }))
    }
}

impl<K: Ord, V: Clone> SharedRounds<K, V> {
    /// The result of `round`, or of another request's round. If that request is dropped, the next one runs its own.
    pub(crate) async fn run(&self, question: K, round: impl Future<Output = V> + Unpin) -> V {
        let rounds = self.rounds(question);
        let result = rounds.next.lock().clone();
        let lead = async {
            let own = Arc::new(tokio::sync::Mutex::new(()));
            let _running = own.lock().await;
            let before = std::mem::replace(&mut *rounds.last.lock(), own.clone());
            drop(runtime::timeout(WAIT_MAX, before.lock()).await);
            *rounds.next.lock() = Arc::default();
            round.await
        };
        result.get_or_init(|| lead).await;
        Arc::unwrap_or_clone(result).into_inner().expect("the round has ended")
    }

    fn rounds(&self, question: K) -> Arc<Rounds<V>> {
        let Questions { rounds: all, sweep_at } = &mut *self.0.lock();
        all.get(&question).and_then(Weak::upgrade).unwrap_or_else(|| {
            let rounds = Arc::new(Rounds { next: Mutex::default(), last: Mutex::default() });
            if all.len() >= *sweep_at {
                all.retain(|_, rounds| rounds.strong_count() > 0);
                *sweep_at = 2 * all.len();
            }
            all.insert(question, Arc::downgrade(&rounds));
            rounds
        })
    }
}

impl<P: Clone, S: Ord> SharedPages<P, S> {
    /// Shares a page among the current user's requests, so that nobody waits for another user's turn. The API authorizes
    /// each request before, and filters its page afterwards. Jobs share nothing, because they may pause a read.
    pub(crate) async fn page(
        &self,
        source: S,
        query: &ListQuery,
        round: impl Future<Output = Result<P, ControlError>> + Unpin,
    ) -> Result<P, ControlError> {
        let Caller(Some(user)) = Caller::current() else { return round.await };
        let ListQuery { prefix, start_after, delimiter, limit } = query.clone();
        self.run((user, source, [prefix, start_after, delimiter], limit), round).await
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_channel::oneshot;
    use futures_util::FutureExt;
    use futures_util::future::join3;

    use super::*;

    fn begun<F: Future>(request: F) -> impl Future<Output = F::Output> {
        let mut request = Box::pin(request);
        assert!(request.as_mut().now_or_never().is_none());
        request
    }

    #[tokio::test]
    async fn requests_share_only_a_round_that_begins_after_them() {
        let (rounds, (end, ended)) = (SharedRounds::default(), oneshot::channel());
        let first = begun(rounds.run("a", ended.map(Result::unwrap)));
        let [second, third] = [2, 3].map(|result| begun(rounds.run("a", ready(result))));
        assert_eq!(rounds.run("b", ready(4)).now_or_never(), Some(4));
        end.send(1).unwrap();
        assert_eq!(join3(first, second, third).await, (1, 2, 2));
        assert_eq!(rounds.run("a", ready(5)).await, 5);
        assert_eq!(rounds.0.lock().rounds.len(), 1);
    }

    #[tokio::test]
    async fn a_round_that_hangs_or_is_dropped_blocks_no_later_one() {
        let rounds = SharedRounds::default();
        let _hangs = begun(rounds.run((), pending()));
        assert_eq!(rounds.run((), ready(1)).await, 1);
        let _hangs = begun(rounds.run((), pending()));
        let [second, third] = [2, 3].map(|result| begun(rounds.run((), ready(result))));
        drop(second);
        assert_eq!(third.await, 3);
    }
}
