//! The file locks of mounts, as in NFSv4: one target keeps those of a key in memory, for as long as their mounts renew them.
//!
//! A target that has just started, or has just taken a key over, does not know its locks. So it grants no new one during a
//! *grace period*, in which the holders' renewals reclaim theirs.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_types::{Bucket, ByteLock, LockAction, LockRequest};

use crate::{ClusterView, Node, hrw};

/// How long the locks of a silent mount last.
const TTL: Duration = Duration::from_secs(30);
/// A mount renews every 5 s, and one renewal may wait 5 s for the previous target.
const GRACE: Duration = Duration::from_secs(15);
/// The ranges at one target, which take up to 60 MiB.
const RANGES_MAX: usize = 1 << 18;

/// Why a target cannot judge a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LockRefusal {
    /// Other mounts may still reclaim locks on the key.
    Grace,
    /// The table is full.
    Full,
}

struct Holder {
    mount: u64,
    sequence: u64,
    locks: Vec<ByteLock>,
    expires: Instant,
}

struct Table {
    /// By the digest of the key.
    holders: HashMap<u64, Vec<Holder>>,
    ranges: usize,
    swept: Instant,
    view: Arc<ClusterView>,
    /// The views of the last grace period in which keys may have had other targets, each with its end.
    earlier: VecDeque<(Arc<ClusterView>, Instant)>,
}

/// The locks at one target.
pub struct FileLocks {
    table: Mutex<Table>,
    /// Also in nanoseconds since 1970.
    started: (Instant, u64),
}

impl FileLocks {
    /// Knows no lock from before this time.
    pub fn since(view: Arc<ClusterView>, now: Instant, now_ns: u64) -> Self {
        let table = Table { holders: HashMap::new(), ranges: 0, swept: now, view, earlier: VecDeque::new() };
        Self { table: Mutex::new(table), started: (now, now_ns) }
    }

    /// The target with a key's locks: its owner, or the next one while that is offline. Remote objects stay readable then.
    pub fn server<'v>(view: &'v ClusterView, bucket: &Bucket, key: &str) -> Option<&'v Node> {
        let (owner, digest) = (view.owner(bucket, key)?, hrw::object_digest(bucket, key));
        match owner.is_here() {
            true => Some(owner),
            false => {
                view.smap.owners(digest, view.smap.targets.len()).into_iter().find(|node| node.is_here())
            }
        }
    }

    /// Notes the present view, and drops expired locks. Regular calls let a grace period begin before the next request.
    pub fn follow(&self, view: &Arc<ClusterView>, now: Instant) {
        let table = &mut *self.table.lock();
        if view.index > table.view.index {
            let last = std::mem::replace(&mut table.view, view.clone());
            if last.smap.version != view.smap.version || last.bmd.replicas() != view.bmd.replicas() {
                table.earlier.push_back((last, now));
            }
        }
        while table.earlier.pop_front_if(|(_, ended)| *ended + GRACE <= now).is_some() {}
        if table.swept + TTL <= now {
            table.holders.values_mut().for_each(|holders| holders.retain(|holder| now < holder.expires));
            table.holders.retain(|_, holders| !holders.is_empty());
            table.ranges = table.holders.values().flatten().map(|holder| holder.locks.len()).sum();
            table.swept = now;
        }
    }

    /// Carries out a request for a key of this target. Returns a lock of another mount that is in the way.
    pub fn apply(
        &self,
        view: &Arc<ClusterView>,
        (bucket, key): (&Bucket, &str),
        request: LockRequest,
        now: Instant,
    ) -> Result<Option<ByteLock>, LockRefusal> {
        self.follow(view, now);
        let (table, digest) = (&mut *self.table.lock(), hrw::object_digest(bucket, key));
        let LockRequest { action, mount, sequence, locks } = request;
        if action != LockAction::Renew && self.is_in_grace(table, (bucket, key), now) {
            return Err(LockRefusal::Grace);
        }
        let holders = table.holders.get(&digest).map_or(&[][..], Vec::as_slice);
        let own = holders.iter().find(|holder| holder.mount == mount);
        let others = holders.iter().filter(|holder| holder.mount != mount && now < holder.expires);
        let mut theirs = others.flat_map(|holder| &holder.locks).copied();
        let conflict = theirs.find(|theirs| locks.iter().any(|lock| lock.conflicts_with(theirs)));
        let is_delayed = own.is_some_and(|own| own.sequence > sequence);
        if is_delayed || action == LockAction::Test || action == LockAction::Take && conflict.is_some() {
            return Ok(conflict);
        }
        let ranges = table.ranges - own.map_or(0, |own| own.locks.len()) + locks.len();
        if ranges > RANGES_MAX {
            return Err(LockRefusal::Full);
        }
        table.ranges = ranges;
        let holders = table.holders.entry(digest).or_default();
        holders.retain(|holder| holder.mount != mount);
        holders.extend((!locks.is_empty()).then_some(Holder { mount, sequence, locks, expires: now + TTL }));
        if holders.is_empty() {
            table.holders.remove(&digest);
        }
        Ok(conflict)
    }

    fn is_in_grace(&self, table: &Table, (bucket, key): (&Bucket, &str), now: Instant) -> bool {
        let (started, started_ns) = self.started;
        let was_elsewhere = |view: &ClusterView| {
            view.bmd.get(bucket).is_some()
                && Self::server(view, bucket, key).is_some_and(|node| !view.me.is(node))
        };
        now < started + GRACE && table.view.bmd.get(bucket).is_none_or(|info| info.created_ns < started_ns)
            || table.earlier.iter().any(|(view, _)| was_elsewhere(view))
    }
}

#[cfg(test)]
mod tests {
    use weir_types::{BucketName, Provider};

    use super::*;
    use crate::{Bmd, BucketProps, ClusterUuid, Me, NetInfo, NodeFlags, NodeId, Role, Smap};

    const CREATED_NS: u64 = 5;

    fn bucket() -> Bucket {
        Bucket::global(Provider::Ais, BucketName::new("b").unwrap())
    }

    /// The view of the first of two targets.
    fn view() -> Arc<ClusterView> {
        let node = |id, role| Node::new(NodeId::new(id).unwrap(), role, NetInfo::new("h", 1));
        let uuid = ClusterUuid::new("Yx3l2Jk9p").unwrap();
        let (mut smap, mut bmd) =
            (Smap::new(uuid.clone(), 0, node("p1p1p1p1", Role::Gateway)), Bmd::new(uuid));
        ["t1t1t1t1", "t2t2t2t2"].into_iter().for_each(|id| smap.put(node(id, Role::Target)));
        bmd.create(bucket(), BucketProps::default(), CREATED_NS).unwrap();
        let me = Me { target: NodeId::new("t1t1t1t1").ok(), ..Me::default() };
        Arc::new(ClusterView { me: Arc::new(me), ..ClusterView::new(smap, bmd) })
    }

    fn ask(all: &FileLocks, view: &Arc<ClusterView>, key: &str, text: &str, now: Instant) -> String {
        match all.apply(view, (&bucket(), key), LockRequest::parse(text).unwrap(), now) {
            Ok(conflict) => conflict.map_or("free".into(), |lock| lock.to_string()),
            Err(refusal) => format!("{refusal:?}"),
        }
    }

    #[test]
    fn a_lock_excludes_other_mounts_until_it_is_released_or_expires() {
        let (view, start) = (view(), Instant::now());
        let all = FileLocks::since(view.clone(), start, CREATED_NS - 1);
        for (second, request, expected) in [
            (0, "take 1 1 r0-9", "free"),
            (0, "take 2 1 r5-9 w10-19", "free"),
            (0, "take 1 2 w0-9", "r5-9"),
            (0, "test 3 1 r0-9", "free"),
            (0, "renew 2 3 w10-19", "free"),
            (0, "take 1 3 w0-9", "free"),
            (0, "renew 2 2", "free"),
            (0, "take 3 2 r19-19", "w10-19"),
            (20, "renew 2 4 w10-19", "free"),
            (29, "take 3 3 w0-0", "w0-9"),
            (30, "take 3 4 w0-0", "free"),
            (30, "renew 1 4 w0-9", "w0-0"),
            (49, "test 3 5 r10-10", "w10-19"),
        ] {
            assert_eq!(
                ask(&all, &view, "a", request, start + Duration::from_secs(second)),
                expected,
                "{request}"
            );
        }
        all.follow(&view, start + 3 * TTL);
        assert!(all.table.lock().holders.is_empty());
    }

    #[test]
    fn holders_reclaim_their_locks_after_a_restart_and_after_a_failover() {
        let (before, start) = (view(), Instant::now());
        let all = FileLocks::since(before.clone(), start, CREATED_NS + 1);
        let key =
            |is_own| (0..).map(|n: u32| n.to_string()).find(|key| before.is_own(&bucket(), key) == is_own);
        let (own, other) = (key(true).unwrap(), key(false).unwrap());
        assert_eq!(ask(&all, &before, &own, "take 2 1 w0-0", start), "Grace");
        assert_eq!(ask(&all, &before, &own, "renew 1 1 w0-0", start), "free");

        let mut after = ClusterView { index: 2, ..ClusterView::clone(&before) };
        Arc::make_mut(&mut after.smap).set_flags("t2t2t2t2", NodeFlags::AWAY, NodeFlags::default());
        let (after, marked) = (Arc::new(after), start + GRACE);
        assert!(after.me.is(FileLocks::server(&after, &bucket(), &other).unwrap()));
        assert_eq!(ask(&all, &after, &own, "take 2 2 w0-0", marked), "w0-0");
        assert_eq!(ask(&all, &after, &other, "take 2 3 w0-0", marked), "Grace");
        assert_eq!(ask(&all, &after, &other, "take 2 4 w0-0", marked + GRACE), "free");
    }

    #[test]
    fn a_full_table_refuses_only_further_locks() {
        let (view, now) = (view(), Instant::now());
        let all = FileLocks::since(view.clone(), now, 0);
        let most = format!("take 1 1{}", " r0-0".repeat(LockRequest::LOCKS_MAX));
        (0..RANGES_MAX / LockRequest::LOCKS_MAX)
            .for_each(|n| drop(ask(&all, &view, &n.to_string(), &most, now)));
        let requests = [("new", "take 2 1 r0-0"), ("0", "renew 1 2"), ("new", "take 2 2 r0-0")];
        assert_eq!(requests.map(|(key, text)| ask(&all, &view, key, text, now)), ["Full", "free", "free"]);
    }
}
