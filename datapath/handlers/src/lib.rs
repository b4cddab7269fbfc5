//! Answers the data requests of the AIS and S3 APIs with the objects of a shard.
//!
//! A shard (`weir_shard`) serves connections, and reads and writes objects. It gives each request to this crate.
//! The API that the path names then checks the rights, parses the operation and calls one function for it:
//!
//! | module | answers |
//! |---|---|
//! | `ais` | the AIS API, with batches of objects in one archive |
//! | `s3` | the S3 API, and the proxy for web servers |
//! | `sts` | the calls that give out sessions |
//! | `login` | the console's login by OpenID Connect |
//! | `hub` | the routes of the Hugging Face hub |
//! | `archive` | nothing itself: it reads and writes archives, for the AIS API and for jobs |
//! | `pieces` | jobs that make objects out of pieces of others |
//!
//! Requests that are not about single objects go to the control core.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod ais;
mod aliases;
mod archive;
mod custom;
pub mod hub;
mod login;
mod message;
mod minio_admin;
mod pieces;
mod refusal;
mod s3;
mod signing_keys;
mod sts;

use std::sync::Arc;

use weir_conn::{Conn, ConnError};
use weir_disks::StartError;
use weir_http::Method;
use weir_shard::http::body::Body;
use weir_shard::http::request::{Handled, Request};
use weir_shard::{Handlers, Op, ShardConfig, Shared};

pub use pieces::{make, read};

/// Runs a shard that serves both APIs, as [`weir_shard::run`] describes.
///
/// This function is not generic, so the whole path of a request is compiled in this crate. Otherwise it would be
/// compiled in the caller, and again after each change of the control core.
#[inline(never)]
pub fn run_shard(
    config: ShardConfig,
    shared: Box<dyn FnOnce() -> Option<Arc<Shared>>>,
    ready: Box<dyn FnOnce(Result<(), StartError>)>,
) {
    weir_shard::run::<Apis>(config, shared, ready);
}

/// Both APIs.
struct Apis;

impl Handlers for Apis {
    async fn answer(request: &Request<'_>, conn: &mut Conn, body: &mut Body) -> Result<Handled, ConnError> {
        if s3::proxy::claims(request) {
            return Box::pin(s3::proxy::serve(request, conn, body)).await;
        }
        if hub::claims(request) {
            return Box::pin(hub::serve(request, conn, body)).await;
        }
        if let Some(client) = login::claims(request) {
            return Box::pin(login::serve(request, client, conn, body)).await;
        }
        if let Some(fetch) = signing_keys::for_bearer(request) {
            fetch.await;
        }
        if sts::claims(request) {
            return Box::pin(sts::serve(request, conn, body)).await;
        }
        if let Some(head) = aliases::resolve(request) {
            return Box::pin(async { ais::serve(&Request { head, ..*request }, conn, body).await }).await;
        }
        if minio_admin::claims(&request.head) {
            return Box::pin(request.answer(conn, Op::Control, minio_admin::refusal())).await;
        }
        match is_ais(request) {
            true if let Some(error) = weir_s3::reserved_bucket(&request.head) => {
                Box::pin(s3::admit_and_refuse(request, conn, error)).await
            }
            true => Box::pin(ais::serve(request, conn, body)).await,
            false => s3::serve(request, conn, body).await,
        }
    }
}

/// Whether the AIS API answers the request. A PUT whose path has only one element, such as `/v1`, asks to
/// create an S3 bucket with that name. The S3 API answers such a PUT, because it has a fitting error.
fn is_ais(request: &Request<'_>) -> bool {
    let path = request.head.path;
    let makes_bucket = request.head.method == Method::Put && !path.trim_matches('/').contains('/');
    weir_ais::claims(path) && !makes_bucket && !request.is_virtual_hosted()
}
