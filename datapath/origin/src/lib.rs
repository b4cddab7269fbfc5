//! Client for the origins behind remote buckets: listings, object metadata, object bytes, and changes of objects.
//! `backend.rs` lists the kinds of origins.
//!
//! [`Origins::start`] starts the crate's own threads, each with a small tokio runtime and a pool of
//! connections. The [`OriginsHandle`] returns futures that any executor can poll. On a thread with [`OriginLinks`], a GET or HEAD
//! runs on that thread's ring instead. A body is received as its reader asks for it: a slow reader slows the origin down, and a
//! reader that goes away ends the stream.
//!
//! This crate knows no disks or caches, and not which clients share a stream. It connects only to
//! endpoints that its configuration allows, and to attached clusters.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod azure;
mod backend;
mod call;
mod clock;
mod cluster;
mod config;
mod directory;
mod download;
mod endpoint;
mod error;
mod fields;
mod flow;
mod gcs;
mod handle;
mod hashing;
mod hdfs;
mod hub;
mod left;
mod model;
mod quota;
mod rest;
mod ring;
mod s3;
mod stream;
mod threads;
mod verdict;
mod watch;
mod web;
mod write;
mod write_calls;

pub use call::Call;
pub use config::{
    AwsKeys, AwsRole, AwsSettings, Credentials, OriginConfig, OriginsConfig, aws_keys, split_aws_host,
};
pub use download::{ANCHOR_PAUSE, ANCHOR_READ_BYTES};
pub use error::OriginError;
pub use fields::OriginFields;
pub use flow::{Gate, Memory, Traffic, Turn};
pub use handle::{Origins, OriginsHandle};
pub use hub::{HUB_URL, masks as hub_masks};
pub use model::{
    ContentHeaders, LentToken, ListEntry, ListPage, ListQuery, OriginBucket, OriginObject, OriginPart,
    OriginStats, RemoteBucket, RemoteBucketName,
};
pub use rest::{Relay, port};
pub use ring::OriginLinks;
pub use s3::QueuedEvent;
pub use stream::{Chunks, OriginStream};

pub use watch::Watch;
pub use write::{
    BodyDigest, BodySink, BodyTries, ChangeConditions, Completion, CopyCall, CopySource, EarlyHead,
    ListedPart, ListedUpload, Made, ObjectHeaders, PutCall, UploadChecksum, Written,
};
