//! Code that all origins share: the heads of answers, the bodies of GET and PUT, and the steps of a request with its
//! retries. The origins other than S3 also share connections and the meaning of answers.
//!
//! Each kind of origin builds its requests and reads its answers in a module of its own.

mod body;
mod client;
mod connections;
mod exchange;
mod head;
mod incoming;
mod json;
mod origins;
mod outgoing;
mod probes;
mod problems;
mod redirect;
mod refusal;
mod retry;
mod routes;
mod service;
mod shared;
mod tree;

pub(crate) use crate::download::Opened;
pub(crate) use body::{Body, count_bytes};
pub(crate) use client::{Asked, Built, Web};
pub(crate) use connections::{Pool, Unanswered, ignored_variables};
pub use connections::{Relay, port};
pub(crate) use exchange::chain;
pub(crate) use head::{
    Wanted, content, content_range, for_bytes, modified, plain_etag, range_header, size, text, wanted,
};
pub(crate) use incoming::Incoming;
pub(crate) use json::from_json;
pub(crate) use origins::Client;
pub(crate) use outgoing::{Outgoing, Source};
pub(crate) use probes::{is_allowed, prefixes_around};
pub(crate) use redirect::Hops;
pub(crate) use refusal::{About, Refusal, Said, reason_and_first_line};
pub(crate) use retry::{Retries, Temporary};
pub(crate) use routes::Routes;
pub(crate) use service::{Bodies, Reads, Writes, first_byte, refused};
pub(crate) use shared::Shared;
pub(crate) use tree::{Entry, Tree};

use futures_util::future::BoxFuture;

use crate::OriginError;

/// The result of a call as a boxed future, so that a trait object can return it.
pub(crate) type Answer<'a, T> = BoxFuture<'a, Result<T, OriginError>>;
