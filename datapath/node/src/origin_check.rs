//! Asks a node's origins without a node, so that `weir init` finds a wrong address or key before it writes anything.

use futures_executor::block_on;
use weir_origin::{ListQuery, RemoteBucket};
use weir_types::{Bucket, Provider};

use crate::plan::HostPlan;
use crate::{NodeConfig, NodeError};

/// Lists the first page of a prefix in a bucket, or without one the buckets of the S3 origin.
pub fn check_origin(config: &NodeConfig, place: Option<(&Bucket, &str)>) -> Result<(), NodeError> {
    let origins = crate::node::origins(config, HostPlan::of(config)?.sizes)?;
    let listed = match place {
        Some((bucket, prefix)) => {
            let query = ListQuery { prefix: prefix.to_owned(), ..ListQuery::default() };
            block_on(origins.handle().list_page(&RemoteBucket::of(bucket), query)).map(drop)
        }
        None => block_on(origins.handle().list_buckets(Provider::Aws)).map(drop),
    };
    listed.map_err(|error| match place {
        Some((bucket, "")) if error.is_denied_by_policy() => NodeError::Origin(format!(
            "{error}. If the policy allows only a prefix, use --bucket {bucket}/PREFIX/"
        )),
        _ => NodeError::Origin(error.to_string()),
    })
}
