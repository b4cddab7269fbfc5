//! `weir create`: creates buckets.

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use serde_json::{Value, json};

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
    /// Succeed if the bucket already exists
    #[arg(long)]
    exists_ok: bool,
}

pub(crate) fn run(context: &Context, args: CreateArgs) -> Result<(), ToolError> {
    let props = if args.props.is_empty() { Value::Null } else { settings::nested(args.props)? };
    for BucketUri(bucket) in &args.buckets {
        match context.client.create_bucket(bucket, &props) {
            Err(ToolError::Refused { status: 409, .. }) if args.exists_ok => {}
            other => other?,
        }
    }
    let names: Vec<_> = args.buckets.iter().map(|b| b.0.to_string()).collect();
    context.output.result(&json!({ "created": names }), |out| {
        names.iter().try_for_each(|name| writeln!(out, "created {name}"))
    })
}
