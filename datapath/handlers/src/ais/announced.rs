//! Uploads that come in two requests. Over HTTPS, AIS's Python SDK first sends the head of an upload without
//! its body, because every AIS gateway answers with a redirect. It sends the body to the URL that it gets.
//!
//! A node that owns the name would wait for that body in vain. So it redirects this client to itself. All other
//! clients send head and body together and need no second request.

use weir_ais::{AisOp, Redirect, route};
use weir_conn::Conn;
use weir_disks::committer::now_ns;
use weir_http::{Framing, Method};
use weir_shard::Side;
use weir_shard::http::answer::Answer;
use weir_shard::http::request::Request;

/// The beginning of the SDK's `User-Agent`.
const SDK: &str = "ais/python";

/// The redirect for the SDK's first request of an upload, if this node owns the name. `None` for all other requests.
pub(crate) fn redirect(request: &Request<'_>, conn: &Conn) -> Option<Answer> {
    let head = &request.head;
    let has_body = matches!(head.framing(), Framing::Length(1..)) && conn.pending().is_empty();
    let is_sdk = || head.header("user-agent").is_some_and(|name| name.starts_with(SDK));
    // The SDK asks to close the connection after this request. All its other requests keep the connection alive.
    if !conn.is_encrypted()
        || request.side != Side::Public
        || head.method != Method::Put
        || !has_body
        || head.keep_alive()
        || !is_sdk()
    {
        return None;
    }
    let Ok(AisOp::Object { bucket, object, marker: None, .. }) = route(head.method, head.path, head.query)
    else {
        return None;
    };
    let view = request.shard.view();
    let owner = view.owner(&bucket, object.as_str()).filter(|owner| view.me.is(owner))?;
    // The usual handler answers clients without a credential.
    request.admit().ok()?;
    let gateway = view.me.gateway.as_ref()?.as_str();
    let (path, query, index) = (head.path, head.query, view.index);
    let to = Redirect { target: &owner.public, path, query, gateway, now_ns: now_ns(), index };
    Some(Answer::new(Redirect::status(head.method)).header("Location", to.to_string()))
}
