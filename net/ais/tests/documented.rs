//! Compares the AIS tables of docs/reference/api.md with the router and the readers of action messages.

use std::fmt::Debug;

use weir_ais::{
    AisError, AisOp, BatchRoute, BucketDelete, BucketGet, BucketPatch, BucketPost, BucketPut, ClusterPut,
    DaemonPut, DeleteAction, MountpathMsg, ObjectOp, ObjectsPost, PostAction, route,
};
use weir_http::Method;

const PAGE: &str = include_str!("../../../docs/reference/api.md");
/// The source files that match on the names of actions. `ROUTES` is the file that matches on the names of queries.
const ACTIONS: [&str; 7] = [
    include_str!("../src/archive_action.rs"),
    include_str!("../src/bucket_action.rs"),
    include_str!("../src/cluster_action.rs"),
    include_str!("../src/mountpath_action.rs"),
    include_str!("../src/node_action.rs"),
    include_str!("../src/object_action.rs"),
    include_str!("../src/promote_action.rs"),
];
const ROUTES: &str = include_str!("../src/route.rs");

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Outcome {
    Served,
    /// Refused with an error that names the call.
    Refused,
    /// Answered with the error for a call that does not exist in AIS either.
    Unknown,
}

/// The rows of the table under a heading, as cells, without the table's own header row.
fn rows(heading: &str) -> Vec<Vec<&'static str>> {
    let (_, section) =
        PAGE.split_once(&format!("\n### {heading}\n")).expect("the heading is in docs/reference/api.md");
    let section = section.split("\n#").next().unwrap_or_default();
    let calls = section.lines().filter(|line| line.starts_with("| `") && line.contains(" /"));
    calls.map(|row| row.trim_matches('|').split('|').map(str::trim).collect()).collect()
}

/// The texts between backticks in a cell.
fn code(cell: &str) -> Vec<&str> {
    cell.split('`').skip(1).step_by(2).collect()
}

/// The outcome for an action. The message has no value, so an error about the value shows that the action is
/// known.
fn outcome<T: Debug>(read: Result<T, AisError>) -> Outcome {
    match read {
        Ok(action) if format!("{action:?}").starts_with("Unsupported(") => Outcome::Refused,
        Err(AisError::KubernetesRequired) => Outcome::Refused,
        Err(AisError::Action { .. } | AisError::Path { .. } | AisError::Method { .. }) => Outcome::Unknown,
        Ok(_) | Err(_) => Outcome::Served,
    }
}

fn served(request: &str, action: &str) -> Outcome {
    let (method, target) = request.split_once(' ').expect("a method and a target");
    let method = Method::parse(method).expect("a method");
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    if method == Method::Post && [weir_ais::direct::PATH, weir_ais::direct::MEMBERS_PATH].contains(&path) {
        return Outcome::Served;
    }
    if BatchRoute::claims(path) {
        return outcome(BatchRoute::read(method, path, query));
    }
    let op = match route(method, path, query) {
        Ok(op) => op,
        refused => return outcome(refused),
    };
    let message = format!(r#"{{"action":"{action}"}}"#);
    let body = message.as_bytes();
    match op {
        _ if action.is_empty() => outcome(Ok(op)),
        AisOp::Object { op: ObjectOp::Delete { upload }, .. } => outcome(DeleteAction::read(body, upload)),
        AisOp::Object { op: ObjectOp::Post { upload }, bucket, .. } => {
            outcome(PostAction::read(body, upload, &bucket))
        }
        AisOp::ObjectsPost { .. } => outcome(ObjectsPost::read(body)),
        AisOp::BucketGet(_) => outcome(BucketGet::read(body, Default::default())),
        AisOp::BucketPost { bucket, to, presence, .. } => {
            outcome(BucketPost::read(body, &bucket, to.as_ref(), presence))
        }
        AisOp::BucketPut { bucket } => outcome(BucketPut::read(body, &bucket)),
        AisOp::BucketPatch { .. } => outcome(BucketPatch::read(body)),
        AisOp::BucketDelete { bucket, .. } => outcome(BucketDelete::read(body, &bucket)),
        AisOp::ClusterPut { assignments, .. } => outcome(ClusterPut::read(assignments, body)),
        AisOp::DaemonPut { assignments } => outcome(DaemonPut::read(assignments, body)),
        AisOp::Mountpaths { .. } => outcome(MountpathMsg::read(body)),
        other => panic!("{request} takes no action: {other:?}"),
    }
}

/// Checks each request of a table with each of its actions.
fn check(heading: &str, expected: Outcome) {
    let rows = rows(heading);
    assert!(!rows.is_empty(), "docs/reference/api.md, {heading}: expected a table of calls");
    for row in rows {
        let [request, action, ..] = row.as_slice() else { panic!("{row:?}: expected two cells or more") };
        // A table of queries has no column for actions.
        let actions = if row.len() == 3 { code(action) } else { Vec::new() };
        for action in if actions.is_empty() { vec![""] } else { actions } {
            for request in code(request) {
                assert_eq!(
                    served(request, action),
                    expected,
                    "docs/reference/api.md, {heading}: {request} {action}"
                );
            }
        }
    }
}

#[test]
fn calls_are_served_as_documented() {
    for heading in [
        "AIS objects",
        "AIS buckets",
        "AIS jobs",
        "AIS cluster and nodes",
        "AIS calls on datasets",
        "Console API",
    ] {
        check(heading, Outcome::Served);
    }
}

#[test]
fn refusals_are_answered_as_documented() {
    check("Unsupported AIS calls", Outcome::Refused);
}

/// The string literals in the match patterns of `source`: the names of the actions or queries that it knows.
fn patterns(source: &str) -> impl Iterator<Item = &str> {
    let code = source.split("#[cfg(test)]").next().unwrap_or_default();
    let patterns = code.lines().filter_map(|line| Some(line.split_once("=>")?.0));
    let texts = patterns.flat_map(|pattern| pattern.split('"').skip(1).step_by(2));
    texts.filter(|text| text.contains(char::is_alphabetic))
}

#[test]
fn every_action_and_query_is_documented() {
    let queries: String =
        ROUTES.lines().filter(|line| line.contains("=> What::")).collect::<Vec<_>>().join("\n");
    let names: Vec<&str> = ACTIONS.into_iter().flat_map(patterns).chain(patterns(&queries)).collect();
    assert!(names.len() > 50, "only {} names were found", names.len());
    let missing: Vec<&str> = names.into_iter().filter(|name| !PAGE.contains(&format!("`{name}`"))).collect();
    assert!(missing.is_empty(), "docs/reference/api.md: add a row for {missing:?}");
}
