//! Requests about quotas of buckets and request rates of users. AIS has neither, so these paths and messages are
//! Weir's.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use weir_cluster::{BudgetsChange, Quota, Size};
use weir_http::Method;

use crate::AisError;
use crate::users::{json, place};

/// A request about budgets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BudgetsOp {
    /// List quotas.
    Quotas,
    /// Set the quota of a bucket, or remove it.
    SetQuota,
    /// List rates.
    Rates,
    /// Set the rate of a user, or remove it.
    SetRate,
}

/// A quota in a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaJson {
    /// The bucket, as in `ais://data`.
    pub bucket: String,
    /// Most bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// Most objects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub objects: Option<u64>,
    /// Bytes in the bucket.
    pub used_bytes: u64,
    /// Objects in the bucket.
    pub used_objects: u64,
}

/// A rate in a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RateJson {
    /// The user.
    pub user: String,
    /// Requests per second.
    pub requests: u32,
    /// The requests of the last second, throttled ones included. `None` if the node does not know them.
    pub demand: Option<u64>,
}

/// The body of [`BudgetsOp::SetRate`].
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RateMsg {
    /// The user.
    pub user: String,
    /// Requests per second. `None` removes the limit.
    pub requests: Option<u32>,
}

/// The body of [`BudgetsOp::SetQuota`]. Without limits it removes the quota.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(missing_docs, reason = "docs/internals/admin-api.md describes the fields")]
pub struct QuotaMsg {
    pub bucket: String,
    /// A number, or a size such as `10TiB`.
    pub bytes: Option<Value>,
    pub objects: Option<u64>,
}

/// Recognises a request to `/v1/quotas` or `/v1/rates`.
pub(crate) fn route(method: Method, level: &str, rest: &str) -> Result<BudgetsOp, AisError> {
    if !rest.is_empty() {
        return Err(AisError::Path { path: format!("/v1/{level}/{rest}") });
    }
    Ok(match (level, method) {
        ("quotas", Method::Get) => BudgetsOp::Quotas,
        ("quotas", Method::Put) => BudgetsOp::SetQuota,
        (_, Method::Get) => BudgetsOp::Rates,
        (_, Method::Put) => BudgetsOp::SetRate,
        _ => return Err(AisError::Method { method: method.as_str(), allow: "GET, PUT" }),
    })
}

impl BudgetsOp {
    /// The change that a request asks for. `None` if it only reads.
    pub fn change(self, body: &[u8]) -> Result<Option<BudgetsChange>, AisError> {
        Ok(match self {
            Self::Quotas | Self::Rates => None,
            Self::SetRate => {
                let RateMsg { user, requests } = json(body)?;
                Some(BudgetsChange::SetRate { user, requests })
            }
            Self::SetQuota => {
                let QuotaMsg { bucket, bytes, objects } = json(body)?;
                let bytes = bytes.map(|bytes| size(&bytes)).transpose()?;
                let quota = Quota { bytes, objects };
                match place(&bucket)? {
                    Some((bucket, prefix)) if prefix.is_empty() => {
                        Some(BudgetsChange::SetQuota { bucket, quota })
                    }
                    _ => {
                        return Err(AisError::Bad(format!("{bucket:?}: expected a bucket as in ais://data")));
                    }
                }
            }
        })
    }
}

pub(crate) fn size(value: &Value) -> Result<u64, AisError> {
    let read = match value {
        Value::String(text) => Size::parse(text).map(|size| size.0),
        other => other.as_u64(),
    };
    read.ok_or_else(|| {
        AisError::Bad(format!("invalid size {value}: expected a number of bytes, or as in 10TiB"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotas_are_read() {
        let read = |body: &str| match BudgetsOp::SetQuota.change(body.as_bytes()) {
            Ok(Some(BudgetsChange::SetQuota { bucket, quota })) => {
                Ok((bucket.to_string(), quota.bytes, quota.objects))
            }
            Ok(other) => panic!("{other:?}"),
            Err(error) => Err(error.status()),
        };
        assert_eq!(
            read(r#"{"bucket":"ais://b","bytes":"10T"}"#),
            Ok(("ais://b".into(), Some(10 << 40), None))
        );
        assert_eq!(
            read(r#"{"bucket":"ais://b","bytes":7,"objects":5}"#),
            Ok(("ais://b".into(), Some(7), Some(5)))
        );
        assert_eq!(read(r#"{"bucket":"ais://b"}"#), Ok(("ais://b".into(), None, None)));
        for wrong in [
            r#"{"bucket":"*"}"#,
            r#"{"bucket":"ais://b/x"}"#,
            r#"{"bucket":"ais://b","bytes":-1}"#,
            "{}",
            r#"{"bucket":"ais://b","byte":1}"#,
        ] {
            assert_eq!(read(wrong), Err(400), "{wrong}");
        }
    }
}
