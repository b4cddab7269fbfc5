//! Creates the buckets that the configuration names. The node does this before it answers anybody, so a program that waits
//! for the health check finds them.

use std::time::{Duration, Instant};

use weir_agreement::ControlError;
use weir_cluster::BucketPropsPatch;
use weir_control::ControlHandle;
use weir_types::{Bucket, BucketName, Provider};

use crate::NodeError;

/// How long the node tries. A new cluster needs a moment to elect its leader.
const TRYING_MAX: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(100);

pub(crate) fn names(texts: &[String]) -> Result<Vec<BucketName>, NodeError> {
    let name = |text: &String| {
        let name = BucketName::new(text.as_str()).map_err(|error| error.to_string());
        let name = name.and_then(|name| {
            weir_control::check_new_bucket(text).map(|()| name).map_err(|error| error.to_string())
        });
        name.map_err(|why| NodeError::Config {
            place: "first_buckets".into(),
            got: format!("{text:?}; {why}"),
        })
    };
    texts.iter().map(name).collect()
}

/// Creates each bucket that neither the cluster nor an origin has.
pub(crate) fn create(control: &ControlHandle, texts: &[String]) -> Result<(), NodeError> {
    let end = Instant::now() + TRYING_MAX;
    for name in names(texts)? {
        while let Err(error) = futures_executor::block_on(create_one(control, &name)) {
            if Instant::now() >= end {
                return Err(NodeError::Config {
                    place: "first_buckets".into(),
                    got: format!("{name}; {error}"),
                });
            }
            std::thread::sleep(PAUSE);
        }
    }
    Ok(())
}

async fn create_one(control: &ControlHandle, name: &BucketName) -> Result<(), ControlError> {
    if control.bucket_by_name(name.clone()).await?.is_none() {
        let defaults = BucketPropsPatch::new([], false)?;
        control.create_bucket(Bucket::global(Provider::Ais, name.clone()), defaults).await?;
        tracing::info!("created the bucket ais://{name}");
    }
    Ok(())
}
