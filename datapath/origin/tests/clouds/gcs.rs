//! Google Cloud Storage: reads, listings, writes, and every source of credentials.

use weir_origin::{
    ChangeConditions, ContentHeaders, Credentials, ListQuery, ObjectHeaders, OriginConfig, OriginError,
    PutCall, RemoteBucket,
};
use weir_types::{Classified, Provider, RangeSpec};

use super::google::{Google, TOKEN};
use super::server::{Fault, Reply};
use super::{NAMES, call, content, list, object, read, run, send, start};

const MIB: usize = 1 << 20;
const PATH: &str = "/storage/v1/b/data/o";

fn bucket(name: &str) -> RemoteBucket {
    super::bucket(Provider::Gcp, name)
}

fn anonymous(google: &Google) -> Vec<OriginConfig> {
    vec![OriginConfig {
        project: "p1".into(),
        ..OriginConfig::gcs(google.server.url(), Credentials::Anonymous)
    }]
}

/// The beginning of the request for an object's bytes.
fn download(name: &str) -> String {
    format!("GET {PATH}/{name}?alt=media")
}

#[test]
fn an_object_is_read_with_its_resource() {
    let google = Google::start();
    let (_running, handle) = start(anonymous(&google));
    let (data, body) = (bucket("data"), content(1, 3 * MIB + 5));
    let generation = google.put("data", "dir/o", &body);
    assert_eq!(read(&handle, &data, "dir/o", None, None).unwrap(), body);
    assert_eq!(google.server.asked(), vec![format!("GET {PATH}/dir%2Fo"); 2]);
    let check = |range, from: usize, to: usize| {
        assert_eq!(read(&handle, &data, "dir/o", Some(range), Some(&generation)).unwrap(), body[from..to]);
    };
    check(RangeSpec::From(5, Some(9)), 5, 10);
    check(RangeSpec::From(MIB as u64, None), MIB, body.len());
    check(RangeSpec::Last(7), body.len() - 7, body.len());
    assert_eq!(google.server.asked().len(), 3, "further ranges need no resource");
    let facts = run(handle.head(&data, &object("dir/o"))).unwrap();
    assert_eq!(
        (facts.size, facts.etag.as_ref(), facts.version.as_ref()),
        (body.len() as u64, Some(&generation), Some(&generation))
    );
    assert!(facts.last_modified.is_some() && facts.checksum.is_some());
    google.put("data", "empty", b"");
    assert_eq!(read(&handle, &data, "empty", None, None).unwrap(), b"");

    // A stream that breaks goes on with the same generation, or fails.
    google.server.fail(&download("dir%2Fo"), Fault::Cut(MIB));
    assert_eq!(read(&handle, &data, "dir/o", None, None).unwrap(), body);
    google.server.fail(&download("dir%2Fo"), Fault::Cut(MIB));
    google.server.fail(&download("dir%2Fo"), Fault::Cut(MIB));
    let changed = run(async {
        let mut stream = handle.get(&data, &object("dir/o"), None, None).await.unwrap();
        stream.chunks.next_chunk().await.unwrap().unwrap();
        google.put("data", "dir/o", &body);
        loop {
            match stream.chunks.next_chunk().await {
                Ok(Some(_)) => {}
                done => break done,
            }
        }
    });
    assert!(matches!(changed, Err(OriginError::Changed { .. })), "{changed:?}");
    let other = read(&handle, &data, "dir/o", None, Some(&generation));
    assert!(matches!(other, Err(OriginError::Changed { .. })), "{other:?}");
}

#[test]
fn a_download_has_the_metadata_of_its_generation() {
    let google = Google::start();
    let (_running, handle) = start(anonymous(&google));
    let (data, name) = (bucket("data"), object("o"));
    let user = |range, etag| run(handle.get(&data, &name, range, etag)).unwrap().facts.user;
    let label = |value: &str| vec![("label".to_owned(), value.to_owned())];
    google.put("data", "o", b"old");
    let (old, _) = google.object("data", "o").unwrap();
    let generation = google.put("data", "o", b"new bytes");
    let range = || user(Some(RangeSpec::Last(1)), Some(generation.clone()));
    google.label("o", "Label", "cat");
    assert_eq!((range(), user(None, None)), (label("cat"), label("cat")));
    google.label("o", "Label", "dog");
    assert_eq!(range(), label("dog"));
    // The object is replaced between the two requests.
    google.label("o", "Label", "owl");
    google.server.fail(&format!("GET {PATH}/o?alt=json"), Fault::Answer(Reply::new(200, old.to_string())));
    assert_eq!(user(None, None), label("owl"));
}

/// The conditional GET that a read of the latest version sends. `tests/latest.rs` has the other cases.
#[test]
fn an_object_is_sent_again_only_if_it_has_changed() {
    let google = Google::start();
    let (_running, handle) = start(anonymous(&google));
    let (data, name) = (bucket("data"), object("dir/o"));
    let old = google.put("data", "dir/o", b"old");
    let ask = || run(handle.get_unless(&data, &name, old.clone()));
    assert!(ask().unwrap().is_none());
    google.put("data", "dir/o", b"new");
    let mut stream = ask().unwrap().unwrap();
    assert_eq!(run(stream.chunks.next_chunk()).unwrap().unwrap(), &b"new"[..]);
    assert_eq!(google.server.asked().len(), 3);
    // An ETag that this origin never gives, such as that of a bucket's former endpoint.
    assert!(run(handle.get_unless(&data, &name, "md5-1".into())).unwrap().is_some());
}

#[test]
fn errors_say_what_is_the_matter() {
    let google = Google::start();
    let (_running, handle) = start(anonymous(&google));
    let check = |b: &str, expected: &str, passes: bool| {
        let error = read(&handle, &bucket(b), "none", None, None).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
        assert_eq!(error.is_temporary(), passes, "{error}");
    };
    check("data", "gs://data/none is not at the origin", false);
    check("gone", "bucket gs://gone is not at the origin", false);
    check("private", "401 Unauthorized: Anonymous caller", false);
    // The client retries a temporary refusal, and reports it as temporary if it lasts.
    google.put("data", "busy", b"x");
    google.server.fail("GET", Fault::Answer(Reply::new(429, "").with("Retry-After", 1)));
    google.server.fail("GET", Fault::Answer(Reply::new(503, "")));
    assert_eq!(read(&handle, &bucket("data"), "busy", None, None).unwrap(), b"x");
    assert!(matches!(run(handle.head_bucket(&bucket("gone"))), Err(OriginError::BucketNotFound { .. })));
    assert_eq!(run(handle.head_bucket(&bucket("data"))).unwrap().region, "eu");
    google.server.fail(&download("none"), Fault::Answer(Reply::new(429, "").with("Retry-After", 100)));
    check("data", "429", true);
}

#[test]
fn listings_come_in_pages() {
    let google = Google::start();
    let (_running, handle) = start(anonymous(&google));
    let data = bucket("data");
    NAMES.iter().for_each(|name| drop(google.put("data", name, name.as_bytes())));
    let all = ListQuery { limit: 2, ..ListQuery::default() };
    assert_eq!(list(&handle, &data, &all), (NAMES.map(str::to_owned).to_vec(), 5));
    for name in NAMES {
        assert_eq!(read(&handle, &data, name, None, None).unwrap(), name.as_bytes(), "{name}");
    }
    let flat = ListQuery {
        delimiter: Some("/".into()),
        start_after: "a/".into(),
        limit: 1000,
        ..ListQuery::default()
    };
    assert_eq!(list(&handle, &data, &flat).0, ["dir/", "plus+and&=?#", "ünï/"]);
    let dir = ListQuery {
        prefix: "dir/".into(),
        start_after: "dir/one".into(),
        limit: 1000,
        ..ListQuery::default()
    };
    assert_eq!(list(&handle, &data, &dir).0, ["dir/two"]);
    let buckets = run(handle.list_buckets(Provider::Gcp)).unwrap();
    assert_eq!(buckets.iter().map(|b| b.name.as_str()).collect::<Vec<_>>(), ["data", "private"]);
}

#[test]
fn writes_return_the_generation() {
    let google = Google::start();
    let (_running, handle) = start(anonymous(&google));
    let data = bucket("data");
    let put = |name: &str, body: &[u8], call: PutCall| send(body, handle.put(&data, &object(name), call));
    let headers = ObjectHeaders {
        content: ContentHeaders {
            content_type: Some("text/plain; charset=utf-8".into()),
            disposition: Some("inline".into()),
            ..ContentHeaders::default()
        },
        user: vec![("owner".into(), "mé".into())],
        ..ObjectHeaders::default()
    };
    for (name, size) in [("empty", 0), ("dir/a b+c%2F&=", 3 * MIB + 1)] {
        let body = content(2, size);
        let written = put(name, &body, PutCall { headers: headers.clone(), ..call(&body) }).unwrap();
        assert_eq!(google.server.asked(), ["POST /upload/storage/v1/b/data/o"], "one request");
        let (resource, stored) = google.object("data", name).unwrap();
        assert_eq!((stored, resource["generation"].as_str()), (body, written.etag.as_deref()));
        let facts = run(handle.get(&data, &object(name), None, None)).unwrap().facts;
        assert_eq!((&facts.content, &facts.user), (&headers.content, &headers.user));
        google.server.asked();
    }

    // Conditions are about generations.
    let absent = ChangeConditions { if_none_match: Some("*".into()), if_match: None };
    let same = |etag: &str| ChangeConditions { if_match: Some(format!("\"{etag}\"")), if_none_match: None };
    let on = |conditions: &ChangeConditions| PutCall { conditions: conditions.clone(), ..call(b"new") };
    let first = put("c", b"new", on(&absent)).unwrap().etag.unwrap();
    let refused = put("c", b"new", on(&absent));
    assert!(matches!(refused, Err(OriginError::Changed { .. })), "{refused:?}");
    put("c", b"new", on(&same(&first))).unwrap();
    for etag in [first.as_str(), "d41d8cd98f00b204e9800998ecf8427e"] {
        let refused = put("c", b"new", on(&same(etag)));
        assert!(matches!(refused, Err(OriginError::Changed { .. })), "{refused:?}");
    }
    let exists = ChangeConditions { if_match: Some("*".into()), if_none_match: None };
    let refused = put("none", b"new", on(&exists));
    assert!(matches!(refused, Err(OriginError::Changed { .. })), "{refused:?}");
    // The answer to the first try is lost. The second try finds the object that the first one wrote.
    google.server.fail("POST", Fault::Lose);
    let written = put("lost", b"new", on(&absent)).unwrap();
    assert_eq!(google.object("data", "lost").unwrap().0["generation"].as_str(), written.etag.as_deref());

    let copied =
        run(handle.copy((&data, &object("lost")), (&data, &object("to/copy")), written.etag, None)).unwrap();
    assert_eq!(google.object("data", "to/copy").unwrap().0["generation"].as_str(), copied.etag.as_deref());
    run(handle.delete(&data, &object("lost"), ChangeConditions::default())).unwrap();
    run(handle.delete(&data, &object("lost"), ChangeConditions::default())).unwrap();
    let names: Vec<_> = (0..100).map(|i| object(&format!("many/{i}"))).collect();
    names.iter().for_each(|name| drop(google.put("data", name.as_str(), b"x")));
    google.server.fail("DELETE /storage/v1/b/data/o/many%2F7", Fault::Answer(Reply::new(403, "")));
    let deleted = run(handle.delete_many(&data, names.clone())).unwrap();
    let failed: Vec<_> = (0..100).filter(|i| deleted[*i].is_err()).collect();
    assert!(failed.len() == 1 && google.object("data", names[failed[0]].as_str()).is_some(), "{failed:?}");
}

#[test]
fn large_objects_are_uploaded_in_parts() {
    let google = Google::start();
    let (_running, handle) = start(anonymous(&google));
    let (data, name) = (bucket("data"), object("parts/a b"));
    let headers = ObjectHeaders { user: vec![("k".into(), "v".into())], ..ObjectHeaders::default() };
    let upload = run(handle.begin_upload(&data, &name, headers.clone())).unwrap();
    let parts = [content(3, MIB), content(4, 100)];
    let mut etags = Vec::new();
    google.server.fail("PUT", Fault::Lose);
    for (number, body) in (1..).zip(&parts) {
        let part = PutCall { part: Some((upload.clone(), number)), ..call(body) };
        etags.push((number, send(body, handle.put(&data, &name, part)).unwrap().etag.unwrap()));
    }
    let absent = ChangeConditions { if_none_match: Some("*".into()), if_match: None };
    let refused = run(handle.complete_upload(&data, &name, upload.clone(), etags.clone(), absent));
    assert_eq!(refused.unwrap_err().refusal(), Some((501, "NotImplemented")));
    let done = handle.complete_upload(&data, &name, upload, etags, ChangeConditions::default());
    let written = run(done).unwrap();
    let (resource, body) = google.object("data", name.as_str()).unwrap();
    assert_eq!((resource["generation"].as_str(), body), (written.etag.as_deref(), parts.concat()));
    let upload = run(handle.begin_upload(&data, &name, headers)).unwrap();
    run(handle.abort_upload(&data, &name, upload.clone())).unwrap();
    run(handle.abort_upload(&data, &name, upload)).unwrap();
    assert_eq!(google.uploads(), 0);
}

/// All variables come from the test. They name the address of the metadata server, so no request can reach a real one.
#[test]
fn every_source_gives_the_token() {
    let google = Google::start();
    google.put("private", "o", b"secret");
    let home = tempfile::tempdir().unwrap();
    let url = google.server.url();
    let key = include_str!("../../../../net/auth/tests/keys/issuer.key");
    let file = |name: &str, json: serde_json::Value| {
        let path = home.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, json.to_string()).unwrap();
        path.display().to_string()
    };
    let account = serde_json::json!({
        "type": "service_account", "client_email": "me", "private_key": key, "token_uri": format!("{url}/token"), "project_id": "p1",
    });
    let login = serde_json::json!({
        "type": "authorized_user", "client_id": "i", "client_secret": "s", "refresh_token": "login", "token_uri": format!("{url}/token"),
    });
    std::fs::write(home.path().join("subject"), r#"{"t":"from-kubernetes"}"#).unwrap();
    let federated = serde_json::json!({
        "type": "external_account", "audience": "a", "subject_token_type": "jwt", "token_url": format!("{url}/token"),
        "service_account_impersonation_url": format!("{url}/impersonate"),
        "credential_source": {"file": home.path().join("subject"), "format": {"type": "json", "subject_token_field_name": "t"}},
    });
    let other = serde_json::json!({
        "type": "impersonated_service_account", "service_account_impersonation_url": format!("{url}/impersonate"),
        "source_credentials": account,
    });
    let check = |credentials: &str, variables: &[(&str, &str)], expected: Result<(), &str>| {
        let home = home.path().display().to_string();
        let fixed = [("HOME", home.as_str()), ("GCE_METADATA_HOST", &url["http://".len()..])];
        let config = OriginConfig {
            environment: fixed.iter().chain(variables).copied().collect(),
            ..OriginConfig::gcs(url.clone(), Credentials::Google(credentials.into()))
        };
        let (_running, handle) = start(vec![config]);
        match (read(&handle, &bucket("private"), "o", None, None), expected) {
            (Ok(body), Ok(())) => assert_eq!(body, b"secret"),
            (Err(error), Err(part)) => assert!(error.to_string().contains(part), "{part}: {error}"),
            (got, _) => panic!("{credentials}: {got:?}"),
        }
    };
    let named = file("account.json", account.clone());
    check(&named, &[], Ok(()));
    check("", &[("GOOGLE_APPLICATION_CREDENTIALS", &named)], Ok(()));
    check("", &[], Ok(()));
    assert!(google.server.asked().iter().any(|line| line.contains("computeMetadata")));
    file(".config/gcloud/application_default_credentials.json", login.clone());
    check("", &[], Ok(()));
    assert!(google.server.asked().iter().all(|line| !line.contains("computeMetadata")));
    check(&file("federated.json", federated), &[], Ok(()));
    check(&file("other.json", other), &[], Ok(()));
    let mut expired = login;
    expired["refresh_token"] = "old".into();
    check(&file("expired.json", expired), &[], Err("Token has been expired or revoked"));
    check(
        &file("bad.json", serde_json::json!({"type": "service_account"})),
        &[],
        Err("expected a service account's key"),
    );
    check("/nonexistent", &[], Err("no file"));
    assert_eq!(TOKEN, "storage-token");
}
