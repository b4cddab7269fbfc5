//! `weir prefetch hf://KIND/OWNER/NAME[@REVISION]`: fetches a whole repository of the hub, as its clients will read it.

use std::io;

use percent_encoding::{percent_decode_str, utf8_percent_encode};
use serde_json::{Value, json};
use ureq::http::Method;
use weir_types::OriginKind;
use weir_types::hub::Revision;

use super::jobs::Waiting;
use super::{Context, env};
use crate::client::Payload;
use crate::error::ToolError;
use crate::output::printable;
use crate::uri::{PATH, QUERY, Uri, bucket_target};

/// The longest answer about a repository, in bytes.
const ANSWER_BYTES_MAX: u64 = weir_types::limits::HUB_DOCUMENT_BYTES_MAX as u64;

/// The revision that a URI names. `None` if it names something else than a whole repository.
pub(super) fn revision(uri: &Uri) -> Option<Revision> {
    let (id, name) = uri.name.split_once('@').unwrap_or((&uri.name, "main"));
    let is_repository =
        uri.bucket.origin_kind() == Some(OriginKind::Hub) && uri.name.matches('/').count() <= 1;
    Revision::new(uri.bucket.name.as_str(), id, &percent_decode_str(name).decode_utf8_lossy())
        .filter(|_| is_repository)
}

pub(super) fn run(
    context: &Context,
    uri: &Uri,
    revision: &Revision,
    waiting: &Waiting,
) -> Result<(), ToolError> {
    // A request has one token. Weir's own comes first.
    let token = env(&["HF_TOKEN"]).filter(|_| context.client.token().is_none());
    let fields = Vec::from_iter(token.map(|token| ("authorization", format!("Bearer {token}"))));
    let get =
        |target: &str| context.client.send(Method::GET, &format!("/v1/hf/{target}"), &fields, Payload::None);
    let unexpected = |expected, got: String| ToolError::Protocol {
        what: format!("{}/{}", uri.bucket, uri.name),
        expected,
        got,
    };

    let Revision { kind, id, name } = revision;
    let mut answer = get(&format!("api/{kind}/{id}/revision/{}", utf8_percent_encode(name, QUERY)))?;
    let info = answer.body_mut().with_config().limit(ANSWER_BYTES_MAX).read_json::<Value>();
    let info = info.map_err(|error| unexpected("JSON", error.to_string()))?;
    let asked_id = id;
    let (Some(id), Some(commit)) = (info["id"].as_str(), info["sha"].as_str()) else {
        return Err(unexpected("an ID and a commit", "none".into()));
    };
    // This has the cluster cache the tree, without which the repository would not load while the hub is down.
    get(&format!("api/{kind}/{id}/tree/{commit}"))?;
    if id != asked_id {
        // Clients go on with the old name that they know.
        get(&format!("api/{kind}/{asked_id}/tree/{commit}"))?;
    }
    context.output.note(&printable(&format!("{id} at {name} is commit {commit}")));

    if info["private"] != true && !info["gated"].is_string() && info["gated"] != true {
        let body =
            json!({ "action": "prefetch-listrange", "value": { "template": format!("{id}@{commit}/") } });
        let job = context.client.begin(Method::POST, &bucket_target(&uri.bucket), &body)?;
        return waiting.follow(context, job.as_deref(), "fetched");
    }
    // A job would outlive the caller's token, so this command reads the files itself.
    let paths = Vec::from_iter(
        info["siblings"].as_array().into_iter().flatten().filter_map(|file| file["rfilename"].as_str()),
    );
    let (top, mut bytes) = (if *kind == "models" { id.to_owned() } else { format!("{kind}/{id}") }, 0);
    for path in &paths {
        let mut file = get(&format!("{top}/resolve/{commit}/{}", utf8_percent_encode(path, PATH)))?;
        let read = io::copy(&mut file.body_mut().as_reader(), &mut io::sink());
        bytes += read.map_err(|error| unexpected("the whole file", format!("{path}: {error}")))?;
    }
    context.output.result(&json!({ "objects": paths.len(), "bytes": bytes }), |out| {
        writeln!(out, "fetched {} objects, {}", paths.len(), crate::output::size(bytes))
    })
}
