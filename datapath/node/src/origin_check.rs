//! Asks a node's origins without a node, so that `weir init` finds a wrong address or key before it writes anything.

use futures_executor::block_on;
use weir_origin::{ListQuery, RemoteBucket};
use weir_types::{Bucket, Provider};

use crate::plan::HostPlan;
use crate::{NodeConfig, NodeError};

/// Lists the first page of a bucket, or without one the buckets of the S3 origin.
pub fn check_origin(config: &NodeConfig, bucket: Option<&Bucket>) -> Result<(), NodeError> {
    let origins = crate::node::origins(config, HostPlan::of(config)?.sizes)?;
    let listed = match bucket {
        Some(bucket) => {
            block_on(origins.handle().list_page(&RemoteBucket::of(bucket), ListQuery::default())).map(drop)
        }
        None => block_on(origins.handle().list_buckets(Provider::Aws)).map(drop),
    };
    listed.map_err(|error| NodeError::Origin(error.to_string()))
}
