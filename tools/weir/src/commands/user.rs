//! Users of the cluster.

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCompleter;
use serde_json::json;

use super::Context;
use super::rights::{self, Rights};
use crate::complete;
use crate::error::ToolError;
use crate::output::{printable, table};

#[derive(Subcommand, Debug)]
pub(crate) enum UserCommand {
    /// Add a user. Make a key for it with `weir key create`
    Add(SetArgs),
    /// Replace a user's permissions
    Set(SetArgs),
    /// List users with their permissions
    Ls,
    /// Remove users with all their keys
    Rm(RmArgs),
    /// Refuse all requests of users or people, including their running sessions, and list the blocked names
    Block(BlockArgs),
    /// Admit blocked users or people again
    Unblock(BlockArgs),
}

#[derive(Args, Debug)]
pub(crate) struct BlockArgs {
    /// Users, people, or subjects of OIDC tokens, as the audit log names them
    #[arg(value_name = "NAME", add = ArgValueCompleter::new(complete::users))]
    names: Vec<String>,
}

#[derive(Args, Debug)]
pub(crate) struct SetArgs {
    /// The user name, for a person or a service
    #[arg(value_name = "NAME", add = ArgValueCompleter::new(complete::users))]
    name: String,
    #[command(flatten)]
    rights: Rights,
}

#[derive(Args, Debug)]
pub(crate) struct RmArgs {
    /// Users
    #[arg(required = true, value_name = "NAME", add = ArgValueCompleter::new(complete::users))]
    names: Vec<String>,
}

pub(crate) fn run(context: &Context, command: UserCommand) -> Result<(), ToolError> {
    match command {
        UserCommand::Add(args) => {
            context.client.add_user(&args.name, &args.rights.list())?;
            tell(context, &args)
        }
        UserCommand::Set(args) => {
            context.client.set_user(&args.name, &args.rights.list())?;
            tell(context, &args)
        }
        UserCommand::Block(args) => set_blocked(context, &args.names, true),
        UserCommand::Unblock(args) => set_blocked(context, &args.names, false),
        UserCommand::Ls => ls(context),
        UserCommand::Rm(args) => {
            for name in &args.names {
                context.client.remove_user(name)?;
            }
            context.output.result(&json!({ "removed": args.names }), |out| {
                args.names.iter().try_for_each(|name| writeln!(out, "removed {}", printable(name)))
            })
        }
    }
}

fn set_blocked(context: &Context, names: &[String], is_blocked: bool) -> Result<(), ToolError> {
    for name in names {
        context.client.set_blocked(name, is_blocked)?;
    }
    if is_blocked {
        warn_of_unknown(context, names);
    }
    let blocked = context.client.blocked()?;
    context.output.result(&json!({ "blocked": blocked }), |out| match blocked.is_empty() {
        true => writeln!(out, "nobody is blocked"),
        false => blocked.iter().try_for_each(|name| writeln!(out, "{} is blocked", printable(name))),
    })
}

/// The cluster has no list of people and groups, so it cannot refuse a misspelled one.
pub(super) fn warn_of_unknown(context: &Context, names: &[String]) {
    let Ok(users) = context.client.users() else { return };
    for name in names.iter().filter(|name| users.iter().all(|user| user.name != **name)) {
        context.output.note(&format!("warning: {name:?} is no user, so this binds only a person, group or token of that name: see `weir top --by user`"));
    }
}

fn tell(context: &Context, args: &SetArgs) -> Result<(), ToolError> {
    let rights = args.rights.list();
    let user = json!({ "name": args.name, "rights": rights });
    context
        .output
        .result(&user, |out| writeln!(out, "{} may: {}", printable(&args.name), rights::shown(&rights)))
}

fn ls(context: &Context) -> Result<(), ToolError> {
    let users = context.client.users()?;
    context.output.result(&users, |out| {
        let mut table = table(["user", "keys", "permissions"]);
        for user in &users {
            table.add_row([printable(&user.name), user.keys.len().to_string(), rights::shown(&user.rights)]);
        }
        writeln!(out, "{table}")
    })
}
