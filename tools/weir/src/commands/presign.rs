//! `weir presign`: prints a link that reads or writes one object without a credential. It works without a node.

use clap::Args;
use percent_encoding::utf8_percent_encode;
use serde_json::json;
use weir_client::Method;
use weir_types::{Bucket, Namespace};

use super::{Context, key_of_environment};
use crate::error::ToolError;
use crate::uri::{ObjectUri, PATH};

/// The longest time that Signature Version 4 allows, in seconds.
const SECONDS_MAX: u64 = 7 * 24 * 3600;
/// Seconds for which the link to the live page works.
const LIVE_SECONDS: u64 = 12 * 3600;

#[derive(Args, Debug)]
pub(crate) struct PresignArgs {
    /// BUCKET/OBJECT. The URL is signed with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY
    uri: ObjectUri,
    /// Seconds until the URL expires
    #[arg(long, value_name = "SECONDS", default_value_t = 3600, value_parser = clap::value_parser!(u64).range(1..=SECONDS_MAX))]
    expires_in: u64,
    /// Presign a PUT instead of a GET
    #[arg(long)]
    put: bool,
}

pub(crate) fn run(context: &Context, args: &PresignArgs) -> Result<(), ToolError> {
    expect_own_name(context, &args.uri.bucket)?;
    let path = format!("/s3/{}/{}", args.uri.bucket.name, utf8_percent_encode(args.uri.name.as_str(), PATH));
    let link = signed(
        context.client.endpoint(),
        if args.put { Method::Put } else { Method::Get },
        &path,
        args.expires_in,
    );
    print(context, &link.ok_or_else(no_key)?)
}

/// Fails if the S3 API would take the bucket's name for another bucket, as far as the node says.
fn expect_own_name(context: &Context, bucket: &Bucket) -> Result<(), ToolError> {
    let (client, name) = (context.client.hurried(), &bucket.name);
    if bucket.namespace != Namespace::default() {
        return Err(ToolError::Usage(format!(
            "presigned URLs use the S3 API, which has no namespaces: it would take {bucket} for another bucket named {name}"
        )));
    }
    let Some(other) = client.bucket_in_s3(name.as_str()).filter(|found| *found != bucket.to_string()) else {
        return Ok(());
    };
    let backend = client.backend_of(bucket).ok().flatten();
    match backend.is_some_and(|backend| backend.to_string() == other) {
        true => Ok(()),
        false => Err(ToolError::Usage(format!(
            "presigned URLs use the S3 API, where {name} is {other}, and not {bucket}"
        ))),
    }
}

/// Prints a link to the live page. It is signed if the node needs a credential.
pub(super) fn live_page(context: &Context) -> Result<(), ToolError> {
    let (endpoint, path) = (context.client.endpoint(), "/metrics/live");
    let plain = || context.client.token().is_none().then(|| format!("{endpoint}{path}"));
    print(context, &signed(endpoint, Method::Get, path, LIVE_SECONDS).or_else(plain).ok_or_else(no_key)?)
}

fn print(context: &Context, link: &str) -> Result<(), ToolError> {
    context.output.result(&json!({ "url": link }), |out| writeln!(out, "{link}"))
}

fn no_key() -> ToolError {
    let text =
        "expected an access key in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY: `weir key create` makes one";
    ToolError::Usage(text.into())
}

/// The URL with a signature of version 4 in its query. `path` is escaped. `None` if the environment has no key.
fn signed(endpoint: &str, method: Method, path: &str, seconds: u64) -> Option<String> {
    Some(key_of_environment()?.presign(endpoint, method, path, seconds))
}
