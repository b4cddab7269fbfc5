//! Tests of the request that checks whether an object has changed.

use weir_origin::OriginError;

use crate::support::origin::FaultOrigin;
use crate::support::{bucket, object, origins, read, run};

#[test]
fn one_request_confirms_a_version_or_brings_the_new_one() {
    let origin = FaultOrigin::start();
    let (_running, handle) = origins(&[&origin.url()]);
    origin.put("o", b"old");
    let old = origin.object("o").unwrap().etag;
    let ask = |name| run(handle.get_unless(&bucket("b"), &object(name), old.clone()));
    assert!(ask("o").unwrap().is_none());
    origin.put("o", b"new");
    assert_eq!(run(read(&mut ask("o").unwrap().unwrap().chunks)), (b"new".to_vec(), Ok(())));
    assert_eq!(origin.count("GET"), 2);
    assert!(matches!(ask("gone"), Err(OriginError::NotFound { .. })));
}
