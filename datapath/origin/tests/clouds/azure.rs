//! Azure Blob Storage: reads, listings, writes, and every source of credentials.

use weir_origin::{
    ChangeConditions, ContentHeaders, Credentials, ListQuery, ObjectHeaders, OriginConfig, OriginError,
    PutCall, RemoteBucket,
};
use weir_types::{Provider, RangeSpec};

use super::blobs::Blobs;
use super::server::{Fault, Reply};
use super::{call, content, list, object, read, run, send, start};

const MIB: usize = 1 << 20;

pub(super) fn bucket(name: &str) -> RemoteBucket {
    super::bucket(Provider::Azure, name)
}

pub(super) fn anonymous(azure: &Blobs) -> Vec<OriginConfig> {
    vec![OriginConfig::azure(azure.server.url(), Credentials::Anonymous)]
}

#[test]
fn a_blob_is_read_in_one_request() {
    let azure = Blobs::start();
    let (_running, handle) = start(anonymous(&azure));
    let (data, body) = (bucket("data"), content(1, 3 * MIB + 5));
    let etag = azure.put("data", "dir/o", &body);
    assert_eq!(read(&handle, &data, "dir/o", None, None).unwrap(), body);
    assert_eq!(azure.server.asked(), ["GET /data/dir/o"]);
    let check = |range, from: usize, to: usize| {
        assert_eq!(read(&handle, &data, "dir/o", Some(range), Some(&etag)).unwrap(), body[from..to]);
    };
    check(RangeSpec::From(5, Some(9)), 5, 10);
    check(RangeSpec::Last(7), body.len() - 7, body.len());
    check(RangeSpec::Last(u64::MAX), 0, body.len());
    azure.put("data", "empty", b"");
    assert_eq!(read(&handle, &data, "empty", None, None).unwrap(), b"");
    let none = read(&handle, &data, "empty", Some(RangeSpec::Last(1)), None);
    assert!(matches!(none, Err(OriginError::Range { size: 0, .. })), "{none:?}");

    // A stream that breaks goes on with the same version.
    azure.server.fail("GET", Fault::Cut(MIB));
    assert_eq!(read(&handle, &data, "dir/o", None, None).unwrap(), body);
    let latest = || run(handle.get_unless(&data, &object("dir/o"), etag.clone())).unwrap();
    assert!(latest().is_none());
    azure.put("data", "dir/o", b"new");
    assert!(latest().is_some());
    let other = read(&handle, &data, "dir/o", Some(RangeSpec::Last(1)), Some(&etag));
    assert!(matches!(other, Err(OriginError::Changed { .. })), "{other:?}");
}

#[test]
fn errors_say_what_is_the_matter() {
    let azure = Blobs::start();
    let (_running, handle) = start(anonymous(&azure));
    let check = |b: &str, name: &str, expected: &str| {
        let error = read(&handle, &bucket(b), name, None, None).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    };
    check("data", "none", "az://data/none is not at the origin");
    check("gone", "o", "bucket az://gone is not at the origin");
    check("private", "o", "401 Unauthorized: NoAuthenticationInformation.");
    check("data", "a./b", "Azure has no names with a part that ends with a dot");
    check("data", "a\\b", "Azure has no names with a backslash");
    check("data", "a/../b", "Azure has no names with a part that ends with a dot");
    azure.put("data", "busy", b"x");
    azure.server.fail("GET", Fault::Answer(Reply::new(503, "").with("x-ms-error-code", "ServerBusy")));
    assert_eq!(read(&handle, &bucket("data"), "busy", None, None).unwrap(), b"x");
    assert!(matches!(run(handle.head_bucket(&bucket("gone"))), Err(OriginError::BucketNotFound { .. })));
}

#[test]
fn listings_come_in_pages() {
    let azure = Blobs::start();
    let (_running, handle) = start(anonymous(&azure));
    let (data, names) = (bucket("data"), ["a&b", "a+ b", "dir/one", "dir/two", "z"]);
    names.iter().for_each(|name| drop(azure.put("data", name, name.as_bytes())));
    let all = ListQuery { limit: 2, ..ListQuery::default() };
    assert_eq!(list(&handle, &data, &all), (names.map(str::to_owned).to_vec(), 3));
    for name in names {
        assert_eq!(read(&handle, &data, name, None, None).unwrap(), name.as_bytes(), "{name}");
    }
    let flat = ListQuery { delimiter: Some("/".into()), limit: 1000, ..ListQuery::default() };
    assert_eq!(list(&handle, &data, &flat).0, ["a&b", "a+ b", "dir/", "z"]);
    // Azure cannot begin after a name.
    let after = ListQuery { start_after: "dir/one".into(), limit: 1, ..ListQuery::default() };
    assert_eq!(list(&handle, &data, &after).0, ["dir/two", "z"]);
    let buckets = run(handle.list_buckets(Provider::Azure)).unwrap();
    assert_eq!(buckets.iter().map(|b| b.name.as_str()).collect::<Vec<_>>(), ["data", "private"]);
}

#[test]
fn writes_reach_the_container() {
    let azure = Blobs::start();
    let (_running, handle) = start(anonymous(&azure));
    let (data, name) = (bucket("data"), object("dir/new"));
    let headers = ObjectHeaders {
        content: ContentHeaders { content_type: Some("text/x".into()), ..ContentHeaders::default() },
        user: vec![("my-key".into(), "v".into())],
        ..ObjectHeaders::default()
    };
    let body = content(2, MIB + 1);
    let written =
        send(&body, handle.put(&data, &name, PutCall { headers: headers.clone(), ..call(&body) })).unwrap();
    let stored = azure.blob("data", "dir/new").unwrap();
    assert!(stored.body == body && written.etag.as_ref() == Some(&stored.etag));
    let facts = run(handle.head(&data, &name)).unwrap();
    assert_eq!(
        (facts.user, facts.content.content_type),
        (headers.user.clone(), headers.content.content_type.clone())
    );

    let absent = ChangeConditions { if_none_match: Some("*".into()), ..ChangeConditions::default() };
    let again = PutCall { conditions: absent.clone(), ..call(b"x") };
    let refused = send(b"x", handle.put(&data, &name, again));
    assert!(matches!(refused, Err(OriginError::Changed { .. })), "{refused:?}");
    // The answer to the first try is lost.
    azure.server.fail("PUT", Fault::Lose);
    let once = PutCall { conditions: absent, ..call(b"once") };
    let done = send(b"once", handle.put(&data, &object("once"), once)).unwrap();
    assert_eq!(done.etag, azure.blob("data", "once").map(|blob| blob.etag));

    let upload = run(handle.begin_upload(&data, &object("parts"), headers)).unwrap();
    let (parts, mut listed) = ([content(3, MIB), content(4, 10), Vec::new()], Vec::new());
    for (number, part) in (1..).zip(&parts) {
        let call = PutCall { part: Some((upload.clone(), number)), ..call(part) };
        listed.push((number, send(part, handle.put(&data, &object("parts"), call)).unwrap().etag.unwrap()));
    }
    let done = handle.complete_upload(&data, &object("parts"), upload, listed, ChangeConditions::default());
    let done = run(done).unwrap();
    let blob = azure.blob("data", "parts").unwrap();
    assert!(blob.body == parts.concat() && done.etag == Some(blob.etag));
    assert_eq!(blob.fields["content-type"], "text/x");

    let gone = run(handle.delete_many(&data, vec![name.clone(), object("never")])).unwrap();
    assert_eq!((gone, azure.blob("data", "dir/new").is_none()), (vec![Ok(()), Ok(())], true));
}

#[test]
fn a_name_that_azure_would_alter_changes_no_other_blob() {
    for (azure, name, is_refused) in [
        (Blobs::start(), "d\\f", true),
        (Blobs::start(), "d//f", false),
        (Blobs::start_lake(), "d//f", true),
        (Blobs::start_lake(), "d/f//", true),
    ] {
        let (_running, handle) = start(anonymous(&azure));
        let (data, name, etag) = (bucket("data"), object(name), azure.put("data", "d/f", b"old"));
        for done in [
            send(b"new", handle.put(&data, &name, call(b"new"))).map(drop),
            run(handle.begin_upload(&data, &name, ObjectHeaders::default())).map(drop),
            run(handle.delete(&data, &name, ChangeConditions::default())).map(drop),
        ] {
            assert_eq!(
                done.err().map(|e| e.to_string().contains("no names with")),
                is_refused.then_some(true)
            );
        }
        assert_eq!(azure.blob("data", "d/f").unwrap().etag, etag, "{name}");
    }
}

#[test]
fn a_blob_with_snapshots_is_not_deleted() {
    let azure = Blobs::start();
    let (_running, handle) = start(anonymous(&azure));
    azure.put("data", "o", b"x");
    azure.snapshot("o");
    let error = run(handle.delete(&bucket("data"), &object("o"), ChangeConditions::default())).unwrap_err();
    assert!(error.to_string().contains("Delete the snapshots"), "{error}");
    assert!(azure.blob("data", "o").is_some());
}

#[test]
fn blocks_take_the_length_of_those_that_another_program_left() {
    let azure = Blobs::start();
    let (_running, handle) = start(anonymous(&azure));
    let (data, name) = (bucket("data"), object("o"));
    for (id_bytes, fits) in [(14, true), (36, true), (64, true), (4, false)] {
        azure.stage("o", &"7".repeat(id_bytes));
        let upload = run(handle.begin_upload(&data, &name, ObjectHeaders::default())).unwrap();
        let part = PutCall { part: Some((upload.clone(), 1)), ..call(b"part") };
        let done = send(b"part", handle.put(&data, &name, part)).and_then(|_| {
            let parts = vec![(1, String::new())];
            run(handle.complete_upload(&data, &name, upload, parts, ChangeConditions::default()))
        });
        assert_eq!(
            done.err().map(|error| data.has_lost_parts(&error)),
            (!fits).then_some(true),
            "{id_bytes}"
        );
    }
    assert_eq!(azure.blob("data", "o").unwrap().body, b"part");
}

#[test]
fn every_source_gives_access() {
    let azure = Blobs::start();
    azure.put("private", "o", b"x");
    let (url, dir) = (azure.server.url(), tempfile::tempdir().unwrap());
    let file = dir.path().join("token");
    std::fs::write(&file, "from-kubernetes\n").unwrap();
    let identity =
        [("AZURE_TENANT_ID", "tenant"), ("AZURE_CLIENT_ID", "client"), ("AZURE_AUTHORITY_HOST", &url)];
    let check = |credentials: Credentials, variables: &[(&str, &str)], expected: Result<&[u8], &str>| {
        // Always point the managed identity at the test's server, so that no request reaches a real metadata service.
        let own = [("AZURE_POD_IDENTITY_AUTHORITY_HOST", url.as_str())];
        let environment = own.iter().chain(variables).copied().collect();
        let config = OriginConfig { environment, ..OriginConfig::azure(url.clone(), credentials) };
        let (_running, handle) = start(vec![config]);
        match (read(&handle, &bucket("private"), "o", None, None), expected) {
            (Ok(got), Ok(expected)) => assert_eq!(got, expected),
            (Err(error), Err(expected)) => assert!(error.to_string().contains(expected), "{error}"),
            (got, _) => panic!("{variables:?}: {got:?}"),
        }
    };
    check(Credentials::key("account", "a2V5"), &[], Ok(b"x"));
    check(Credentials::Sas("?sv=2020&sig=s%2Fg%2B".into()), &[], Ok(b"x"));
    check(Credentials::Azure, &[&identity[..], &[("AZURE_CLIENT_SECRET", "secret")]].concat(), Ok(b"x"));
    let refused = [&identity[..], &[("AZURE_CLIENT_SECRET", "old")]].concat();
    check(Credentials::Azure, &refused, Err("invalid_client The secret has expired."));
    let file = [("AZURE_FEDERATED_TOKEN_FILE", file.to_str().unwrap())];
    check(Credentials::Azure, &[&identity[..], &file].concat(), Ok(b"x"));
    check(Credentials::Azure, &[], Ok(b"x"));
    let endpoint = format!("{url}/msi/token");
    check(Credentials::Azure, &[("IDENTITY_ENDPOINT", &endpoint), ("IDENTITY_HEADER", "header")], Ok(b"x"));
}
