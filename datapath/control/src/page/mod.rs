//! The live page: the cluster at a glance, for people with a browser and for `weir top`.
//!
//! Its path is `/metrics/live`. Paths below `/metrics` belong to the AIS API, so no bucket can have this
//! path, and AIS does not use it. Requests that accept JSON get the state of the cluster, which needs the same
//! right as `/metrics`; all others get the page. A browser gets it without a credential, because it has the form to log
//! in. The page loads no external files and requests the state from its own URL, so one presigned URL opens both. It
//! browses objects by the routes that every client has.

mod cache;
mod history;
mod live;
mod problems;

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use weir_ais::AisOp;
use weir_types::checksum::Hasher;
use weir_types::{Access, ChecksumKind};

use crate::api::Asked;
use crate::core::ControlCore;
use crate::{ControlOp, ControlResponse};

pub(crate) use history::History;

/// The page's path.
const PATH: &str = "/metrics/live";
const JSON: &str = "application/json";
const HTML: &str = include_str!("page.html");
const SCRIPT: &str =
    concat!("'use strict';\n", include_str!("caller.js"), include_str!("live.js"), include_str!("browse.js"));
/// The state is gathered at most this often, however many people look at it.
const FRESH: Duration = Duration::from_secs(1);

/// The state that was gathered last. The lock makes further requests wait for the one that gathers.
#[derive(Default)]
pub(crate) struct Latest(tokio::sync::Mutex<Option<(Instant, Bytes)>>);

/// Answers a request for the page. Returns `None` for all other requests, and for clients without the right,
/// which get the answer of `/metrics`. The first request of any kind starts the recording of the history.
pub(crate) async fn serve(
    core: &Arc<ControlCore>,
    op: &ControlOp,
    asked: &Asked<'_>,
) -> Option<ControlResponse> {
    core.figures.history.keep(core);
    let is_page = matches!(op, ControlOp::Ais(op) if **op == AisOp::Metrics)
        && asked.head.path.trim_end_matches('/') == PATH
        && (asked.grant.require_cluster(Access::SHOW_CLUSTER).is_ok()
            || accepts(asked, "text/html") && !accepts(asked, JSON));
    match is_page {
        true => Some(answer(core, asked).await),
        false => None,
    }
}

/// Returns the page or the state behind it.
async fn answer(core: &Arc<ControlCore>, asked: &Asked<'_>) -> ControlResponse {
    let response = ControlResponse::new(200)
        .with("Cache-Control", "no-store")
        .with("Vary", "Accept")
        .with("X-Content-Type-Options", "nosniff");
    if accepts(asked, JSON) {
        return response.body(JSON, state(core).await);
    }
    response
        // The page's URL may contain a signature, which must not leak to other sites.
        .with("Referrer-Policy", "no-referrer")
        .with("Content-Security-Policy", policy())
        .body("text/html; charset=utf-8", page(&core.config.s3.region))
}

fn accepts(asked: &Asked<'_>, kind: &str) -> bool {
    asked.head.header("accept").is_some_and(|types| types.contains(kind))
}

/// The page, with its script and the region that its signatures name.
fn page(region: &str) -> String {
    let region = format!("data-region=\"{}\"", region.replace('&', "&amp;").replace('"', "&quot;"));
    HTML.replacen("<script>", &format!("<script>{SCRIPT}"), 1).replacen("data-region=\"\"", &region, 1)
}

async fn state(core: &Arc<ControlCore>) -> Bytes {
    let mut latest = core.figures.latest.0.lock().await;
    if let Some((_, state)) = latest.as_ref().filter(|(at, _)| at.elapsed() < FRESH) {
        return state.clone();
    }
    let state = Bytes::from(weir_ais::json(&live::gather(core).await));
    *latest = Some((Instant::now(), state.clone()));
    state
}

/// Allows the page's own script, its styles and requests to this node, and nothing else.
fn policy() -> &'static str {
    static POLICY: OnceLock<String> = OnceLock::new();
    POLICY.get_or_init(|| {
        let mut hasher = Hasher::new(ChecksumKind::Sha256);
        hasher.update(SCRIPT.as_bytes());
        let hash = STANDARD.encode(hasher.finish().value);
        format!(
            "default-src 'none'; script-src 'sha256-{hash}'; style-src 'unsafe-inline'; connect-src 'self'; img-src data:; \
             base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::tests::Node;

    #[test]
    fn the_page_needs_nothing_from_elsewhere() {
        for outside in ["http://", "https://", "src=", "@import", "url("] {
            let rest = HTML.replace("http://www.w3.org/2000/svg", "");
            assert!(!rest.contains(outside), "{outside}");
        }
        assert!(!HTML.contains("innerHTML"), "names of others stay text");
    }

    #[test]
    fn browsers_get_the_page_and_programs_its_state() {
        let node = Node::start();
        let page = node.ask("GET /metrics/live\nAccept: text/html,*/*", "");
        assert_eq!((page.status, page.header("content-type")), (200, Some("text/html; charset=utf-8")));
        assert!(page.header("content-security-policy").unwrap().contains("'sha256-"));
        let state = node.json("GET /metrics/live\nAccept: application/json", "");
        let view = node.handle.view();
        assert_eq!(state["cluster"]["uuid"], view.smap.uuid.as_str());
        let roles: Vec<_> =
            state["nodes"].as_array().unwrap().iter().map(|node| node["role"].as_str().unwrap()).collect();
        assert_eq!(roles, ["gateway", "target"]);
        assert_eq!(state["disks"][0]["state"], "ok", "{state}");
        assert_eq!(state["history"]["step_seconds"], 10);
        // The second disk of this node has failed.
        assert_eq!(state["problems"].as_array().map(Vec::len), Some(1), "{state}");
        assert!(state["problems"][0]["problem"].as_str().unwrap().contains("/mp2"), "{state}");
        // Other paths below /metrics return the metrics.
        assert!(node.get("GET /metrics/", "").1.contains("# TYPE"));
    }
}
