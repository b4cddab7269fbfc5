//! Azure Blob Storage as far as these tests use it, with one account. All blobs are in memory.

#![allow(dead_code, reason = "each test uses some of it")]

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;
use serde_json::json;
use weir_types::{ChecksumKind, checksum};

use super::server::{Asked, Reply, Server};

/// The token that the container `private` needs.
pub(crate) const TOKEN: &str = "blob-token";

#[derive(Clone, Default)]
pub(crate) struct Blob {
    pub(crate) body: Vec<u8>,
    pub(crate) etag: String,
    pub(crate) md5: String,
    /// Fields that answers repeat, by their names there.
    pub(crate) fields: BTreeMap<String, String>,
    pub(crate) tags: String,
    pub(crate) has_snapshots: bool,
}

#[derive(Default)]
struct State {
    /// By container and name.
    blobs: BTreeMap<(String, String), Blob>,
    /// Blocks that no list has named yet, by container, name and ID.
    blocks: BTreeMap<(String, String), BTreeMap<String, Vec<u8>>>,
    changes: u64,
    /// Whether the account has a hierarchical namespace (Data Lake).
    is_lake: bool,
    rows_max: Option<usize>,
}

/// The service, with the containers `data` and `private`.
#[derive(Clone)]
pub(crate) struct Blobs {
    pub(crate) server: Server,
    state: Arc<Mutex<State>>,
}

impl Blobs {
    pub(crate) fn start() -> Self {
        let state = Arc::<Mutex<State>>::default();
        let shared = state.clone();
        Self { server: Server::start(move |asked| answer(&mut shared.lock().unwrap(), asked)), state }
    }

    /// A Data Lake account.
    pub(crate) fn start_lake() -> Self {
        let blobs = Self::start();
        blobs.state.lock().unwrap().is_lake = true;
        blobs
    }

    /// Ends every page of a listing after this many rows. Azure may end one anywhere.
    pub(crate) fn cut_pages_at(&self, rows: usize) {
        self.state.lock().unwrap().rows_max = Some(rows);
    }

    /// Takes a snapshot of a blob in `data`.
    pub(crate) fn snapshot(&self, name: &str) {
        self.state.lock().unwrap().blobs.get_mut(&("data".into(), name.into())).unwrap().has_snapshots = true;
    }

    /// Leaves an uncommitted block in `data`, as a program does that is interrupted.
    pub(crate) fn stage(&self, name: &str, id: &str) {
        let mut state = self.state.lock().unwrap();
        state.blocks.entry(("data".into(), name.into())).or_default().insert(STANDARD.encode(id), vec![0]);
    }

    /// Writes a blob without a request. Returns its ETag.
    pub(crate) fn put(&self, container: &str, name: &str, body: &[u8]) -> String {
        let place = (container.to_owned(), name.to_owned());
        self.state.lock().unwrap().store(place, Blob { body: body.to_vec(), ..Blob::default() })
    }

    pub(crate) fn blob(&self, container: &str, name: &str) -> Option<Blob> {
        self.state.lock().unwrap().blobs.get(&(container.to_owned(), name.to_owned())).cloned()
    }
}

impl State {
    fn store(&mut self, place: (String, String), blob: Blob) -> String {
        self.changes += 1;
        let etag = format!("0x8DC{:012X}", self.changes);
        self.blocks.remove(&place);
        let md5 = STANDARD.encode(checksum::of(ChecksumKind::Md5, &blob.body).value);
        self.blobs.insert(place, Blob { etag: etag.clone(), md5, ..blob });
        etag
    }
}

fn error(status: u16, code: &str) -> Reply {
    let xml = format!(
        "\u{feff}<?xml version=\"1.0\"?><Error><Code>{code}</Code><Message>{code}.\nRequestId:1</Message></Error>"
    );
    Reply::new(status, xml).with("x-ms-error-code", code)
}

fn answer(state: &mut State, asked: &Asked) -> Reply {
    if let Some(token) = token(asked) {
        return token;
    }
    assert!(!asked.header("x-ms-version").is_empty() && !asked.header("x-ms-date").is_empty());
    let decoded = percent_decode_str(&asked.path[1..]).decode_utf8_lossy().replace('\\', "/");
    let decoded = if state.is_lake { decoded.replace("//", "/") } else { decoded };
    let (container, name) = decoded.split_once('/').unwrap_or((&decoded, ""));
    if container.is_empty() {
        let containers =
            "<Container><Name>data</Name></Container><Container><Name>private</Name></Container>";
        let xml = format!(
            "<EnumerationResults><Containers>{containers}</Containers><NextMarker/></EnumerationResults>"
        );
        return Reply::new(200, xml);
    }
    if !["data", "private"].contains(&container) {
        return error(404, "ContainerNotFound");
    }
    if container == "private" {
        let signed =
            asked.header("authorization").starts_with("SharedKey account:") || asked.param("sig") == "s/g+";
        if !signed && asked.header("authorization") != format!("Bearer {TOKEN}") {
            return error(401, "NoAuthenticationInformation");
        }
    }
    let place = (container.to_owned(), name.to_owned());
    match (asked.method.as_str(), asked.param("comp")) {
        ("GET", "list") => list(state, asked, container),
        ("GET", _) if name.is_empty() => Reply::new(200, ""),
        ("GET", "blocklist") => {
            let Some(blocks) = state.blocks.get(&place) else { return error(404, "BlobNotFound") };
            let blocks: Vec<_> =
                blocks.keys().map(|id| format!("<Block><Name>{id}</Name></Block>")).collect();
            let blocks = blocks.concat();
            Reply::new(200, format!("<BlockList><UncommittedBlocks>{blocks}</UncommittedBlocks></BlockList>"))
        }
        ("GET" | "HEAD", _)
            if state.is_lake && state.blobs.keys().any(|(_, n)| n.starts_with(&format!("{name}/"))) =>
        {
            Reply::new(200, "").with("ETag", "\"0x1\"").with("x-ms-resource-type", "directory")
        }
        ("GET" | "HEAD", comp) => {
            let Some(blob) = state.blobs.get(&place) else { return error(404, "BlobNotFound") };
            match comp {
                "tags" => Reply::new(200, blob.tags.clone()),
                _ if asked.header("if-none-match").trim_matches('"') == blob.etag => {
                    Reply::new(304, "").with("x-ms-error-code", "ConditionNotMet")
                }
                _ if !is_allowed(asked, Some(blob)) => error(412, "ConditionNotMet"),
                _ => read(asked, blob),
            }
        }
        ("PUT", "tags") => {
            let Some(blob) = state.blobs.get_mut(&place) else { return error(404, "BlobNotFound") };
            blob.tags = asked.text();
            Reply::new(204, "")
        }
        ("PUT", "block") if asked.body.is_empty() => error(400, "InvalidHeaderValue"),
        ("PUT", "block") => {
            let blocks = state.blocks.entry(place).or_default();
            let bytes = |id: &str| STANDARD.decode(id).unwrap().len();
            if blocks.keys().any(|id| bytes(id) != bytes(asked.param("blockid"))) {
                return error(400, "InvalidBlobOrBlock");
            }
            blocks.insert(asked.param("blockid").to_owned(), asked.body.clone());
            Reply::new(201, "")
        }
        ("PUT", comp) => {
            let before = state.blobs.get(&place);
            if asked.header("if-none-match") == "*" && before.is_some() {
                return error(409, "BlobAlreadyExists");
            }
            if !is_allowed(asked, before) {
                return error(412, "ConditionNotMet");
            }
            let body = match comp {
                "blocklist" => {
                    let (blocks, text) = (state.blocks.get(&place), asked.text());
                    let ids = text.split("<Latest>").skip(1).map(|rest| rest.split('<').next().unwrap());
                    let block = |id| blocks?.get(id).map(Vec::as_slice);
                    let Some(found) = ids.map(block).collect::<Option<Vec<_>>>() else {
                        return error(400, "InvalidBlockList");
                    };
                    found.concat()
                }
                _ => {
                    assert_eq!(asked.header("x-ms-blob-type"), "BlockBlob");
                    asked.body.clone()
                }
            };
            let md5 = STANDARD.encode(checksum::of(ChecksumKind::Md5, &asked.body).value);
            if !["", &md5].contains(&asked.header("content-md5")) {
                return error(400, "Md5Mismatch");
            }
            let field = |(name, value): (&String, &String)| {
                let name = match name.strip_prefix("x-ms-blob-") {
                    Some("type") => None,
                    Some(name) => Some(name.to_owned()),
                    None => {
                        (name.starts_with("x-ms-meta-") || name == "x-ms-access-tier").then(|| name.clone())
                    }
                };
                Some((name?, value.clone()))
            };
            let fields = asked.headers.iter().filter_map(field).collect();
            let etag = state.store(place, Blob { body, fields, ..Blob::default() });
            Reply::new(201, "")
                .with("ETag", format!("\"{etag}\""))
                .with("Last-Modified", "Tue, 04 Mar 2025 05:06:07 GMT")
        }
        ("DELETE", _) => match state.blobs.get(&place) {
            None => error(404, "BlobNotFound"),
            Some(blob) if !is_allowed(asked, Some(blob)) => error(412, "ConditionNotMet"),
            Some(blob) if blob.has_snapshots && asked.header("x-ms-delete-snapshots").is_empty() => {
                error(409, "SnapshotsPresent")
            }
            Some(_) => {
                state.blobs.remove(&place);
                Reply::new(202, "")
            }
        },
        _ => error(400, "UnsupportedHttpVerb"),
    }
}

fn is_allowed(asked: &Asked, blob: Option<&Blob>) -> bool {
    let wanted = asked.header("if-match").trim_matches('"');
    wanted.is_empty() || blob.is_some_and(|blob| wanted == "*" || wanted == blob.etag)
}

fn read(asked: &Asked, blob: &Blob) -> Reply {
    let is_range = !asked.header("range").is_empty();
    // Azure has no ranges from the end.
    assert!(!asked.header("range").starts_with("bytes=-"));
    let mut reply = Reply::new(200, blob.body.clone())
        .with("ETag", format!("\"{}\"", blob.etag))
        .with("Last-Modified", "Tue, 04 Mar 2025 05:06:07 GMT")
        .with(if is_range { "x-ms-blob-content-md5" } else { "Content-MD5" }, &blob.md5);
    for (name, value) in &blob.fields {
        reply = reply.with(name, value);
    }
    reply.in_range(asked)
}

/// A marker is the place of the next row in the account's order. A Data Lake sorts the slash first, and lists its
/// directories. Microsoft documents that order for listings without a delimiter only, but here all have it.
fn list(state: &State, asked: &Asked, container: &str) -> Reply {
    let (prefix, delimiter) = (asked.param("prefix"), asked.param("delimiter"));
    let Ok(marker) = STANDARD.decode(asked.param("marker")) else {
        return error(400, "InvalidQueryParameterValue");
    };
    let mut all = BTreeMap::new();
    for ((_, name), blob) in state.blobs.iter().filter(|((c, n), _)| c == container && n.starts_with(prefix))
    {
        let mut add = |shown, row| {
            let place = |byte| if state.is_lake && byte == b'/' { 0 } else { byte };
            all.insert(str::bytes(shown).map(place).collect::<Vec<_>>(), (shown, row));
        };
        if let Some(at) = (!delimiter.is_empty()).then(|| name[prefix.len()..].find(delimiter)).flatten() {
            add(&name[..prefix.len() + at + delimiter.len()], Row::Prefix);
            continue;
        }
        for (at, _) in name.match_indices('/').filter(|(at, _)| state.is_lake && *at >= prefix.len()) {
            add(&name[..at], Row::Directory);
        }
        add(name.as_str(), Row::Blob(blob));
    }
    let xml = |(name, row): &(&str, Row<'_>)| {
        let name = name.replace('&', "&amp;").replace('<', "&lt;");
        let (kind, etag, size) = match row {
            Row::Prefix => return format!("<BlobPrefix><Name>{name}</Name></BlobPrefix>"),
            Row::Directory => ("directory", "0x1", 0),
            Row::Blob(blob) => ("file", blob.etag.as_str(), blob.body.len()),
        };
        let kind = if state.is_lake { format!("<ResourceType>{kind}</ResourceType>") } else { String::new() };
        format!(
            "<Blob><Name>{name}</Name><Properties><Last-Modified>Tue, 04 Mar 2025 05:06:07 GMT</Last-Modified>\
             <Etag>{etag}</Etag>{kind}<Content-Length>{size}</Content-Length><AccessTier>Hot</AccessTier>\
             </Properties></Blob>"
        )
    };
    let limit = asked.param("maxresults").parse().unwrap_or(5000).min(state.rows_max.unwrap_or(5000));
    let mut rest = all.range(marker..);
    let rows: String = rest.by_ref().take(limit).map(|(_, row)| xml(row)).collect();
    let next = rest.next().map(|(place, _)| STANDARD.encode(place)).unwrap_or_default();
    let next = format!("<NextMarker>{next}</NextMarker>");
    Reply::new(200, format!("<EnumerationResults><Blobs>{rows}</Blobs>{next}</EnumerationResults>"))
}

enum Row<'b> {
    Prefix,
    Directory,
    Blob(&'b Blob),
}

/// The services that give tokens.
fn token(asked: &Asked) -> Option<Reply> {
    let form = asked.form();
    let field = |name: &str| form.get(name).map_or("", String::as_str);
    let is_given = match asked.path.as_str() {
        "/tenant/oauth2/v2.0/token" => {
            field("client_secret") == "secret" || field("client_assertion") == "from-kubernetes"
        }
        "/metadata/identity/oauth2/token" => asked.header("metadata") == "true",
        "/msi/token" => asked.header("x-identity-header") == "header",
        _ => return None,
    };
    let given = json!({ "access_token": TOKEN, "expires_in": "3600" });
    let refused = json!({ "error": "invalid_client", "error_description": "The secret has expired." });
    Some(if is_given { Reply::new(200, given.to_string()) } else { Reply::new(401, refused.to_string()) })
}
