//! Answers at `HF_ENDPOINT`. The cache gets the calls that it knows, and the Hub all others, with the client's own token.

use http::header::{ACCEPT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HOST, LOCATION};
use http::{Method, StatusCode, Uri};
use weir_ais::HUB_PATH;

use super::direct::peek;
use super::{Proxy, Request, Response, failure, hang_up, whole};

/// The path of the Hub, at the proxy as at the node, without the last slash.
pub(in crate::run) const PATH: &str = HUB_PATH.split_at(HUB_PATH.len() - 1).0;

pub(super) fn endpoint() -> String {
    let named = std::env::var("HF_ENDPOINT").ok().filter(|url| !url.is_empty());
    named.map_or(weir_origin::HUB_URL.into(), |url| url.trim_end_matches('/').into())
}

pub(super) async fn answer(proxy: &Proxy, request: Request) -> Response {
    let (head, mut body) = request.into_parts();
    let target = head.uri.path_and_query().map(ToString::to_string).unwrap_or_default();
    let Some(url) = target
        .strip_prefix(PATH)
        .filter(|rest| rest.starts_with('/'))
        .and_then(|rest| format!("{}{rest}", proxy.hub).parse::<Uri>().ok())
    else {
        return failure(
            StatusCode::NOT_FOUND,
            "this is the proxy of weir run: its S3 endpoint is $WEIR_ENDPOINT",
        );
    };
    let is_read =
        head.method.is_safe() || head.method == Method::POST && head.uri.path().contains("/paths-info/");
    let mut cached = None;
    if is_read && let Some(form) = peek(&mut body).await {
        cached = proxy.ask_cache(Request::from_parts(head.clone(), whole(form)), &target).await;
    }
    // The Hub itself judges a token that the cache has refused.
    let is_definite = |response: &mut Response| !matches!(response.status().as_u16(), 401 | 403 | 500..);
    if let Some(response) = cached.take_if(is_definite) {
        return response;
    }
    let mut request = Request::from_parts(head, body);
    *request.uri_mut() = url;
    request.headers_mut().remove(HOST);
    if !is_read {
        request.headers_mut().remove(ACCEPT_ENCODING);
    }
    match proxy.try_to_send(request).await {
        Some(response) => with_own_links(proxy, response, is_read).await,
        None => {
            cached.filter(|response| response.status() != StatusCode::NOT_IMPLEMENTED).unwrap_or_else(hang_up)
        }
    }
}

/// Makes the Hub's links lead through `HF_ENDPOINT`. Its library parses those of a new repository or commit, and refuses
/// another host.
async fn with_own_links(proxy: &Proxy, mut response: Response, is_read: bool) -> Response {
    let own = format!("http://{}{PATH}/", proxy.address);
    let header = |response: &Response, name| Some(response.headers().get(name)?.to_str().ok()?.to_owned());
    let relative = header(&response, LOCATION).filter(|to| to.starts_with('/') && !to.starts_with("//"));
    if let Some(to) = relative.and_then(|to| format!("{PATH}{to}").parse().ok()) {
        response.headers_mut().insert(LOCATION, to);
    }
    if !is_read
        && header(&response, CONTENT_TYPE).is_some_and(|kind| kind.starts_with("application/json"))
        && let Some(Ok(text)) = peek(response.body_mut()).await.as_deref().map(str::from_utf8)
    {
        *response.body_mut() = whole(text.replace(&format!("{}/", proxy.hub), &own));
        response.headers_mut().remove(CONTENT_LENGTH);
    }
    response
}
