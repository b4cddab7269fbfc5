//! Reads the path of a request to the hub.

use weir_http::{Method, percent_decode};
use weir_types::hub::{NO_REPOSITORY, Revision};

use super::errors::HubError;

/// The words that may follow the ID of a repository.
const VERBS: [&str; 7] = ["resolve", "raw", "revision", "tree", "paths-info", "refs", "auth-check"];

/// A request about a revision.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Call {
    /// The repository's information.
    Info,
    /// The entries of a directory. The path of the root is empty.
    Tree(String),
    /// The entries that the body names.
    Paths,
    /// The branches and tags.
    Refs,
    /// Whether the caller may read the repository.
    Access,
    /// A file.
    File(String),
    /// A file as git has it. For a large file, that is a pointer.
    Raw(String),
}

/// The meaning of a path after `/v1/hf/`.
pub fn route(method: Method, path: &str) -> Result<(Revision, Call), HubError> {
    let parts: Vec<&str> = path.split('/').collect();
    let (is_api, kind, parts) = match &parts[..] {
        ["api", kind, rest @ ..] => (true, *kind, rest),
        [kind @ ("datasets" | "kernels" | "spaces"), rest @ ..] => (false, *kind, rest),
        rest => (false, "models", rest),
    };
    let has_verb = |at: usize| parts.get(at).is_some_and(|part| VERBS.contains(part));
    // Old IDs have no owner.
    let id_parts = if has_verb(1) && !has_verb(2) { 1 } else { parts.len().min(2) };
    let (id, parts) = parts.split_at(id_parts);
    let (verb, parts) = parts.split_first().map_or(("", parts), |(verb, rest)| (*verb, rest));
    // Clients encode the slashes of a revision. People do not.
    let (revision, parts) = match parts {
        ["refs", "pr" | "convert", _, ..] => parts.split_at(3),
        [] | [""] => (&["main"][..], &[][..]),
        _ => parts.split_at(1),
    };
    let decode = |parts: &[&str]| match percent_decode(&parts.join("/")) {
        Ok(text) => Ok(text.into_owned()),
        Err(error) => Err(HubError::new(400, "", error.to_string())),
    };
    let (id, revision, inner) = (decode(id)?, decode(revision)?, decode(parts)?);
    let call = match (method, is_api, verb) {
        (Method::Post, true, "paths-info") => Call::Paths,
        (Method::Get | Method::Head, false, "resolve") => Call::File(inner),
        (Method::Get | Method::Head, false, "raw") => Call::Raw(inner),
        (Method::Get | Method::Head, true, "" | "revision") if !id.is_empty() => Call::Info,
        (Method::Get | Method::Head, true, "tree") => Call::Tree(inner.trim_matches('/').to_owned()),
        (Method::Get | Method::Head, true, "refs") => Call::Refs,
        (Method::Get | Method::Head, true, "auth-check") => Call::Access,
        (Method::Get | Method::Head, ..) => return Err(unknown(path)),
        _ => {
            let text = "Weir caches the hub and takes no uploads or changes: unset HF_ENDPOINT for this call";
            return Err(HubError::new(403, "", text));
        }
    };
    match Revision::new(kind, &id, &revision) {
        Some(revision) => Ok((revision, call)),
        None if !weir_types::hub::KINDS.contains(&kind) => Err(unknown(path)),
        None => Err(HubError::new(
            404,
            NO_REPOSITORY,
            format!("{id:?} at {revision:?} is no valid name of a repository"),
        )),
    }
}

fn unknown(path: &str) -> HubError {
    let text = format!(
        "Weir serves the information, trees and files of repositories, and not /{path}: unset HF_ENDPOINT for this call"
    );
    HubError::new(501, "", text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_read_as_the_hub_reads_them() {
        let file = |path: &str| Call::File(path.into());
        for (path, kind, id, revision, call) in [
            ("a/b/resolve/main/x/y%20z", "models", "a/b", "main", file("x/y z")),
            ("gpt2/resolve/v1/tree/c", "models", "gpt2", "v1", file("tree/c")),
            ("a/tree/resolve/main/c", "models", "a/tree", "main", file("c")),
            ("datasets/a/b/resolve/refs%2Fpr%2F1/c", "datasets", "a/b", "refs/pr/1", file("c")),
            ("spaces/a/b/resolve/refs/convert/parquet/c", "spaces", "a/b", "refs/convert/parquet", file("c")),
            ("api/models/gpt2", "models", "gpt2", "main", Call::Info),
            ("api/models/gpt2/revision/v1", "models", "gpt2", "v1", Call::Info),
            ("api/datasets/a/b/tree/main/x%2Fy/", "datasets", "a/b", "main", Call::Tree("x/y".into())),
            ("api/models/a/b/refs", "models", "a/b", "main", Call::Refs),
        ] {
            assert_eq!(
                route(Method::Get, path),
                Ok((Revision::new(kind, id, revision).unwrap(), call)),
                "{path}"
            );
        }
        for (method, path, status) in [
            (Method::Get, "api/collections", 501),
            (Method::Get, "api/models", 501),
            (Method::Get, "api/models/a/b/commits/main", 501),
            (Method::Get, "a/%2E%2E/resolve/main/c", 404),
            (Method::Post, "api/repos/create", 403),
            (Method::Post, "api/models/a/b/preupload/main", 403),
        ] {
            assert_eq!(route(method, path).unwrap_err().status, status, "{path}");
        }
    }
}
