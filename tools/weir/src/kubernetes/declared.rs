//! Makes the buckets, users and cache rules that the values declare, by the same commands that a person would type.
//!
//! It removes nothing that the values no longer name: a line that is lost from a file must not delete a bucket.

use std::collections::BTreeMap;

use clap::Parser as _;
use serde_json::{Value, json};
use weir_ais::KeyMsg;

use super::api::{CONFIG_MAPS, SECRETS, meta};
use super::plan::{DeclaredBucket, DeclaredUser};
use super::pods::ROLES;
use super::{OUTPUT, Release};
use crate::cli::{Cli, Command};
use crate::commands::{Context, bucket, cache, create, env, user};
use crate::error::ToolError;

impl Release {
    /// Never returns a reason to wait. An error that may pass is one.
    pub(super) fn declare(&self) -> Result<Option<String>, ToolError> {
        let plan = &self.plan;
        let declares_nothing =
            plan.buckets.is_empty() && plan.users.is_empty() && plan.cache_rules.is_empty();
        if self.is_paused() {
            return Ok(None);
        }
        let context = match self.gateway() {
            Err(_) if plan.has_own_tls && declares_nothing => return Ok(None),
            context => context?,
        };
        self.bind_to(&context.client.cluster_map()?.uuid)?;
        plan.buckets.iter().try_for_each(|bucket| make_bucket(&context, bucket))?;
        plan.users.iter().try_for_each(|user| self.make_user(&context, user))?;
        for rule in &plan.cache_rules {
            let mut rule = rule.clone();
            let uri = rule.remove("uri").map(|uri| word(&uri)).unwrap_or_default();
            run(&context, &["cache", "set", &uri], flags(&rule))?;
        }
        Ok(None)
    }

    /// Keeps a first gateway without its state from creating a second cluster. The claims own the ConfigMap, so it goes
    /// with the last of them.
    fn bind_to(&self, cluster: &str) -> Result<(), ToolError> {
        let mut owners = Vec::new();
        for role in ROLES {
            owners.extend(self.state_claims(role)?.iter().map(|claim| {
                json!({ "apiVersion": "v1", "kind": "PersistentVolumeClaim", "name": meta(claim, "name"), "uid": meta(claim, "uid") })
            }));
        }
        let name = format!("{}-cluster", self.plan.release);
        let metadata = json!({ "name": name, "ownerReferences": owners });
        let map = json!({ "metadata": metadata, "data": { "cluster.toml": format!("join_cluster = \"{cluster}\"\n") } });
        if self.api.create(CONFIG_MAPS, &map)? { Ok(()) } else { self.api.patch(CONFIG_MAPS, &name, &map) }
    }

    fn make_user(&self, context: &Context, declared: &DeclaredUser) -> Result<(), ToolError> {
        let known = context.client.users()?.into_iter().find(|known| known.name == declared.name);
        run(
            context,
            &["user", if known.is_some() { "set" } else { "add" }, &declared.name],
            flags(&declared.rights),
        )?;
        let Some(name) = &declared.secret_name else { return Ok(()) };
        let has_key = known.is_some_and(|known| !known.keys.is_empty());
        let exists = self.api.get(SECRETS, name)?.is_some();
        let mut data = json!({ "AWS_ENDPOINT_URL": self.plan.endpoint });
        if let Some(authority) = env(&["AIS_CLIENT_CA"]).and_then(|file| std::fs::read_to_string(file).ok()) {
            data["ca.crt"] = authority.into();
        }
        if !exists || !has_key {
            let key =
                context.client.create_key(&KeyMsg { user: declared.name.clone(), ..KeyMsg::default() })?;
            (data["AWS_ACCESS_KEY_ID"], data["AWS_SECRET_ACCESS_KEY"]) =
                (key.id.as_str().into(), key.secret.as_str().into());
            OUTPUT.note(&format!("the Secret {name} gets a new key of {}", declared.name));
        }
        let secret = json!({ "metadata": { "name": name }, "stringData": data });
        if exists {
            self.api.patch(SECRETS, name, &secret)
        } else {
            self.api.create(SECRETS, &secret).map(drop)
        }
    }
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
fn word(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Turns `maxAge: 1m` into `--max-age=1m`, `pin: false` into `--no-pin`, and a list into one flag for each entry.
fn flags(values: &BTreeMap<String, Value>) -> Vec<String> {
    let of_value = |(name, value): (&String, &Value)| {
        let letter =
            |c: char| if c.is_ascii_uppercase() { format!("-{}", c.to_ascii_lowercase()) } else { c.into() };
        let flag: String = name.chars().map(letter).collect();
        match value {
            Value::Bool(true) => vec![format!("--{flag}")],
            Value::Bool(false) if ["pin", "cache"].contains(&flag.as_str()) => vec![format!("--no-{flag}")],
            Value::Bool(false) => Vec::new(),
            Value::Array(list) => list.iter().map(|entry| format!("--{flag}={}", word(entry))).collect(),
            single => vec![format!("--{flag}={}", word(single))],
        }
    };
    values.iter().flat_map(of_value).collect()
}

/// Runs a command. An error that will not pass names it.
fn run(context: &Context, words: &[&str], more: Vec<String>) -> Result<(), ToolError> {
    let line = Vec::from_iter(["weir"].iter().chain(words).map(|word| (*word).to_owned()).chain(more));
    let done = match Cli::try_parse_from(&line).map(|cli| cli.command) {
        Ok(Command::Create(args)) => create::run(context, args),
        Ok(Command::Bucket(command)) => bucket::run(context, command),
        Ok(Command::User(command)) => user::run(context, command),
        Ok(Command::Cache(args)) => cache::run(context, args),
        Ok(_) => Err(ToolError::Call("the values cannot declare this".into())),
        Err(error) => Err(ToolError::Call(error.to_string())),
    };
    done.map_err(|error| {
        if error.may_pass() { error } else { ToolError::Usage(format!("{}: {error}", line.join(" "))) }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_become_flags() {
        let values = json!({ "admin": false, "immutable": true, "maxAge": 0, "pin": false, "read": ["s3://a/b c", "--admin"] });
        let expected = ["--immutable", "--max-age=0", "--no-pin", "--read=s3://a/b c", "--read=--admin"];
        assert_eq!(flags(&serde_json::from_value(values).unwrap()), expected);
    }
}
