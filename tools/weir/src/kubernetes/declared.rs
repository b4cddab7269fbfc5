//! Makes the buckets, users and cache rules follow the values.
//!
//! It removes only what the chart [owns](super::owned), and no bucket: a line that is lost from a file must not delete data.

use std::collections::BTreeMap;

use clap::Parser as _;
use serde_json::{Value, json};
use weir_ais::KeyMsg;

use super::api::SECRETS;
use super::owned::Owned;
use super::plan::{DeclaredBucket, DeclaredUser};
use super::{OUTPUT, Release, authority, rules, until};
use crate::cli::{Cli, Command};
use crate::commands::{Context, bucket, cluster, create, user};
use crate::error::ToolError;

impl Release {
    /// Returns the reason if it must be called again. The cluster refuses some changes only until it is at rest.
    pub(super) fn declare(&self) -> Result<Option<String>, ToolError> {
        match (self.gateway().and_then(|context| cluster::unrest(&context.client)), self.apply_declared()) {
            (Ok(Some(unrest)), Err(error)) => Ok(Some(format!("{unrest}, and {error}"))),
            (_, done) => done.map(|()| None),
        }
    }

    fn apply_declared(&self) -> Result<(), ToolError> {
        if self.is_paused() {
            return Ok(());
        }
        let declared = &self.plan.declared;
        let earlier = self.owned()?;
        let is_known = earlier.is_some();
        let mut owned = earlier.unwrap_or_default().with(declared)?;
        let has_no_work = declared.buckets.is_empty() && owned.users.is_empty() && owned.rules.is_empty();
        let context = match self.gateway() {
            Err(_) if self.plan.has_own_tls && has_no_work => return Ok(()),
            context => context?,
        };
        self.bind_to(&context.client.cluster_map()?.uuid)?;
        let users = context.client.users()?;
        if !is_known {
            self.expect_only_declared(&context.client, &users)?;
        }
        // The record grows before a change and shrinks after it, so an interrupted job leaves nothing without an owner.
        self.record(&owned)?;
        let mut wanted = Owned::default().with(declared)?;
        for name in owned.users.difference(&wanted.users) {
            unless_absent(context.client.remove_user(name))?;
            OUTPUT.note(&format!("the user {name} is removed with its keys"));
        }
        for user in users.iter().filter(|user| !owned.users.contains(&user.name)) {
            OUTPUT.note(&format!(
                "the user {} is not in the values, and keeps its access until `weir user rm`",
                user.name
            ));
        }
        declared.buckets.iter().try_for_each(|bucket| make_bucket(&context, bucket))?;
        for user in &declared.users {
            let Some(key) = self.make_user(&context, user)? else { continue };
            if owned.keys.insert(key.clone()) {
                self.record(&owned)?;
            }
            wanted.keys.insert(key);
        }
        owned
            .keys
            .difference(&wanted.keys)
            .try_for_each(|id| unless_absent(context.client.revoke_key(id)))?;
        let owned = Owned { rules: owned.rules, ..wanted };
        self.record(&owned)?;
        until(|| rules::follow(&self.gateway()?.client, declared, &owned))?;
        self.record(&Owned { rules: wanted.rules, ..owned })
    }

    /// Returns the ID of the key in the user's Secret.
    fn make_user(&self, context: &Context, declared: &DeclaredUser) -> Result<Option<String>, ToolError> {
        let known = context.client.users()?.into_iter().find(|known| known.name == declared.name);
        run(
            context,
            &["user", if known.is_some() { "set" } else { "add" }, &declared.name],
            flags(&declared.rights),
        )?;
        let Some(name) = &declared.secret_name else { return Ok(None) };
        let mut data = json!({ "AWS_ENDPOINT_URL": self.plan.endpoint });
        if let Some(authority) = authority().and_then(|file| std::fs::read_to_string(file).ok()) {
            data["ca.crt"] = authority.into();
        }
        let is_valid =
            |id: &String| known.iter().flat_map(|user| &user.keys).any(|key| key.id == *id && !key.ended);
        let mut id = self.key_in(name)?;
        if !id.as_ref().is_some_and(is_valid) {
            let key =
                context.client.create_key(&KeyMsg { user: declared.name.clone(), ..KeyMsg::default() })?;
            (data["AWS_ACCESS_KEY_ID"], data["AWS_SECRET_ACCESS_KEY"]) =
                (key.id.as_str().into(), key.secret.as_str().into());
            id = Some(key.id.clone());
            OUTPUT.note(&format!("the Secret {name} gets a new key of {}", declared.name));
        }
        self.api.put(SECRETS, &json!({ "metadata": { "name": name }, "stringData": data }))?;
        Ok(id)
    }
}

fn unless_absent(removal: weir_client::Result<()>) -> weir_client::Result<()> {
    removal.or_else(|error| if error.is_absence() { Ok(()) } else { Err(error) })
}

fn make_bucket(
    context: &Context,
    DeclaredBucket { name, properties }: &DeclaredBucket,
) -> Result<(), ToolError> {
    let settings = || properties.iter().map(|(property, value)| format!("{property}={}", word(value)));
    let crate::uri::BucketUri(bucket) = name.parse().map_err(ToolError::Usage)?;
    match context.client.bucket_props(&bucket) {
        Err(error) if error.is_absence() && !bucket.is_remote() => {
            run(context, &["create", name], settings().map(|setting| format!("--prop={setting}")).collect())
        }
        Ok(_) if !properties.is_empty() => {
            run(context, &["bucket", "props", "set", name], settings().collect())
        }
        other => Ok(other.map(drop)?),
    }
}

/// A value as a person would type it.
pub(super) fn word(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Turns `admin: true` into `--admin`, and a list into one flag for each entry.
fn flags(values: &BTreeMap<String, Value>) -> Vec<String> {
    let of_value = |(flag, value): (&String, &Value)| match value {
        Value::Bool(true) => vec![format!("--{flag}")],
        Value::Bool(false) => Vec::new(),
        Value::Array(list) => list.iter().map(|entry| format!("--{flag}={}", word(entry))).collect(),
        single => vec![format!("--{flag}={}", word(single))],
    };
    values.iter().flat_map(of_value).collect()
}

/// Runs the command that a person would type.
fn run(context: &Context, words: &[&str], more: Vec<String>) -> Result<(), ToolError> {
    let line = Vec::from_iter(["weir"].iter().chain(words).map(|word| (*word).to_owned()).chain(more));
    let done = match Cli::try_parse_from(&line).map(|cli| cli.command) {
        Ok(Command::Create(args)) => create::run(context, args),
        Ok(Command::Bucket(command)) => bucket::run(context, command),
        Ok(Command::User(command)) => user::run(context, command),
        Ok(_) => Err(ToolError::Call("the values cannot declare this".into())),
        Err(error) => Err(ToolError::Call(error.to_string())),
    };
    done.map_err(|error| named(&line.join(" "), error))
}

/// Names the cause in an error that will not pass.
pub(super) fn named(cause: &str, error: ToolError) -> ToolError {
    if error.may_pass() { error } else { ToolError::Usage(format!("{cause}: {error}")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_become_flags() {
        let values = json!({ "admin": false, "read": ["s3://a/b c", "--admin"] });
        let expected = ["--read=s3://a/b c", "--read=--admin"];
        assert_eq!(flags(&serde_json::from_value(values).unwrap()), expected);
    }
}
