//! Outages, refusals and unclear responses, as the cache, write-back and the operator get them.

use std::time::Duration;

use weir_origin::{ChangeConditions, Credentials, OriginError, Origins, OriginsHandle};
use weir_types::Classified as _;

use crate::support::script::Script;
use crate::support::{bucket, object, origins_with, run};

/// A server that answers a request for the key `STATUS-CODE` with that status and code.
fn start(credentials: Credentials) -> (Script, Origins, OriginsHandle) {
    let server = Script::start(|request| {
        let key = request.split(' ').nth(1).unwrap().rsplit('/').next().unwrap();
        let (status, code) = key.split_once('-').unwrap();
        let has_body = !request.starts_with("HEAD") && !code.is_empty();
        let body = if has_body { format!("<Error><Code>{code}</Code></Error>") } else { String::new() };
        format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}", body.len())
    });
    let (running, handle) = origins_with(&[&server.url()], |config| {
        config.throttled_max = Duration::ZERO;
        config.origins[0].credentials = credentials;
        config.origins[0].environment = Default::default();
    });
    (server, running, handle)
}

#[test]
fn responses_are_outages_refusals_or_unclear() {
    let (_server, _running, handle) = start(Credentials::key("id", "secret"));
    let check = |keys: &str, serves_stale: bool, may_take_effect: bool| {
        for key in keys.split(' ') {
            // Each bucket has its own rate limit.
            let at = |verb: &str| bucket(&format!("{}{verb}", key.to_lowercase()));
            let read = run(handle.head(&at("head"), &object(key))).unwrap_err();
            assert_eq!([read.class().is_outage(), read.is_temporary()], [serves_stale; 2], "{read}");
            let write =
                run(handle.delete(&at("delete"), &object(key), ChangeConditions::default())).unwrap_err();
            assert_eq!(matches!(write, OriginError::Unsure(_)), may_take_effect, "{write}");
            assert_eq!(write.is_temporary(), serves_stale || may_take_effect, "{write}");
        }
    };
    check("503-SlowDown 429- 503-ServerBusy 503-XMinioServerNotInitialized", true, false);
    check("503- 503-SlowDownWrite 503-RequestTimeout 500-InternalError 499- 520-", true, true);
    check("400-ExpiredToken 400- 401- 402- 403-AccessDenied 405- 409- 451- 501- 301- 307-", false, false);
    check("302- 303-", false, true);
}

#[test]
fn rejected_credentials_are_a_problem_until_a_request_succeeds() {
    for key in ["400-ExpiredToken", "400-InvalidToken", "403-InvalidAccessKeyId", "401-"] {
        let (server, _running, handle) = start(Credentials::key("id", "secret"));
        let error = run(handle.head(&bucket("bkt"), &object(key))).unwrap_err();
        assert_eq!(error.refusal(), Some((403, "AccessDenied")), "{error}");
        assert_eq!(handle.unauthenticated(), [(server.url(), error.to_string())].into());
        run(handle.head(&bucket("bkt"), &object("200-"))).unwrap();
        assert!(handle.unauthenticated().is_empty());
    }
}

#[test]
fn the_refusal_of_one_key_is_no_problem_of_the_credentials() {
    let (_server, _running, handle) = start(Credentials::key("id", "secret"));
    for key in ["400-InvalidRequest", "403-AccessDenied"] {
        run(handle.head(&bucket("bkt"), &object(key))).unwrap_err();
        assert!(handle.unauthenticated().is_empty(), "{key}");
    }
}

#[test]
fn missing_credentials_are_a_problem_and_no_outage() {
    let (server, _running, handle) = start(Credentials::Profile("absent".into()));
    let error = run(handle.head(&bucket("bkt"), &object("200-"))).unwrap_err();
    assert!(!error.class().is_outage() && handle.unauthenticated().contains_key(&server.url()), "{error}");
}
