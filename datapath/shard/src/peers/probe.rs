//! Probes the data ports of targets for [`Detector`], and publishes its verdicts. One shard does this for the node.
//!
//! Probes also carry the reports of [`bypasses`]. The control core sends each report too, in case the data port is blocked.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use weir_auth::{Grant, RelayedRequest};
use weir_cluster::NodeId;
use weir_cluster::failover::{Detector, Evidence};
use weir_conn::{Conn, ConnError, PeerConns};
use weir_disks::committer::now_ns;
use weir_http::{Framing, Head, HttpError, Method, RequestHead};
use weir_ring::sys;
use weir_types::limits;

use super::{LOOK, Link, LinkError, connect, data_address, field, keep, stand_in};
use crate::http::answer::Answer;
use crate::http::fields::{BYPASSED_HEADER, HELD_HEADER, HELD_PROBE, PROBE_PATH, UPTIME_HEADER};
use crate::link::{Report, bypasses};
use crate::shard::Shard;
use crate::there::There;

const WITHIN: Duration = Duration::from_secs(limits::PROBE_SECONDS_MAX);

struct Prober {
    shard: Rc<Shard>,
    detector: RefCell<Detector>,
    /// One idle connection to each target. A late probe still has it, so the next probe tests a new connection.
    idle: RefCell<HashMap<NodeId, (Instant, Link)>>,
    /// The owners to which the control core is sending a report.
    reporting: RefCell<HashSet<NodeId>>,
}

/// Probes until the shard ends.
pub(crate) async fn run(shard: Rc<Shard>) {
    let (detector, idle, reporting) = Default::default();
    let prober = Rc::new(Prober { shard, detector, idle, reporting });
    let shard = &prober.shard;
    loop {
        shard.handle.sleep(Duration::from_millis(limits::PROBE_TICK_MILLIS)).await;
        prober.take_reports();
        let now = shard.handle.now();
        for target in prober.due(now) {
            let (own, id) = (prober.clone(), target.clone());
            let probe = async move { drop(own.shard.handle.timeout(WITHIN, own.probe(&id)).await) };
            if shard.handle.spawn(probe).is_err() {
                // This node's own overload is no fault of the target.
                prober.note(&target, Evidence::Answered);
            }
        }
        prober
            .idle
            .borrow_mut()
            .retain(|_, (since, _)| (now - *since).as_secs() < limits::PEER_IDLE_SECONDS_MAX);
        prober.publish();
    }
}

impl Prober {
    fn due(self: &Rc<Self>, now: Instant) -> Vec<NodeId> {
        let view = self.shard.view();
        let mut due = self.detector.borrow_mut().step(&view, now);
        for owner in self.shard.shared.reports.bypasses.due(|id| view.smap.targets.contains_key(id)) {
            self.note(&owner, Evidence::Suspected);
            if stand_in::needs_reports(&view.smap.targets[&owner]) {
                self.report_by_control(&owner);
            }
            // Reads wait for this report.
            if !due.contains(&owner)
                && !view.health.is_unreachable(&owner)
                && due.len() < limits::PROBES_PER_TICK_MAX
            {
                due.push(owner);
            }
        }
        due
    }

    fn report_by_control(self: &Rc<Self>, owner: &NodeId) {
        let (own, id) = (self.clone(), owner.clone());
        let send = async move {
            let (control, bypasses) = (&own.shard.shared.control, &own.shard.shared.reports.bypasses);
            let (digests, last) = bypasses.report(&id);
            match control.report_bypassed(id.clone(), digests).await {
                Ok(true) => bypasses.confirm(&id, last),
                Ok(false) => {
                    bypasses.note_silence(&id, last);
                    own.shard.handle.sleep(Duration::from_millis(limits::PROBE_INTERVAL_MILLIS)).await;
                }
                Err(error) => tracing::debug!("cannot report failed-over reads to {id}: {error}"),
            }
            own.reporting.borrow_mut().remove(&id);
        };
        if self.reporting.borrow_mut().insert(owner.clone()) && self.shard.handle.spawn(send).is_err() {
            self.reporting.borrow_mut().remove(owner);
        }
    }

    fn note(&self, target: &NodeId, evidence: Evidence) {
        self.detector.borrow_mut().note(target, evidence);
    }

    fn take_reports(&self) {
        let reports = self.shard.shared.reports.new.try_lock().map(|mut new| std::mem::take(&mut *new));
        for (target, report) in reports.into_iter().flatten() {
            if report == Report::Unconnected {
                // A stateful firewall lets old connections pass.
                self.idle.borrow_mut().remove(&target);
            }
            self.note(
                &target,
                if report == Report::Answered { Evidence::Progressed } else { Evidence::Suspected },
            );
        }
    }

    async fn probe(&self, target: &NodeId) -> Result<(), LinkError> {
        let kept = self.idle.borrow_mut().remove(target).filter(|(_, link)| sys::is_quiet(&link.conn.sock));
        let mut link = match kept {
            Some((_, link)) => link,
            None => open(&self.shard, target, || self.note(target, Evidence::Connected)).await?,
        };
        ask(&self.shard, target, &mut link, None).await?;
        // The report precedes the verdict, which sends reads back to the target.
        let bypasses = &self.shard.shared.reports.bypasses;
        let (report, last) = bypasses.report(target);
        for keys in bypasses::encode(&report) {
            ask(&self.shard, target, &mut link, Some(&keys)).await?;
        }
        bypasses.confirm(target, last);
        self.note(target, Evidence::Answered);
        self.idle.borrow_mut().insert(target.clone(), (self.shard.handle.now(), link));
        Ok(())
    }

    fn publish(&self) {
        let (detector, view, reports) =
            (self.detector.borrow(), self.shard.view(), &self.shard.shared.reports);
        let (outages, unreachable, before) =
            (detector.outages(), detector.unreachable(), view.health.symptoms());
        reports.has_doubts.store(detector.has_doubts(), Ordering::Relaxed);
        if **reports.outages.load() != outages {
            reports.outages.store(Arc::new(outages));
        }
        if before.unreachable == unreachable {
            return;
        }
        for node in
            unreachable.symmetric_difference(&before.unreachable).filter_map(|id| view.smap.targets.get(id))
        {
            let state = if unreachable.contains(&node.id) { "unreachable" } else { "reachable again" };
            tracing::info!("the data port of {node} at {} is {state}", node.intra_data.authority());
        }
        view.health.update(|symptoms| symptoms.unreachable.clone_from(&unreachable));
    }
}

async fn open(shard: &Shard, target: &NodeId, connected: impl FnOnce()) -> Result<Link, LinkError> {
    let view = shard.view();
    let to = data_address(view.smap.node(target.as_str()).ok_or(ConnError::Closed)?)?;
    let conn = PeerConns::connect(&shard.handle, to).await?;
    connected();
    Ok(Link::new(to, shard.links.conns.secure(conn, target.as_str()).await?))
}

/// Sends a probe. Any status will do. Returns the target's uptime, if it tells.
async fn ask(
    shard: &Shard,
    target: &NodeId,
    link: &mut Link,
    bypassed: Option<&str>,
) -> Result<Option<Duration>, LinkError> {
    let (to, at_ms) = (target.as_str(), now_ns() / 1_000_000);
    let probe = RelayedRequest { to, method: Method::Head.as_str(), target: PROBE_PATH, index: 0, at_ms };
    let vouching = shard.shared.vouching.as_ref().ok_or(HttpError::Reply("this node has no join secret"))?;
    let mut out = Vec::with_capacity(512);
    let mut head = RequestHead::new(&mut out, Method::Head, PROBE_PATH, "", to)?;
    head.header(HELD_HEADER, HELD_PROBE)?;
    if let Some(keys) = bypassed {
        head.header(BYPASSED_HEADER, keys)?;
    }
    for (name, value) in &vouching.fields(&Grant::of_job("probes", []), &probe, link.conn.proof_to_send()) {
        head.header(name, value)?;
    }
    head.finish(Framing::None, false);
    link.conn.send_in_turn(&out, &[]).await?;
    let reply = link.reply(WITHIN).await?;
    let uptime = field(link, &reply, UPTIME_HEADER).and_then(|millis| millis.parse().ok());
    link.conn.consume(link.conn.pending().len());
    link.conn.rest();
    Ok(uptime.map(Duration::from_millis))
}

/// Whether a node answers, and has been running since this time.
pub(crate) async fn is_up_since(shard: &Shard, node: &NodeId, since: Instant) -> bool {
    let needed = since.elapsed();
    let uptime = async { ask(shard, node, &mut open(shard, node, || ()).await?, None).await };
    matches!(shard.handle.timeout(WITHIN, uptime).await, Ok(Ok(uptime)) if uptime.is_none_or(|up| up >= needed))
}

/// Whether a target answers a probe before a request would count as slow. If not, the prober goes on with it.
pub(crate) async fn answers_promptly(shard: &Shard, there: &There) -> bool {
    let probe = async {
        let mut link = connect(shard, there).await?;
        ask(shard, &there.owner, &mut link, None).await.map(|_| keep(shard, link))
    };
    let has_answered = matches!(shard.handle.timeout(LOOK, probe).await, Ok(Ok(())));
    shard.links.report(there.owner.as_str(), if has_answered { Report::Answered } else { Report::Slow });
    has_answered
}

/// Answers a probe. It counts in no metric, and delays no shutdown.
pub(crate) async fn answer(shard: &Shard, conn: &Conn, head: &Head<'_>) -> Result<(), ConnError> {
    if let Some((keys, vouching)) = head.header(BYPASSED_HEADER).zip(shard.shared.vouching.as_ref())
        && vouching.take(head, now_ns() / 1_000_000, conn.proof_to_expect()).is_ok()
    {
        shard.shared.cache.note_bypassed(&bypasses::parse(keys));
    }
    let uptime = shard.shared.reports.started.elapsed().as_millis();
    Answer::new(200)
        .header(UPTIME_HEADER, uptime.to_string())
        .send(conn, Method::Head, &shard.date(), true)
        .await?;
    conn.flush().await
}
