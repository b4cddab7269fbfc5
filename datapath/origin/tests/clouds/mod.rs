//! Origins, each against a server of its own kind on loopback.

mod accounts;
mod azure;
mod azure_directories;
mod azure_listings;
mod blobs;
mod gcs;
mod google;
mod server;
mod unclear;

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use weir_origin::{
    BodyTries, Call, ListPage, ListQuery, OriginConfig, OriginError, Origins, OriginsConfig, OriginsHandle,
    PutCall, RemoteBucket, Written,
};
use weir_types::{Bucket, BucketName, ChecksumKind, ObjectName, Provider, RangeSpec, checksum};

/// Object names that could be altered on their way through the path or query of a URL.
const NAMES: [&str; 9] =
    [" blanks ", "%2F", "a", "a/../b", "a//b", "dir/one", "dir/two", "plus+and&=?#", "ünï/日本"];

/// Runs a future without tokio, as a shard does.
fn run<F: Future>(future: F) -> F::Output {
    futures_executor::block_on(future)
}

/// Starts clients with short time limits.
fn start(origins: Vec<OriginConfig>) -> (Origins, OriginsHandle) {
    let config = OriginsConfig {
        origins,
        connect_max: Duration::from_secs(2),
        head_max: Duration::from_secs(5),
        stall_max: Duration::from_secs(2),
        throttled_max: Duration::from_secs(5),
        ..OriginsConfig::default()
    };
    let origins = Origins::start(config).unwrap();
    let handle = origins.handle();
    (origins, handle)
}

fn bucket(provider: Provider, name: &str) -> RemoteBucket {
    RemoteBucket::of(&Bucket::global(provider, BucketName::new(name).unwrap()))
}

fn object(name: &str) -> ObjectName {
    ObjectName::new(name).unwrap()
}

fn content(seed: u64, len: usize) -> Vec<u8> {
    (0..len as u64).map(|i| (i.wrapping_mul(0x9e37_79b9).wrapping_add(seed) >> 7) as u8).collect()
}

/// Reads an object, or a range of it. The error may come before or in the body.
fn read(
    handle: &OriginsHandle,
    bucket: &RemoteBucket,
    name: &str,
    range: Option<RangeSpec>,
    if_match: Option<&str>,
) -> Result<Vec<u8>, OriginError> {
    run(async {
        let mut stream = handle.get(bucket, &object(name), range, if_match.map(str::to_owned)).await?;
        let mut bytes = Vec::new();
        while let Some(chunk) = stream.chunks.next_chunk().await? {
            bytes.extend_from_slice(&chunk);
        }
        Ok(bytes)
    })
}

/// The call for an object with these bytes.
fn call(bytes: &[u8]) -> PutCall {
    let call = PutCall { bytes: bytes.len() as u64, ..PutCall::default() };
    call.md5.set(checksum::of(ChecksumKind::Md5, bytes).value.try_into().unwrap()).unwrap();
    call
}

/// Sends the body as often as it is asked for.
fn send(body: &[u8], (mut tries, call): (BodyTries, Call<Written>)) -> Result<Written, OriginError> {
    let feed = async {
        while let Some(mut sink) = tries.next().await {
            for chunk in body.chunks(256 << 10) {
                if !sink.send(Bytes::copy_from_slice(chunk)).await {
                    break;
                }
            }
        }
        std::future::pending::<()>().await
    };
    run(async {
        match select(Box::pin(feed), call).await {
            Either::Right((done, _)) => done,
            Either::Left(_) => unreachable!("the feed never ends"),
        }
    })
}

/// All names and common prefixes of a listing in pages of `limit`, in order.
fn list(handle: &OriginsHandle, bucket: &RemoteBucket, query: &ListQuery) -> (Vec<String>, usize) {
    let (mut names, mut pages, mut query) = (Vec::new(), 0, query.clone());
    loop {
        let page: ListPage = run(handle.list_page(bucket, query.clone())).unwrap();
        assert!(page.entries.len() + page.common_prefixes.len() <= query.limit);
        names.extend(page.entries.iter().map(|entry| entry.name.to_string()));
        names.extend(page.common_prefixes);
        pages += 1;
        if !page.more {
            names.sort();
            return (names, pages);
        }
        query.continuation = page.continuation;
    }
}
