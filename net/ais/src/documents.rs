//! Requests about the documents of buckets, and about the settings of the S3 API. AIS has neither, so these paths are
//! Weir's. Unlike S3's paths, they reach the buckets of every provider and namespace.

use serde::{Deserialize, Serialize};
use weir_cluster::{DocumentsChange, S3Settings};
use weir_http::{Method, percent_decode};
use weir_types::{DocumentKind, DocumentUse};

use crate::{AisError, AisOp, Query};

/// The settings in an answer, or those that a request changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct S3SettingsJson {
    anonymous: Option<bool>,
    signature_v2: Option<bool>,
    day_seconds: Option<u32>,
}

impl From<S3Settings> for S3SettingsJson {
    fn from(S3Settings { anonymous, signature_v2, day_seconds }: S3Settings) -> Self {
        Self { anonymous: Some(anonymous), signature_v2: Some(signature_v2), day_seconds: Some(day_seconds) }
    }
}

impl S3SettingsJson {
    /// The change that a body asks for.
    pub fn change(body: &[u8]) -> Result<DocumentsChange, AisError> {
        let Self { anonymous, signature_v2, day_seconds } = crate::users::json(body)?;
        Ok(DocumentsChange::Settings { anonymous, signature_v2, day_seconds })
    }
}

/// Recognises a request to `/v1/documents/BUCKET/KIND`.
pub(crate) fn route(method: Method, rest: &str, query: &Query<'_>) -> Result<AisOp, AisError> {
    let (bucket, name) = rest.split_once('/').unwrap_or((rest, ""));
    let kind = DocumentKind::ALL.into_iter().find(|kind| kind.as_str() == name);
    let kind = kind.ok_or_else(|| AisError::Path { path: format!("/v1/documents/{rest}") })?;
    let of = match method {
        Method::Get => DocumentUse::Get,
        Method::Put => DocumentUse::Put,
        Method::Delete => DocumentUse::Delete,
        _ => return Err(AisError::Method { method: method.as_str(), allow: "GET, PUT, DELETE" }),
    };
    Ok(AisOp::Document { bucket: query.bucket(&percent_decode(bucket)?)?, kind, of })
}
