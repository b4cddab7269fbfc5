//! Writes request heads. The parts that all requests share are formatted once, at the start.

use std::sync::Arc;
use std::time::SystemTime;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;

use crate::endpoint::Endpoint;
use crate::names::push_number;
use crate::plan::{Api, Plan, Route};
use crate::sign::Signer;

/// Percent-encodes a path as signatures define it: all characters except the unreserved ones and the slash.
const PATH: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');
/// Like [`PATH`], but for a query, where the slash is encoded too.
const QUERY: &AsciiSet = &PATH.add(b'/');

/// The kind of a request for an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ask {
    /// Read the whole object.
    Get,
    /// Read the bytes from the first offset to the second, both included.
    Range(u64, u64),
    /// Write this many bytes. The body follows the head at once.
    Put(u64),
    /// Write this many bytes. The body waits for `100 Continue`.
    PutExpecting(u64),
    /// A PUT without a body, sent only to get the redirect. It has a wrong checksum, so a server that
    /// would store the object refuses it.
    PutNowhere,
}

/// Where one request goes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) authority: String,
    pub(crate) path: Vec<u8>,
    /// The query, without the question mark.
    pub(crate) query: Vec<u8>,
    /// Whether another server has sent the request here.
    pub(crate) is_redirected: bool,
}

/// Writes the heads of one thread's requests.
pub(crate) struct Requests {
    /// For each endpoint, the part of an object's path that precedes its number.
    before: Vec<Vec<u8>>,
    endpoints: Vec<Endpoint>,
    query: Vec<u8>,
    /// Header lines of every request.
    fixed: Vec<u8>,
    /// The header line of [`Plan::route`], for a request that is not redirected yet.
    route: String,
    signer: Option<Signer>,
    api: Api,
    bucket: String,
    plan: Arc<Plan>,
}

impl Requests {
    pub(crate) fn new(plan: &Arc<Plan>, now: SystemTime) -> Self {
        let prefix = utf8_percent_encode(plan.name_prefix(), PATH).to_string();
        let before = plan.endpoints.iter().map(|e| match plan.api {
            Api::Ais => format!("{}/v1/objects/{}/{prefix}", e.base, plan.bucket.name),
            Api::S3 => format!("{}/{}/{prefix}", e.base, plan.bucket.name),
            Api::Http => format!("{}/{prefix}", e.base),
        });
        let mut fixed = Vec::new();
        if let Some(token) = &plan.token {
            fixed.extend_from_slice(format!("Authorization: Bearer {token}\r\n").as_bytes());
        }
        Self {
            before: before.map(String::into_bytes).collect(),
            endpoints: plan.endpoints.clone(),
            query: object_query(plan, now).into_bytes(),
            fixed,
            route: match (&plan.owners, plan.route) {
                (Some(owners), _) => format!("{}: {}\r\n", weir_types::ROUTE_HEADER, owners.version),
                (None, Some(Route::Follow)) => {
                    format!("User-Agent: weir-load/{}\r\n", env!("CARGO_PKG_VERSION"))
                }
                (None, _) => String::new(),
            },
            signer: plan.access_key.clone().map(Signer::new),
            api: plan.api,
            bucket: match plan.api {
                Api::Ais => format!("{}?provider={}", plan.bucket.name, plan.bucket.provider),
                _ => plan.bucket.name.clone(),
            },
            plan: plan.clone(),
        }
    }

    /// Sets `target` to the URL of object `number` at endpoint `at`.
    pub(crate) fn object(&self, target: &mut Target, at: usize, number: u64) {
        let (Some(endpoint), Some(before)) = (self.endpoints.get(at), self.before.get(at)) else { return };
        target.authority.clone_from(&endpoint.authority);
        target.path.clone_from(before);
        match self.plan.listed_name(number) {
            Some(name) => utf8_percent_encode(name, PATH).for_each(|part| push(&mut target.path, part)),
            None => push_number(&mut target.path, number),
        }
        target.query.clone_from(&self.query);
        target.is_redirected = false;
    }

    /// The head of a request for an object.
    pub(crate) fn head(&self, out: &mut Vec<u8>, target: &Target, ask: Ask) {
        let method = match ask {
            Ask::Get | Ask::Range(..) => "GET",
            Ask::Put(_) | Ask::PutExpecting(_) | Ask::PutNowhere => "PUT",
        };
        self.begin(out, method, target);
        if !target.is_redirected {
            push(out, &self.route);
        }
        match ask {
            Ask::Get => {}
            Ask::Range(first, last) => push(out, &format!("Range: bytes={first}-{last}\r\n")),
            Ask::Put(size) => push(out, &format!("Content-Length: {size}\r\n")),
            Ask::PutExpecting(size) => {
                push(out, &format!("Content-Length: {size}\r\nExpect: 100-continue\r\n"));
            }
            Ask::PutNowhere => {
                push(out, "Content-Length: 0\r\n");
                push(
                    out,
                    match self.api {
                        Api::Ais => "ais-checksum-type: crc32c\r\nais-checksum-value: ffffffff\r\n",
                        _ => "Content-MD5: AAAAAAAAAAAAAAAAAAAAAA==\r\n",
                    },
                );
            }
        }
        push(out, "\r\n");
    }

    /// Writes a whole request to endpoint `at` for one page of a listing. The page starts after object `number`.
    pub(crate) fn list(&self, out: &mut Vec<u8>, target: &mut Target, at: usize, number: u64) {
        let Some(endpoint) = self.endpoints.get(at) else { return };
        let mut after = Vec::new();
        self.plan.push_name(&mut after, number);
        let after = String::from_utf8_lossy(&after);
        target.authority.clone_from(&endpoint.authority);
        if self.api == Api::Ais {
            let (name, query) = self.bucket.split_once('?').unwrap_or((&self.bucket, ""));
            target.path = format!("{}/v1/buckets/{name}", endpoint.base).into_bytes();
            target.query = query.as_bytes().to_vec();
            let message = json!({ "uuid": "", "props": "name,size", "prefix": self.plan.name_prefix(), "start_after": after,
                "continuation_token": "", "flags": "0", "pagesize": self.plan.page });
            let body = json!({ "action": "list", "name": "", "value": message }).to_string();
            self.begin(out, "GET", target);
            push(out, "Accept: application/msgpack\r\nContent-Type: application/json\r\n");
            push(out, &format!("Content-Length: {}\r\n\r\n{body}", body.len()));
        } else {
            let encoded = |text: &str| utf8_percent_encode(text, QUERY).to_string();
            target.path = format!("{}/{}", endpoint.base, self.bucket).into_bytes();
            let (page, prefix, after) = (self.plan.page, encoded(self.plan.name_prefix()), encoded(&after));
            target.query =
                format!("list-type=2&max-keys={page}&prefix={prefix}&start-after={after}").into_bytes();
            self.begin(out, "GET", target);
            push(out, "\r\n");
        }
    }

    /// The request for the cluster map, which is the last one on its connection.
    pub(crate) fn map(&self, from: &Endpoint) -> Vec<u8> {
        let (bucket, mut out) = (&self.plan.bucket, Vec::new());
        let target = Target {
            authority: from.authority.clone(),
            path: format!("/v1/mounts/{}", bucket.name).into(),
            query: format!("provider={}", bucket.provider).into(),
            is_redirected: false,
        };
        self.begin(&mut out, "POST", &target);
        push(&mut out, "Content-Length: 0\r\nConnection: close\r\n\r\n");
        out
    }

    fn begin(&self, out: &mut Vec<u8>, method: &str, target: &Target) {
        out.clear();
        push(out, method);
        push(out, " ");
        out.extend_from_slice(&target.path);
        if !target.query.is_empty() {
            push(out, "?");
            out.extend_from_slice(&target.query);
        }
        push(out, " HTTP/1.1\r\nHost: ");
        push(out, &target.authority);
        push(out, "\r\n");
        out.extend_from_slice(&self.fixed);
        if let Some(signer) = &self.signer {
            signer.push(out, method, &target.authority, &target.path, &target.query, SystemTime::now());
        }
    }
}

/// The query of every object request: the provider, and a gateway's redirect mark if requests go directly to targets.
fn object_query(plan: &Plan, now: SystemTime) -> String {
    if plan.api != Api::Ais {
        return String::new();
    }
    let mut query = format!("provider={}", plan.bucket.provider);
    if let Some(gateway) = &plan.gateway {
        let ns = now.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |d| d.as_nanos());
        query.push_str(&format!("&pid={}&utm={ns}", utf8_percent_encode(gateway, QUERY)));
    }
    query
}

fn push(out: &mut Vec<u8>, text: &str) {
    out.extend_from_slice(text.as_bytes());
}
