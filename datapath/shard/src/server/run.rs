//! Starts a shard, does its housekeeping, and drains it.

use std::cell::Cell;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use weir_disks::{Role, StartError, handles::Volumes};
use weir_ring::{Fd, Handle, Reactor, StallCause};
use weir_types::limits;

use super::accept::{accept, accept_mounts, receive};
use super::connection::Handlers;
use crate::metrics::ShardMetrics;
use crate::object::opened;
use crate::peers::probe;
use crate::shard::{Shard, ShardConfig, Shared, Side};

/// A draining shard ends after this long without a request.
const DRAIN_QUIET: Duration = Duration::from_millis(300);
/// How often idle connections to peers are checked.
const LINKS_SWEEP: Duration = Duration::from_secs(1);

/// Runs a shard on this thread until the node drains, and its requests are answered or their time is up.
///
/// It allocates its memory and rings first, then listens, and then calls `shared`, which waits for the state that
/// all shards share. If that returns `None`, the shard ends. It calls `ready` once, when it serves or has failed.
///
/// Other nodes send clients here as soon as this node is on the cluster map, which is a moment before `shared`
/// returns. The connections of these clients wait in the listener's queue.
pub fn run<H: Handlers>(
    mut config: ShardConfig,
    shared: impl FnOnce() -> Option<Arc<Shared>>,
    ready: impl FnOnce(Result<(), StartError>),
) {
    let reactor = match Reactor::new(&config.reactor) {
        Ok(reactor) => reactor,
        Err(error) => return ready(Err(error.into())),
    };
    let handle = reactor.handle();
    let listeners = match listeners(&config, &handle) {
        Ok(listeners) => listeners,
        Err(error) => return ready(Err(error)),
    };
    let mounts =
        config.mounts.take().map(|listener| Ok((OwnedFd::from(listener.try_clone()?).into(), listener)));
    let mounts = match mounts.transpose() {
        Ok(mounts) => mounts,
        Err(error) => return ready(Err(StartError::Io { what: "the socket for mounts".into(), error })),
    };
    let Some(shared) = shared() else { return };
    reactor.block_on(async move {
        let begun = begin(&config, &handle, shared).map(|shard| {
            let shard = Rc::new(shard);
            for (side, listener) in listeners {
                let accepting = handle.spawn(accept::<H>(shard.clone(), side, listener)).is_ok();
                assert!(accepting, "a fresh reactor has room for its first tasks");
            }
            if let Some((ready, listener)) = mounts {
                let accepting = handle.spawn(accept_mounts::<H>(shard.clone(), listener, ready)).is_ok();
                assert!(accepting, "a fresh reactor has room for its first tasks");
            }
            if shard.index == 0 && shard.shared.vouching.is_some() {
                let probing = handle.spawn(probe::run(shard.clone())).is_ok();
                assert!(probing, "a fresh reactor has room for its first tasks");
            }
            let receiving = handle.spawn(receive::<H>(shard.clone(), config.inbound)).is_ok();
            assert!(receiving, "a fresh reactor has room for its first tasks");
            shard
        });
        match begun {
            Err(error) => ready(Err(error)),
            Ok(shard) => {
                ready(Ok(()));
                until_drained(&shard).await;
            }
        }
    });
}

fn listeners(config: &ShardConfig, handle: &Handle) -> Result<Vec<(Side, Fd)>, StartError> {
    let sides = [(Side::Public, Some(config.listen)), (Side::Peers, config.listen_peers)];
    let listening = sides.into_iter().filter_map(|(side, address)| {
        let address = address?;
        let failed = |error| StartError::Io { what: format!("listen on {address}"), error };
        Some(handle.listen(address, limits::LISTEN_BACKLOG).map(|listener| (side, listener)).map_err(failed))
    });
    listening.collect()
}

fn begin(config: &ShardConfig, handle: &Handle, shared: Arc<Shared>) -> Result<Shard, StartError> {
    let index = config.index;
    let role = Role::Shard { of: shared.inbound.len() };
    let volumes = Volumes::new(handle.clone(), role, shared.disks.clone());
    for disk in &shared.disks.load().disks {
        volumes.of(disk)?;
    }
    let metrics = shared.metrics[index].clone();
    let counted = metrics.clone();
    handle.on_task_panic(move |text| {
        counted.panics.fetch_add(1, Ordering::Relaxed);
        tracing::error!(shard = index, "a request panicked: {text}");
    });
    watch_stalls(handle, index, metrics);
    // The first shards may get all the locked memory. One warning is enough for the others.
    static UNREGISTERED: std::sync::Once = std::sync::Once::new();
    if let Some(why) = handle.buffers().registration_refused() {
        UNREGISTERED.call_once(|| tracing::warn!(target: "tuning", shard = index, "{why}"));
    }
    shared.lanes.bind_thread();
    Ok(Shard::new(config, handle, shared, volumes))
}

/// Counts the steps that took too long. A step that slept is a bug: a shard must never wait for a disk.
fn watch_stalls(handle: &Handle, index: usize, metrics: Arc<ShardMetrics>) {
    let told = Cell::new(None::<Instant>);
    handle.watch_stalls(STALL_MIN, move |stall| {
        let count = match stall.how {
            StallCause::Slept => &metrics.stalls_slept,
            StallCause::Paged => &metrics.stalls_paged,
            StallCause::Ran => &metrics.stalls_ran,
        };
        count.fetch_add(1, Ordering::Relaxed);
        if stall.how == StallCause::Slept {
            metrics.stall_slept_longest.fetch_max(stall.took.as_micros() as u64, Ordering::Relaxed);
        }
        let now = Instant::now();
        if stall.how != StallCause::Ran && told.get().is_none_or(|at| now - at >= STALL_TELL) {
            told.set(Some(now));
            match stall.how {
                // Each start reads the pages of the program. The metric shows whether that goes on.
                StallCause::Paged => tracing::debug!(shard = index, "{stall}"),
                _ if stall.took < STALL_WARNED_MIN => tracing::debug!(shard = index, "{stall}"),
                _ => tracing::warn!(shard = index, "{stall}"),
            }
        }
    });
}

/// Interval between checks of the cached open objects. An idle shard wakes up for them too.
const HOUSEKEEPING_TICK: Duration = Duration::from_millis(100);
/// Shorter stalls occur on any busy host, so the log has them only at the level debug.
const STALL_WARNED_MIN: Duration = Duration::from_millis(100);
/// A step of a shard that takes longer than this is a stall.
const STALL_MIN: Duration = Duration::from_millis(2);
/// At most one stall is logged in this time. All are counted.
const STALL_TELL: Duration = Duration::from_secs(10);

/// Closes everything that is open on disks that have left the disk set.
fn follow_disks(shard: &Shard) {
    if let Some(set) = shard.volumes.follow() {
        opened::close_others(shard, &set);
        shard.routes.borrow_mut().clear();
        // This replaces the shard's copy of the old set, which holds the disks too.
        shard.disk_set();
    }
}

/// Does the shard's housekeeping until the node drains, then waits until all requests are answered.
/// Housekeeping closes replaced objects and idle connections to peers and origins, and removes outdated routes.
///
/// A client may send its next request before it has read that the connection will be closed. So the shard
/// ends only after it was quiet for `DRAIN_QUIET`.
async fn until_drained(shard: &Shard) {
    let tick = Duration::from_millis(20);
    let mut swept = shard.handle.now();
    while !shard.is_draining() {
        shard.handle.sleep(HOUSEKEEPING_TICK).await;
        opened::sweep(shard);
        shard.routes.borrow_mut().sweep(&shard.view());
        follow_disks(shard);
        shard.links.flush_reports(&shard.shared.reports);
        let now = shard.handle.now();
        shard.shared.file_locks.follow(&shard.view(), now);
        if now - swept >= LINKS_SWEEP {
            shard.links.sweep(now);
            shard.origin_links.sweep(now);
            swept = now;
        }
    }
    let begun = shard.handle.now();
    let mut quiet_since = begun;
    loop {
        shard.handle.sleep(tick).await;
        let now = shard.handle.now();
        if shard.is_busy() {
            quiet_since = now;
        }
        if now - quiet_since >= DRAIN_QUIET || now - begun >= shard.shared.drain.most() {
            return;
        }
    }
}
