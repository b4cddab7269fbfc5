//! Creates the buckets that the configuration names. The node does this before it answers anybody, so a program that waits
//! for the health check finds them.

use std::time::{Duration, Instant};

use weir_agreement::{Command, ControlError};
use weir_cluster::{BucketPropsPatch, DocumentsChange};
use weir_control::ControlHandle;
use weir_types::{Bucket, BucketName, Class, Classified, Provider, Reason};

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

/// Creates each bucket that neither the cluster nor an origin has, and allows public bucket policies if asked to.
pub(crate) fn create(
    control: &ControlHandle,
    texts: &[String],
    allow_public_policies: bool,
) -> Result<(), NodeError> {
    let end = Instant::now() + TRYING_MAX;
    let failed = |place: &str, got| NodeError::Config { place: place.into(), got };
    for name in names(texts)? {
        retry(end, || create_one(control, &name))
            .map_err(|error| failed("first_buckets", format!("{name}; {error}")))?;
    }
    if allow_public_policies {
        let change =
            DocumentsChange::Settings { anonymous: Some(true), signature_v2: None, day_seconds: None };
        retry(end, || control.propose(Command::Documents(Box::new(change.clone()))))
            .map_err(|error| failed("WEIR_PUBLIC_POLICIES", format!("true; {error}")))?;
        tracing::info!(
            "a bucket policy may grant anonymous access: `weir s3 set anonymous=false` forbids that"
        );
    }
    Ok(())
}

fn retry<T, F: Future<Output = Result<T, ControlError>>>(
    end: Instant,
    attempt: impl Fn() -> F,
) -> Result<(), ControlError> {
    loop {
        match futures_executor::block_on(attempt()) {
            Err(_) if Instant::now() < end => std::thread::sleep(PAUSE),
            done => return done.map(drop),
        }
    }
}

async fn create_one(control: &ControlHandle, name: &BucketName) -> Result<(), ControlError> {
    let found = match control.bucket_by_name(name.clone()).await {
        Err(error) if error.class() == Class::Refused(Reason::Forbidden) => {
            tracing::warn!("ais://{name} may hide a bucket of an origin from S3 clients: {error}");
            None
        }
        found => found?,
    };
    if found.is_none() {
        let defaults = BucketPropsPatch::new([], false)?;
        control.create_bucket(Bucket::global(Provider::Ais, name.clone()), defaults).await?;
        tracing::info!("created the bucket ais://{name}");
    }
    Ok(())
}
