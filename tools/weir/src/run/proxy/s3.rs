//! Chooses between the cache and the origin for an S3 request.
//!
//! The cache gets the reads of objects that are unsigned, or signed with a key of the run. If it has no definite answer, the
//! client gets the origin's. All other requests go directly, so they have their own effects and errors.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST, IF_NONE_MATCH, LOCATION};
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode, Uri};
use hyper::body::Body as _;
use parking_lot::Mutex;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use tokio::sync::OnceCell;
use weir_auth::ForeignSignature;
use weir_http::HeaderSlots;
use weir_origin::port;
use weir_types::PassedHeaders;

use super::direct::peek;
use super::resume::resumable;
use super::store::{Address, host};
use super::{Body, ENTRIES_MAX, ORIGIN_WAIT, Proxy, Request, Response, failure, whole};
use crate::run::cache::node::DOMAIN;

#[derive(Default)]
pub(super) struct Buckets {
    /// By the host in the client's URL, and the bucket's name.
    known: Mutex<HashMap<(String, String), Arc<Known>>>,
    written: Mutex<BTreeSet<String>>,
}

#[derive(Default)]
struct Known {
    in_cluster: OnceCell<()>,
    /// Whether the cache has found an object at this address. Until then, its 404 may be about a bucket that the client does
    /// not mean, as in the subdomain of another store.
    is_proven: AtomicBool,
    /// Whether the origin has allowed this run a read of the bucket: an unsigned one, and a signed one.
    is_allowed: [AtomicBool; 2],
}

impl Buckets {
    pub(super) fn forget(&self) {
        self.known.lock().clear();
    }

    pub(super) fn written(&self) -> BTreeSet<String> {
        self.written.lock().clone()
    }

    fn note_write(&self, bucket: &str, key: &str) {
        let mut written = self.written.lock();
        if written.len() < ENTRIES_MAX {
            written.insert(format!("s3://{bucket}/{}", key.trim_end_matches(|letter| letter != '/')));
        }
    }
}

pub(super) async fn answer(proxy: Arc<Proxy>, address: Address, request: Request) -> Response {
    if !request.method().is_safe() {
        // The write may take effect although its client has left, so the eviction must not depend on the client.
        let done = tokio::spawn(async move { write(&proxy, address, request).await }).await;
        return done.unwrap_or_else(|error| failure(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()));
    }
    let (head, body) = request.into_parts();
    if body.is_end_stream()
        && is_object_read(&head, &address)
        && let Some(response) = read(&proxy, &address, &head).await
    {
        return response;
    }
    proxy.send_on(Request::from_parts(head, body)).await
}

/// Whether this is GetObject or HeadObject. A presigned URL is neither, because only the origin can judge its lifetime.
fn is_object_read(head: &Parts, address: &Address) -> bool {
    let is_of_read =
        |name: &str| matches!(name, "versionId" | "partNumber" | "x-id") || name.starts_with("response-");
    let named = head.headers.get(HOST).and_then(|name| name.to_str().ok());
    let named = named.and_then(|name| format!("{}://{name}", head.uri.scheme_str()?).parse::<Uri>().ok());
    matches!(head.method, Method::GET | Method::HEAD)
        && !address.key.is_empty()
        && parameters(&head.uri).all(is_of_read)
        && named.is_some_and(|named| (host(&named), port(&named)) == (host(&head.uri), port(&head.uri)))
}

fn parameters(url: &Uri) -> impl Iterator<Item = &str> {
    let pairs = url.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
    pairs.map(|pair| pair.split_once('=').map_or(pair, |(name, _)| name))
}

/// The cache's response. `None` if the origin must answer.
async fn read(proxy: &Arc<Proxy>, address: &Address, head: &Parts) -> Option<Response> {
    let mut own = head.clone();
    let headers = &mut own.headers;
    if headers.remove(AUTHORIZATION).is_none() {
        headers.insert(PassedHeaders::UNSIGNED, HeaderValue::from_static("1"));
    } else if !proxy.is_own(&signature(head)?).await {
        return None;
    }
    // In a path, a bucket such as `metrics` would name one of the node's own routes.
    headers.insert(HOST, format!("{}.{DOMAIN}", address.bucket).parse().ok()?);
    let known = known(proxy, &head.uri, address).await?;
    let query = head.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let request = Request::from_parts(own.clone(), Body::default());
    let response = proxy.ask_cache(request, &format!("/{}{query}", address.key)).await?;
    match response.status().as_u16() {
        200 | 206 | 304 => known.is_proven.store(true, Ordering::Relaxed),
        404 if known.is_proven.load(Ordering::Relaxed) => {}
        _ => return None,
    }
    // The object may be in the cache because another identity has read it.
    let is_allowed = &known.is_allowed[usize::from(head.headers.contains_key(AUTHORIZATION))];
    let is_unasked = response.headers().get("cache-status").is_none_or(|status| status == "weir; hit");
    if is_unasked && !is_allowed.load(Ordering::Relaxed) && is_denied(proxy, head).await {
        return None;
    }
    is_allowed.store(true, Ordering::Relaxed);
    let version = head.uri.query().unwrap_or_default().split('&').find(|pair| pair.starts_with("versionId="));
    let target = format!("/{}{}", address.key, version.map(|pair| format!("?{pair}")).unwrap_or_default());
    Some(resumable(proxy, own, target, response))
}

/// Lets the origin judge the client's own request, with a condition that spares the body.
async fn is_denied(proxy: &Proxy, head: &Parts) -> bool {
    let mut request = Request::from_parts(head.clone(), Body::default());
    request.headers_mut().entry(IF_NONE_MATCH).or_insert(HeaderValue::from_static("*"));
    let response = tokio::time::timeout(ORIGIN_WAIT, proxy.try_to_send(request)).await;
    response.ok().flatten().is_some_and(|response| matches!(response.status().as_u16(), 400 | 401 | 403))
}

fn signature(head: &Parts) -> Option<ForeignSignature> {
    let mut text = format!("{} {} HTTP/1.1\r\n", head.method, head.uri.path_and_query()?).into_bytes();
    for (name, value) in &head.headers {
        text.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
    }
    text.extend(b"\r\n");
    ForeignSignature::of(&weir_http::parse_head(&text, &mut HeaderSlots::default()).ok()??.0)
}

/// Adds the bucket to the cache's cluster. The cluster would otherwise look it up, which is a call that the program has not made.
async fn known(proxy: &Proxy, url: &Uri, address: &Address) -> Option<Arc<Known>> {
    let known = {
        let mut all = proxy.buckets.known.lock();
        if all.len() >= ENTRIES_MAX {
            all.clear();
        }
        all.entry((host(url), address.bucket.clone())).or_default().clone()
    };
    let add = async || {
        let target = format!("/v1/buckets/{}?provider=aws&dont_head_remote_bck=true", address.bucket);
        let status = act(proxy, Method::POST, &target, "create-bck").await;
        status.filter(|status| status.is_success() || *status == StatusCode::CONFLICT).map(drop).ok_or(())
    };
    known.in_cluster.get_or_try_init(add).await.ok()?;
    Some(known)
}

/// Sends a change to the origin. The cache then drops those of its objects that it would serve without revalidation.
async fn write(proxy: &Proxy, address: Address, mut request: Request) -> Response {
    let url = request.uri().clone();
    let mut keys = if !address.key.is_empty() {
        let is_part = parameters(&url).any(|name| matches!(name, "partNumber" | "uploads"));
        Vec::from_iter((!is_part).then(|| decoded(&address.key)))
    } else if parameters(&url).any(|name| name == "delete") {
        let listed =
            peek(request.body_mut()).await.and_then(|body| weir_s3::documents::parse_delete(&body).ok());
        listed.into_iter().flat_map(|listed| listed.objects).map(|object| object.key).collect()
    } else {
        Vec::new()
    };
    let mut response = proxy.send_on(request).await;
    // A browser upload has its key in a form, and the response repeats it.
    if address.key.is_empty() && response.status().is_success() {
        let location = response.headers().get(LOCATION).and_then(|url| url.to_str().ok()?.parse().ok());
        keys.extend(location.and_then(|url| Some(decoded(&proxy.store.address(&url)?.key))));
    }
    keys.iter().for_each(|key| proxy.buckets.note_write(&address.bucket, key));
    let trusted = Vec::from_iter(keys.iter().filter(|key| proxy.rules.trust(&address.bucket, key)));
    if trusted.is_empty() || known(proxy, &url, &address).await.is_none() {
        return response;
    }
    // S3 sends the head of its response to a long copy or completion before that has taken effect.
    peek(response.body_mut()).await;
    for key in trusted {
        let target = format!(
            "/v1/objects/{}/{}?provider=aws",
            address.bucket,
            utf8_percent_encode(key, NON_ALPHANUMERIC)
        );
        if act(proxy, Method::DELETE, &target, "evict-listrange").await.is_none() {
            break;
        }
    }
    response
}

fn decoded(key: &str) -> String {
    percent_decode_str(key).decode_utf8_lossy().into_owned()
}

/// A call of the node's own API.
async fn act(proxy: &Proxy, method: Method, target: &str, action: &str) -> Option<StatusCode> {
    let request = http::Request::builder().method(&method).header(CONTENT_TYPE, "application/json");
    let request = request.body(whole(serde_json::json!({ "action": action }).to_string())).ok()?;
    // An eviction must reach the next cache too, which has the same objects.
    let mut response = match method {
        Method::DELETE => proxy.wait_for_cache(request, target).await,
        _ => proxy.ask_cache(request, target).await,
    }?;
    peek(response.body_mut()).await;
    Some(response.status())
}
