//! Google Cloud Storage as far as these tests use it: the JSON API, uploads in parts through the XML API, and the
//! services that give tokens. All objects are in memory.

#![allow(dead_code, reason = "each test uses some of it")]

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use weir_types::{ChecksumKind, checksum};

use super::server::{Asked, Reply, Server};

/// The token that the bucket `private` needs.
pub(crate) const TOKEN: &str = "storage-token";

#[derive(Default)]
struct State {
    /// Resource and bytes by bucket and name.
    objects: BTreeMap<(String, String), (Value, Vec<u8>)>,
    /// Resource and parts.
    uploads: BTreeMap<String, (Value, BTreeMap<u32, Vec<u8>>)>,
    generation: u64,
}

/// The service, with the buckets `data` and `private`.
#[derive(Clone)]
pub(crate) struct Google {
    pub(crate) server: Server,
    state: Arc<Mutex<State>>,
}

impl Google {
    pub(crate) fn start() -> Self {
        let state = Arc::<Mutex<State>>::default();
        let shared = state.clone();
        Self { server: Server::start(move |asked| answer(&mut shared.lock().unwrap(), asked)), state }
    }

    /// Writes an object without a request. Returns its generation.
    pub(crate) fn put(&self, bucket: &str, name: &str, body: &[u8]) -> String {
        let resource = self.state.lock().unwrap().store(bucket, name, json!({}), body.to_vec());
        resource["generation"].as_str().unwrap().to_owned()
    }

    /// Sets a value of an object's metadata without a request. Its generation stays.
    pub(crate) fn label(&self, name: &str, key: &str, value: &str) {
        let mut state = self.state.lock().unwrap();
        let (resource, _) = state.objects.get_mut(&("data".into(), name.into())).unwrap();
        resource["metadata"][key] = value.into();
        let before: u64 = resource["metageneration"].as_str().unwrap().parse().unwrap();
        resource["metageneration"] = (before + 1).to_string().into();
    }

    /// The resource and the bytes of an object.
    pub(crate) fn object(&self, bucket: &str, name: &str) -> Option<(Value, Vec<u8>)> {
        self.state.lock().unwrap().objects.get(&(bucket.to_owned(), name.to_owned())).cloned()
    }

    pub(crate) fn uploads(&self) -> usize {
        self.state.lock().unwrap().uploads.len()
    }
}

impl State {
    fn store(&mut self, bucket: &str, name: &str, mut resource: Value, body: Vec<u8>) -> Value {
        // The generation below adds a large offset, so that it exceeds 32 bits as Google's do.
        self.generation += 1;
        let hash = |kind| STANDARD.encode(checksum::of(kind, &body).value);
        resource["name"] = name.into();
        resource["bucket"] = bucket.into();
        resource["size"] = body.len().to_string().into();
        resource["generation"] = (1_700_000_000_000_000 + self.generation).to_string().into();
        resource["metageneration"] = "1".into();
        resource["crc32c"] = hash(ChecksumKind::Crc32c).into();
        resource["md5Hash"] = hash(ChecksumKind::Md5).into();
        resource["updated"] = "2025-03-04T05:06:07.890Z".into();
        if resource["storageClass"].is_null() {
            resource["storageClass"] = "STANDARD".into();
        }
        self.objects.insert((bucket.into(), name.into()), (resource.clone(), body));
        resource
    }
}

fn error(status: u16, reason: &str, message: &str) -> Reply {
    let error = json!({ "code": status, "message": message, "errors": [{ "reason": reason }] });
    Reply::new(status, json!({ "error": error }).to_string())
}

/// Whether the conditions of a request hold for an object's generation.
fn holds(asked: &Asked, generation: Option<&str>) -> bool {
    let generation = generation.unwrap_or("0");
    let wanted = asked.query.get("ifGenerationMatch").is_none_or(|g| g == generation);
    wanted && asked.query.get("ifGenerationNotMatch").is_none_or(|g| g != generation)
}

fn answer(state: &mut State, asked: &Asked) -> Reply {
    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let path = asked.path.strip_prefix("/upload").unwrap_or(&asked.path);
    if let Some(token) = token(asked) {
        return token;
    }
    let Some(path) = path.strip_prefix("/storage/v1/b") else {
        let (bucket, name) = path[1..].split_once('/').unwrap();
        return part(state, asked, bucket, &decode(name));
    };
    let path: Vec<&str> = path.trim_start_matches('/').split('/').collect();
    let bucket = path[0];
    if bucket.is_empty() {
        let items = ["data", "private"]
            .map(|name| json!({ "name": name, "location": "EU", "timeCreated": "2025-03-04T05:06:07Z" }));
        let known = asked.param("project") == "p1";
        return if known {
            Reply::new(200, json!({ "items": items }).to_string())
        } else {
            error(400, "invalid", "project")
        };
    }
    if !["data", "private"].contains(&bucket) {
        return error(404, "notFound", "The specified bucket does not exist.");
    }
    if bucket == "private" && asked.header("authorization") != format!("Bearer {TOKEN}") {
        return match asked.header("authorization") {
            "" => {
                error(401, "required", "Anonymous caller does not have access, or the object may not exist.")
            }
            _ => error(401, "authError", "Invalid Credentials"),
        };
    }
    let name = path.get(2).map(|name| decode(name));
    match (asked.method.as_str(), name) {
        ("GET", None) if path.len() == 1 => {
            Reply::new(200, json!({ "name": bucket, "location": "EU" }).to_string())
        }
        ("GET", None) => list(state, asked, bucket),
        ("POST", None) => insert(state, asked, bucket),
        ("POST", Some(name)) => {
            let to = (path[5], decode(path[7]));
            let Some((mut resource, body)) = state.objects.get(&(bucket.into(), name)).cloned() else {
                return error(404, "notFound", "No such object");
            };
            // The first request copies only a part.
            if asked.param("rewriteToken").is_empty() {
                return Reply::new(200, json!({ "done": false, "rewriteToken": "next" }).to_string());
            }
            if !asked.body.is_empty() {
                resource = serde_json::from_slice(&asked.body).unwrap();
            }
            let resource = state.store(to.0, &to.1, resource, body);
            Reply::new(200, json!({ "done": true, "resource": resource }).to_string())
        }
        (method, Some(name)) => {
            let found = state.objects.get(&(bucket.to_owned(), name.clone())).cloned();
            let Some((resource, body)) = found else {
                return match asked.param("alt") {
                    "media" => Reply::new(404, format!("No such object: {bucket}/{name}")),
                    _ => error(404, "notFound", &format!("No such object: {bucket}/{name}")),
                };
            };
            if !holds(asked, resource["generation"].as_str()) {
                if method == "GET" && !asked.param("ifGenerationNotMatch").is_empty() {
                    return Reply::new(304, "");
                }
                return error(
                    412,
                    "conditionNotMet",
                    "At least one of the pre-conditions you specified did not hold.",
                );
            }
            match (method, asked.param("alt")) {
                ("DELETE", _) => {
                    state.objects.remove(&(bucket.to_owned(), name));
                    Reply::new(204, "")
                }
                (_, "media") => media(&resource, body).in_range(asked),
                _ => Reply::new(200, resource.to_string()),
            }
        }
        _ => error(400, "invalid", "unknown request"),
    }
}

/// A download has neither the user's metadata nor the object's own `Content-Disposition`.
fn media(resource: &Value, body: Vec<u8>) -> Reply {
    let text = |name: &str| resource[name].as_str().unwrap_or_default().to_owned();
    let mut reply = Reply::new(200, body)
        .with("Content-Disposition", "attachment")
        .with("ETag", "CJ+=")
        .with("Last-Modified", "Tue, 04 Mar 2025 05:06:07 GMT")
        .with("x-goog-generation", text("generation"))
        .with("x-goog-metageneration", text("metageneration"))
        .with("x-goog-hash", format!("crc32c={},md5={}", text("crc32c"), text("md5Hash")))
        .with("x-goog-stored-content-length", text("size"))
        .with("x-goog-storage-class", text("storageClass"));
    for (name, field) in [
        ("Content-Type", "contentType"),
        ("Content-Encoding", "contentEncoding"),
        ("Content-Language", "contentLanguage"),
    ] {
        if resource[field].is_string() {
            reply = reply.with(name, text(field));
        }
    }
    reply
}

fn insert(state: &mut State, asked: &Asked, bucket: &str) -> Reply {
    let (_, mark) = asked.header("content-type").split_once("boundary=").unwrap();
    let find = |from: usize, text: &str| {
        asked.body[from..].windows(text.len()).position(|w| w == text.as_bytes()).unwrap() + from
    };
    let json = find(0, "\r\n\r\n") + 4;
    let next = find(json, &format!("\r\n--{mark}"));
    let begin = find(next + 2, "\r\n\r\n") + 4;
    let end = asked.body.len() - format!("\r\n--{mark}--\r\n").len();
    let resource: Value = serde_json::from_slice(&asked.body[json..next]).unwrap();
    let (name, body) = (resource["name"].as_str().unwrap().to_owned(), asked.body[begin..end].to_vec());
    let md5 = STANDARD.encode(checksum::of(ChecksumKind::Md5, &body).value);
    if resource["md5Hash"].as_str().is_some_and(|sent| sent != md5) {
        return error(400, "invalid", "Provided MD5 hash doesn't match.");
    }
    let head = String::from_utf8_lossy(&asked.body[next..begin]);
    if resource["contentType"].as_str().is_some_and(|kind| !head.contains(&format!(": {kind}\r\n"))) {
        return error(400, "invalid", "Content-Type of the upload does not match that of the metadata.");
    }
    let there = state.objects.get(&(bucket.to_owned(), name.clone()));
    if !holds(asked, there.and_then(|(resource, _)| resource["generation"].as_str())) {
        return match asked.param("ifGenerationNotMatch") {
            "" => error(412, "conditionNotMet", "precondition"),
            _ => Reply::new(304, ""),
        };
    }
    Reply::new(200, state.store(bucket, &name, resource, body).to_string())
}

fn list(state: &State, asked: &Asked, bucket: &str) -> Reply {
    let (prefix, delimiter) = (asked.param("prefix"), asked.param("delimiter"));
    let limit = asked.param("maxResults").parse().unwrap_or(1000);
    let begin = asked.param("startOffset").max(asked.param("pageToken"));
    let (mut items, mut prefixes, mut next) = (Vec::new(), Vec::<String>::new(), None);
    for ((_, name), (resource, _)) in
        state.objects.iter().filter(|((b, n), _)| b == bucket && n.starts_with(prefix))
    {
        if name.as_str() < begin {
            continue;
        }
        let cut = (!delimiter.is_empty()).then(|| name[prefix.len()..].find(delimiter)).flatten();
        let common = cut.map(|at| name[..prefix.len() + at + delimiter.len()].to_owned());
        if common.is_some() && prefixes.last() == common.as_ref() {
            continue;
        }
        if items.len() + prefixes.len() == limit {
            next = Some(name);
            break;
        }
        match common {
            Some(common) => prefixes.push(common),
            None => items.push(resource),
        }
    }
    Reply::new(200, json!({ "items": items, "prefixes": prefixes, "nextPageToken": next }).to_string())
}

/// Uploads in parts. Google ignores their conditions.
fn part(state: &mut State, asked: &Asked, bucket: &str, name: &str) -> Reply {
    let id = asked.param("uploadId").to_owned();
    let gone = || Reply::new(404, "<Error><Code>NoSuchUpload</Code></Error>");
    match asked.method.as_str() {
        "POST" if id.is_empty() => {
            let id = format!("u&{}", state.uploads.len());
            let meta: BTreeMap<_, _> = asked
                .headers
                .iter()
                .filter_map(|(k, v)| Some((k.strip_prefix("x-goog-meta-")?, v)))
                .collect();
            let resource = json!({ "contentType": asked.header("content-type"), "metadata": meta });
            state.uploads.insert(id.clone(), (resource, BTreeMap::new()));
            Reply::new(200, format!("<Result><UploadId>{}</UploadId></Result>", id.replace('&', "&amp;")))
        }
        "PUT" => {
            let Some((_, parts)) = state.uploads.get_mut(&id) else { return gone() };
            parts.insert(asked.param("partNumber").parse().unwrap(), asked.body.clone());
            Reply::new(200, "")
                .with("ETag", format!("\"{}\"", checksum::of(ChecksumKind::Md5, &asked.body).hex()))
        }
        "DELETE" => {
            if state.uploads.remove(&id).is_some() {
                Reply::new(204, "")
            } else {
                gone()
            }
        }
        _ => {
            let Some((resource, parts)) = state.uploads.remove(&id) else { return gone() };
            let resource = state.store(bucket, name, resource, Vec::from_iter(parts.into_values()).concat());
            Reply::new(
                200,
                "<CompleteMultipartUploadResult><ETag>\"x-1\"</ETag></CompleteMultipartUploadResult>",
            )
            .with("x-goog-generation", resource["generation"].as_str().unwrap())
        }
    }
}

/// The services that give tokens. The rights of a token depend on how it was asked for.
fn token(asked: &Asked) -> Option<Reply> {
    let given =
        |token: &str| Some(Reply::new(200, json!({ "access_token": token, "expires_in": 3600 }).to_string()));
    let form = asked.form();
    let field = |name: &str| form.get(name).map_or("", String::as_str);
    match asked.path.as_str() {
        "/computeMetadata/v1/instance/service-accounts/default/token" => {
            if asked.header("metadata-flavor") == "Google" { given(TOKEN) } else { Some(Reply::new(403, "")) }
        }
        "/token" if field("grant_type").ends_with("jwt-bearer") => {
            let claims = field("assertion").split('.').nth(1).unwrap().to_owned();
            let claims = base64::engine::general_purpose::URL_SAFE_NO_PAD.decode(claims).unwrap();
            let claims: Value = serde_json::from_slice(&claims).unwrap();
            assert_eq!(claims["exp"].as_u64().unwrap() - claims["iat"].as_u64().unwrap(), 3600);
            match claims["scope"].as_str().unwrap() {
                scope if scope.ends_with("devstorage.read_write") => given(TOKEN),
                _ => given("cloud-token"),
            }
        }
        "/token" if field("refresh_token") == "login" => given(TOKEN),
        "/token" if field("subject_token") == "from-kubernetes" => given("cloud-token"),
        "/token" => Some(Reply::new(
            400,
            r#"{"error":"invalid_grant","error_description":"Token has been expired or revoked."}"#,
        )),
        "/impersonate" if asked.header("authorization") == "Bearer cloud-token" => {
            let answer = json!({ "accessToken": TOKEN, "expireTime": "2999-01-01T00:00:00Z" });
            Some(Reply::new(200, answer.to_string()))
        }
        _ => None,
    }
}
