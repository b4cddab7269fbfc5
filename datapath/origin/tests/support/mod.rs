//! Servers for the tests: a real S3 server in this process, and a proxy that injects faults.
#![allow(dead_code, reason = "each test uses some of it")]

pub(crate) mod origin;
pub(crate) mod proxy;
pub(crate) mod script;
pub(crate) mod server;

use std::future::Future;
use std::time::Duration;

use weir_origin::{
    Chunks, Credentials, OriginConfig, OriginError, OriginLinks, Origins, OriginsConfig, OriginsHandle,
    RemoteBucket,
};
use weir_ring::{Reactor, ReactorConfig};
use weir_types::{Bucket, BucketName, ObjectName, Provider};

thread_local! {
    /// Makes the thread a shard. It is never dropped, because a reactor needs other values of its thread.
    static SHARD: &'static (Reactor, OriginLinks) = {
        let config = ReactorConfig { buffers: 1, spin: Duration::ZERO, ..ReactorConfig::default() };
        let reactor = Reactor::new(&config).unwrap();
        let links = OriginLinks::bind(0, &reactor.handle(), 64);
        Box::leak(Box::new((reactor, links)))
    };
}

/// Runs a future on a ring, as a shard does.
pub(crate) fn run<F: Future>(future: F) -> F::Output {
    SHARD.with(|(reactor, _)| reactor.block_on(future))
}

/// Runs a future until `holds` returns true.
pub(crate) fn run_until(mut future: impl Future + Unpin, mut holds: impl FnMut() -> bool) {
    until(|| {
        assert!(run(async { futures_util::poll!(&mut future) }).is_pending());
        holds()
    });
}

/// Anonymous origins with these endpoints, and with short time limits for tests.
pub(crate) fn origins(endpoints: &[&str]) -> (Origins, OriginsHandle) {
    origins_with(endpoints, |_| {})
}

/// Like [`origins`], but `change` adjusts the configuration.
pub(crate) fn origins_with(
    endpoints: &[&str],
    change: impl FnOnce(&mut OriginsConfig),
) -> (Origins, OriginsHandle) {
    let origin = |url: &&str| OriginConfig { credentials: Credentials::Anonymous, ..OriginConfig::s3(*url) };
    let mut config = OriginsConfig {
        origins: endpoints.iter().map(origin).collect(),
        connect_max: Duration::from_secs(2),
        head_max: Duration::from_secs(5),
        stall_max: Duration::from_millis(300),
        // Long enough for one pause.
        throttled_max: Duration::from_millis(600),
        ..OriginsConfig::default()
    };
    change(&mut config);
    SHARD.with(|_| ());
    let origins = Origins::start(config).unwrap();
    let handle = origins.handle();
    (origins, handle)
}

pub(crate) fn bucket(name: &str) -> RemoteBucket {
    RemoteBucket::of(&Bucket::global(Provider::Aws, BucketName::new(name).unwrap()))
}

pub(crate) fn object(name: &str) -> ObjectName {
    ObjectName::new(name).unwrap()
}

/// Pseudo-random bytes that depend on `seed`.
pub(crate) fn pattern(seed: u64, len: usize) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut bytes = Vec::with_capacity(len + 8);
    while bytes.len() < len {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        bytes.extend_from_slice(&state.to_le_bytes());
    }
    bytes.truncate(len);
    bytes
}

/// Reads all chunks until the end or an error.
pub(crate) async fn read(chunks: &mut Chunks) -> (Vec<u8>, Result<(), OriginError>) {
    let mut bytes = Vec::new();
    loop {
        match chunks.next_chunk().await {
            Ok(Some(chunk)) => {
                assert!((1..=weir_types::limits::ORIGIN_CHUNK_BYTES_MAX).contains(&chunk.len()));
                bytes.extend_from_slice(&chunk);
            }
            Ok(None) => return (bytes, Ok(())),
            Err(error) => return (bytes, Err(error)),
        }
    }
}

/// Waits until `holds` returns true. Fails the test after two minutes.
#[track_caller]
pub(crate) fn until(mut holds: impl FnMut() -> bool) {
    let begin = std::time::Instant::now();
    while !holds() {
        assert!(begin.elapsed().as_secs() < 120, "the awaited state never came");
        run(async { weir_ring::Handle::current().sleep(Duration::from_millis(1)).await });
    }
}
