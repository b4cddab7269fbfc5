//! The markers of S3 clients in a Data Lake account, and the tags of blobs where Azure refuses requests for them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use weir_origin::{
    ChangeConditions, Credentials, ListQuery, OriginConfig, Origins, OriginsHandle, RemoteBucket,
};
use weir_types::Provider;

use super::blobs::Blobs;
use super::server::{Asked, Reply, Server};
use super::{call, object, run, send, start};

/// The paths of a container, each with `file` or `directory`.
type Paths = BTreeMap<String, &'static str>;

fn data() -> RemoteBucket {
    super::bucket(Provider::Azure, "data")
}

fn client(server: &Server) -> (Origins, OriginsHandle) {
    start(vec![OriginConfig::azure(server.url(), Credentials::Anonymous)])
}

fn error(status: u16, code: &str) -> Reply {
    Reply::new(status, "").with("x-ms-error-code", code)
}

/// A Data Lake, whose directories also exist while they are empty. It drops the slash at the end of a path.
fn answer(paths: &mut Paths, asked: &Asked) -> Reply {
    let path = asked.path["/data".len()..].trim_matches('/');
    let has_content = paths.keys().any(|other| other.starts_with(&format!("{path}/")));
    match (asked.method.as_str(), paths.get(path).copied()) {
        ("GET", _) if path.is_empty() => {
            let row = |(name, kind)| {
                format!(
                    "<Blob><Name>{name}</Name><ResourceType>{kind}</ResourceType><Content-Length>0</Content-Length></Blob>"
                )
            };
            let rows: String =
                paths.iter().filter(|(name, _)| name.starts_with(asked.param("prefix"))).map(row).collect();
            Reply::new(200, format!("<EnumerationResults><Blobs>{rows}</Blobs></EnumerationResults>"))
        }
        ("PUT", Some(_)) if asked.header("if-none-match") == "*" => error(409, "BlobAlreadyExists"),
        ("PUT", _) => {
            paths.insert(
                path.into(),
                if asked.header("x-ms-meta-hdi_isfolder") == "true" { "directory" } else { "file" },
            );
            Reply::new(201, "").with("ETag", "\"0x1\"")
        }
        (_, None) => error(404, "BlobNotFound"),
        ("DELETE", _) if has_content => error(409, "DirectoryIsNotEmpty"),
        ("DELETE", _) => {
            paths.remove(path);
            Reply::new(202, "")
        }
        (_, Some(kind)) => Reply::new(200, "").with("ETag", "\"0x1\"").with("x-ms-resource-type", kind),
    }
}

#[test]
fn a_marker_is_a_directory_and_never_a_file() {
    let paths = Arc::new(Mutex::new(Paths::new()));
    let shared = paths.clone();
    let (_running, handle) = client(&Server::start(move |asked| answer(&mut shared.lock().unwrap(), asked)));
    let put = |name| send(b"", handle.put(&data(), &object(name), call(b"")));
    let delete = |name| run(handle.delete(&data(), &object(name), ChangeConditions::default())).unwrap();
    let exists = |name| run(handle.head(&data(), &object(name))).is_ok();
    let stored = || Vec::from_iter(paths.lock().unwrap().iter().map(|(name, kind)| format!("{kind} {name}")));

    // The container is empty, so no listing shows that this is a Data Lake.
    assert!(!exists("out/"));
    for name in ["out/", "out/", "out/a/", "out/a/b/", "out/f"] {
        put(name).unwrap();
    }
    assert!(exists("out/") && !exists("out") && exists("out/f") && !exists("out/f/"));
    let query = ListQuery { prefix: "out/a/b/".into(), limit: 2, ..ListQuery::default() };
    assert_eq!(run(handle.list_page(&data(), query)).unwrap().entries[0].name.as_str(), "out/a/b/");

    assert!(put("out/f/").unwrap_err().to_string().contains("the name of a file"));
    ["out/f/", "out/", "out"].into_iter().for_each(|name| drop(delete(name)));
    assert_eq!(stored(), ["directory out", "directory out/a", "directory out/a/b", "file out/f"]);
    ["out/f", "out/"].into_iter().for_each(|name| drop(delete(name)));
    assert_eq!(stored(), ["directory out", "directory out/a", "directory out/a/b"]);
    ["out/a/b/", "out/a/", "out/"].into_iter().for_each(|name| drop(delete(name)));
    assert_eq!(stored(), [""; 0]);
}

#[test]
fn a_marker_is_a_plain_blob_in_a_flat_account() {
    let azure = Blobs::start();
    let (_running, handle) = client(&azure.server);
    send(b"", handle.put(&data(), &object("out/"), call(b""))).unwrap();
    assert_eq!(run(handle.head(&data(), &object("out/"))).unwrap().user, []);
    run(handle.delete(&data(), &object("out/"), ChangeConditions::default())).unwrap();
    assert!(azure.blob("data", "out/").is_none());
}

#[test]
fn a_blob_without_tags_needs_no_permission_for_tags() {
    for (status, code) in [(403, "AuthorizationPermissionMismatch"), (400, "InvalidQueryParameterValue")] {
        let (_running, handle) = client(&Server::start(move |asked| match asked.path.as_str() {
            _ if asked.param("comp") == "tags" => error(status, code),
            "/data/plain" => Reply::new(200, "x"),
            "/data/tagged" => Reply::new(200, "x").with("x-ms-tag-count", 1),
            _ => error(404, "BlobNotFound"),
        }));
        let tags = |name| run(handle.tags(&data(), &object(name)));
        assert_eq!(tags("plain"), Ok(Vec::new()));
        assert_eq!(tags("tagged").unwrap_err().refusal().unwrap().0, status);
        assert!(tags("missing").unwrap_err().is_absence());
        run(handle.set_tags(&data(), &object("plain"), Vec::new())).unwrap();
        assert!(run(handle.set_tags(&data(), &object("plain"), vec![("k".into(), "v".into())])).is_err());
    }
}
