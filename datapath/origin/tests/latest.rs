//! Tests of the request that checks whether an object has changed.

use futures_util::future::join_all;
use weir_origin::{Call, NewVersion, OriginError, OriginsHandle};
use weir_types::{Bucket, BucketName, Provider};

use crate::support::origin::{Fault, FaultOrigin};
use crate::support::{bucket, object, origins, read, run};

fn ask(handle: &OriginsHandle, name: &str, etag: &str) -> Call<Option<NewVersion>> {
    let local = Bucket::global(Provider::Aws, BucketName::new("b").unwrap());
    handle.get_unless(&local, &bucket("b"), &object(name), etag.to_owned())
}

#[test]
fn one_request_answers_all_callers() {
    let origin = FaultOrigin::start();
    let (_running, handle) = origins(&[&origin.url()]);
    for (name, body) in [("o", &b"old"[..]), ("other", b"")] {
        origin.put(name, body);
    }
    let old = origin.object("o").unwrap().etag;
    for changes in [false, true] {
        let before = origin.count("GET");
        origin.fail("GET", &[Fault::HoldBefore]);
        let calls: Vec<_> = (0..20).map(|_| ask(&handle, "o", &old)).collect();
        origin.wait_for_held();
        // Calls start in order. So when this call returns, all earlier ones have joined the first request.
        run(ask(&handle, "other", "x")).unwrap();
        if changes {
            origin.put("o", b"new");
        }
        origin.release();
        let answers = run(join_all(calls)).into_iter().map(Result::unwrap);
        let new: Vec<NewVersion> = answers.flatten().collect();
        assert_eq!((new.len(), origin.count("GET") - before), (if changes { 20 } else { 0 }, 2));
        let mut streams: Vec<_> = new.iter().filter_map(NewVersion::take).collect();
        assert_eq!(streams.len(), usize::from(changes));
        for (stream, download) in &mut streams {
            assert_eq!(run(read(&mut stream.chunks)), (b"new".to_vec(), Ok(())));
            assert!(download.keep().is_some());
        }
    }
    let gone = run(ask(&handle, "gone", &old)).unwrap_err();
    assert!(matches!(gone, OriginError::NotFound { .. }), "{gone}");
}

/// The caller whose request is under way goes away. Another one asks again.
#[test]
fn a_caller_that_leaves_takes_no_answer_along() {
    let origin = FaultOrigin::start();
    let (_running, handle) = origins(&[&origin.url()]);
    origin.put("o", b"old");
    let old = origin.object("o").unwrap().etag;
    origin.fail("GET", &[Fault::HoldBefore]);
    let first = ask(&handle, "o", &old);
    origin.wait_for_held();
    let second = ask(&handle, "o", &old);
    drop(first);
    assert!(run(second).unwrap().is_none());
}
