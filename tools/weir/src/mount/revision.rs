//! Checks a mount's source against the kind of its origin, and pins a repository of the hub to one commit. The files of a
//! branch are revalidated one by one, so a mount of the branch itself would mix commits.

use std::path::Path;

use percent_encoding::{percent_decode_str, utf8_percent_encode};
use weir_client::{Client, Method, Options, Profile, QUERY, Request, Sources, Uri};
use weir_types::hub::{KINDS, Revision, is_commit};

use super::plan::Plan;
use crate::error::ToolError;
use crate::output::Output;

/// Refuses `--write` for a read-only origin, and replaces a branch or tag of the hub in `plan.source` with its commit.
pub(super) fn pin(plan: &mut Plan) -> Result<(), ToolError> {
    let source: Uri = plan.source.parse().map_err(ToolError::Usage)?;
    let Some(kind) = source.bucket.origin_kind() else { return Ok(()) };
    if plan.staging.is_some() && kind.is_read_only() {
        let scheme = kind.as_str();
        return Err(ToolError::Call(format!("{scheme}:// origins are read-only: mount without --write")));
    }
    if let Some((revision, directory)) = revision_of(&source)? {
        let commit = resolve(&client(plan.sources())?, &revision)?;
        plan.source = format!("{}/{}@{commit}{directory}", source.bucket, revision.id);
    } else if has_repositories(&source) {
        Output { json: false }
            .note("the source names no repository (OWNER/NAME), so branches below it can mix commits");
    }
    Ok(())
}

/// Asks the cluster whether a source exists for the caller in a file of credentials.
pub(crate) fn look_up(source: &str, credentials: &Path) -> Result<(), ToolError> {
    let source: Uri = source.parse().map_err(ToolError::Usage)?;
    let client = client(Sources { file: Some(credentials.to_owned()), ..Sources::default() })?;
    match revision_of(&source)? {
        Some((revision, _)) => resolve(&client, &revision).map(drop),
        None => Ok(client.send(&Request::bucket(Method::Head, &source.bucket)).map(drop)?),
    }
}

fn client(sources: Sources) -> Result<Client, ToolError> {
    Ok(Client::of(Profile::find(sources)?, Options::command()))
}

fn has_repositories(source: &Uri) -> bool {
    KINDS.iter().any(|kind| source.bucket.is_of_hub(kind))
}

/// The revision in `OWNER/NAME[@REVISION][/DIRECTORY]`, and the rest. `None` if the source is not within a repository.
fn revision_of(source: &Uri) -> Result<Option<(Revision, &str)>, ToolError> {
    let name = source.name.trim_end_matches('/');
    if !has_repositories(source) || !name.contains(['/', '@']) {
        return Ok(None);
    }
    let (top, directory) = name.split_at(name.match_indices('/').nth(1).map_or(name.len(), |(at, _)| at));
    let (id, revision) = top.split_once('@').unwrap_or((top, "main"));
    match Revision::new(source.bucket.name.as_str(), id, &percent_decode_str(revision).decode_utf8_lossy()) {
        Some(revision) if id.contains('/') => Ok(Some((revision, directory))),
        _ => Err(ToolError::Call(format!("{top:?} is not a repository: expected OWNER/NAME[@REVISION]"))),
    }
}

/// The commit that a revision stands for now.
fn resolve(client: &Client, revision: &Revision) -> Result<String, ToolError> {
    let Revision { kind, id, name } = revision;
    let what = format!("hf://{kind}/{}", revision.top());
    let target = format!("/v1/hf/api/{kind}/{id}/auth-check/{}", utf8_percent_encode(name, QUERY));
    let request = Request::new(Method::Get, target).header(weir_types::RELAY_HEADER, "mount");
    let answer = match client.send(&request).map_err(ToolError::from) {
        // A commit needs neither the hub nor permission for the whole repository.
        Err(ToolError::Refused { status, .. }) if status != 404 && is_commit(name) => {
            return Ok(name.clone());
        }
        Err(ToolError::Refused { status, message }) => {
            let advice = match status {
                403 => format!("; mount a commit, or use a key that may read hf://{kind}/{id}@"),
                404 if name == "refs" => "; write the slashes of a revision as %2F".into(),
                _ => String::new(),
            };
            let message = format!("cannot resolve {what} to a commit: {message}{advice}");
            return Err(ToolError::Refused { status, message });
        }
        answer => answer?,
    };
    match answer.headers.get("x-repo-commit").unwrap_or_default() {
        commit if is_commit(commit) => Ok(commit.to_owned()),
        other => Err(ToolError::Protocol { what, expected: "a commit", got: format!("{other:?}") }),
    }
}
