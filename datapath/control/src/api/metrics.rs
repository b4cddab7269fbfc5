//! `/metrics`: the metrics of the node and of the control core, in Prometheus text.

mod ais;
mod cache;
mod devices;
mod jobs;
mod replicas;

use super::space;
use crate::ControlResponse;
use crate::cache::{Question, of_process};
use crate::core::ControlCore;
use crate::metrics_text::gauge;

/// Content type of the exposition format.
const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Returns all metrics of this node.
pub(super) async fn answer(core: &ControlCore, under_way: usize) -> ControlResponse {
    let mut text = core.backend.metrics_text();
    if !text.is_empty() && !text.ends_with('\n') {
        text.push('\n');
    }
    let devices = core.backend.disk_counters();
    text.push_str(&devices::figures(&devices));
    text.push_str(&jobs::figures(&core.parts));
    text.extend(core.config.certificate.iter().map(|certificate| certificate.facts().figures()));
    if let Ok(view) = core.view() {
        text.push_str(&replicas::figures(&view, core.parts.underprotected.objects()));
        let has_key = view.me.ids().any(|id| view.smap.key_of(id.as_str()).is_some());
        let help = "Whether the cluster map has a key for this process.";
        text.push_str(&gauge("weir_node_key_on_map", help, has_key.into()));
    }
    if let Ok(report) = of_process(core, Question::Buckets).await {
        text.extend(weir_agreement::runtime::on_worker(move || cache::figures(&report)).await);
    }
    if let (Ok(view), Ok(mountpaths)) = (core.view(), core.backend.mountpaths().await) {
        text.push_str(&space::figures(&view.config, &mountpaths));
        let rates = devices::rates(&core.figures, devices);
        text.push_str(&ais::figures(core, &view, &mountpaths, &rates));
    }
    text.push_str(&core.figures.render(core.raft.progress(), core.started.elapsed(), under_way));
    ControlResponse::new(200).body(CONTENT_TYPE, text)
}
