//! Budgets: quotas of buckets, and request rates of users.

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCompleter;
use serde_json::json;
use weir_ais::{QuotaMsg, RateMsg};

use super::Context;
use crate::complete;
use crate::error::ToolError;
use crate::output::{printable, size, table};
use crate::uri::BucketUri;

#[derive(Subcommand, Debug)]
pub(crate) enum QuotaCommand {
    /// Limit a bucket's bytes or objects
    Set(QuotaArgs),
    /// List quotas, and how much of them is used
    Ls,
    /// Remove the quotas of buckets
    Rm(QuotaRmArgs),
}

#[derive(Args, Debug)]
pub(crate) struct QuotaArgs {
    /// An ais:// bucket
    #[arg(value_name = "BUCKET", add = ArgValueCompleter::new(complete::buckets))]
    bucket: BucketUri,
    /// Maximum total size, as in 10T or 500GiB
    #[arg(long, value_name = "SIZE", required_unless_present = "objects")]
    bytes: Option<String>,
    /// Maximum number of objects
    #[arg(long, value_name = "N")]
    objects: Option<u64>,
}

#[derive(Args, Debug)]
pub(crate) struct QuotaRmArgs {
    /// Buckets
    #[arg(required = true, value_name = "BUCKET", add = ArgValueCompleter::new(complete::buckets))]
    buckets: Vec<BucketUri>,
}

#[derive(Subcommand, Debug)]
pub(crate) enum RateCommand {
    /// Set a user's rate limit. Requests above it are throttled
    Set(RateArgs),
    /// List rate limits, and the requests of the last second
    Ls,
    /// Remove users' rate limits
    Rm(RateRmArgs),
}

#[derive(Args, Debug)]
pub(crate) struct RateArgs {
    /// A user, a person or a group, or the subject of tokens of `weir token` or AuthN
    #[arg(value_name = "USER", add = ArgValueCompleter::new(complete::users))]
    user: String,
    /// Requests per second, across all nodes
    #[arg(long, value_name = "N")]
    requests: u32,
}

#[derive(Args, Debug)]
pub(crate) struct RateRmArgs {
    /// Users
    #[arg(required = true, value_name = "USER", add = ArgValueCompleter::new(complete::users))]
    users: Vec<String>,
}

pub(crate) fn quota(context: &Context, command: QuotaCommand) -> Result<(), ToolError> {
    match command {
        QuotaCommand::Set(QuotaArgs { bucket, bytes, objects }) => {
            if bucket.0.is_remote() {
                let text = format!(
                    "quotas are for ais:// buckets; `weir cache set {} --budget SIZE` limits a cache",
                    bucket.0
                );
                return Err(ToolError::Usage(text));
            }
            let quota = QuotaMsg { bucket: bucket.0.to_string(), bytes: bytes.map(Into::into), objects };
            context.client.set_quota(&quota)?;
            context.output.result(&quota, |out| writeln!(out, "{} has a quota", bucket.0))
        }
        QuotaCommand::Rm(QuotaRmArgs { buckets }) => {
            let names: Vec<String> = buckets.iter().map(|bucket| bucket.0.to_string()).collect();
            for name in &names {
                context.client.set_quota(&QuotaMsg { bucket: name.clone(), bytes: None, objects: None })?;
            }
            removed(context, &names)
        }
        QuotaCommand::Ls => {
            let quotas = context.client.quotas()?;
            context.output.result(&quotas, |out| {
                let mut table = table(["bucket", "size", "of", "objects", "of"]);
                for quota in &quotas {
                    let or_any = |text: Option<String>| text.unwrap_or_else(|| "any".into());
                    table.add_row([
                        printable(&quota.bucket),
                        size(quota.used_bytes),
                        or_any(quota.bytes.map(size)),
                        quota.used_objects.to_string(),
                        or_any(quota.objects.map(|n| n.to_string())),
                    ]);
                }
                writeln!(out, "{table}")
            })
        }
    }
}

pub(crate) fn rate(context: &Context, command: RateCommand) -> Result<(), ToolError> {
    match command {
        RateCommand::Set(RateArgs { user, requests }) => {
            let rate = RateMsg { user, requests: Some(requests) };
            context.client.set_rate(&rate)?;
            super::user::warn_of_unknown(context, std::slice::from_ref(&rate.user));
            context.output.result(&json!(rate), |out| {
                writeln!(out, "{} may send {requests} requests per second", printable(&rate.user))
            })
        }
        RateCommand::Rm(RateRmArgs { users }) => {
            for user in &users {
                context.client.set_rate(&RateMsg { user: user.clone(), requests: None })?;
            }
            removed(context, &users)
        }
        RateCommand::Ls => {
            let rates = context.client.rates()?;
            context.output.result(&rates, |out| {
                let mut table = table(["user", "requests per second", "demand"]);
                for rate in &rates {
                    let demand = rate.demand.map_or("unknown".into(), |requests| requests.to_string());
                    table.add_row([printable(&rate.user), rate.requests.to_string(), demand]);
                }
                writeln!(out, "{table}")
            })
        }
    }
}

fn removed(context: &Context, names: &[String]) -> Result<(), ToolError> {
    context.output.result(&json!({ "removed": names }), |out| {
        names.iter().try_for_each(|name| writeln!(out, "no limit for {}", printable(name)))
    })
}
