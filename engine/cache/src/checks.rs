//! Sends one request to the origin for all readers that wait for the same name.

use std::collections::HashMap;

use futures_channel::oneshot;
use futures_util::FutureExt as _;
use futures_util::future::Shared;
use weir_types::meter::{self, Cause};

use crate::answers::Subject;
use crate::cache::{Cache, Moment, Name};
use crate::injected::{Bug, injected};
use crate::read::Said;
use crate::stripes::Stripes;

/// The checks in progress, each with the time at which it began. The limit on calls to origins bounds their number.
#[derive(Default)]
pub(crate) struct Checks(Stripes<HashMap<Subject, (Moment, Told)>>);

type Told = Shared<oneshot::Receiver<Said>>;

/// Runs `work`, or takes the result of a caller that began it at `earliest` or later. If an earlier one is in progress,
/// waits for its end first: all who came meanwhile then share the next. Callers on both sides of a write share nothing.
///
/// `known` gives the result of a check that has ended since the caller looked, if that is late enough.
pub(crate) async fn once(
    cache: &Cache,
    name: Name<'_>,
    earliest: Moment,
    known: impl Fn() -> Option<Said>,
    work: impl Future<Output = Said>,
) -> Said {
    assert!(earliest <= cache.now(), "no check could be late enough");
    let subject = Subject::new(name, cache.guard.writes_of(name.digest));
    let tell = loop {
        let (began, running) = {
            let mut running = cache.checks.0.lock(name.digest);
            match running.get(&subject) {
                Some(running) => running.clone(),
                None => {
                    if let Some(said) = known() {
                        return said;
                    }
                    let (tell, told) = oneshot::channel();
                    running.insert(subject.clone(), (cache.now(), told.shared()));
                    break tell;
                }
            }
        };
        // If the other caller went away before its result, the loop takes over.
        match meter::waiting(Cause::Origin, "", running).await {
            Ok(said) if began >= earliest || injected(Bug::EarlierCheckJoined) => return said,
            _ => {}
        }
    };
    let running = Running { checks: &cache.checks, digest: name.digest, subject };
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
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.checks.0.lock(self.digest).remove(&self.subject);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::Arc;

    use super::*;
    use crate::testing::{Rig, pass, record};

    #[test]
    fn readers_that_come_during_a_check_share_the_next_even_if_its_leader_leaves() {
        let (rig, asked, is_open) = (Rig::new(), Cell::new(0), Cell::new(false));
        let ask = async || {
            asked.set(asked.get() + 1);
            let size = asked.get();
            is_open.set(false);
            std::future::poll_fn(|_| if is_open.get() { ().into() } else { std::task::Poll::Pending }).await;
            Ok(Arc::new(record(size)))
        };
        let reader = || Box::pin(once(&rig.cache, rig.name(0), rig.cache.now(), || None, ask()));
        let size =
            |reader: &mut (dyn Future<Output = Said> + Unpin)| Some(reader.now_or_never()?.unwrap().size);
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
