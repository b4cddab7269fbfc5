//! `weir create`: creates buckets.

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use serde_json::{Value, json};

use super::redundancy::Redundancy;
use super::{Context, settings};
use crate::complete;
use crate::error::ToolError;
use crate::uri::BucketUri;

#[derive(Args, Debug)]
pub(crate) struct CreateArgs {
    /// Buckets, as in ais://data
    #[arg(required = true, value_name = "BUCKET")]
    buckets: Vec<BucketUri>,
    /// A property that differs from the node's default, as in checksum.type=md5; may be repeated
    #[arg(long = "prop", short, value_name = "NAME=VALUE", value_parser = settings::assignment,
        add = ArgValueCompleter::new(complete::property_assignments))]
    props: Vec<(String, Value)>,
    #[command(flatten)]
    redundancy: Redundancy,
    /// Succeed if the bucket already exists
    #[arg(long)]
    exists_ok: bool,
}

pub(crate) fn run(context: &Context, args: CreateArgs) -> Result<(), ToolError> {
    let props = args.redundancy.add_to(args.props)?;
    let props = if props.is_empty() { Value::Null } else { settings::nested(props)? };
    for BucketUri(bucket) in &args.buckets {
        match context.client.create_bucket(bucket, &props) {
            Err(error) if args.exists_ok && error.status() == Some(409) => {}
            other => other?,
        }
    }
    warn_of_twins(context, &args.buckets);
    let names: Vec<_> = args.buckets.iter().map(|b| b.0.to_string()).collect();
    context.output.result(&json!({ "created": names }), |out| {
        names.iter().try_for_each(|name| writeln!(out, "created {name}"))
    })
}

/// Warns if another provider has a bucket with one of these names. S3 clients name no provider, so they cannot tell the
/// two apart.
fn warn_of_twins(context: &Context, buckets: &[BucketUri]) {
    // An origin that does not answer must not hold up the command.
    let all = context.client.waiting(std::time::Duration::from_secs(2)).buckets(None).unwrap_or_default();
    for BucketUri(bucket) in buckets {
        if let Some(twin) =
            all.iter().find(|other| other.name == bucket.name && other.provider != bucket.provider)
        {
            context.output.note(&format!(
                "warning: {twin} exists too. S3 clients name no provider, so they get the older bucket"
            ));
        }
    }
}
