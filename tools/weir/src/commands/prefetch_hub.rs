//! `weir prefetch hf://KIND/OWNER/NAME[@REVISION]`: fetches a whole repository of the hub, as its clients will read it.

use std::io;

use percent_encoding::{percent_decode_str, utf8_percent_encode};
use serde::Deserialize;
use serde_json::{Value, json};
use weir_cluster::Selection;
use weir_types::OriginKind;
use weir_types::hub::Revision;

use super::jobs::Waiting;
use super::{Context, env};
use crate::error::ToolError;
use crate::output::printable;
use crate::uri::{PATH, QUERY, Uri};

/// The hub's description of a revision.
#[derive(Deserialize)]
struct Info {
    id: String,
    sha: String,
    private: Option<bool>,
    /// A flag, or the kind of approval.
    #[serde(default)]
    gated: Value,
    siblings: Option<Vec<Sibling>>,
}

#[derive(Deserialize)]
struct Sibling {
    rfilename: String,
}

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
    let token = env(&["HF_TOKEN"]);
    let get = |path: &str| context.client.get_from_hub(path, token.as_deref());
    let unexpected = |expected, got: String| ToolError::Protocol {
        what: format!("{}/{}", uri.bucket, uri.name),
        expected,
        got,
    };

    let Revision { kind, id, name } = revision;
    let info: Info =
        get(&format!("api/{kind}/{id}/revision/{}", utf8_percent_encode(name, QUERY)))?.json()?;
    let (asked_id, id, commit) = (id, &info.id, &info.sha);
    // This has the cluster cache the tree, without which the repository would not load while the hub is down.
    get(&format!("api/{kind}/{id}/tree/{commit}"))?;
    if id != asked_id {
        // Clients go on with the old name that they know.
        get(&format!("api/{kind}/{asked_id}/tree/{commit}"))?;
    }
    context.output.note(&printable(&format!("{id} at {name} is commit {commit}")));

    if info.private != Some(true) && !info.gated.is_string() && info.gated != true {
        let job = context.client.prefetch_objects(
            &uri.bucket,
            &Selection::Template(format!("{id}@{commit}/")),
            false,
        )?;
        return waiting.follow(context, Some(&job), "fetched");
    }
    // A job would outlive the caller's token, so this command reads the files itself.
    let paths = info.siblings.ok_or_else(|| unexpected("a list of files", "none".into()))?;
    let (top, mut bytes) = (if *kind == "models" { id.to_owned() } else { format!("{kind}/{id}") }, 0);
    for Sibling { rfilename: path } in &paths {
        let mut file = get(&format!("{top}/resolve/{commit}/{}", utf8_percent_encode(path, PATH)))?;
        let read = io::copy(&mut file, &mut io::sink());
        bytes += read.map_err(|error| unexpected("the whole file", format!("{path}: {error}")))?;
    }
    context.output.result(&json!({ "objects": paths.len(), "bytes": bytes }), |out| {
        writeln!(out, "fetched {} objects, {}", paths.len(), crate::output::size(bytes))
    })
}
