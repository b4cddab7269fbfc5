//! Uploads that come in two requests. Over HTTPS, AIS's Python SDK first sends the head of an upload without
//! its body, because every AIS gateway answers with a redirect. It sends the body to the URL that it gets.
//!
//! A node that owns the name, or relays for a proxy, would wait for that body in vain. If the SDK does not know the body's
//! length, the node would even store an empty object. So it redirects this client to itself, or back to the proxy.

use weir_ais::{ObjectOp, Redirect};
use weir_conn::Conn;
use weir_disks::committer::now_ns;
use weir_http::{Framing, Method};
use weir_shard::Side;
use weir_shard::http::answer::Answer;
use weir_shard::http::request::Request;

use super::redirect::Asked;

/// The beginning of the SDK's `User-Agent`.
const SDK: &str = "ais/python";

/// The redirect for the SDK's first request of an upload, if a proxy has forwarded it.
pub(super) fn back_to_proxy(request: &Request<'_>, asked: &Asked<'_>, op: &ObjectOp) -> Option<Answer> {
    let source = is_sdk_put(request, asked).then(|| request.source()).filter(|source| source.is_forwarded)?;
    // Over plain HTTP the SDK sends the body at once, and cannot always send it again.
    let host = request.head.host().filter(|_| source.is_secure || is_empty_upload(request, op))?;
    redirect(request, &format!("{}://{host}", request.scheme()))
}

/// The same without a listed proxy. Call it once the name is known to be here: a failover can bring it while the request waits.
pub(super) fn to_this_node(
    request: &Request<'_>,
    conn: &Conn,
    asked: &Asked<'_>,
    op: &ObjectOp,
) -> Option<Answer> {
    if !is_sdk_put(request, asked) || request.source().is_forwarded {
        return None;
    }
    // The SDK asks to close the connection only after the first request. An unlisted proxy may hide that.
    let is_first = match is_empty_upload(request, op) {
        true => !request.head.keep_alive() || request.scheme() == "https",
        false => !request.head.keep_alive() && conn.is_encrypted() && conn.pending().is_empty(),
    };
    let view = is_first.then(|| request.shard.view())?;
    redirect(request, &view.smap.node(view.me.target.as_ref()?.as_str())?.public.to_string())
}

fn is_sdk_put(request: &Request<'_>, asked: &Asked<'_>) -> bool {
    request.head.method == Method::Put
        && asked.marker.is_none()
        && request.side == Side::Public
        && request.head.header("user-agent").is_some_and(|name| name.starts_with(SDK))
}

fn is_empty_upload(request: &Request<'_>, op: &ObjectOp) -> bool {
    matches!(request.head.framing(), Framing::None | Framing::Length(0))
        && !matches!(op, ObjectOp::Copy { .. } | ObjectOp::Transform { .. })
}

fn redirect(request: &Request<'_>, target: &str) -> Option<Answer> {
    let (head, view) = (&request.head, request.shard.view());
    let gateway = request.shard.front(&view).or(view.me.target.as_ref())?.as_str();
    let to = Redirect {
        target: &target,
        path: head.path,
        query: head.query,
        gateway,
        now_ns: now_ns(),
        index: view.index,
    };
    // The announced body never comes.
    let answer = Answer { close: true, ..Answer::new(Redirect::status(head.method)) };
    Some(answer.header("Location", to.to_string()))
}
