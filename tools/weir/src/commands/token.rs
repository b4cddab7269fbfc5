//! `weir token`: issues bearer tokens with the key of a local node, and withdraws tokens.

use std::path::PathBuf;
use std::time::SystemTime;
use std::{fs, io};

use clap::{Args, Subcommand};
use serde_json::json;
use weir_auth::{Secret, issue_token};
use weir_types::Access;
use weir_types::limits::TOKEN_SECONDS_MAX;

use super::Context;
use crate::cli::Common;
use crate::error::ToolError;
use crate::output::Output;

/// Longest life of a token, in days.
const DAYS_MAX: u32 = (TOKEN_SECONDS_MAX / (24 * 3600)) as u32;

/// The token is made here, with the node's own key: a user who may read that file may do everything anyway.
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct TokenArgs {
    #[command(subcommand)]
    command: Option<TokenCommand>,
    /// The node's state directory, which holds the signing key token.key
    #[arg(long, value_name = "DIR", required_unless_present = "key_file")]
    dir: Option<PathBuf>,
    /// Path of the signing key
    #[arg(long, value_name = "FILE", conflicts_with = "dir")]
    key_file: Option<PathBuf>,
    /// The subject of the token
    #[arg(long, value_name = "NAME", default_value = "operator")]
    subject: String,
    /// Days until the token expires, at most 90
    #[arg(long, value_name = "N", default_value_t = 30)]
    days: u32,
    /// Allow reads only
    #[arg(long)]
    read_only: bool,
    /// Allow only the metrics and the cluster's overview, as for Prometheus
    #[arg(long, conflicts_with = "read_only")]
    monitor: bool,
    /// Issue the token for a user of the cluster. It always has that user's current permissions
    #[arg(long, value_name = "NAME", conflicts_with_all = ["subject", "read_only", "monitor"])]
    user: Option<String>,
}

#[derive(Subcommand, Debug)]
enum TokenCommand {
    /// Revoke tokens. Every node refuses them immediately. Fails if one is no token of the cluster
    Revoke(RevokeArgs),
}

#[derive(Args, Debug)]
struct RevokeArgs {
    /// Tokens; `-` reads them from standard input, one per line
    #[arg(required = true, value_name = "TOKEN")]
    tokens: Vec<String>,
}

pub(crate) fn run(common: &Common, args: TokenArgs) -> Result<(), ToolError> {
    match args.command {
        Some(TokenCommand::Revoke(revoked)) => revoke(&Context::new(common)?, revoked),
        None => issue(Output { json: common.json }, args),
    }
}

fn revoke(context: &Context, args: RevokeArgs) -> Result<(), ToolError> {
    let mut tokens = Vec::new();
    for token in args.tokens {
        match token.as_str() {
            "-" => {
                tokens.extend(io::stdin().lines().collect::<Result<Vec<_>, _>>().map_err(ToolError::Source)?)
            }
            _ => tokens.push(token),
        }
    }
    let tokens = tokens.iter().map(|token| weir_types::text_without_byte_order_mark(token).trim());
    let tokens = Vec::from_iter(tokens.filter(|token| !token.is_empty()).map(str::to_owned));
    if tokens.is_empty() {
        return Err(ToolError::Usage("expected a token, got none: nothing was revoked".into()));
    }
    context.client.revoke_tokens(&tokens)?;
    context
        .output
        .result(&json!({ "revoked": tokens.len() }), |out| writeln!(out, "revoked {}", tokens.len()))
}

/// A token with all rights for some minutes, by the key in a node's directory.
pub(crate) fn of_operator(dir: &std::path::Path) -> Result<String, ToolError> {
    Ok(signed(&dir.join("token.key"), "operator", Access::ALL, 600)?.0)
}

/// A token that is signed by the key in this file, and the time at which it expires.
pub(crate) fn signed(
    path: &std::path::Path,
    subject: &str,
    access: Access,
    seconds: u64,
) -> Result<(String, u64), ToolError> {
    let key = Secret::new(fs::read(path).map_err(ToolError::file(path))?.trim_ascii());
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |d| d.as_secs());
    let token =
        issue_token(&key, subject, access, seconds, now).map_err(|e| ToolError::Usage(e.to_string()))?;
    Ok((token, now + seconds))
}

fn issue(output: Output, args: TokenArgs) -> Result<(), ToolError> {
    if !(1..=DAYS_MAX).contains(&args.days) {
        return Err(ToolError::Usage(format!("--days: expected 1 to {DAYS_MAX}, got {}", args.days)));
    }
    let path = match (args.key_file, args.dir) {
        (Some(file), _) => file,
        (None, dir) => dir.unwrap_or_default().join("token.key"),
    };
    let seconds = u64::from(args.days) * 24 * 3600;
    let (subject, access) = match args.user {
        Some(user) => (user, Access(0)),
        None if args.monitor => (args.subject, Access::MONITOR),
        None if args.read_only => (args.subject, Access::READ_ONLY),
        None => (args.subject, Access::ALL),
    };
    let (token, expires) = signed(&path, &subject, access, seconds)?;
    output.result(&json!({ "token": token, "expires": expires }), |out| writeln!(out, "{token}"))
}
