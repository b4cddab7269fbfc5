//! Answers to changes that do not say whether the change was carried out.

use weir_origin::{ChangeConditions, Credentials, ObjectHeaders, OriginConfig, OriginError, PutCall};
use weir_types::Provider;

use super::blobs::Blobs;
use super::google::Google;
use super::server::{Fault, Reply};
use super::{bucket, call, object, run, send, start};

#[test]
fn only_a_clear_refusal_says_that_nothing_changed() {
    let (google, azure) = (Google::start(), Blobs::start());
    let gcs = OriginConfig::gcs(google.server.url(), Credentials::Anonymous);
    let (_running, handle) =
        start(vec![gcs, OriginConfig::azure(azure.server.url(), Credentials::Anonymous)]);
    for (server, provider, put) in
        [(&google.server, Provider::Gcp, "POST"), (&azure.server, Provider::Azure, "PUT")]
    {
        let (data, name) = (bucket(provider, "data"), object("o"));
        for (status, is_clear) in
            [(400, true), (403, true), (303, false), (499, false), (520, false), (524, false)]
        {
            server.fail(put, Fault::Answer(Reply::new(status, "")));
            let written = send(b"new", handle.put(&data, &name, call(b"new"))).map(drop);
            server.fail("DELETE", Fault::Answer(Reply::new(status, "")));
            let deleted = run(handle.delete(&data, &name, ChangeConditions::default()));
            for error in [written.unwrap_err(), deleted.unwrap_err()] {
                assert_eq!(
                    matches!(error, OriginError::Unsure(_)),
                    !is_clear,
                    "{provider:?} {status}: {error}"
                );
            }
        }
    }
}

#[test]
fn a_success_with_an_unreadable_body_is_unsure() {
    let google = Google::start();
    let (_running, handle) = start(vec![OriginConfig::gcs(google.server.url(), Credentials::Anonymous)]);
    let (data, name) = (bucket(Provider::Gcp, "data"), object("o"));
    let garble = || google.server.fail("POST", Fault::Answer(Reply::new(200, "{\"gener")));
    let id = run(handle.begin_upload(&data, &name, ObjectHeaders::default())).unwrap();
    let part = PutCall { part: Some((id.clone(), 1)), ..call(b"part") };
    let parts = vec![(1, send(b"part", handle.put(&data, &name, part)).unwrap().etag.unwrap())];
    garble();
    let completed = run(handle.complete_upload(&data, &name, id, parts, ChangeConditions::default()));
    garble();
    let written = send(b"new", handle.put(&data, &name, call(b"new")));
    garble();
    let copied = run(handle.copy((&data, &name), (&data, &object("copy")), None, None));
    for done in [completed, written, copied] {
        assert!(matches!(done, Err(OriginError::Unsure(_))), "{done:?}");
    }
}
