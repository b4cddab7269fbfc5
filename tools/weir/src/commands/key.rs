//! Access keys of users, with which S3 clients sign their requests.

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCompleter;
use serde_json::json;
use weir_ais::activity::KeyUses;
use weir_ais::{KeyJson, KeyMsg, NewKeyJson, RotateMsg};
use weir_client::api::Json;

use super::rights::{self, Rights};
use super::{Context, activity};
use crate::complete;
use crate::error::ToolError;
use crate::output::{printable, table};

#[derive(Subcommand, Debug)]
pub(crate) enum KeyCommand {
    /// Create a key for a user, and print its secret. The secret is never shown again
    Create(CreateArgs),
    /// List keys, and when they were last used
    Ls(LsArgs),
    /// Create a replacement for a key. The old key stays valid for a grace period
    Rotate(RotateArgs),
    /// Revoke keys. Every node refuses them immediately
    Rm(RmArgs),
}

#[derive(Args, Debug)]
pub(crate) struct CreateArgs {
    /// The user who gets the key. Without it, the key is your own, and ends with your present credential
    #[arg(value_name = "USER", add = ArgValueCompleter::new(complete::users))]
    user: Option<String>,
    /// Days until the key expires. By default it never does
    #[arg(long, value_name = "N")]
    days: Option<u64>,
    /// Import an existing key with this ID. Its secret is read from WEIR_KEY_SECRET
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    #[command(flatten)]
    rights: Rights,
}

#[derive(Args, Debug)]
pub(crate) struct LsArgs {
    /// Only keys of this user
    #[arg(value_name = "USER", add = ArgValueCompleter::new(complete::users))]
    user: Option<String>,
    /// Only the keys that you created for yourself. Needs no administrator
    #[arg(long, conflicts_with = "user")]
    own: bool,
}

#[derive(Args, Debug)]
pub(crate) struct RotateArgs {
    /// The access key ID to replace
    #[arg(value_name = "ID", add = ArgValueCompleter::new(complete::keys))]
    id: String,
    /// Days until the new key expires. The default is the old key's lifetime
    #[arg(long, value_name = "N")]
    days: Option<u64>,
    /// Grace period of the old key, in days
    #[arg(long, value_name = "N", default_value_t = 7)]
    keep: u64,
}

#[derive(Args, Debug)]
pub(crate) struct RmArgs {
    /// Access key IDs
    #[arg(required = true, value_name = "ID", add = ArgValueCompleter::new(complete::keys))]
    ids: Vec<String>,
}

pub(crate) fn run(context: &Context, command: KeyCommand) -> Result<(), ToolError> {
    match command {
        KeyCommand::Create(args) => create(context, args),
        KeyCommand::Ls(LsArgs { own: true, .. }) => ls_own(context),
        KeyCommand::Ls(args) => ls(context, args.user.as_deref()),
        KeyCommand::Rotate(args) => {
            let body = RotateMsg { days: args.days, kept_days: Some(args.keep) };
            print(context, &context.client.rotate_key(&args.id, &body)?)
        }
        KeyCommand::Rm(args) => {
            for id in &args.ids {
                context.client.revoke_key(id)?;
            }
            context.output.result(&json!({ "removed": args.ids }), |out| {
                args.ids.iter().try_for_each(|id| writeln!(out, "removed {}", printable(id)))
            })
        }
    }
}

fn create(context: &Context, args: CreateArgs) -> Result<(), ToolError> {
    let rights = (!args.rights.are_none()).then(|| args.rights.list());
    let mut body =
        KeyMsg { user: args.user.unwrap_or_default(), rights, days: args.days, ..KeyMsg::default() };
    if let Some(id) = args.id {
        // Other users of the host can read the arguments of a command, but not its environment.
        let secret = std::env::var("WEIR_KEY_SECRET").map_err(|_| {
            ToolError::Usage("--id: expected the secret of the key in the variable WEIR_KEY_SECRET".into())
        })?;
        (body.id, body.secret) = (Some(id), Some(secret));
    }
    print(context, &context.client.create_key(&body)?)
}

/// Prints a new key in the form that shells and S3 clients take.
fn print(context: &Context, key: &Json<NewKeyJson>) -> Result<(), ToolError> {
    context.output.result(key, |out| {
        writeln!(out, "AWS_ACCESS_KEY_ID={}", printable(&key.id))?;
        writeln!(out, "AWS_SECRET_ACCESS_KEY={}", printable(&key.secret))
    })
}

fn ls(context: &Context, of: Option<&str>) -> Result<(), ToolError> {
    let mut users = context.client.users()?;
    users.retain(|user| of.is_none_or(|of| user.name == of));
    let keys = || users.iter().flat_map(|user| user.keys.iter().map(move |key| (user.name.as_str(), key)));
    // The keys are worth listing without their last use.
    let warn = |error: &_| context.output.note(&format!("warning: the last use is unknown: {error}"));
    let uses = context.client.key_uses().inspect_err(warn).ok();
    uses.iter().for_each(|uses| activity::warn_of(context, &uses.missing));
    if let Some(time) = uses.as_ref().and_then(|uses| uses.incomplete_until.as_ref()) {
        context.output.note(&format!("uses up to {} may be missing", super::job::seconds(time)));
    }
    let last_use = |id: &str| uses.as_ref()?.keys.get(id);
    let is_certain =
        |key: &KeyJson| uses.as_ref().is_some_and(|uses| is_complete(uses, &key.id, &key.created));
    let with_users = keys().map(|(user, key)| {
        let (last_used, is_certain) = (json!(last_use(&key.id)), is_certain(key));
        let mut key = key.raw().clone();
        key["user"] = user.into();
        key["last_used"] = last_used;
        key["last_used_is_certain"] = is_certain.into();
        key
    });
    context.output.result(&Vec::from_iter(with_users), |out| {
        let mut table = table(["key", "user", "created", "expires", "last used", "permissions"]);
        for (user, key) in keys() {
            let [created, ends, rights] = described(key);
            let used = match (last_use(&key.id), is_certain(key)) {
                (Some(time), true) => super::job::seconds(time),
                (Some(time), false) => super::job::seconds(time) + " or later",
                (None, true) => "-".into(),
                (None, false) => "unknown".into(),
            };
            table.add_row([printable(&key.id), printable(user), created, ends, used, rights]);
        }
        writeln!(out, "{table}")
    })
}

/// Whether no later use of a key can be missing. Times in UTC sort like their texts.
fn is_complete(uses: &KeyUses, id: &str, created: &str) -> bool {
    let known = uses.keys.get(id).map_or(created, String::as_str);
    uses.missing.is_empty() && uses.incomplete_until.as_deref().is_none_or(|dropped| dropped < known)
}

fn ls_own(context: &Context) -> Result<(), ToolError> {
    let keys = context.client.own_keys()?;
    context.output.result(&keys, |out| {
        let mut table = table(["key", "created", "expires", "permissions"]);
        for key in &keys {
            let [created, ends, rights] = described(key);
            table.add_row([printable(&key.id), created, ends, rights]);
        }
        writeln!(out, "{table}")
    })
}

/// The creation, the expiry and the permissions of a key.
fn described(key: &KeyJson) -> [String; 3] {
    let day = |time: &str| String::from_iter(time.chars().take(10));
    let ends = key.ends.as_deref().map_or("never".into(), day) + if key.ended { " (ended)" } else { "" };
    [day(&key.created), ends, key.rights.as_deref().map_or("all of the user".into(), rights::shown)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_is_older_than_a_dropped_use_does_not_look_unused() {
        let at = |seconds: u64| weir_ais::rfc3339(seconds * 1_000_000_000);
        let keys = [("early".into(), at(2)), ("late".into(), at(6))].into();
        let uses = KeyUses { keys, incomplete_until: Some(at(5)), missing: Vec::new() };
        for (id, created, expected) in
            [("old", 5, false), ("new", 6, true), ("early", 1, false), ("late", 1, true)]
        {
            assert_eq!(is_complete(&uses, id, &at(created)), expected, "{id}");
        }
    }
}
