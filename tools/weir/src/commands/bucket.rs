//! Shows, changes and resets the properties of buckets.

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCompleter;
use serde_json::Value;
use weir_types::DocumentKind;

use super::documents::{self, DocumentCommand};
use super::redundancy::Redundancy;
use super::settings::{self, Settings};
use super::{Context, show};
use crate::complete;
use crate::error::ToolError;
use crate::uri::BucketUri;

#[derive(Subcommand, Debug)]
pub(crate) enum BucketCommand {
    /// Show or change a bucket's properties
    #[command(subcommand)]
    Props(PropsCommand),
    /// Show, set or remove the bucket policy
    #[command(subcommand)]
    Policy(DocumentCommand),
    /// Show, set or remove the public access block, which keeps a bucket from becoming public
    #[command(subcommand)]
    PublicAccessBlock(DocumentCommand),
    /// Show, set or remove the lifecycle rules, which expire objects and incomplete multipart uploads
    #[command(subcommand)]
    Lifecycle(DocumentCommand),
    /// Show, set or remove the CORS rules
    #[command(subcommand)]
    Cors(DocumentCommand),
    /// Show, set or remove a bucket's tags
    #[command(subcommand)]
    Tags(DocumentCommand),
}

#[derive(Subcommand, Debug)]
pub(crate) enum PropsCommand {
    /// Show a bucket's properties
    Show(show::ShowBucketArgs),
    /// Change properties of a bucket
    Set(SetArgs),
    /// Reset a bucket's properties to the cluster's defaults
    Reset(ResetArgs),
}

#[derive(Args, Debug)]
pub(crate) struct SetArgs {
    /// The bucket, as in ais://data
    #[arg(add = ArgValueCompleter::new(complete::buckets))]
    bucket: BucketUri,
    /// Properties with their new values, as in mirror.enabled=true
    #[arg(required_unless_present_any = ["replicas", "erasure_coding"], value_name = "NAME=VALUE", value_parser = settings::assignment,
        add = ArgValueCompleter::new(complete::property_assignments))]
    props: Vec<(String, Value)>,
    #[command(flatten)]
    redundancy: Redundancy,
}

#[derive(Args, Debug)]
pub(crate) struct ResetArgs {
    /// The bucket, as in ais://data
    #[arg(add = ArgValueCompleter::new(complete::buckets))]
    bucket: BucketUri,
}

pub(crate) fn run(context: &Context, command: BucketCommand) -> Result<(), ToolError> {
    match command {
        BucketCommand::Props(command) => props(context, command),
        BucketCommand::Policy(command) => documents::run(context, DocumentKind::Policy, &command),
        BucketCommand::PublicAccessBlock(command) => {
            documents::run(context, DocumentKind::PublicAccessBlock, &command)
        }
        BucketCommand::Lifecycle(command) => documents::run(context, DocumentKind::Lifecycle, &command),
        BucketCommand::Cors(command) => documents::run(context, DocumentKind::Cors, &command),
        BucketCommand::Tags(command) => documents::run(context, DocumentKind::Tags, &command),
    }
}

fn props(context: &Context, command: PropsCommand) -> Result<(), ToolError> {
    let (BucketUri(bucket), changes) = match command {
        PropsCommand::Show(args) => return show::bucket(context, &args),
        PropsCommand::Set(args) => (args.bucket, Some(args.redundancy.add_to(args.props)?)),
        PropsCommand::Reset(args) => (args.bucket, None),
    };
    let before = Settings::of(&context.client.bucket_props(&bucket)?);
    let names = Vec::from_iter(changes.iter().flatten().map(|(name, _)| name.clone()));
    let job = match changes {
        Some(changes) => context.client.set_bucket_props(&bucket, settings::nested(changes)?)?,
        None => context.client.reset_bucket_props(&bucket)?,
    };
    let after = Settings::of(&context.client.bucket_props(&bucket)?);
    settings::changes(context, &before, &after, &names, job.as_deref())
}
