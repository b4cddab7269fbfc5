//! Sends one request to the origin for all readers that wait for the same name.

use std::collections::HashMap;
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::FutureExt as _;
use futures_util::future::{Shared, select};
use weir_types::meter::{self, Cause};

use crate::answers::Subject;
use crate::cache::{Cache, Moment, Name, SECOND};
use crate::injected::{Bug, injected};
use crate::read::Said;
use crate::rule::{Age, Rule};
use crate::stripes::Stripes;

/// The time between a check and the next one that overlaps it. It doubles with each further check in progress, so a hot
/// object 50 ms away has about five of them, and a hanging origin gets few.
const SPACING: Moment = SECOND / 1000;

/// The checks in progress, oldest first, each with the time at which it began. The limit on calls to origins bounds their
/// number.
#[derive(Default)]
pub(crate) struct Checks(Stripes<HashMap<Subject, Vec<(Moment, Told)>>>);

type Told = Shared<oneshot::Receiver<Said>>;

/// Runs `work`, or takes the result of a caller that began it at `earliest` or later. If only earlier ones are in progress,
/// waits for the end of the latest: all who came meanwhile then share the next. Under a TTL of 0 that would cost parallel
/// readers a second round trip, so they wait only for the [`SPACING`]. Callers on both sides of a write share nothing.
///
/// `known` gives the result of a check that has ended since the caller looked, if that is late enough.
pub(crate) async fn once<S: Future<Output = ()>>(
    (cache, name): (&Cache, Name<'_>),
    earliest: Moment,
    sleep: impl Fn(Duration) -> S,
    known: impl Fn() -> Option<Said>,
    work: impl Future<Output = Said>,
) -> Said {
    assert!(earliest <= cache.now(), "no check could be late enough");
    let subject = Subject::new(name, cache.guard.writes_of(name.digest));
    let (began, tell) = loop {
        let (is_late_enough, pause, running) = {
            let (mut running, now) = (cache.checks.0.lock(name.digest), cache.now());
            let latest = running.get(&subject).and_then(|all| {
                let (began, told) = all.last()?;
                let is_late_enough = *began >= earliest || injected(Bug::EarlierCheckJoined);
                // Under a longer TTL, an answer that arrives out of order would be remembered.
                let may_overlap = !is_late_enough && Rule::of(name).age == Age::Max(0);
                let pause = may_overlap.then(|| (began + (SPACING << (all.len() - 1))).saturating_sub(now));
                (pause != Some(0)).then(|| (is_late_enough, pause, told.clone()))
            });
            match latest {
                Some(latest) => latest,
                None => {
                    if let Some(said) = known() {
                        return said;
                    }
                    let (tell, told) = oneshot::channel();
                    running.entry(subject.clone()).or_default().push((now, told.shared()));
                    break (now, tell);
                }
            }
        };
        if let Some(pause) = pause {
            let paused = Box::pin(sleep(Duration::from_nanos(pause)));
            meter::waiting(Cause::Origin, "", select(running, paused)).await;
        // If the other caller went away before its result, the loop takes over.
        } else if let Ok(said) = meter::waiting(Cause::Origin, "", running).await
            && is_late_enough
        {
            return said;
        }
    };
    let running = Running { checks: &cache.checks, digest: name.digest, subject, began };
    let said = work.await;
    drop(running);
    // Sending fails if no other caller is waiting.
    let _ = tell.send(said.clone());
    said
}

/// Held by the caller that does the work. Dropping it lets another caller begin.
struct Running<'r> {
    checks: &'r Checks,
    digest: u64,
    subject: Subject,
    began: Moment,
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let mut running = self.checks.0.lock(self.digest);
        let all = running.get_mut(&self.subject).expect("a check stays until it ends");
        all.retain(|(began, _)| *began != self.began);
        if all.is_empty() {
            running.remove(&self.subject);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::Arc;

    use super::*;
    use crate::testing::{Rig, now, pass, record};

    fn until(is_so: impl Fn() -> bool) -> impl Future<Output = ()> {
        std::future::poll_fn(move |_| if is_so() { ().into() } else { std::task::Poll::Pending })
    }

    fn sleep(time: Duration) -> impl Future<Output = ()> {
        let end = now() + time;
        until(move || now() >= end)
    }

    fn size(reader: &mut (dyn Future<Output = Said> + Unpin)) -> Option<u64> {
        Some(reader.now_or_never()?.unwrap().size)
    }

    /// Starts a reader at each of these times, in tenths of a millisecond, under a TTL of 0. Returns the longest wait in
    /// that unit, and the number of checks.
    fn exact_reads(arrivals: &[u64], round_trip: Duration) -> (u64, u64) {
        let (mut rig, asked) = (Rig::new(), Cell::new(0));
        let ttl = weir_cluster::DefaultTtl::chosen(Some(Duration::ZERO));
        Arc::make_mut(&mut rig.view.cache).set_default_ttl(ttl);
        let ask = async || {
            asked.set(asked.get() + 1);
            let began = rig.cache.now();
            sleep(round_trip).await;
            Ok(Arc::new(record(began)))
        };
        let (mut readers, mut longest, mut tick) = (Vec::new(), 0, 0);
        while !readers.is_empty() || tick <= arrivals[arrivals.len() - 1] {
            if arrivals.contains(&tick) {
                let came = rig.cache.now();
                readers.push((
                    tick,
                    came,
                    Box::pin(once((&rig.cache, rig.name(0)), came, sleep, || None, ask())),
                ));
            }
            readers.retain_mut(|(first, came, reader)| {
                longest = longest.max(tick - *first);
                size(reader).inspect(|began| assert!(*began >= *came, "the check is too early")).is_none()
            });
            pass(0.0001);
            tick += 1;
        }
        (longest, asked.get())
    }

    #[test]
    fn parallel_exact_readers_wait_little_more_than_one_round_trip_and_share_their_checks() {
        let round_trip = Duration::from_millis(50);
        assert_eq!(exact_reads(&[0, 200], round_trip), (500, 2));
        assert_eq!(exact_reads(&[0, 1, 2, 3, 9], round_trip), (509, 2));
        // One reader each millisecond, for a second.
        let steady = Vec::from_iter((0..1000).map(|reader| reader * 10));
        assert_eq!(exact_reads(&steady, round_trip), (751, 103));
        let (_, to_hanging_origin) = exact_reads(&steady[..100], Duration::from_secs(1));
        assert!(to_hanging_origin <= 8, "{to_hanging_origin}");
    }

    #[test]
    fn readers_that_come_during_a_check_share_the_next_even_if_its_leader_leaves() {
        let (rig, asked, is_open) = (Rig::new(), Cell::new(0), Cell::new(false));
        let ask = async || {
            asked.set(asked.get() + 1);
            let size = asked.get();
            is_open.set(false);
            until(|| is_open.get()).await;
            Ok(Arc::new(record(size)))
        };
        let reader = || Box::pin(once((&rig.cache, rig.name(0)), rig.cache.now(), sleep, || None, ask()));
        let mut first = reader();
        assert_eq!(size(&mut first), None);
        pass(0.01);
        let mut later = Vec::from_iter((0..20).map(|_| reader()));
        assert!(later.iter_mut().all(|reader| size(reader).is_none()));
        is_open.set(true);
        assert_eq!(size(&mut first), Some(1));
        assert!(later.iter_mut().all(|reader| size(reader).is_none()));
        drop(later.remove(0));
        assert!(later.iter_mut().all(|reader| size(reader).is_none()));
        is_open.set(true);
        assert!(later.iter_mut().all(|reader| size(reader) == Some(3)));
    }
}
