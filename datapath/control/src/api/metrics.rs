//! `/metrics`: the metrics of the node and of the control core, in Prometheus text.

mod ais;
mod cache;
mod devices;
mod faults;
mod jobs;
mod pending;
mod process;
mod replicas;

use weir_http::prometheus::Metrics;

use super::space;
use crate::ControlResponse;
use crate::cache::{Question, of_process};
use crate::core::ControlCore;

/// Content type of the exposition format.
const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Returns all metrics of this node.
pub(super) async fn answer(core: &std::sync::Arc<ControlCore>, under_way: usize) -> ControlResponse {
    let mut out = Metrics::default();
    out.append(&core.backend.metrics_text());
    let devices = core.backend.disk_counters();
    devices::figures(&mut out, &devices);
    jobs::figures(&mut out, &core.parts);
    let unsaved: u64 = core.mounts.unsaved().iter().map(|(_, report)| report.unsaved).sum();
    out.gauge("weir_mount_unsaved_files", "Files in mounts whose upload has failed.", unsaved);
    core.config.certificate.iter().for_each(|certificate| certificate.facts().figures(&mut out));
    if let Ok(view) = core.view() {
        replicas::figures(&mut out, &view, core.parts.underprotected.objects());
        pending::figures(&mut out, core, &view);
        let has_key = view.me.ids().any(|id| view.smap.key_of(id.as_str()).is_some());
        let help = "Whether the cluster map has a key for this process.";
        out.gauge("weir_node_key_on_map", help, u8::from(has_key));
    }
    if let Ok(report) = of_process(core, Question::Buckets).await {
        out.append(
            &weir_agreement::runtime::on_worker(move || cache::figures(&report)).await.unwrap_or_default(),
        );
    }
    if let (Ok(view), Ok(mountpaths)) = (core.view(), core.backend.mountpaths().await) {
        space::figures(&mut out, &view.config, &mountpaths);
        faults::figures(&mut out, core, &view, &mountpaths);
        let rates = devices::rates(&core.figures, devices);
        ais::figures(&mut out, core, &view, &mountpaths, &rates);
    }
    out.append(&weir_agreement::runtime::on_worker(process::figures).await.unwrap_or_default());
    out.append(&crate::page::problem_figures(core).await);
    core.figures.render(&mut out, core.raft.progress(), core.started.elapsed(), under_way);
    ControlResponse::new(200).body(CONTENT_TYPE, out.into_text())
}
