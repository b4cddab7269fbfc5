//! The console, and the state of the cluster that the console and `weir top` show.
//!
//! A browser gets the console at `/` and at `/metrics/live`, without a credential, because it has the form to log in.
//! The console is one document without data. It calls the routes that every client has, as
//! [decision 94](../../../../docs/decisions/0094-console.md) explains.
//!
//! A request for `/metrics/live` that accepts JSON gets the state, which needs the same right as `/metrics`. So one
//! presigned URL opens both. Paths below `/metrics` belong to the AIS API, so no bucket can have this path.

mod bundle;
mod cache;
mod clock;
mod disks;
mod domains;
mod drift;
mod faults;
mod history;
mod hosts;
mod issuers;
mod jobs;
mod live;
mod problems;
mod requests;
mod watch;

use std::sync::{Arc, LazyLock, Weak};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::json;
use weir_ais::AisOp;
use weir_ais::live::{LiveJson, PATH};
use weir_cluster::ClusterView;
use weir_types::{ChecksumKind, checksum};

use crate::api::Asked;
use crate::core::ControlCore;
use crate::{ControlConfig, ControlOp, ControlResponse};

pub(crate) use history::History;
pub(crate) use live::{ask, job_rows};
pub(crate) use watch::{Watch, current_problems, problem_figures};

const JSON: &str = "application/json";
/// The state is gathered at most this often, however many people look at it. A change of the cluster shows at once, because
/// `weir cluster wait` must see the rebalance that the last command has started.
const FRESH: Duration = Duration::from_secs(1);

/// The state that was gathered last, for administrators and for others. The lock makes further requests wait for the one that gathers.
#[derive(Default)]
pub(crate) struct Latest(tokio::sync::Mutex<Option<Gathered>>);

type Gathered = (Instant, Weak<ClusterView>, [Bytes; 2]);

/// Answers a request for the console or the state. Returns `None` for all other requests, and for clients without the
/// right, which get the answer of `/metrics`.
pub(crate) async fn serve(
    core: &Arc<ControlCore>,
    op: &ControlOp,
    asked: &Asked<'_>,
) -> Option<ControlResponse> {
    if !matches!(op, ControlOp::Ais(op) if **op == AisOp::Metrics) {
        return None;
    }
    let accepts = |kind| asked.head.header("accept").is_some_and(|types| types.contains(kind));
    let may_see_state = asked.grant.may_monitor();
    let is_admin = asked.grant.is_admin();
    let response = match asked.head.path.trim_end_matches('/') {
        "" => console(&core.config, asked),
        PATH if accepts(JSON) && may_see_state => {
            ControlResponse::new(200).body(JSON, state(core, is_admin).await)
        }
        PATH if !accepts(JSON) && (may_see_state || accepts("text/html")) => console(&core.config, asked),
        _ => return None,
    };
    Some(
        response
            .with("Cache-Control", "no-store")
            .with("Vary", "Accept")
            .with("X-Content-Type-Options", "nosniff"),
    )
}

fn console(config: &ControlConfig, asked: &Asked<'_>) -> ControlResponse {
    let login = config.login.as_ref();
    let settings = json!({
        "region": config.s3.region,
        "host": asked.head.header("host"),
        "has_login": !config.gate.anonymous_allowed(),
        "provider": login.map(|login| json!({ "issuer": login.issuer, "client_id": login.client_id, "scopes": login.scopes })),
    });
    ControlResponse::new(200)
        // The URL may contain a signature or a provider's code, which must not leak to other sites.
        .with("Referrer-Policy", "no-referrer")
        .with("Content-Security-Policy", POLICY.as_str())
        .body("text/html; charset=utf-8", bundle::document(&settings.to_string()))
}

async fn state(core: &Arc<ControlCore>, is_admin: bool) -> Bytes {
    let mut latest = core.figures.latest.0.lock().await;
    let view = core.view().map(|view| Arc::downgrade(&view)).unwrap_or_default();
    let states = match latest.as_ref().filter(|(at, of, _)| at.elapsed() < FRESH && of.ptr_eq(&view)) {
        Some((.., states)) => states,
        None => {
            let states = render(live::gather(core).await);
            &latest.insert((Instant::now(), view, states)).2
        }
    };
    states[usize::from(is_admin)].clone()
}

/// Only the second form has other users' totals, addresses and objects.
fn render(mut live: LiveJson) -> [Bytes; 2] {
    let whole = weir_ais::json(&live);
    live.is_activity_denied = live.activity.take().is_some();
    live.waits.clear();
    live.without_redundancy.clear();
    for one in &mut live.problems {
        one.problem = one.redacted.take().unwrap_or_else(|| std::mem::take(&mut one.problem));
    }
    [weir_ais::json(&live).into(), whole.into()]
}

/// Allows the console's own script and style, and requests to this node. Trusted Types without a policy make the browser
/// refuse every call that turns text into markup.
static POLICY: LazyLock<String> = LazyLock::new(|| {
    let hash = |text: &str| STANDARD.encode(checksum::of(ChecksumKind::Sha256, text.as_bytes()).value);
    format!(
        "default-src 'none'; script-src 'sha256-{}'; style-src 'sha256-{}'; connect-src 'self'; img-src blob: data:; \
         media-src 'self' blob:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types 'none'",
        hash(&bundle::SCRIPT),
        hash(&bundle::STYLE)
    )
});

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::tests::Node;

    #[test]
    fn the_console_may_call_no_other_site() {
        assert!(POLICY.contains("connect-src 'self';"));
    }

    #[test]
    fn browsers_get_the_page_and_programs_its_state() {
        let node = Node::start();
        let page = node.ask("GET /metrics/live\nAccept: text/html,*/*", "");
        assert_eq!((page.status, page.header("content-type")), (200, Some("text/html; charset=utf-8")));
        assert!(page.header("content-security-policy").unwrap().contains("'sha256-"));
        assert!(!page.header("content-security-policy").unwrap().contains("unsafe"));
        let state = node.json("GET /metrics/live\nAccept: application/json", "");
        let view = node.handle.view();
        assert_eq!(state["cluster"]["uuid"], view.smap.uuid.as_str());
        let roles: Vec<_> =
            state["nodes"].as_array().unwrap().iter().map(|node| node["role"].as_str().unwrap()).collect();
        assert_eq!(roles, ["gateway", "target"]);
        assert_eq!(state["disks"][0]["state"], "ok", "{state}");
        assert_eq!(state["history"]["step_seconds"], 10);
        // The second disk of this node has failed, and its backend keeps no records of requests.
        assert_eq!(state["problems"].as_array().map(Vec::len), Some(2), "{state}");
        assert!(state["problems"][0]["problem"].as_str().unwrap().contains("/mp2"), "{state}");
        // A change of the cluster ends the cached state.
        node.ok("POST /v1/buckets/new?provider=ais", r#"{"action": "create-bck"}"#);
        let buckets = &node.json("GET /metrics/live\nAccept: application/json", "")["cluster"]["buckets"];
        assert_ne!(*buckets, state["cluster"]["buckets"]);
        // Other paths below /metrics return the metrics.
        assert!(node.get("GET /metrics/", "").1.contains("# TYPE"));
    }
}
