//! Uploads that come in two requests. Over HTTPS, AIS's Python SDK first sends the head of an upload without
//! its body, because every AIS gateway answers with a redirect. It sends the body to the URL that it gets.
//!
//! A node that owns the name, or relays for a proxy, would wait for that body in vain. If the SDK does not know the body's
//! length, the node would even store an empty object. So it redirects this client to itself, or back to the proxy.

use weir_ais::{AisOp, ObjectOp, Redirect};
use weir_conn::Conn;
use weir_disks::committer::now_ns;
use weir_http::{Framing, Method};
use weir_shard::Side;
use weir_shard::http::answer::Answer;
use weir_shard::http::request::Request;

/// The beginning of the SDK's `User-Agent`.
const SDK: &str = "ais/python";

/// The redirect for the SDK's first request of an upload, unless it gets one to another node anyway.
pub(super) fn redirect(request: &Request<'_>, conn: &Conn, op: &AisOp) -> Option<Answer> {
    let AisOp::Object { bucket, object, op, marker: None } = op else { return None };
    let head = &request.head;
    if head.method != Method::Put
        || request.side != Side::Public
        || !head.header("user-agent")?.starts_with(SDK)
    {
        return None;
    }
    let (view, source) = (request.shard.view(), request.source());
    let is_empty_upload = matches!(head.framing(), Framing::None | Framing::Length(0))
        && !matches!(op, ObjectOp::Copy { .. } | ObjectOp::Transform { .. });
    let (target, gateway) = if source.is_forwarded {
        // Over plain HTTP the SDK sends the body at once, and cannot always send it again.
        let host = head.host().filter(|_| source.is_secure || is_empty_upload)?;
        (format!("{}://{host}", request.scheme()), view.me.ids().next()?)
    } else {
        // The SDK asks to close the connection only after the first request. An unlisted proxy may hide that.
        let is_first = match is_empty_upload {
            true => !head.keep_alive() || request.scheme() == "https",
            false => !head.keep_alive() && conn.is_encrypted() && conn.pending().is_empty(),
        };
        let owner = is_first.then(|| view.owner(&view.behind(bucket), object.as_str()))??;
        (view.me.is(owner).then(|| owner.public.to_string())?, request.shard.front(&view)?)
    };
    let (path, query, gateway) = (head.path, head.query, gateway.as_str());
    let to = Redirect { target: &target, path, query, gateway, now_ns: now_ns(), index: view.index };
    // The announced body never comes.
    let answer = Answer { close: true, ..Answer::new(Redirect::status(head.method)) };
    Some(answer.header("Location", to.to_string()))
}
