//! Requests that an origin refuses once: the client learns from the answer and repeats them.

use std::sync::Barrier;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_executor::block_on;
use weir_origin::{Credentials, OriginConfig, Origins, OriginsConfig, OriginsHandle, RemoteBucket};
use weir_types::{Bucket, BucketName, ObjectName, Provider};

use crate::fake;
use crate::fake::{Answer, Asked, Fake};

fn start(origin: OriginConfig) -> (Origins, OriginsHandle) {
    let origins =
        Origins::start(OriginsConfig { origins: vec![origin], ..OriginsConfig::default() }).unwrap();
    let handle = origins.handle();
    (origins, handle)
}

fn names() -> (RemoteBucket, ObjectName) {
    let bucket = RemoteBucket::of(&Bucket::global(Provider::Aws, BucketName::new("b").unwrap()));
    (bucket, ObjectName::new("o").unwrap())
}

/// The ETag of the object.
fn seen(handle: &OriginsHandle) -> String {
    let (bucket, object) = names();
    block_on(handle.head(&bucket, &object)).unwrap().etag.unwrap()
}

#[test]
fn a_bucket_in_another_region_costs_one_request() {
    fn elsewhere(asked: &Asked) -> Answer {
        match asked.head.contains("/eu-west-9/s3/") {
            true => fake::s3(asked),
            false => ("301 Moved Permanently", "x-amz-bucket-region: eu-west-9\r\n".into(), String::new()),
        }
    }
    let server = Fake::start(elsewhere);
    for region in ["", "us-west-2"] {
        let before = server.asked().len();
        let credentials = Credentials::key("id", "secret");
        let (_running, handle) =
            start(OriginConfig { credentials, region: region.into(), ..OriginConfig::s3(&server.url) });
        assert_eq!([seen(&handle), seen(&handle), seen(&handle)], ["id"; 3]);
        assert_eq!(server.asked().len() - before, 4, "{region}");
    }
}

#[test]
fn all_requests_that_went_to_the_wrong_region_are_repeated() {
    const TOGETHER: usize = 8;
    fn elsewhere(asked: &Asked) -> Answer {
        static ALL_SENT: Barrier = Barrier::new(TOGETHER);
        if asked.head.contains("/eu-west-9/s3/") {
            return ("200 OK", String::new(), String::new());
        }
        ALL_SENT.wait();
        ("301 Moved Permanently", "x-amz-bucket-region: eu-west-9\r\n".into(), String::new())
    }
    let server = Fake::start(elsewhere);
    let (_running, handle) = start(OriginConfig {
        credentials: Credentials::key("id", "secret"),
        ..OriginConfig::s3(&server.url)
    });
    let (bucket, object) = names();
    let heads: Vec<_> = (0..TOGETHER / 2).map(|_| handle.head(&bucket, &object)).collect();
    let deletions: Vec<_> =
        (0..TOGETHER / 2).map(|_| handle.delete(&bucket, &object, Default::default())).collect();
    heads.into_iter().for_each(|head| drop(block_on(head).unwrap()));
    deletions.into_iter().for_each(|deletion| drop(block_on(deletion).unwrap()));
    assert_eq!(server.asked().len(), 2 * TOGETHER);
}

#[test]
fn a_slow_and_busy_metadata_service_gives_its_token() {
    fn busy(asked: &Asked) -> Answer {
        static ASKED: AtomicUsize = AtomicUsize::new(0);
        if !asked.line.ends_with("/node-role") {
            return fake::aws(asked);
        }
        match ASKED.fetch_add(1, Ordering::SeqCst) {
            0 => ("429 Too Many Requests", String::new(), String::new()),
            1 => ("410 Gone", String::new(), String::new()),
            _ => {
                // Longer than the time limit to connect.
                std::thread::sleep(std::time::Duration::from_millis(1200));
                fake::aws(asked)
            }
        }
    }
    let (metadata, s3) = (Fake::start(busy), Fake::start(fake::s3));
    let variables = [("HOME", "/nonexistent"), ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &metadata.url)];
    let environment = variables.into_iter().collect();
    let (_running, handle) =
        start(OriginConfig { credentials: Credentials::Chain, environment, ..OriginConfig::s3(&s3.url) });
    assert_eq!(seen(&handle), "INSTANCE");
}

#[test]
fn a_request_with_an_ended_credential_is_repeated_with_the_next() {
    /// Each credential is good for three requests.
    fn short(asked: &Asked) -> Answer {
        static USED: AtomicUsize = AtomicUsize::new(0);
        match asked.line.as_str() {
            "GET /pod" => {
                USED.store(0, Ordering::SeqCst);
                fake::aws(asked)
            }
            _ if USED.fetch_add(1, Ordering::SeqCst) < 3 => fake::s3(asked),
            _ => ("400 Bad Request", "Content-Length: 300\r\n".into(), String::new()),
        }
    }
    let server = Fake::start(short);
    let pod = format!("{}/pod", server.url);
    let variables = [
        ("HOME", "/nonexistent"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &pod),
    ];
    let environment = variables.into_iter().collect();
    let (_running, handle) =
        start(OriginConfig { credentials: Credentials::Chain, environment, ..OriginConfig::s3(&server.url) });
    assert_eq!([seen(&handle), seen(&handle), seen(&handle), seen(&handle)], ["POD-"; 4]);
    assert_eq!(server.asked().iter().filter(|line| *line == "GET /pod").count(), 2);
}
