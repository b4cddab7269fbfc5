//! The S3 documents of buckets, such as policies and lifecycle rules, and the settings of the S3 API.

use serde_json::{Map, Value};
use weir_types::{Bucket, DocumentKind};

use crate::{Body, Client, Method, Request, Result};

const SETTINGS: &str = "/v1/s3";

impl Client {
    /// A document in S3's JSON or XML; empty if the bucket has none.
    pub fn document(&self, bucket: &Bucket, kind: DocumentKind) -> Result<String> {
        self.text(&about(Method::Get, bucket, kind))
    }

    /// Replaces a document, and returns the node's warnings about it.
    pub fn set_document(&self, bucket: &Bucket, kind: DocumentKind, text: &str) -> Result<Vec<String>> {
        let response =
            self.send(&about(Method::Put, bucket, kind).body(Body::Bytes(text.as_bytes().into())))?;
        Ok(response.headers.all("Weir-Warning").map(str::to_owned).collect())
    }

    /// Removes a document.
    pub fn remove_document(&self, bucket: &Bucket, kind: DocumentKind) -> Result<()> {
        self.execute(&about(Method::Delete, bucket, kind))
    }

    /// The settings of the S3 API. Each release has its own set of names.
    pub fn s3_settings(&self) -> Result<Map<String, Value>> {
        self.json(&Request::new(Method::Get, SETTINGS))
    }

    /// Changes some of these settings, and returns all.
    pub fn set_s3_settings(&self, changes: &Map<String, Value>) -> Result<Map<String, Value>> {
        self.json(&Request::new(Method::Put, SETTINGS).json(changes))
    }
}

fn about<'a>(method: Method, bucket: &Bucket, kind: DocumentKind) -> Request<'a> {
    Request::new(method, format!("/v1/documents/{}/{}", bucket.name, kind.as_str())).in_bucket(bucket)
}
