//! `weir head`: shows the properties of an object.

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use serde_json::Value;
use weir_client::api::Redundancy;

use super::{Context, transfer};
use crate::complete;
use crate::error::ToolError;
use crate::output::{printable, size};
use crate::uri::ObjectUri;

#[derive(Args, Debug)]
pub(crate) struct HeadArgs {
    /// BUCKET/OBJECT
    #[arg(add = ArgValueCompleter::new(complete::uris))]
    uri: ObjectUri,
}

pub(crate) fn run(context: &Context, args: HeadArgs) -> Result<(), ToolError> {
    let facts = transfer::head(&context.client, &args.uri)?;
    // The user may lack the right to see the bucket's properties.
    let props = context.client.bucket_props(&args.uri.bucket).unwrap_or_default();
    context.output.result(&facts, |out| {
        writeln!(out, "{}", printable(&args.uri.to_string()))?;
        let mut row = |name: &str, value: Option<String>| match value {
            Some(value) => writeln!(out, "  {name:<10} {}", printable(&value)),
            None => Ok(()),
        };
        row("size", Some(format!("{} ({} bytes)", size(facts.size), facts.size)))?;
        row(
            "checksum",
            facts.checksum.as_ref().map(|c| format!("{} {c}", facts.checksum_type.as_deref().unwrap_or("?"))),
        )?;
        row("version", facts.version.clone())?;
        row("etag", facts.etag.clone())?;
        let absent = if facts.cached_bytes.is_some() { "in part" } else { "no, at the origin only" };
        row("present", facts.present.map(|p| if p { "yes" } else { absent }.to_owned()))?;
        row("cached", facts.cached_bytes.map(|bytes| format!("{} of {}", size(bytes), size(facts.size))))?;
        row("location", facts.location.clone())?;
        let copies = facts.copies.filter(|copies| *copies > 1);
        row("copies", copies.map(|copies| format!("{copies}, on {}", facts.mountpaths.join(" and "))))?;
        row("protection", protection(&props))?;
        facts.custom.iter().try_for_each(|(k, v)| row("custom", Some(format!("{k}={v}"))))
    })
}

/// The protection that a bucket's properties ask for, in words. `None` without any.
pub(super) fn protection(props: &Value) -> Option<String> {
    let ec = Redundancy::of(props).ok()?.ec;
    let losses = ec.enabled.then_some(ec.parity_slices)?;
    Some(format!("on other targets too, so that {losses} may be lost. `weir scrub` verifies that"))
}
