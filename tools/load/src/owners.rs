//! Finds the owner of each object in a Weir cluster. The placement is written anew here, so that a fault in the nodes'
//! or the clients' code cannot hide.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::SystemTime;

use serde::Deserialize;
use weir_types::Bucket;
use xxhash_rust::xxh64::{Xxh64, xxh64};

use crate::answer::{self, Body};
use crate::endpoint::{self, Endpoint};
use crate::error::LoadError;
use crate::plan::Plan;
use crate::request::Requests;

/// The seed of AIS's placement hashes.
const SEED: u64 = 1_103_515_245;
/// Longest response with a map, in bytes.
const MAP_BYTES_MAX: u64 = 4 << 20;

/// The targets of a cluster, in the order of [`Plan::endpoints`].
#[derive(Debug, Clone)]
pub struct Owners {
    /// The version of the cluster map.
    pub(crate) version: u64,
    /// The text that is hashed before an object's key.
    bucket: String,
    /// The digest of each target's ID.
    targets: Vec<u64>,
}

#[derive(Deserialize)]
struct Map {
    version: u64,
    bucket: Bucket,
    targets: Vec<(u64, Option<String>)>,
}

impl Owners {
    /// Replaces the endpoint of a plan by the targets of its cluster.
    pub(crate) fn discover(plan: Plan) -> Result<Plan, LoadError> {
        let failed = |why: String| LoadError::Usage(format!("--route owner: {why}"));
        let [given] = &plan.endpoints[..] else { return Err(failed("expected one --endpoint".into())) };
        let map = fetch(&plan, given).map_err(|error| failed(format!("{}: {error}", given.origin())))?;
        let resolve = |(_, url): &(u64, Option<String>)| match url {
            Some(url) => Endpoint::resolve(&format!("{url}{}", given.base)),
            None => Err(failed("a target is offline".into())),
        };
        let endpoints = map.targets.iter().map(resolve).collect::<Result<_, _>>()?;
        let targets = map.targets.iter().map(|(digest, _)| *digest).collect();
        let owners = Self { version: map.version, bucket: map.bucket.uname(""), targets };
        Plan { endpoints, owners: Some(owners), ..plan }.checked()
    }

    /// The position of the target that owns a key.
    pub(crate) fn of(&self, key: &[u8]) -> usize {
        let mut hasher = Xxh64::new(SEED);
        hasher.update(self.bucket.as_bytes());
        hasher.update(key);
        let object = hasher.digest();
        (0..self.targets.len()).max_by_key(|at| weight(self.targets[*at] ^ object)).unwrap_or(0)
    }

    /// The position of the target with this ID.
    pub(crate) fn position(&self, id: &str) -> Option<usize> {
        let digest = xxh64(id.as_bytes(), SEED);
        self.targets.iter().position(|target| *target == digest)
    }
}

/// Two rounds of splitmix64, and the output function of xoshiro256**.
fn weight(mut z: u64) -> u64 {
    for _ in 0..2 {
        z = z.wrapping_add(0x9e37_79b9_7f4a_7c15);
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^= z >> 31;
    }
    z.wrapping_mul(5).rotate_left(7).wrapping_mul(9)
}

fn fetch(plan: &Plan, from: &Endpoint) -> io::Result<Map> {
    let request = Requests::new(&Arc::new(plan.clone()), SystemTime::now()).map(from);
    let socket = TcpStream::connect_timeout(&from.address, plan.timeout)?;
    socket.set_read_timeout(Some(plan.timeout))?;
    let Some(settings) = &plan.tls else { return exchange(socket, &request) };
    let name = endpoint::host(&from.authority).to_owned().try_into().map_err(io::Error::other)?;
    let tls = rustls::ClientConnection::new(settings.clone(), name).map_err(io::Error::other)?;
    exchange(rustls::StreamOwned::new(tls, socket), &request)
}

fn exchange(mut stream: impl Read + Write, request: &[u8]) -> io::Result<Map> {
    let mut bytes = Vec::new();
    stream.write_all(request)?;
    stream.take(MAP_BYTES_MAX).read_to_end(&mut bytes)?;
    let answer = answer::read(&bytes).map_err(io::Error::other)?.ok_or(io::ErrorKind::UnexpectedEof)?;
    let body = bytes.get(answer.head_bytes..).unwrap_or_default();
    if !answer.is_success() || answer.body == Body::Chunked {
        let (status, text) = (answer.status, String::from_utf8_lossy(body));
        return Err(io::Error::other(format!("expected the cluster map, got {status} {:.300}", text.trim())));
    }
    Ok(serde_json::from_slice(body)?)
}
