//! The changes of a key reach its origin in order. This is the rule for write-through and for write-back.
//!
//! A client that has given a change up retries it, and then writes the key again. A request of the first attempt would
//! undo that write. So a [`SendPermit`] is asked before each request leaves, and before each piece of its body:
//!
//! | nothing more is sent | because |
//! |---|---|
//! | once the client has closed its connection | its next write may be on the way, through any node |
//! | once this node has been without a lease | its clients may have been sent to other nodes, and a frozen node notices nothing else |
//! | for a pending change of a key that has got another owner | that owner sends this change and the later ones |
//! | in a retry, once a later change of the key has been sent | a connection can break without being closed |
//! | in a retry after [`UNOBSERVED_RETRY_MAX`], if this node cannot observe the client or the later changes | the client retries by itself, as it would at the origin |
//!
//! A later change does not stop a first attempt. Both clients are still waiting then, so either order is correct, and the
//! origin would accept both. docs/decisions/0115-order-and-failover-of-writes.md has the reasons.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use weir_cluster::failover::Bypass;
use weir_cluster::{ClusterView, Lease};
use weir_types::{Bucket, Class, Classified, ObjectName};

use crate::bypass;
use crate::cache::{Cache, Name, Time};
use crate::injected::{Bug, injected};

/// No client times out sooner, and this is enough to replace a stale connection or a credential.
const UNOBSERVED_RETRY_MAX: Duration = Duration::from_secs(1);

/// The party that waits for a change.
#[derive(Clone, Default)]
pub enum Client {
    /// The cluster itself, for a job or a pending change. It never gives up.
    #[default]
    Cluster,
    /// A client or a relaying node. The function says whether it has closed its connection.
    Connected(Arc<dyn Fn() -> bool + Send + Sync>),
    /// A client whose connection this node cannot see.
    Unobserved,
}

impl Client {
    /// Fails if the client is known to have given up.
    pub fn expect_waiting(&self) -> Result<(), Withheld> {
        match self {
            Self::Connected(has_left) if has_left() && !injected(Bug::AbandonedChangeSent) => {
                Err(Withheld::ClientLeft)
            }
            _ => Ok(()),
        }
    }
}

/// The kind of a request to the origin.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Attempt {
    /// It leaves as soon as the change is ready.
    First,
    /// It follows a failure, or a backoff that the origin has asked for.
    Retry,
}

/// Why a request must not be sent. A client that still waits gets a 503, and retries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Withheld {
    /// See [`Client::expect_waiting`].
    ClientLeft,
    /// The node may not send changes of the key.
    Fenced,
    /// A later change of the key has been sent, or may have been.
    Overtaken,
}

impl fmt::Display for Withheld {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ClientLeft => "the client has closed its connection, so its change is not sent",
            Self::Fenced => {
                "this node has lost contact with the cluster, or ownership of the object: try again"
            }
            Self::Overtaken => {
                "the origin has delayed this change, and a retry could undo a later one: try again"
            }
        })
    }
}

impl Classified for Withheld {
    fn class(&self) -> Class {
        Class::Unavailable
    }
}

/// Decides whether the requests of one change may leave. Clones share their state, and any thread may ask.
#[derive(Clone)]
pub struct SendPermit(Arc<Change>);

struct Change {
    bucket: Bucket,
    name: ObjectName,
    stands_in: bool,
    client: Client,
    lease: Lease,
    time: Time,
    /// When the origin could first have carried the change out, and the flag that the key's next change sets.
    ready: OnceLock<(Instant, Arc<AtomicBool>)>,
}

impl SendPermit {
    pub(crate) fn new(cache: &Cache, name: Name<'_>, client: Client) -> Self {
        let Name { bucket, name, lease, stands_in, .. } = name;
        let (bucket, name, lease, time) = (bucket.clone(), name.clone(), lease.clone(), cache.time);
        Self(Arc::new(Change { bucket, name, stands_in, client, lease, time, ready: OnceLock::new() }))
    }

    pub(crate) fn client(&self) -> &Client {
        &self.0.client
    }

    /// Notes that the change has its place in the order. Until then its requests lack their last bytes, and have no effect.
    pub(crate) fn note_ready(&self, is_overtaken: Arc<AtomicBool>) {
        self.0.ready.get_or_init(|| (self.0.time.instant(), is_overtaken));
    }

    /// Fails if no further byte of this attempt may leave. `view` must be the current one.
    pub fn check(&self, view: &ClusterView, attempt: Attempt) -> Result<(), Withheld> {
        let Change { bucket, name, stands_in, client, lease, time, ready } = &*self.0;
        client.expect_waiting()?;
        let Some((since, is_overtaken)) = ready.get() else { return Ok(()) };
        let (key, now) = (name.as_str(), time.instant());
        let is_owner = || !stands_in && is_sender(view, lease, now, bucket, name);
        if lease.stale_since(*since, now).is_some()
            || view.write_back.of(bucket, key).is_some() && !is_owner()
        {
            return Err(Withheld::Fenced);
        }
        if attempt == Attempt::First || injected(Bug::OvertakenChangeSent) {
            return Ok(());
        }
        let is_observed = is_owner()
            && !matches!(client, Client::Unobserved)
            && !matches!(bypass::of_own(view, bucket, key), Some(Bypass::Open { .. }));
        match is_overtaken.load(Ordering::SeqCst) || !is_observed && now > *since + UNOBSERVED_RETRY_MAX {
            true => Err(Withheld::Overtaken),
            false => Ok(()),
        }
    }
}

/// Whether this process sends the changes of a key. Otherwise another owner may be sending later ones.
pub fn is_sender(
    view: &ClusterView,
    lease: &Lease,
    now: Instant,
    bucket: &Bucket,
    name: &ObjectName,
) -> bool {
    lease.holds(now) && view.is_own(bucket, name.as_str())
}

impl fmt::Debug for SendPermit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SendPermit").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use futures_executor::block_on;
    use weir_cluster::Me;
    use weir_cluster::failover::BypassChange;

    use super::Withheld::{ClientLeft, Fenced, Overtaken};
    use super::*;
    use crate::WriteThrough;
    use crate::testing::{Rig, now, pass};

    fn owner() -> Rig {
        let mut rig = Rig::new().with_targets(1);
        rig.view.me = Arc::new(Me { gateway: None, target: rig.view.smap.targets.keys().next().cloned() });
        rig
    }

    fn ready(rig: &Rig, name: Name<'_>, client: Client) -> WriteThrough {
        let mut write = WriteThrough::begin(&rig.cache, name, client);
        block_on(write.prepare(&rig.cache, name, async { Ok::<_, weir_types::Error>(()) })).unwrap();
        write
    }

    /// The verdicts on a first attempt, and on a retry.
    fn verdicts(rig: &Rig, write: &WriteThrough) -> [Option<Withheld>; 2] {
        [Attempt::First, Attempt::Retry].map(|attempt| write.permit().check(&rig.view, attempt).err())
    }

    #[test]
    fn nothing_is_sent_for_a_client_that_has_left() {
        let (rig, has_left) = (owner(), Arc::new(AtomicBool::new(false)));
        let flag = has_left.clone();
        let write =
            ready(&rig, rig.name(0), Client::Connected(Arc::new(move || flag.load(Ordering::SeqCst))));
        pass(40.0);
        assert_eq!(verdicts(&rig, &write), [None, None]);
        has_left.store(true, Ordering::SeqCst);
        assert_eq!(verdicts(&rig, &write), [Some(ClientLeft); 2]);
    }

    #[test]
    fn a_later_change_of_the_key_stops_only_retries() {
        let rig = owner();
        let slow_body = WriteThrough::begin(&rig.cache, rig.name(0), Client::Cluster);
        let [first, other_key] = [0, 1].map(|number| ready(&rig, rig.name(number), Client::Cluster));
        drop(ready(&rig, rig.name(0), Client::Cluster));
        assert_eq!(verdicts(&rig, &first), [None, Some(Overtaken)]);
        assert_eq!([&slow_body, &other_key].map(|write| verdicts(&rig, write)), [[None; 2]; 2]);
    }

    #[test]
    fn a_gap_in_the_lease_stops_every_attempt() {
        let mut rig = owner();
        rig.lease = Lease::none(now());
        rig.lease.extend(now(), now() + Duration::from_secs(3));
        let write = ready(&rig, rig.name(0), Client::Cluster);
        pass(4.0);
        rig.lease.extend(now(), now() + Duration::from_secs(3));
        assert_eq!(verdicts(&rig, &write), [Some(Fenced); 2]);
    }

    #[test]
    fn a_node_that_may_miss_later_changes_retries_only_at_once() {
        let mut rig = owner();
        let writes = [
            ready(&rig, Name { stands_in: true, ..rig.name(0) }, Client::Cluster),
            ready(&rig, rig.name(1), Client::Unobserved),
            ready(&rig, rig.name(2), Client::Cluster),
        ];
        let (targets, prefix) = (Vec::from_iter(rig.view.me.target.clone()), rig.names[2].0.to_string());
        let open = BypassChange::Open { targets, bucket: rig.bucket.clone(), prefix };
        Arc::make_mut(&mut rig.view.bypasses).apply(open, 2, &rig.view.smap);
        assert_eq!(writes.each_ref().map(|write| verdicts(&rig, write)), [[None; 2]; 3]);
        pass(1.1);
        assert_eq!(writes.each_ref().map(|write| verdicts(&rig, write)), [[None, Some(Overtaken)]; 3]);
    }
}
