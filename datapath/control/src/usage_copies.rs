//! Copies daily totals to other targets, so that they outlast the host that counted them (decision 108).
//!
//! Each node that has a copy sends it on when the targets change. So all hosts can be replaced, one after another.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use weir_agreement::{PeerCall, runtime};
use weir_cluster::{ClusterView, Node, NodeId, hrw};
use weir_jobs::Core;
use weir_types::limits::USAGE_SAVE_SECONDS;
use weir_work::Records;

/// The targets that keep the totals of a node.
const COPIES: usize = 2;
/// The most totals that one round sends.
const ROUND_MAX: usize = 256;
/// After this many rounds, about a day, all totals are sent again: a target may have lost its files.
const REFRESH_ROUNDS: usize = 8192;
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// By day and run: the version of the totals, and the targets that have it.
type Delivered = HashMap<(u32, u64), (u64, Vec<NodeId>)>;

pub(crate) async fn send_forever(core: Arc<Core>) {
    let Ok(records) = core.backend.records() else { return };
    loop {
        let mut delivered = Delivered::new();
        for _ in 0..REFRESH_ROUNDS {
            runtime::sleep(Duration::from_secs(USAGE_SAVE_SECONDS)).await;
            if let Ok(view) = core.view() {
                send(&core, &view, records, &mut delivered).await;
            }
        }
    }
}

async fn send(core: &Core, view: &ClusterView, records: &dyn Records, delivered: &mut Delivered) {
    let (mut receivers, mut count) = (HashMap::new(), 0);
    let due = records.select_days(&mut |totals| {
        let (version, have) = delivered.entry((totals.day, totals.run)).or_default();
        if std::mem::replace(version, totals.version) != totals.version {
            have.clear();
            // Totals that still change are sent by their own node.
            if !view.me.has(&totals.node) {
                return false;
            }
        }
        let targets =
            receivers.entry(totals.node.clone()).or_insert_with(|| receivers_of(view, &totals.node));
        let is_due = count < ROUND_MAX && targets.iter().any(|target| !have.contains(&target.id));
        count += usize::from(is_due);
        is_due
    });
    let mut silent = HashSet::new();
    for totals in due {
        let (targets, (_, have)) =
            (&receivers[&totals.node], delivered.entry((totals.day, totals.run)).or_default());
        for target in targets {
            if have.contains(&target.id) || silent.contains(&target.id) {
                continue;
            }
            if core.ask(target, PeerCall::StoreDays(vec![totals.clone()]), CALL_TIMEOUT).await.is_ok() {
                have.push(target.id.clone());
            } else {
                silent.insert(target.id.clone());
            }
        }
    }
}

/// The targets that should keep the totals of a node, as far as this process can send to them.
fn receivers_of<'v>(view: &'v ClusterView, node: &str) -> Vec<&'v Node> {
    let ranked = view.smap.owners(hrw::digest(node.as_bytes()), COPIES + 1).into_iter();
    let keepers = ranked.filter(|target| target.id.as_str() != node).take(COPIES);
    keepers.filter(|target| target.is_here() && !view.me.is(target)).collect()
}
